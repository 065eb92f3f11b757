//! Entries that go before their TTL, and the lanes that entries keep alive.

use std::sync::Arc;

use warren_proto::history::{HistoryIndex, HistoryUsage};
use warren_queue::{MemoryStore, TrimRequest, plan_trim};
use warren_types::groups::QueueControl;
use warren_types::history::Pressure;
use warren_types::parking::ParkCause;
use warren_types::{Position, UnixMillis};

use super::*;

const OTHER: QueueId = QueueId(2);
const TEXTS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// Returns a harness whose two queues have 8 and 4 entries.
fn two_histories() -> Harness {
    let mut directory = Directory::with([1, 2]);
    directory.settings = [Q, OTHER].map(|id| (id, Arc::new(with_history()))).into();
    let mut harness = Harness::with(config(), directory);
    harness.attach(1, 1, 1);
    for (queue, count) in [(Q, 8), (OTHER, 4)] {
        harness.publish_to(1, &[queue], &TEXTS[..count]);
        purge(&mut harness, queue);
    }
    harness.wait(0);
    harness
}

#[test]
fn an_idle_queue_that_loses_its_policy_keeps_its_entries_for_their_last_ttl() {
    let mut harness = two_histories();
    for _ in 0..3 {
        wait_and_settle(&mut harness, 60_000);
    }
    assert_eq!((harness.leader.stats().idle_queues, bodies(&harness, Q).len()), (2, 8));
    let longer = HistoryLimits { ttl_ms: 2 * HOUR_MS, ..LIMITS };
    harness.configure(QueueSettings { history: Some(longer), ..QueueSettings::default() });
    harness.wait(0);
    harness.configure(QueueSettings::default());
    harness.publish(1, &["not recorded"]);
    purge(&mut harness, Q);
    harness.fail_over(0, &[]);
    wait_and_settle(&mut harness, HOUR_MS);
    assert_eq!((bodies(&harness, Q), bodies(&harness, OTHER).len()), (TEXTS.map(String::from).into(), 0));
    assert!(harness.leader.history_bytes(&[Q]) > 0);
    wait_and_settle(&mut harness, HOUR_MS);
    assert!(harness.store.index(Q).is_none());
    assert_eq!((harness.leader.history_bytes(&[Q]), &harness.history_drops), (0, &vec![]));
}

#[test]
fn the_limits_of_earlier_entries_are_recorded_once_the_upgrade_is_complete() {
    let mut harness = Harness::new();
    harness.configure(with_history());
    harness.attach(1, 1, 1);
    harness.publish(1, &["a"]);
    purge(&mut harness, Q);
    harness.rewrite_in_old_format();
    assert_eq!(harness.store.index(Q).unwrap().limits(), None);
    harness.fail_over(0, &[]);
    wait_and_settle(&mut harness, 0);
    assert_eq!(harness.store.index(Q).unwrap().limits(), Some(LIMITS));
}

#[test]
fn under_pressure_each_history_loses_the_same_fraction_of_its_oldest_entries() {
    let mut harness = two_histories();
    let total = harness.leader.history_bytes(&[Q, OTHER]);
    harness.leader.shrink_histories(harness.now, None, total, Pressure::Disk);
    wait_and_settle(&mut harness, 0);
    assert_eq!(harness.history_drops, []);
    harness.leader.shrink_histories(harness.now, None, total / 4, Pressure::Disk);
    wait_and_settle(&mut harness, 0);
    assert_eq!([bodies(&harness, Q), bodies(&harness, OTHER)], [vec!["g", "h"], vec!["d"]]);
    assert_eq!(harness.history_drops, [(Q, 6, Pressure::Disk), (OTHER, 3, Pressure::Disk)]);
    assert_eq!(harness.leader.history_bytes(&[Q, OTHER]), total / 4);
    // The lower limit applies only once.
    harness.publish(1, &["i"]);
    purge(&mut harness, Q);
    wait_and_settle(&mut harness, 0);
    assert_eq!(bodies(&harness, Q), ["g", "h", "i"]);
}

#[test]
fn pressure_on_a_vhost_spares_other_queues_and_does_not_count_expired_entries() {
    let mut harness = two_histories();
    harness.wait(HOUR_MS / 2);
    for queue in [Q, OTHER] {
        harness.publish_to(1, &[queue], &["new"]);
        purge(&mut harness, queue);
    }
    harness.wait(0);
    harness.leader.shrink_histories(harness.now, Some(vec![Q]), 0, Pressure::VhostLimit);
    wait_and_settle(&mut harness, HOUR_MS / 2);
    assert_eq!([bodies(&harness, Q), bodies(&harness, OTHER)], [vec![], vec!["new"]]);
    assert_eq!(harness.history_drops, [(Q, 1, Pressure::VhostLimit)]);
}

