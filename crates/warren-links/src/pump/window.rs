//! Bounds a link's prefetch by bytes, so that the link can always read what its source sends. AMQP counts only messages,
//! so the count starts low and then follows their mean size. This module performs no I/O.
//!
//! A change takes two steps: the prefetch is 1 until the earlier deliveries are acknowledged, and then gets its new
//! value. AMQP 0-9-1 needs a new consumer for each value, and the two consumers' limits would otherwise add up.

/// The total size of unacknowledged deliveries that a link aims at.
pub(crate) const PREFETCH_BYTES: usize = 16 << 20;
/// The prefetch count until the size of the messages is known.
const INITIAL_COUNT: u16 = 16;

/// The prefetch count of one consumer.
#[derive(Debug)]
pub(crate) struct Window {
    /// The configured prefetch count.
    limit: u16,
    count: u16,
    /// The count that suits the last complete sample.
    target: u16,
    /// Whether the prefetch is 1, between two counts.
    is_changing: bool,
    sampled_messages: usize,
    sampled_bytes: usize,
}

impl Window {
    /// Creates the window for a configured prefetch count, which is 0 for no limit.
    pub(crate) fn new(limit: u16) -> Self {
        let limit = if limit == 0 { u16::MAX } else { limit };
        let count = limit.min(INITIAL_COUNT);
        Self { limit, count, target: count, is_changing: false, sampled_messages: 0, sampled_bytes: 0 }
    }

    /// The prefetch count with which the consumer starts.
    pub(crate) fn count(&self) -> u16 {
        self.count
    }

    /// Whether another message may be forwarded. During a change, two consumers together exceed the configured count.
    pub(crate) fn admits(&self, unconfirmed: usize) -> bool {
        unconfirmed < self.limit.into()
    }

    /// Whether the count is below the configured one.
    pub(crate) fn is_reduced(&self) -> bool {
        self.count < self.limit
    }

    pub(crate) fn on_delivery(&mut self, bytes: usize) {
        self.sampled_messages += 1;
        self.sampled_bytes = self.sampled_bytes.saturating_add(bytes);
        if self.sampled_messages >= self.count.into() || self.sampled_bytes >= 2 * PREFETCH_BYTES {
            let mean = std::mem::take(&mut self.sampled_bytes) / std::mem::take(&mut self.sampled_messages);
            self.target =
                u16::try_from(PREFETCH_BYTES / mean.max(1)).unwrap_or(u16::MAX).clamp(1, self.limit);
        }
    }

    /// Whether the count should rise if the source has a backlog.
    pub(crate) fn can_grow(&self) -> bool {
        !self.is_changing
            && self.target > self.count
            && (self.target / 2 >= self.count || self.target == self.limit)
    }

    /// Returns the prefetch count to set now, if any. `held` is the number of unacknowledged deliveries.
    ///
    /// The count rises only if the source has a backlog. The consumer then has no credit, so no delivery is in flight
    /// that the next consumer could overtake.
    pub(crate) fn next_count(&mut self, held: usize, has_backlog: bool) -> Option<u16> {
        if self.is_changing && held <= 1 {
            (self.count, self.is_changing) = (self.target, false);
            return Some(self.count);
        }
        if self.target <= self.count / 2 || (has_backlog && self.can_grow()) { self.pause() } else { None }
    }

    /// Starts a change of the count. Returns the prefetch count to set, unless a change is in progress.
    pub(crate) fn pause(&mut self) -> Option<u16> {
        (!std::mem::replace(&mut self.is_changing, true)).then_some(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deliver(window: &mut Window, messages: usize, bytes: usize) {
        (0..messages).for_each(|_| window.on_delivery(bytes));
    }

    #[test]
    fn the_count_follows_the_size_of_the_messages_up_to_the_configured_limit() {
        for (limit, bytes, expected) in [
            (1000, 100, Some(1000)),
            (0, 0, Some(u16::MAX)),
            (20, 100, Some(20)),
            (10, 100, None),
            (1000, 64 << 10, Some(256)),
            (1000, 1 << 20, None),
            (1000, 8 << 20, Some(2)),
            (1000, 100 << 20, Some(1)),
        ] {
            let mut window = Window::new(limit);
            assert_eq!(window.next_count(0, true), None);
            deliver(&mut window, 16, bytes);
            let steps = [16, 2, 1, 0].map(|held| window.next_count(held, true));
            assert_eq!(steps, [expected.map(|_| 1), None, expected, None], "{limit} {bytes}");
        }
    }

    #[test]
    fn the_count_rises_only_for_a_backlog_and_falls_before_the_window_is_full() {
        let mut window = Window::new(1000);
        deliver(&mut window, 16, 100);
        assert_eq!(window.next_count(0, false), None);
        assert_eq!([true, false].map(|has_backlog| window.next_count(0, has_backlog)), [Some(1), Some(1000)]);
        deliver(&mut window, 32, 1 << 20);
        assert_eq!([32, 0].map(|held| window.next_count(held, false)), [Some(1), Some(16)]);
    }
}
