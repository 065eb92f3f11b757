//! The number of node failures that the cluster tolerates.

use crate::nodes::Shard;

/// The maximum number of groups that a summary names.
const NAMED_GROUPS_MAX: usize = 5;

/// The voters of a Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterCount {
    /// All voters.
    pub total: u64,
    /// The voters that are running and sound.
    pub sound: u64,
}

/// Returns how many more nodes can fail, whichever they are, before one of the groups has no majority of running and
/// sound voters. Returns `None` if a group already has none, or if there are no groups.
#[must_use]
pub fn tolerated_failures(groups: impl IntoIterator<Item = VoterCount>) -> Option<u64> {
    // `None` is less than every number.
    groups.into_iter().map(|voters| voters.sound.checked_sub(voters.total / 2 + 1)).min()?
}

objects! {
    /// The number of node failures that the cluster tolerates now.
    pub struct Redundancy {
        /// How many more nodes can fail before a shard or the metadata group has no majority of running and sound
        /// voters. Null if one already has none.
        pub tolerated_failures: Option<u64>,
        /// The names of the Raft groups that tolerate no more than that.
        pub limited_by: Vec<String>,
        /// A description for operators.
        pub text: String,
    }
}

impl Redundancy {
    /// Summarizes the Raft groups. Returns `None` if their voters are unknown, because the cluster has not formed or the
    /// responding node's release does not report them.
    #[must_use]
    pub fn of(groups: &[Shard]) -> Option<Self> {
        if groups.is_empty() || groups.iter().any(|group| group.voters.is_empty()) {
            return None;
        }
        let count = |group: &Shard| VoterCount { total: group.voters.len() as u64, sound: group.copies };
        let tolerated = tolerated_failures(groups.iter().map(count));
        let weakest = groups.iter().filter(|group| tolerated_failures([count(group)]) == tolerated);
        let weakest = Vec::from_iter(weakest);
        let limit = if weakest.len() < groups.len() {
            format!(", limited by {}", describe_groups(&weakest))
        } else {
            String::new()
        };
        let text = match tolerated {
            Some(1) => format!("The cluster tolerates 1 more node failure{limit}"),
            Some(failures) => format!("The cluster tolerates {failures} more node failures{limit}"),
            None => format!(
                "The cluster tolerates 0 more node failures: a sound majority is missing in {}",
                describe_groups(&weakest)
            ),
        };
        let limited_by = weakest.iter().map(|group| group.name.clone()).collect();
        Some(Self { tolerated_failures: tolerated, limited_by, text })
    }
}

/// Describes some groups, such as `the metadata group and shards 1, 4`.
fn describe_groups(groups: &[&Shard]) -> String {
    let numbers = Vec::from_iter(groups.iter().filter_map(|group| Some(group.shard?.to_string())));
    let metadata = (numbers.len() < groups.len()).then(|| "the metadata group".to_owned());
    let shards = match numbers.len() {
        0 => None,
        1 => Some(format!("shard {}", numbers.concat())),
        2..=NAMED_GROUPS_MAX => Some(format!("shards {}", numbers.join(", "))),
        count => Some(format!("{count} shards")),
    };
    Vec::from_iter(metadata.into_iter().chain(shards)).join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the metadata group and then the shards, from their numbers of sound voters and of all voters.
    fn groups(counts: &[(u64, usize)]) -> Vec<Shard> {
        let group = |(number, (sound, total)): (u32, &(u64, usize))| Shard {
            name: if number == 0 { "metadata".to_owned() } else { number.to_string() },
            shard: Some(number).filter(|number| *number > 0),
            voters: vec![String::new(); *total],
            copies: *sound,
            ..Shard::default()
        };
        (0..).zip(counts).map(group).collect()
    }

    #[test]
    fn the_group_with_the_fewest_spare_voters_decides() {
        let cases = [
            (&[(1, 1)][..], Some(0)),
            (&[(2, 2)], Some(0)),
            (&[(3, 3)], Some(1)),
            (&[(4, 4)], Some(1)),
            (&[(5, 5), (5, 5)], Some(2)),
            (&[(5, 5), (3, 3)], Some(1)),
            (&[(4, 5), (3, 3), (2, 3)], Some(0)),
            (&[(2, 4)], None),
            (&[(5, 5), (1, 3), (3, 3)], None),
            (&[], None),
        ];
        for (counts, expected) in cases {
            let voters = counts.iter().map(|&(sound, total)| VoterCount { total, sound });
            assert_eq!(tolerated_failures(voters), expected, "{counts:?}");
        }
    }

    #[test]
    fn the_summary_names_the_groups_that_limit_the_cluster() {
        let cases: [(&[(u64, usize)], &str); 6] = [
            (&[(3, 3), (3, 3)], "1 more node failure"),
            (&[(5, 5), (5, 5)], "2 more node failures"),
            (&[(4, 5), (3, 3), (2, 3)], "0 more node failures, limited by shard 2"),
            (
                &[(3, 5), (2, 3), (3, 3), (2, 3)],
                "0 more node failures, limited by the metadata group and shards 1, 3",
            ),
            (
                &[(5, 5), (3, 3), (3, 3), (3, 3), (3, 3), (3, 3), (3, 3)],
                "1 more node failure, limited by 6 shards",
            ),
            (&[(3, 5), (1, 3)], "0 more node failures: a sound majority is missing in shard 1"),
        ];
        for (counts, text) in cases {
            assert_eq!(
                Redundancy::of(&groups(counts)).unwrap().text,
                format!("The cluster tolerates {text}")
            );
        }
        assert!(Redundancy::of(&groups(&[(0, 0), (3, 3)])).is_none());
    }
}
