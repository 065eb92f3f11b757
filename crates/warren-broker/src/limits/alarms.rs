//! Resource alarms, which a node raises before it runs out of disk space or memory. Nodes exchange alarms in
//! their heartbeats, and [`Blocked`] lists the publishers that must wait. Consumers are not blocked, so they
//! can drain the queues and clear the alarm.
//!
//! A connection is blocked when it publishes to an affected queue (`client/memory.rs`). The protocol layer
//! then stops reading, and notifies the client if the client supports such notifications.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use warren_config::{BrokerConfig, MemoryWatermark};
use warren_types::{Condition, Conditions, NodeId, QueueHost, UnixMillis};

use super::blocked::Blocked;
use crate::process::Resources;

/// Maximum interval between measurements. It is shorter when the disk could reach its limit sooner.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Minimum interval between measurements.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// The assumed worst-case fill rate of a disk, in bytes per millisecond.
const MAX_FILL_BYTES_PER_MS: u64 = 2_000_000;
/// The memory alarm clears below this percentage of the watermark, because memory is freed late and in steps.
const MEMORY_CLEAR_PERCENT: u64 = 95;
/// Caches shrink above the first percentage of the watermark, and grow again below the second.
const MEMORY_CLOSE_PERCENT: (u64, u64) = (80, 65);
/// The disk alarm clears when free space exceeds the limit by `limit / DISK_CLEAR_DIVISOR`, that is, by one
/// fifth.
const DISK_CLEAR_DIVISOR: u64 = 5;
/// Headroom for the data that a lagging replica may still write after the last measurement. Its leaders send
/// their backlog at full speed, and up to 64 MiB may already be queued for the disk. A full disk would stop
/// the node.
const CATCH_UP_BURST_BYTES: u64 = 256 << 20;

/// The reason that clients receive while the standby's lag blocks publishers.
pub(crate) const STANDBY_LAG_REASON: &str = "the standby cluster's lag exceeds the maximum";

/// The resource alarms that are in effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AlarmSet {
    /// Whether memory in use is above its watermark.
    pub memory: bool,
    /// Whether free disk space is below its limit.
    pub disk: bool,
}

impl AlarmSet {
    pub(crate) fn with(self, other: Self) -> Self {
        Self { memory: self.memory || other.memory, disk: self.disk || other.disk }
    }

    /// Returns the reason that is sent to blocked clients, or `None` if no alarm is in effect.
    #[must_use]
    pub fn reason(self) -> Option<&'static str> {
        match (self.memory, self.disk) {
            (false, false) => None,
            (true, false) => Some("low on memory"),
            (false, true) => Some("low on disk"),
            (true, true) => Some("low on memory & disk"),
        }
    }
}

impl From<Conditions> for AlarmSet {
    fn from(conditions: Conditions) -> Self {
        Self { memory: conditions.has(Condition::LowMemory), disk: conditions.has(Condition::LowDisk) }
    }
}

/// The time at which this node first observed each health issue, keyed by node and issue.
pub(crate) type IssueStartTimes = BTreeMap<(NodeId, Condition), UnixMillis>;

/// The health issues of this node and its peers, and the publishers that they block.
#[derive(Debug)]
pub(crate) struct Alarms {
    pub(crate) own: AtomicU32,
    pub(crate) disk_free: AtomicU64,
    /// The bytes that can be written before the disk alarm; `u64::MAX` if that is unknown or there is no limit.
    pub(crate) disk_headroom: AtomicU64,
    /// Whether histories, or entries that they have just dropped, take space on a disk that has little to spare.
    pub(crate) has_history_on_disk: AtomicBool,
    /// Whether any publisher is blocked.
    any_blocked: AtomicBool,
    blocked: RwLock<Arc<Blocked>>,
    pub(super) since: Mutex<IssueStartTimes>,
    /// Whether the standby cluster is further behind than its maximum lag. The lock is held while the blocked
    /// publishers are recomputed, so that an older result cannot overwrite a newer one.
    pub(crate) is_standby_lagging: Mutex<bool>,
    memory_limit: AtomicU64,
    disk_limit: AtomicU64,
    /// The memory and disk limits at startup.
    configured_limits: (u64, u64),
}

