//! Assesses this node's health from measurements, with hysteresis. A node that was unhealthy must stay
//! healthy for a recovery period before it can become a leader again. The period grows with each relapse.

use std::time::Duration;

use warren_rpc::Lateness;
use warren_types::{Condition, Conditions};

/// The latency at which a log write counts as slow.
const SLOW_WRITE_THRESHOLD: Duration = Duration::from_millis(200);
/// How long a node must stay healthy before it can become a leader again. A volume that stalls every minute
/// never qualifies.
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// The maximum recovery time. The recovery time doubles with each relapse.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(16 * 60);
/// A health issue counts as a relapse if it recurs within this multiple of the recovery time.
const RELAPSE_FACTOR: u32 = 10;
/// How long a node that is low on disk refuses log entries that other nodes can store. After this delay it
/// tries to catch up, in case its queues have shrunk.
const RETRY_AFTER: Duration = Duration::from_secs(30);
/// The maximum delay between catch-up attempts. The delay doubles with each failed attempt.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(600);
/// How long a catch-up attempt lasts.
const CATCH_UP_DURATION: Duration = Duration::from_secs(10);
/// How long memory must stay above the watermark, with no leadership left to transfer, before publishers to this node's
/// shards are blocked.
const LOW_MEMORY_GRACE: Duration = Duration::from_secs(3);
/// How long publishers may wait for dropped history to leave the disk. If that frees too little, the alarm must decide.
const HISTORY_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a node may be without a quorum before it disconnects its clients, so that they reconnect to
/// another node.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the clock must be skewed before that is reported. After a suspend, it looks skewed until the peers respond.
const CLOCK_SKEW_GRACE: Duration = Duration::from_secs(3);

/// The measurements since the previous check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// The time since the previous check.
    pub(super) elapsed: Duration,
    /// Whether memory in use is above its watermark.
    pub(super) low_memory: bool,
    /// Whether free disk space is below its limit.
    pub(super) low_disk: bool,
    /// Whether free disk space is close to its limit while history still takes some.
    pub(super) drops_history: bool,
    /// Whether there is enough free space for a catch-up attempt, which shows whether the local replicas
    /// would shrink.
    pub(super) can_catch_up: bool,
    /// The latency of the slowest log write.
    pub(super) log_delay: Duration,
    /// Whether most peers report that this node responds late.
    pub(super) responds_late: bool,
    /// Whether this node is partitioned from a majority that is probably still running.
    pub(super) is_partitioned: bool,
    /// Whether this node's clock is far from the majority's.
    pub(super) is_clock_skewed: bool,
    /// Whether a healthy peer is available to take over leadership from this node.
    pub(super) has_healthy_peer: bool,
}

/// A sustained health issue, with hysteresis.
#[derive(Debug)]
struct HealthIssue {
    is_active: bool,
    /// How long the symptom has been absent.
    absent_for: Duration,
    /// How long the symptom must be absent before the issue clears.
    recovery_time: Duration,
}

impl Default for HealthIssue {
    fn default() -> Self {
        Self { is_active: false, absent_for: Duration::MAX, recovery_time: RECOVERY_TIME }
    }
}

impl HealthIssue {
    fn update(&mut self, elapsed: Duration, is_sustained: bool, is_absent: bool) -> bool {
        if is_sustained {
            if !self.is_active {
                let is_relapse = self.absent_for < self.recovery_time.saturating_mul(RELAPSE_FACTOR);
                self.recovery_time =
                    if is_relapse { (self.recovery_time * 2).min(RECOVERY_TIME_MAX) } else { RECOVERY_TIME };
                self.is_active = true;
            }
            self.absent_for = Duration::ZERO;
        } else if is_absent || !self.is_active {
            self.absent_for = self.absent_for.saturating_add(elapsed);
            if self.is_active && self.absent_for >= self.recovery_time {
                self.is_active = false;
                self.absent_for = Duration::ZERO;
            }
        }
        self.is_active
    }
}

/// Tracks whether a node that is low on disk accepts log entries that other nodes can store. The node can
/// free consumed messages without receiving those entries. While it has some space left, it still accepts
/// entries periodically to catch up.
#[derive(Clone, Copy, Debug, Default)]
enum CatchUpState {
    #[default]
    Open,
    Closed {
        since: Duration,
        pause: Duration,
    },
    Attempt {
        since: Duration,
        pause: Duration,
    },
}

