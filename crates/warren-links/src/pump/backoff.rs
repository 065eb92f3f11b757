//! Backoff for a destination that nacks or returns messages. After such a rejection, the link publishes one
//! message at a time with exponentially growing delays. The window then grows with each accepted message.

use std::time::Duration;

use tokio::time::Instant;

/// The delay after the first rejected publish.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
/// The maximum delay between retries.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);

/// Decides when the next message may be published.
#[derive(Debug)]
pub(crate) struct Backoff {
    /// Maximum number of unconfirmed messages.
    window: usize,
    pause: Duration,
    until: Option<Instant>,
    /// The sequence number of the last publish that was in flight at the latest rejection. Acks and nacks up
    /// to this number are ignored.
    ignore_up_to: u64,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { window: usize::MAX, pause: RETRY_DELAY_MIN, until: None, ignore_up_to: 0 }
    }
}

impl Backoff {
    /// Starts with one message in flight, without a pause.
    pub(crate) fn slow_start() -> Self {
        Self { window: 1, ..Self::default() }
    }

    /// Records a rejected publish. `published` is the sequence number of the last publish.
    pub(crate) fn refused(&mut self, number: u64, published: u64) {
        if number <= self.ignore_up_to {
            return;
        }
        if self.until.is_some() && self.window == 1 {
            self.pause = (self.pause * 2).min(RETRY_DELAY_MAX);
        }
        self.window = 1;
        self.ignore_up_to = published;
        self.until = Some(Instant::now() + self.pause);
    }

    /// Records that `count` messages were stored.
    pub(crate) fn stored(&mut self, count: u64, published: u64) {
        // Messages that were in flight with a refused one do not show that the destination has recovered.
        if count > 0 && self.window != usize::MAX && published > self.ignore_up_to {
            self.pause = RETRY_DELAY_MIN;
            self.window = self.window.saturating_add(usize::try_from(count).unwrap_or(usize::MAX));
            if self.window > 10_000 {
                *self = Self { ignore_up_to: self.ignore_up_to, ..Self::default() };
            }
        }
    }

    /// Whether a message may be published now.
    pub(crate) fn allows(&self, outstanding: usize) -> bool {
        outstanding < self.window && self.until.is_none_or(|until| until <= Instant::now())
    }

    /// Returns when the current pause ends, or `None` if publishing is not paused.
    pub(crate) fn until(&self) -> Option<Instant> {
        self.until.filter(|until| *until > Instant::now())
    }

    /// Ends the current pause, because the cause of the rejections has been fixed.
    pub(crate) fn retry_now(&mut self) {
        self.until = None;
        self.pause = RETRY_DELAY_MIN;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles_with_each_refusal_until_a_message_is_stored() {
        let mut backoff = Backoff::default();
        let mut number = 100;
        // A hundred rejections of in-flight messages count as one.
        (1..=100).for_each(|refused| backoff.refused(refused, number));
        let mut pauses = Vec::new();
        for _ in 0..8 {
            assert!(!backoff.allows(0));
            let pause = backoff.until().unwrap() - Instant::now();
            pauses.push(pause.as_secs());
            tokio::time::sleep(pause).await;
            assert!(backoff.allows(0) && !backoff.allows(1));
            number += 1;
            backoff.refused(number, number);
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60]);
        tokio::time::sleep(RETRY_DELAY_MAX).await;
        backoff.stored(1, number + 1);
        assert!(backoff.allows(1) && !backoff.allows(2));
        backoff.stored(20_000, number + 2);
        assert!(backoff.allows(1_000_000));
    }
}
