//! `warren status`.

use serde::Deserialize;
use serde_json::json;
use warren_api::problems::format_millis;
use warren_api::{Node, Overview, Redundancy, ReplicaMove, Shard, StandbyStatus};

use super::api::{Failure, decode};
use super::nodes::nodes_table;
use super::table::{Table, or_dash};
use super::{Connection, pluralize, pluralize_known};
use crate::escape::escaped;

#[derive(Deserialize)]
struct Status {
    overview: Overview,
    nodes: Vec<Node>,
    shards: Vec<Shard>,
    standby: Option<StandbyStatus>,
    redundancy: Option<Redundancy>,
}

/// Runs `warren status`.
pub(crate) fn status(connection: &Connection) -> Result<(), Failure> {
    let api = connection.api()?;
    let shards = api.get("/api/warren/shards")?;
    let status = json!({
        "overview": api.get("/api/overview")?,
        "nodes": api.get("/api/nodes")?,
        // Derived from the list, so that both describe the same moment.
        "redundancy": Redundancy::of(&decode::<Vec<Shard>>(shards.clone())?),
        "shards": shards,
        "standby": api.get("/api/standby")?,
    });
    connection.print(status, |status: Status| status.format())
}

/// Describes the cluster's role and the lag. Returns `None` if the cluster is neither paired nor held.
pub(super) fn standby_line(status: &StandbyStatus) -> Option<String> {
    if status.state == "held" {
        return Some("Role: held; no client, link or expiry runs".to_owned());
    }
    // The cluster name is replicated, so only the addresses may tell the two clusters apart.
    let peer = status.peer.as_ref().map(|peer| format!("{} ({})", peer.name, peer.addresses.join(", ")))?;
    let mut line = format!("Role: {}, paired with {peer}, epoch {}", status.state, status.epoch);
    if status.stage != "following" {
        line += &format!(", {}", status.stage.replace('_', " "));
    }
    if status.state != "fenced" && status.stage != "awaiting_rejoin" {
        line += if status.connected { "" } else { ", disconnected" };
        line += &format!(", lag {}", status.lag_ms.map_or_else(|| "unknown".to_owned(), format_millis));
    }
    Some(escaped(&line).to_string())
}

impl Status {
    fn format(&self) -> String {
        let Self { overview, nodes, shards, standby, redundancy } = self;
        let queried = escaped(&or_dash(overview.node.as_ref()));
        if overview.cluster_name.is_empty() && nodes.is_empty() {
            return format!("Node {queried} has not joined a cluster yet. Run `warren doctor` for advice.\n");
        }
        let mut sections =
            vec![format!("Cluster {}, as seen by {queried}\n", escaped(&overview.cluster_name))];
        sections.extend(standby.as_ref().and_then(standby_line).map(|line| line + "\n"));
        let issues = nodes.iter().flat_map(|node| &node.troubles);
        sections.push(issues.map(|issue| format!("! {}\n", escaped(&issue.text))).collect());
        sections.push(nodes_table(nodes).to_string());
        sections.push(shards_table(shards).to_string());
        let (objects, messages) = (&overview.object_totals, &overview.queue_totals);
        sections.push(format!(
            "{}, {} ({} ready, {} unacked), {}, {}\n",
            pluralize(objects.queues, "queue"),
            pluralize_known(messages.messages, "message"),
            or_dash(messages.messages_ready),
            or_dash(messages.messages_unacknowledged),
            pluralize_known(objects.consumers, "consumer"),
            pluralize_known(objects.connections, "connection"),
        ));
        sections.extend(redundancy.as_ref().map(|found| format!("{}\n", escaped(&found.text))));
        sections.retain(|section| !section.is_empty());
        sections.join("\n")
    }
}

pub(super) fn shards_table(shards: &[Shard]) -> Table {
    let mut table = Table::new(
        &[
            "shard", "leader", "replicas", "term", "applied", "lag", "queues", "bytes", "load", "copies",
            "move",
        ],
        3,
    );
    for shard in shards {
        table.row([
            shard.name.clone(),
            or_dash(shard.leader.as_ref()),
            shard.members.join(" "),
            shard.term.to_string(),
            or_dash(shard.applied),
            format_lag(shard),
            or_dash(shard.queues),
            or_dash(shard.bytes),
            or_dash(shard.load.map(f64::round)),
            or_dash(
                (!shard.voters.is_empty()).then(|| format!("{} of {}", shard.copies, shard.wanted_copies)),
            ),
            or_dash(shard.replica_move.as_ref().map(format_move)),
        ]);
    }
    table
}

/// Describes a move, such as `from warren@a to warren@d, 40%`.
fn format_move(ReplicaMove { from, to, progress_percent }: &ReplicaMove) -> String {
    let ends = [("from", from), ("to", to)].into_iter().filter(|(_, nodes)| !nodes.is_empty());
    let ends = Vec::from_iter(ends.map(|(word, nodes)| format!("{word} {}", nodes.join(" "))));
    ends.join(" ") + &progress_percent.map(|percent| format!(", {percent}%")).unwrap_or_default()
}

/// Lists the followers that are behind, with their lag in log entries, such as `warren@b 12`. Returns `0` if all have
/// caught up, and `-` if the leader did not report the lag.
fn format_lag(shard: &Shard) -> String {
    let has_no_followers = shard.leader.is_some() && shard.members.len() == 1;
    if shard.lag.is_empty() && !has_no_followers {
        return "-".to_owned();
    }
    let behind = shard.lag.iter().filter(|(_, entries)| **entries > 0);
    let behind: Vec<String> = behind.map(|(node, entries)| format!("{node} {entries}")).collect();
    if behind.is_empty() { "0".to_owned() } else { behind.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operator::api::decode;

    #[test]
    fn only_followers_that_are_behind_are_listed() {
        for (shard, expected) in [
            (json!({ "lag": { "a": 0, "b": 0 } }), "0"),
            (json!({ "lag": { "a": 0, "b": 7, "c": 1 } }), "b 7, c 1"),
            (json!({ "leader": "a", "members": ["a"] }), "0"),
            (json!({ "leader": "a", "members": ["a", "b"] }), "-"),
        ] {
            assert_eq!(format_lag(&decode(shard.clone()).unwrap()), expected, "{shard}");
        }
    }

    #[test]
    fn a_shard_without_a_leader_shows_a_dash() {
        let shard = json!({ "name": "1", "leader": null, "members": ["a", "b"], "term": 4, "applied": 9 });
        assert_eq!(
            shards_table(&[decode(shard).unwrap()]).plain(),
            "shard\tleader\treplicas\tterm\tapplied\tlag\tqueues\tbytes\tload\tcopies\tmove\n\
             1\t-\ta b\t4\t9\t-\t-\t-\t-\t-\t-\n"
        );
    }

    #[test]
    fn a_shard_shows_its_size_its_copies_and_its_move() {
        for (replica_move, text) in [
            (json!({ "from": ["c"], "to": ["d"], "progress_percent": 40 }), "from c to d, 40%"),
            (json!({ "to": ["d", "e"] }), "to d e"),
            (json!({ "from": ["c"] }), "from c"),
        ] {
            let shard = json!({ "queues": 4, "bytes": 1024, "load": 12.6, "copies": 2, "wanted_copies": 3,
                "voters": ["a", "b", "c"], "move": replica_move });
            let table = shards_table(&[decode(shard).unwrap()]).plain();
            assert!(table.ends_with(&format!("\t4\t1024\t13\t2 of 3\t{text}\n")), "{table}");
        }
    }
}