impl Alarms {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        let memory_limit = match config.memory_high_watermark {
            MemoryWatermark::Bytes(bytes) => bytes,
            MemoryWatermark::Percent(percent) => {
                let total = warren_config::available_memory();
                total / 100 * u64::from(percent) + total % 100 * u64::from(percent) / 100
            }
        };
        Self::with_limits(memory_limit, config.disk_free_limit_bytes)
    }

    fn with_limits(memory_limit: u64, disk_limit: u64) -> Self {
        Self {
            own: AtomicU32::new(0),
            disk_free: AtomicU64::new(0),
            disk_headroom: AtomicU64::new(u64::MAX),
            has_history_on_disk: AtomicBool::new(false),
            any_blocked: AtomicBool::new(false),
            blocked: RwLock::default(),
            since: Mutex::default(),
            is_standby_lagging: Mutex::new(false),
            memory_limit: memory_limit.into(),
            disk_limit: disk_limit.into(),
            configured_limits: (memory_limit, disk_limit),
        }
    }

    /// The memory watermark in bytes, or 0 if there is none.
    pub(crate) fn memory_limit(&self) -> u64 {
        self.memory_limit.load(Ordering::Relaxed)
    }

    /// The free disk space below which the alarm is raised, or 0 if there is no limit.
    pub(crate) fn disk_limit(&self) -> u64 {
        self.disk_limit.load(Ordering::Relaxed)
    }

    /// Replaces the given limits. The next measurement applies them.
    pub(crate) fn set_limits(&self, memory: Option<u64>, disk: Option<u64>) {
        for (limit, bytes) in [(&self.memory_limit, memory), (&self.disk_limit, disk)] {
            if let Some(bytes) = bytes {
                limit.store(bytes, Ordering::Relaxed);
            }
        }
    }

    /// Returns the memory and disk limits near which histories are dropped. Operators tighten a limit to stop
    /// publishers during an incident, which must not erase the histories.
    pub(crate) fn history_limits(&self) -> (u64, u64) {
        let (memory, disk) = self.configured_limits;
        (if memory == 0 { 0 } else { memory.max(self.memory_limit()) }, disk.min(self.disk_limit()))
    }

    /// This node's health issues.
    pub(crate) fn own(&self) -> Conditions {
        Conditions::from_bits(self.own.load(Ordering::Relaxed))
    }

    /// Returns the time at which a node's health issue was first observed.
    pub(crate) fn since(&self, node: NodeId, condition: Condition) -> Option<UnixMillis> {
        self.since.lock().get(&(node, condition)).copied()
    }

    /// The blocked publishers, if there are any.
    pub(crate) fn blocked(&self) -> Option<Arc<Blocked>> {
        self.any_blocked.load(Ordering::Acquire).then(|| Arc::clone(&self.blocked.read()))
    }

    /// Returns whether publishers to `host` are blocked.
    pub(crate) fn blocks(&self, host: QueueHost) -> bool {
        self.blocked()
            .is_some_and(|blocked| blocked.all_publishers.is_some() || blocked.hosts.contains_key(&host))
    }

    /// Sets the blocked publishers, and returns the previous set.
    pub(super) fn set_blocked(&self, blocked: Blocked) -> Arc<Blocked> {
        let (any, blocked) = (blocked.is_some(), Arc::new(blocked));
        let before = std::mem::replace(&mut *self.blocked.write(), blocked);
        self.any_blocked.store(any, Ordering::Release);
        before
    }

    pub(crate) fn resources(&self) -> Resources {
        Resources {
            memory_limit: self.memory_limit(),
            disk_free: self.disk_free.load(Ordering::Relaxed),
            disk_limit: self.disk_limit(),
        }
    }

    /// Returns whether memory is so close to the alarm that caches must shrink, given the previous result.
    pub(crate) fn is_memory_close(&self, was_close: bool, memory_used: u64) -> bool {
        let percent = if was_close { MEMORY_CLOSE_PERCENT.1 } else { MEMORY_CLOSE_PERCENT.0 };
        let limit = self.memory_limit();
        limit != 0 && memory_used > limit / 100 * percent
    }

    /// Evaluates the alarms from a measurement and their previous state.
    pub(crate) fn evaluate(&self, before: AlarmSet, memory_used: u64, disk: Option<DiskSpace>) -> AlarmSet {
        let (memory_limit, disk_limit) = (self.memory_limit(), self.disk_limit());
        let high = if before.memory { memory_limit / 100 * MEMORY_CLEAR_PERCENT } else { memory_limit };
        AlarmSet {
            memory: memory_limit != 0 && memory_used > high,
            // Without a measurement the disk alarm stays as it is.
            disk: disk.map_or(before.disk, |disk| {
                let more = if before.disk { disk_limit / DISK_CLEAR_DIVISOR } else { 0 };
                disk.is_low(disk_limit, more)
            }),
        }
    }
}

/// The free bytes of a disk, and how many of them are reserved for the store's pending writes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskSpace {
    pub(crate) free: u64,
    pub(crate) reserved: u64,
}