/// A store whose archived messages each take this much memory.
struct Heavy<'a>(&'a MemoryStore, u64);

impl HistoryStore for Heavy<'_> {
    fn index(&self, queue: QueueId) -> Option<&HistoryIndex> {
        self.0.index(queue)
    }

    fn lane_usage(&self, lane: QueueId) -> HistoryUsage {
        let usage = self.0.lane_usage(lane);
        HistoryUsage { memory: usage.messages * self.1, ..usage }
    }

    fn parked_in_lane(&self, lane: QueueId, cause: ParkCause) -> HistoryUsage {
        self.0.parked_in_lane(lane, cause)
    }

    fn parked_in(&self, lane: QueueId, cause: ParkCause, range: PositionRange) -> Vec<PositionRange> {
        self.0.parked_in(lane, cause, range)
    }

    fn archived(&self, lane: QueueId, range: PositionRange) -> Vec<PositionRange> {
        self.0.archived(lane, range)
    }

    fn is_queued(&self, lane: QueueId, position: Position) -> bool {
        self.0.is_queued(lane, position)
    }

    fn departed(&self, lane: QueueId) -> Option<u64> {
        self.0.departed(lane)
    }

    fn body_size(&self, lane: QueueId, position: Position) -> (u64, Position) {
        self.0.body_size(lane, position)
    }
}

#[test]
fn a_history_may_use_an_eighth_of_its_maximum_size_as_memory_and_at_least_16_mib() {
    let harness = two_histories();
    for (mib_each, max_mib, erased) in [(1, 1, 0), (3, 1, 3), (3, 160, 2), (3, 200, 0)] {
        let request = TrimRequest {
            queue: Q,
            expired_to: UnixMillis(0),
            max_bytes: max_mib << 20,
            cap: None,
            parked: warren_queue::ParkedBounds::default(),
            steps_max: 1 << 16,
        };
        let trim = plan_trim(&Heavy(&harness.store, mib_each << 20), request);
        let expected = (erased > 0).then(|| (Q, vec![range(1, erased)]));
        assert_eq!(trim.erase, Vec::from_iter(expected), "{mib_each} {max_mib}");
        assert_eq!(trim.early, (erased > 0).then_some((erased, Pressure::IndexSize)));
    }
}

/// Purges the scheduled messages.
fn purge_scheduled(harness: &mut Harness) {
    let command = (QueueControl::PurgeScheduled, "ops");
    assert_eq!(harness.leader.control(harness.now, &harness.directory, Q, command, 1).unwrap().purged, 1);
    harness.flush();
}

#[test]
fn a_bucket_of_scheduled_messages_is_dropped_only_after_its_last_entry() {
    for fails_over in [false, true] {
        let mut harness = harness_with(with_history());
        schedule(&mut harness, "a", 1000);
        let bucket = *lanes(&harness).last().unwrap();
        purge_scheduled(&mut harness);
        if fails_over {
            harness.fail_over(0, &[]);
        }
        wait_and_settle(&mut harness, HOUR_MS / 2);
        assert_eq!(bodies(&harness, Q), ["a"]);
        wait_and_settle(&mut harness, HOUR_MS / 2);
        assert!(bodies(&harness, Q).is_empty() && !lanes(&harness).contains(&bucket));
    }
}

#[test]
fn a_bucket_stays_while_the_record_that_archives_its_last_message_is_in_flight() {
    let mut harness = harness_with(with_history());
    schedule(&mut harness, "a", 1000);
    harness.hold = true;
    purge_scheduled(&mut harness);
    wait_and_settle(&mut harness, HOUR_MS / 2);
    harness.hold = false;
    harness.commit(usize::MAX);
    assert_eq!(bodies(&harness, Q), ["a"]);
}

#[test]
fn a_listing_continues_from_any_entry_and_skips_erased_ones() {
    let mut harness = two_histories();
    harness.leader.erase_history(Q, &PositionSet::from_iter([range(3, 4)]), 1);
    harness.flush();
    let view = HistoryView::new(&harness.store, Q);
    let list =
        |from| Vec::from_iter(view.select(&HistoryFilter::default(), from).map(|it| (it.number, it.range)));
    let all = list(0);
    assert_eq!(Vec::from_iter(all.iter().map(|(_, it)| it.first.0)), [1, 2, 5, 6, 7, 8]);
    for (index, (number, _)) in all.iter().enumerate() {
        assert_eq!((list(*number), list(number + 1)), (all[index..].to_vec(), all[index + 1..].to_vec()));
    }
}
