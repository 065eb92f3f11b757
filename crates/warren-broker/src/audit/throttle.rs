//! Rate-limits log lines that clients can cause, so that one client can neither fill the disk nor crowd out another
//! client's lines. Suppressed lines are counted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Maximum number of scopes that are counted in a window. The lines of further scopes are not limited.
const SCOPES_MAX: usize = 10_000;

/// Limits one kind of log line. `S` is a scope that has a limit of its own, such as a source address.
#[derive(Debug)]
pub(super) struct Throttle<S> {
    counts: Arc<Mutex<Counts<S>>>,
    /// Logs the number of suppressed lines.
    report: fn(S, u64),
}

impl<S: Clone + Ord + Send + 'static> Throttle<S> {
    pub(super) fn new(window: Duration, report: fn(S, u64)) -> Self {
        Self { counts: Arc::new(Mutex::new(Counts::new(window))), report }
    }

    /// Starts a new window.
    pub(super) fn reset(&self) {
        self.counts.lock().window_start = None;
    }

    /// Returns whether to log a line. `limits` has each scope that the line belongs to, with its maximum number of
    /// lines per window. A suppressed line is reported under the first scope, one window later at most.
    pub(super) fn admits(&self, limits: &[(S, u32)]) -> bool {
        let verdict = self.counts.lock().pass(Instant::now(), limits);
        // Without a runtime the node serves no clients, so no summary is needed.
        if let Verdict::SuppressFirst(delay) = verdict
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let (counts, report) = (Arc::clone(&self.counts), self.report);
            runtime.spawn(async move {
                tokio::time::sleep(delay).await;
                let suppressed = std::mem::take(&mut counts.lock().suppressed);
                suppressed.into_iter().for_each(|(scope, count)| report(scope, count));
            });
        }
        verdict == Verdict::Write
    }
}

/// Whether to log a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Log the line.
    Write,
    /// Count the line without logging it.
    Suppress,
    /// Count the line, which is the first to be suppressed, and log the total after this delay.
    SuppressFirst(Duration),
}

/// The number of lines logged in the current window, and the number suppressed.
#[derive(Debug)]
struct Counts<S> {
    window: Duration,
    window_start: Option<Instant>,
    lines: BTreeMap<S, u32>,
    suppressed: BTreeMap<S, u64>,
}

impl<S: Clone + Ord> Counts<S> {
    fn new(window: Duration) -> Self {
        Self { window, window_start: None, lines: BTreeMap::new(), suppressed: BTreeMap::new() }
    }

    fn pass(&mut self, now: Instant, limits: &[(S, u32)]) -> Verdict {
        if self.window_start.is_none_or(|start| now.saturating_duration_since(start) >= self.window) {
            self.window_start = Some(now);
            self.lines.clear();
        }
        let is_full = |(scope, max): &(S, u32)| self.lines.get(scope).is_some_and(|lines| lines >= max);
        if let Some((scope, _)) = limits.first().filter(|_| limits.iter().any(is_full)) {
            let is_first = self.suppressed.is_empty();
            *self.suppressed.entry(scope.clone()).or_default() += 1;
            return if is_first { Verdict::SuppressFirst(self.window) } else { Verdict::Suppress };
        }
        for (scope, _) in limits {
            if self.lines.len() < SCOPES_MAX || self.lines.contains_key(scope) {
                *self.lines.entry(scope.clone()).or_default() += 1;
            }
        }
        Verdict::Write
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_secs(10);

    /// The limits of 50 lines in total and 5 per source.
    fn of(source: u8) -> [(Option<u8>, u32); 2] {
        [(None, 50), (Some(source), 5)]
    }

    #[test]
    fn one_source_does_not_hide_another_and_suppressed_lines_are_counted() {
        let (mut counts, now) = (Counts::new(WINDOW), Instant::now());
        for _ in 0..5 {
            assert_eq!(counts.pass(now, &of(1)), Verdict::Write);
        }
        assert_eq!(counts.pass(now, &of(1)), Verdict::SuppressFirst(WINDOW));
        assert_eq!(counts.pass(now, &of(1)), Verdict::Suppress);
        assert_eq!(counts.pass(now, &of(2)), Verdict::Write);
        assert_eq!(counts.pass(now + WINDOW, &of(1)), Verdict::Write);
        assert_eq!(counts.suppressed, [(None, 2)].into());
    }

    #[test]
    fn a_total_limit_bounds_the_lines_and_the_scopes() {
        let (mut counts, now) = (Counts::new(WINDOW), Instant::now());
        let written = (0..=u8::MAX).filter(|source| counts.pass(now, &of(*source)) == Verdict::Write);
        assert_eq!(written.count(), 50);
        assert_eq!((counts.lines.len(), counts.suppressed), (51, [(None, 206)].into()));
    }

    #[test]
    fn without_a_total_limit_every_new_scope_is_logged_in_bounded_memory() {
        let (mut counts, now) = (Counts::new(WINDOW), Instant::now());
        assert!((0..2 * SCOPES_MAX).all(|scope| counts.pass(now, &[(scope, 1)]) == Verdict::Write));
        assert_eq!(counts.lines.len(), SCOPES_MAX);
    }
}