impl CatchUpState {
    fn next(self, sample: &Sample) -> Self {
        let closed = |pause| Self::Closed { since: Duration::ZERO, pause };
        match self {
            _ if !sample.low_disk => Self::Open,
            Self::Open => closed(RETRY_AFTER),
            Self::Closed { since, pause } => match since + sample.elapsed {
                since if since >= pause && sample.can_catch_up => {
                    Self::Attempt { since: Duration::ZERO, pause }
                }
                since => Self::Closed { since, pause },
            },
            Self::Attempt { since, pause } => match since + sample.elapsed {
                since if since >= CATCH_UP_DURATION || !sample.can_catch_up => {
                    closed((pause * 2).min(RETRY_AFTER_MAX))
                }
                since => Self::Attempt { since, pause },
            },
        }
    }
}

/// The state of the health assessment, which is kept between checks.
#[derive(Debug, Default)]
pub(super) struct Health {
    catch_up: CatchUpState,
    disk_delay: Lateness,
    slow_disk: HealthIssue,
    slow_node: HealthIssue,
    /// How long memory has been low.
    low_memory: Duration,
    /// How long history has kept the disk close to its limit.
    drops_history: Duration,
    /// How long the node has been partitioned.
    partitioned: Duration,
    /// How long the clock has been skewed.
    clock_skewed: Duration,
}

