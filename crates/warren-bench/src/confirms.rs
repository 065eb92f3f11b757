//! Tracks the unconfirmed messages of a publishing channel. Confirm numbers start at 1 and have no gaps, so a number
//! identifies a message.

/// The unconfirmed messages of one channel, limited by the confirm window.
#[derive(Debug)]
pub(crate) struct Confirms {
    /// Ring buffer of send times, with message `n` at index `n % len`. A slot holds [`SETTLED`] once its
    /// message is acked or nacked.
    sent_ns: Vec<u64>,
    /// The lowest confirm number that may still be unconfirmed.
    lowest: u64,
    /// The confirm number of the next message.
    next: u64,
    in_flight: u64,
    window: u64,
}

/// Marks a slot whose message was acked or nacked. No message is sent at time 0.
const SETTLED: u64 = 0;

/// Size of the ring buffer, as a multiple of the confirm window. Confirms can arrive out of order, so the
/// outstanding numbers can span more than one window.
const SLOTS_PER_WINDOW: u64 = 4;

/// A message that the broker has acked or nacked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Settled {
    /// The producer's sequence number for the message, starting at 0.
    pub(crate) sequence: u64,
    /// When the message was sent.
    pub(crate) sent_ns: u64,
}

impl Confirms {
    /// Creates a tracker that allows `window` unconfirmed messages.
    pub(crate) fn new(window: u32) -> Self {
        let window = u64::from(window.max(1));
        let slots = usize::try_from(window * SLOTS_PER_WINDOW).unwrap_or(usize::MAX);
        Self { sent_ns: vec![SETTLED; slots], lowest: 1, next: 1, in_flight: 0, window }
    }

    /// Whether another message may be sent.
    #[inline]
    pub(crate) fn has_capacity(&self) -> bool {
        self.in_flight < self.window && self.next - self.lowest < self.sent_ns.len() as u64
    }

    /// Number of unconfirmed messages.
    pub(crate) fn in_flight(&self) -> u64 {
        self.in_flight
    }

    /// Records a published message.
    #[inline]
    pub(crate) fn on_sent(&mut self, sent_ns: u64) {
        if let Some(slot) = slot(&mut self.sent_ns, self.next) {
            *slot = sent_ns.max(1);
        }
        self.next += 1;
        self.in_flight += 1;
    }

    /// Handles an ack or nack for `number`, and with `multiple` for all lower numbers too. Calls `each` for every newly
    /// settled message. Ignores numbers that were never sent or are already settled.
    pub(crate) fn settle(&mut self, number: u64, multiple: bool, mut each: impl FnMut(Settled)) {
        // Number 0 with `multiple` covers all unconfirmed messages (AMQP 0-9-1, basic.ack).
        let highest = if number == 0 && multiple { self.next - 1 } else { number };
        if highest >= self.next || highest < self.lowest {
            return;
        }
        let first = if multiple { self.lowest } else { highest };
        for number in first..=highest {
            if let Some(slot) = slot(&mut self.sent_ns, number)
                && *slot != SETTLED
            {
                each(Settled { sequence: number - 1, sent_ns: *slot });
                *slot = SETTLED;
                self.in_flight -= 1;
            }
        }
        while self.lowest < self.next
            && slot(&mut self.sent_ns, self.lowest).is_none_or(|slot| *slot == SETTLED)
        {
            self.lowest += 1;
        }
    }
}

#[inline]
fn slot(slots: &mut [u64], number: u64) -> Option<&mut u64> {
    let length = slots.len() as u64;
    // The remainder is less than the slice's length, so it fits in a `usize`.
    slots.get_mut((number % length) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(window: u32, count: u64) -> Confirms {
        let mut confirms = Confirms::new(window);
        (0..count).for_each(|sequence| confirms.on_sent(100 + sequence));
        confirms
    }

    fn settled(confirms: &mut Confirms, number: u64, multiple: bool) -> Vec<u64> {
        let mut found = Vec::new();
        confirms.settle(number, multiple, |message| {
            assert_eq!(message.sent_ns, 100 + message.sequence);
            found.push(message.sequence);
        });
        found
    }

    #[test]
    fn each_message_is_settled_once_in_any_order() {
        let mut confirms = sent(10, 6);
        assert_eq!(settled(&mut confirms, 3, false), [2]);
        assert_eq!(settled(&mut confirms, 3, false), [0; 0]);
        assert_eq!(settled(&mut confirms, 4, true), [0, 1, 3]);
        assert_eq!(settled(&mut confirms, 2, true), [0; 0]);
        assert_eq!(settled(&mut confirms, 0, true), [4, 5]);
        assert_eq!(confirms.in_flight(), 0);
    }

    #[test]
    fn a_confirm_for_an_unsent_message_is_ignored() {
        let mut confirms = sent(10, 2);
        assert_eq!(settled(&mut confirms, 3, true), [0; 0]);
        assert_eq!(settled(&mut confirms, 0, false), [0; 0]);
        assert_eq!(settled(&mut confirms, u64::MAX, false), [0; 0]);
        assert_eq!(confirms.in_flight(), 2);
    }

    #[test]
    fn one_late_confirm_blocks_the_producer_only_when_the_slots_run_out() {
        let mut confirms = sent(2, 2);
        assert!(!confirms.has_capacity());
        // Message 1 is never confirmed; all later ones are.
        for number in 2..=8 {
            assert_eq!(settled(&mut confirms, number, false), [number - 1]);
            assert_eq!(confirms.has_capacity(), number < 8, "after {number}");
            if confirms.has_capacity() {
                confirms.on_sent(100 + number);
            }
        }
        assert_eq!(settled(&mut confirms, 1, false), [0]);
        assert!(confirms.has_capacity());
    }
}