impl DiskSpace {
    /// Measures the store's disk. Blocks.
    pub(crate) fn of(store: &warren_store::Store) -> Option<Self> {
        Some(Self { free: store.free_bytes().ok()?, reserved: store.reserved_bytes().ok()? })
    }
    fn is_low(self, limit: u64, more: u64) -> bool {
        limit != 0 && self.free < limit.saturating_add(more).saturating_add(self.reserved)
    }

    /// Returns whether a node that is low on disk can try to catch up with its leaders and still keep half of
    /// `limit` free.
    pub(crate) fn allows_catch_up(self, limit: u64) -> bool {
        self.free >= (limit / 2).saturating_add(self.reserved).saturating_add(CATCH_UP_BURST_BYTES)
    }

    /// Returns how many bytes can be written before the alarm.
    pub(crate) fn headroom(self, limit: u64) -> u64 {
        self.free.saturating_sub(limit.saturating_add(self.reserved))
    }

    /// Returns the delay until the next measurement. It is short enough that a disk cannot fill up between
    /// measurements.
    pub(crate) fn next_poll(self, limit: u64) -> Duration {
        let left = self.headroom(limit);
        if limit == 0 || left == 0 {
            return POLL_INTERVAL;
        }
        Duration::from_millis(left / MAX_FILL_BYTES_PER_MS).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    #[test]
    fn a_nearly_full_disk_is_polled_more_often() {
        let next = |free, limit| DiskSpace { free, reserved: 30 * MB }.next_poll(limit);
        assert_eq!(next(100_000 * MB, 50 * MB), POLL_INTERVAL);
        assert_eq!(next(280 * MB, 50 * MB), Duration::from_millis(100));
        assert_eq!(next(90 * MB, 50 * MB), POLL_INTERVAL_MIN);
        // The disk is already low, or there is no limit.
        assert_eq!((next(60 * MB, 50 * MB), next(90 * MB, 0)), (POLL_INTERVAL, POLL_INTERVAL));
    }

    #[test]
    fn a_node_tries_to_catch_up_only_if_a_burst_cannot_fill_its_disk() {
        let may_try = |free: u64, limit: u64| {
            DiskSpace { free: free * MB, reserved: 30 * MB }.allows_catch_up(limit * MB)
        };
        assert_eq!([may_try(79, 50), may_try(700, 1000), may_try(900, 1000)], [false, false, true]);
    }

    #[test]
    fn alarm_reasons_match_rabbitmq() {
        let words = [(false, false), (true, false), (false, true), (true, true)]
            .map(|(memory, disk)| AlarmSet { memory, disk }.reason());
        assert_eq!(words, [None, Some("low on memory"), Some("low on disk"), Some("low on memory & disk")]);
    }

    #[test]
    fn pending_writes_count_against_free_space() {
        let short = |free: u64, reserved: u64| DiskSpace { free: free * MB, reserved: reserved * MB };
        assert!(!short(51, 0).is_low(50 * MB, 0));
        assert!(short(49, 0).is_low(50 * MB, 0));
        assert!(short(100, 60).is_low(50 * MB, 0));
        assert!(!short(0, 0).is_low(0, 0), "0 turns it off");
    }

    #[test]
    fn the_disk_alarm_clears_a_fifth_above_the_limit() {
        let alarms = Alarms::with_limits(0, 50 * MB);
        let room = |free: u64| Some(DiskSpace { free: free * MB, reserved: 0 });
        let clear = AlarmSet::default();
        let short = alarms.evaluate(clear, 0, room(49));
        assert!(
            short.disk
                && alarms.evaluate(short, 0, room(59)).disk
                && !alarms.evaluate(short, 0, room(60)).disk
        );
        assert!(!alarms.evaluate(clear, 0, room(50)).disk);
    }

    #[test]
    fn the_memory_alarm_ends_a_little_below_its_watermark() {
        let alarms = Alarms::with_limits(1000, 0);
        let clear = AlarmSet::default();
        let high = alarms.evaluate(clear, 1001, None);
        assert!(high.memory && !alarms.evaluate(clear, 1000, None).memory);
        assert!(alarms.evaluate(high, 960, None).memory && !alarms.evaluate(high, 950, None).memory);
    }

    #[test]
    fn histories_follow_a_limit_that_is_relaxed_but_not_one_that_is_tightened() {
        let alarms = Alarms::with_limits(1000, 50);
        alarms.set_limits(Some(1), Some(9000));
        assert_eq!(alarms.history_limits(), (1000, 50));
        alarms.set_limits(Some(2000), Some(10));
        assert_eq!(alarms.history_limits(), (2000, 10));
    }

    #[test]
    fn a_failed_measurement_leaves_the_alarm_unchanged() {
        let alarms = Alarms::with_limits(0, MB);
        let short = AlarmSet { memory: false, disk: true };
        assert_eq!(alarms.evaluate(short, u64::MAX, None), short);
    }
}
