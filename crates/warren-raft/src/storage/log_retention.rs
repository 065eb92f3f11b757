//! Decides how much of the log to retain for followers that are receiving a snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use warren_types::{GroupId, LogIndex, NodeId};

/// Maximum number of entries retained for followers that receive a snapshot, across all groups. Each uses
/// about 60 bytes of memory.
const RETAINED_ENTRIES_MAX: u64 = 1_000_000;
/// Time without progress after which the log is no longer retained for a follower. Sending a snapshot of one
/// terabyte takes four and a half hours.
const RETENTION_TIMEOUT: Duration = Duration::from_secs(5 * 60 * 60);

/// The index bounds and size of a group's log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) purged: LogIndex,
    pub(crate) last: LogIndex,
    /// Bytes appended since the node was started.
    pub(crate) appended: u64,
}

/// Tracks followers that need a snapshot or are catching up after one. The entries since the snapshot must
/// still be in the log when it is installed, or the follower needs one snapshot after another. openraft
/// retains the log only for followers that are reading it.
#[derive(Debug)]
pub(crate) struct LogRetention {
    followers: BTreeMap<(GroupId, NodeId), FollowerProgress>,
    /// See [`crate::RaftOptions::snapshot_log_retention_bytes`].
    bytes_max: u64,
}

/// One follower's progress.
#[derive(Clone, Copy, Debug)]
struct FollowerProgress {
    /// The extent of the log when retention began, or when the follower last caught up to the end of the
    /// previously recorded extent.
    from: Extent,
    since: Instant,
    /// The current extent of the log.
    to: Extent,
    /// Whether the follower has exceeded the size or time limit. No log is retained for it until it makes
    /// progress.
    is_abandoned: bool,
}

impl LogRetention {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { followers: BTreeMap::new(), bytes_max }
    }

    pub(crate) fn has(&self, group: GroupId, node: NodeId) -> bool {
        self.followers.contains_key(&(group, node))
    }

    /// Drops the followers of groups that this node does not lead.
    pub(crate) fn retain_led_groups(&mut self, is_led: impl Fn(GroupId) -> bool) {
        self.followers.retain(|(group, _), _| is_led(*group));
    }

    /// Stops retaining the log for each follower until that follower makes progress.
    pub(crate) fn abandon_all(&mut self) {
        self.followers.values_mut().for_each(|progress| progress.is_abandoned = true);
    }

    /// Lowers `target` to retain the log for followers that are catching up from a snapshot. `followers` lists the live
    /// ones, each with its last known entry.
    pub(crate) fn retain_for_snapshots(
        &mut self,
        group: GroupId,
        log: Extent,
        target: LogIndex,
        followers: &[(NodeId, LogIndex)],
        now: Instant,
    ) -> LogIndex {
        self.followers
            .retain(|(of, node), _| *of != group || followers.iter().any(|(other, _)| other == node));
        let mut up_to = target;
        for (node, matched) in followers {
            let key = (group, *node);
            let known = self.followers.get(&key).copied();
            // The follower can continue from the log without a snapshot, or is past everything that will be
            // purged.
            if *matched >= log.purged && (known.is_none() || *matched >= target) {
                self.followers.remove(&key);
                continue;
            }
            let fresh = FollowerProgress { from: log, since: now, to: log, is_abandoned: false };
            let mut progress = known.filter(|progress| *matched < progress.from.last).unwrap_or(fresh);
            progress.to = log;
            self.followers.insert(key, progress);
            let (bytes, entries) = self.retained();
            let is_late = now.saturating_duration_since(progress.since) > RETENTION_TIMEOUT;
            if !progress.is_abandoned && (is_late || bytes > self.bytes_max || entries > RETAINED_ENTRIES_MAX)
            {
                tracing::warn!(
                    %group, %node, bytes, entries,
                    "follower is not catching up; no longer retaining the log for it"
                );
                progress.is_abandoned = true;
                self.followers.insert(key, progress);
            }
            if !progress.is_abandoned {
                up_to = up_to.min(*matched);
            }
        }
        up_to
    }

    /// Bytes and entries retained for all tracked followers.
    fn retained(&self) -> (u64, u64) {
        let waited_for = self.followers.values().filter(|progress| !progress.is_abandoned);
        waited_for.fold((0, 0), |(bytes, entries), FollowerProgress { from, to, .. }| {
            let more = (to.appended.saturating_sub(from.appended), to.last.0.saturating_sub(from.last.0));
            (bytes + more.0, entries + more.1)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(1);
    const MAX: u64 = 1 << 20;

    /// Returns the extent of a log whose entries are 1 KiB each.
    fn log(purged: u64, last: u64) -> Extent {
        Extent { purged: LogIndex(purged), last: LogIndex(last), appended: last << 10 }
    }

    #[test]
    fn entries_are_retained_until_a_snapshot_receiver_has_caught_up() {
        let (mut retention, now) = (LogRetention::new(MAX), Instant::now());
        let mut purged = |log, target, matched| {
            retention
                .retain_for_snapshots(GROUP, log, LogIndex(target), &[(NodeId(2), LogIndex(matched))], now)
                .0
        };
        assert_eq!(purged(log(0, 100), 90, 50), 90, "nothing is retained for a follower that is only slow");
        assert_eq!(purged(log(90, 200), 190, 50), 50, "it gets a snapshot: nothing goes");
        assert_eq!(purged(log(90, 900), 890, 120), 120, "it has installed it");
        assert_eq!(purged(log(120, 1000), 990, 600), 600, "and goes on by the log");
        assert_eq!(purged(log(600, 1100), 1090, 1095), 1090, "it has caught up");
        assert_eq!(purged(log(1090, 1200), 1190, 1100), 1190, "and is like any other again");
    }

    #[test]
    fn retention_ends_for_a_stalled_receiver() {
        let began = Instant::now();
        let too_much = 200 + MAX / 1024 + 1;
        for (last, after) in [(too_much, Duration::ZERO), (300, RETENTION_TIMEOUT + Duration::from_secs(1))] {
            let mut retention = LogRetention::new(MAX);
            let mut purged = |log, target, matched, now| {
                retention
                    .retain_for_snapshots(
                        GROUP,
                        log,
                        LogIndex(target),
                        &[(NodeId(2), LogIndex(matched))],
                        now,
                    )
                    .0
            };
            assert_eq!(purged(log(90, 200), 190, 50, began), 50);
            assert_eq!(purged(log(90, last), last - 10, 50, began + after), last - 10);
            assert_eq!(purged(log(last - 10, last + 50), last + 40, 50, began + after), last + 40);
            // The snapshot was eventually installed, but too late. The log is retained again for the next
            // snapshot.
            assert_eq!(purged(log(last + 40, last + 90), last + 80, 210, began + after), 210);
        }
    }

    #[test]
    fn a_full_disk_overrides_retention() {
        let (mut retention, now) = (LogRetention::new(MAX), Instant::now());
        let followers = [(NodeId(2), LogIndex(50))];
        assert_eq!(
            retention.retain_for_snapshots(GROUP, log(90, 200), LogIndex(190), &followers, now),
            LogIndex(50)
        );
        retention.abandon_all();
        assert_eq!(
            retention.retain_for_snapshots(GROUP, log(90, 300), LogIndex(290), &followers, now),
            LogIndex(290)
        );
        // Followers that are no longer listed stop being tracked.
        assert_eq!(
            retention.retain_for_snapshots(GROUP, log(290, 400), LogIndex(390), &[], now),
            LogIndex(390)
        );
        assert!(!retention.has(GROUP, NodeId(2)));
    }
}
