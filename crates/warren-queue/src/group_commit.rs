//! Adaptive group commit: decides whether to delay publishes briefly, so that several share one record.
//!
//! For publishers that send at their own rate, the delay halves the cost per message. For synchronous
//! publishers, it only adds latency. The leader cannot tell the two apart, so it alternates between periods
//! with and without the delay, and keeps the delay only if it does not lower the publish rate.

use warren_types::UnixMillis;

/// Duration of the first trial with the delay, and of each baseline measurement without it.
const TRIAL_PERIOD_MS: u64 = 128;
/// How long the delay stays enabled after a trial that did not lower the publish rate, before the next
/// measurement.
const ENABLED_PERIOD_MS: u64 = 2048;
/// The initial backoff after a trial that lowered the publish rate. It doubles with each consecutive failed
/// trial.
const INITIAL_BACKOFF_MS: u64 = 512;
const MAX_BACKOFF_MS: u64 = 8192;
/// Minimum duration of a trial. After this time, the trial is aborted if the publish rate has halved.
const MIN_TRIAL_MS: u64 = 32;
/// The time unit of publish rates, in milliseconds.
const RATE_UNIT_MS: u64 = 1_000_000;

/// Decides how long a leader delays publishes in order to batch them.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    /// The maximum delay in milliseconds; 0 disables it.
    max_delay_ms: u64,
    /// Whether publishes are delayed in the current period.
    is_delaying: bool,
    started_at: UnixMillis,
    duration_ms: u64,
    /// The total number of publishes at the start of the period.
    published_at_start: u64,
    /// The publish rate last measured without the delay.
    baseline_rate: u64,
    /// The publish rate measured with the delay in the previous period, unless the delay lowered it.
    delayed_rate: Option<u64>,
    backoff_ms: u64,
}

impl GroupCommit {
    pub(crate) fn new(max_delay_ms: u64, now: UnixMillis) -> Self {
        Self {
            max_delay_ms,
            is_delaying: false,
            started_at: now,
            duration_ms: TRIAL_PERIOD_MS,
            published_at_start: 0,
            baseline_rate: 0,
            delayed_rate: None,
            backoff_ms: INITIAL_BACKOFF_MS,
        }
    }

    /// Returns how long a pending publish may be delayed. `published` is the total number of publishes so
    /// far.
    pub(crate) fn wait_ms(&mut self, now: UnixMillis, published: u64) -> u64 {
        if self.max_delay_ms == 0 {
            return 0;
        }
        let elapsed = now.0.saturating_sub(self.started_at.0);
        let is_over = elapsed >= self.duration_ms;
        let rate =
            published.saturating_sub(self.published_at_start).saturating_mul(RATE_UNIT_MS) / elapsed.max(1);
        if now < self.started_at || elapsed > self.duration_ms.saturating_mul(2) {
            // The clock jumped, or there were no publishes for a long time, so the period is not a valid
            // measurement.
            self.delayed_rate = None;
            self.start_period(now, published, false, TRIAL_PERIOD_MS);
        } else if self.is_delaying {
            if elapsed >= MIN_TRIAL_MS && rate < self.baseline_rate / 2
                || is_over && is_slower(rate, self.baseline_rate)
            {
                self.back_off(now, published);
            } else if is_over {
                self.delayed_rate = Some(rate);
                self.backoff_ms = INITIAL_BACKOFF_MS;
                self.start_period(now, published, false, TRIAL_PERIOD_MS);
            }
        } else if is_over {
            self.baseline_rate = rate;
            if rate.saturating_mul(self.max_delay_ms) < RATE_UNIT_MS / 2 {
                // At this rate, another publish is unlikely to arrive during the wait.
                self.start_period(now, published, false, TRIAL_PERIOD_MS);
            } else if self.delayed_rate.is_some_and(|waited| is_slower(waited, rate)) {
                self.back_off(now, published);
            } else {
                let duration_ms =
                    if self.delayed_rate.is_some() { ENABLED_PERIOD_MS } else { TRIAL_PERIOD_MS };
                self.start_period(now, published, true, duration_ms);
            }
        }
        if self.is_delaying { self.max_delay_ms } else { 0 }
    }

