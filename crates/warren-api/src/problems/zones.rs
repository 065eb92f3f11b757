//! The rule for the spread of voters over availability zones.

use std::collections::BTreeSet;

use super::findings::Findings;
use super::kinds;
use crate::nodes::{Node, Shard};

/// With fewer zones or voters, the loss of some zone always costs the majority.
const SPREAD_MIN: usize = 3;

/// Reports a group whose majority is in one zone although the cluster has enough zones to avoid that.
pub(super) fn check(group: &Shard, nodes: &[Node], findings: &mut Findings) {
    let is_voter = |node: &&Node| group.voters.contains(&node.node_id);
    // A zone whose nodes are down or leaving cannot take a replica.
    let usable = nodes.iter().filter(|node| is_voter(node) || (node.running && node.duty != "leaving"));
    let zones = BTreeSet::from_iter(usable.filter_map(|node| node.zone.as_deref()));
    let total = group.voters.len();
    if zones.len() < SPREAD_MIN || total < SPREAD_MIN {
        return;
    }
    for zone in zones {
        let held = nodes.iter().filter(is_voter).filter(|node| node.zone.as_deref() == Some(zone)).count();
        if held * 2 > total {
            let name =
                group.shard.map_or_else(|| "the metadata group".to_owned(), |id| format!("shard {id}"));
            findings.add(kinds::ZONE_MAJORITY, format!("{name} ({held} of {total} voters in zone {zone})"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is the zone of a node: `-` is no zone, and a capital is a node that is down.
    fn is_reported(zones: &str, voters: &[usize]) -> bool {
        let node = |(id, zone): (usize, char)| Node {
            node_id: id.to_string(),
            zone: Some(zone.to_lowercase().to_string()).filter(|_| zone != '-'),
            running: !zone.is_uppercase(),
            ..Node::default()
        };
        let group = Shard { voters: voters.iter().map(ToString::to_string).collect(), ..Shard::default() };
        let mut findings = Findings::default();
        check(&group, &Vec::from_iter(zones.chars().enumerate().map(node)), &mut findings);
        findings.count(kinds::ZONE_MAJORITY) > 0
    }

    #[test]
    fn a_majority_in_one_zone_is_reported_only_if_it_could_be_spread() {
        let cases: [(&str, &[usize], bool); 11] = [
            ("aabc", &[0, 1, 2], true),
            ("aaabc", &[0, 1, 2, 3, 4], true),
            ("aaBc", &[0, 1, 2], true),
            ("aabc", &[0, 2, 3], false),
            ("aabbc", &[0, 1, 2, 3, 4], false),
            ("aaa", &[0, 1, 2], false),
            ("aabb", &[0, 1, 2], false),
            ("aabC", &[0, 1, 2], false),
            ("aab-", &[0, 1, 2], false),
            ("---abc", &[0, 1, 2], false),
            ("abc", &[0], false),
        ];
        for (zones, voters, expected) in cases {
            assert_eq!(is_reported(zones, voters), expected, "{zones} {voters:?}");
        }
    }
}