impl Health {
    /// Records a sample, and returns the current health issues together with the node's reactions to them.
    pub(super) fn update(&mut self, sample: &Sample) -> Conditions {
        let elapsed = sample.elapsed;
        self.catch_up = self.catch_up.next(sample);
        let disk_delay_is_sustained =
            self.disk_delay.sample(elapsed, sample.log_delay >= SLOW_WRITE_THRESHOLD);
        let slow_disk = self.slow_disk.update(elapsed, disk_delay_is_sustained, self.disk_delay.is_drained());
        // The peers have already established that the delay is sustained.
        let slow_node = self.slow_node.update(elapsed, sample.responds_late, !sample.responds_late);
        let accumulate =
            |before: Duration, is_on: bool| if is_on { before + elapsed } else { Duration::ZERO };
        self.low_memory = accumulate(self.low_memory, sample.low_memory);
        self.drops_history = accumulate(self.drops_history, sample.drops_history);
        let awaits_history =
            sample.drops_history && !sample.low_disk && self.drops_history < HISTORY_WAIT_MAX;
        self.partitioned = accumulate(self.partitioned, sample.is_partitioned);
        self.clock_skewed = accumulate(self.clock_skewed, sample.is_clock_skewed);
        let stops = sample.low_memory && (!sample.has_healthy_peer || self.low_memory >= LOW_MEMORY_GRACE);
        [
            (Condition::LowMemory, sample.low_memory),
            (Condition::LowDisk, sample.low_disk),
            (Condition::RefusesEntries, matches!(self.catch_up, CatchUpState::Closed { .. })),
            (Condition::BlocksPublishers, stops),
            (Condition::DropsHistory, awaits_history),
            (Condition::SlowDisk, slow_disk),
            (Condition::SlowNode, slow_node),
            (Condition::Partitioned, self.partitioned >= PARTITION_TIMEOUT),
            (Condition::ClockSkew, self.clock_skewed >= CLOCK_SKEW_GRACE),
        ]
        .into_iter()
        .fold(Conditions::default(), |all, (condition, is_on)| all.set(condition, is_on))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: Sample = Sample {
        elapsed: Duration::from_millis(200),
        low_memory: false,
        low_disk: false,
        drops_history: false,
        can_catch_up: true,
        log_delay: Duration::from_millis(2),
        responds_late: false,
        is_partitioned: false,
        is_clock_skewed: false,
        has_healthy_peer: true,
    };

    /// Feeds the same sample for `seconds` seconds, and returns the number of seconds for which `condition`
    /// held.
    fn seconds(health: &mut Health, sample: Sample, seconds: u32, condition: Condition) -> f64 {
        let samples = (0..seconds * 5).filter(|_| health.update(&sample).has(condition)).count();
        samples as f64 / 5.0
    }

    #[test]
    fn a_slow_disk_is_detected_within_seconds_and_clears_after_a_minute() {
        let mut health = Health::default();
        let slow = Sample { log_delay: Duration::from_millis(300), ..HEALTHY };
        assert!(health.update(&slow).is_healthy(), "once is not enough");
        let unhealthy = seconds(&mut health, slow, 20, Condition::SlowDisk);
        assert!((16.0..18.0).contains(&unhealthy), "{unhealthy}");
        let unhealthy = seconds(&mut health, HEALTHY, 200, Condition::SlowDisk);
        assert!((60.0..75.0).contains(&unhealthy), "{unhealthy}");
    }

    #[test]
    fn a_volume_that_stalls_every_minute_does_not_flap() {
        let (mut health, mut before, mut changes) = (Health::default(), false, 0);
        for second in 0..600 {
            let delay = Duration::from_secs(if second % 60 < 10 { second % 60 + 1 } else { 0 });
            for _ in 0..5 {
                let is_active =
                    health.update(&Sample { log_delay: delay, ..HEALTHY }).has(Condition::SlowDisk);
                changes += u32::from(is_active != before);
                before = is_active;
            }
        }
        assert_eq!((changes, before), (1, true));
    }

    #[test]
    fn each_relapse_doubles_the_recovery_time() {
        let mut health = Health::default();
        let late = Sample { responds_late: true, ..HEALTHY };
        for recovery_time in [60, 120, 240, 480, 960, 960] {
            seconds(&mut health, late, 5, Condition::SlowNode);
            let unhealthy = seconds(&mut health, HEALTHY, recovery_time + 100, Condition::SlowNode);
            assert!((unhealthy - f64::from(recovery_time)).abs() < 1.0, "{unhealthy} of {recovery_time}");
        }
        seconds(&mut health, HEALTHY, 10_000, Condition::SlowNode);
        seconds(&mut health, late, 5, Condition::SlowNode);
        let unhealthy = seconds(&mut health, HEALTHY, 1100, Condition::SlowNode);
        assert!(unhealthy < 61.0, "{unhealthy}: what is long past is forgotten");
    }

    #[test]
    fn a_full_node_refuses_entries_except_for_periodic_retries() {
        let mut health = Health::default();
        let low = Sample { low_disk: true, ..HEALTHY };
        let closed = seconds(&mut health, low, 40, Condition::RefusesEntries);
        assert!((closed - 30.0).abs() < 1.0, "{closed}");
        let closed = seconds(&mut health, low, 70, Condition::RefusesEntries);
        assert!((closed - 60.0).abs() < 1.0, "{closed}");
        let full = Sample { can_catch_up: false, ..low };
        assert!(
            seconds(&mut health, full, 1000, Condition::RefusesEntries) > 999.0,
            "there is no room for any"
        );
        assert!(!health.update(&HEALTHY).has(Condition::RefusesEntries));
    }

    #[test]
    fn low_memory_blocks_publishers_only_if_transferring_leadership_cannot_help() {
        let low = Sample { low_memory: true, ..HEALTHY };
        let alone = Sample { has_healthy_peer: false, ..low };
        assert!(Health::default().update(&alone).has(Condition::BlocksPublishers));
        let mut health = Health::default();
        assert!(!health.update(&low).has(Condition::BlocksPublishers));
        let stopped = seconds(&mut health, low, 10, Condition::BlocksPublishers);
        assert!((7.0..8.0).contains(&stopped), "{stopped}");
        assert!(health.update(&HEALTHY).is_healthy());
    }

    #[test]
    fn reports_a_partition_only_once_it_is_sustained() {
        let mut health = Health::default();
        let partitioned = Sample { is_partitioned: true, ..HEALTHY };
        assert!(seconds(&mut health, partitioned, 9, Condition::Partitioned) < 0.1);
        assert!(seconds(&mut health, partitioned, 10, Condition::Partitioned) > 8.0);
        assert!(health.update(&HEALTHY).is_healthy());
    }

    #[test]
    fn the_wait_for_dropped_history_is_bounded() {
        let (mut health, full) = (Health::default(), Sample { drops_history: true, ..HEALTHY });
        for _episode in 0..2 {
            assert!((4.0..=5.0).contains(&seconds(&mut health, full, 60, Condition::DropsHistory)));
            assert!(!health.update(&HEALTHY).has(Condition::DropsHistory));
        }
    }
}