    /// Disables the delay for a while, because it slowed the publishers down.
    fn back_off(&mut self, now: UnixMillis, published: u64) {
        self.delayed_rate = None;
        self.start_period(now, published, false, self.backoff_ms);
        self.backoff_ms = (self.backoff_ms * 2).min(MAX_BACKOFF_MS);
    }

    fn start_period(&mut self, now: UnixMillis, published: u64, is_delaying: bool, duration_ms: u64) {
        (self.started_at, self.published_at_start, self.is_delaying, self.duration_ms) =
            (now, published, is_delaying, duration_ms);
    }
}

/// Returns whether `rate` is significantly below `baseline`, the rate without the delay. A drop is
/// significant if it exceeds a quarter, or the noise of a steady publisher over a short period.
fn is_slower(rate: u64, baseline: u64) -> bool {
    let in_short = |rate: u64| rate.saturating_mul(TRIAL_PERIOD_MS) / RATE_UNIT_MS;
    let (expected, missing) = (in_short(baseline), in_short(baseline.saturating_sub(rate)));
    let is_significant = missing.saturating_mul(missing) > expected.saturating_mul(8);
    rate < baseline / 4 * 3 || is_significant && missing > expected / 16
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_DELAY_MS: u64 = 2;

    /// Simulates a publisher that sends batches. `next` gives the time of the next batch from the
    /// times at which the last one was sent and recorded. Returns the number of publishes, and how
    /// many of them waited.
    fn run(seconds: u64, batch: u64, next: impl Fn(u64, u64) -> u64) -> (u64, u64) {
        let mut group_commit = GroupCommit::new(MAX_DELAY_MS, UnixMillis(0));
        let (mut at, mut batches, mut waited) = (1, 0, 0);
        while at < seconds * 1000 {
            batches += 1;
            let wait = group_commit.wait_ms(UnixMillis(at), batches * batch);
            waited += u64::from(wait > 0);
            at = next(at, at + wait + 1);
        }
        (batches, waited)
    }

    #[test]
    fn steady_publishes_are_nearly_always_batched() {
        let (published, waited) = run(20, 1, |sent, _| sent + 1);
        assert!(waited * 10 > published * 9, "{waited} of {published}");
    }

    #[test]
    fn a_synchronous_publisher_is_barely_slowed_down() {
        let (published, waited) = run(20, 1, |_, recorded| recorded);
        assert!(waited * 50 < published, "{waited} of {published}");
        assert!(published > 19_500, "{published}");
    }

    #[test]
    fn a_publisher_that_pauses_between_batches_is_barely_slowed_down() {
        let (baseline, waited) = run(20, 100, |_, recorded| recorded + 9);
        assert!(waited * 20 < baseline && baseline > 1_980, "{waited} of {baseline}");
    }

    #[test]
    fn infrequent_publishes_never_wait() {
        assert_eq!(run(20, 1, |sent, _| sent + 10).1, 0);
    }

    #[test]
    fn detects_switch_to_synchronous_publishing() {
        let change = 10_000;
        let changes = |sent: u64, recorded: u64| if sent < change { sent + 1 } else { recorded };
        let (published, _) = run(20, 1, changes);
        // At worst, the change goes unnoticed for the rest of a long period.
        assert!(published > 20_000 - 2_048, "{published}");
    }

    #[test]
    fn a_backward_clock_jump_is_harmless() {
        let mut group_commit = GroupCommit::new(MAX_DELAY_MS, UnixMillis(50_000));
        assert_eq!(group_commit.wait_ms(UnixMillis(10), 5), 0);
        assert_eq!(group_commit.started_at, UnixMillis(10));
    }

    #[test]
    fn a_limit_of_0_disables_waiting() {
        let mut group_commit = GroupCommit::new(0, UnixMillis(0));
        assert!((0..10_000).all(|ms| group_commit.wait_ms(UnixMillis(ms), ms * 10) == 0));
    }
}
