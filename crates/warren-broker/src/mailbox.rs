//! A mailbox that never blocks its senders.
//!
//! A leader must not wait for a slow home node, and a home node must not wait for a slow connection, because
//! waiting in both directions can deadlock. Mailboxes therefore apply no backpressure. Their size is bounded
//! by other limits: deliveries by each consumer's transit window, confirms by the publisher's window, and
//! responses by the number of outstanding requests.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use warren_types::spare::Fifo;

/// An unbounded multi-producer, single-consumer queue.
#[derive(Debug)]
pub(crate) struct Mailbox<T> {
    id: u64,
    state: Mutex<State<T>>,
    wake: Notify,
}

#[derive(Debug)]
struct State<T> {
    items: Fifo<T>,
    /// Whether an urgent item was added since the receiver last checked.
    urgent: bool,
    closed: bool,
}

impl<T> Mailbox<T> {
    pub(crate) fn new() -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            state: Mutex::new(State { items: Fifo::default(), urgent: false, closed: false }),
            wake: Notify::new(),
        }
    }

    /// Identifies the mailbox. Unlike its address, this is the same in every run of a simulation.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Adds an item. Returns false if the mailbox is closed.
    pub(crate) fn push(&self, item: T) -> bool {
        let mut state = self.state.lock();
        if state.closed {
            return false;
        }
        state.items.push_back(item);
        let first = state.items.len() == 1;
        drop(state);
        if first {
            self.wake.notify_one();
        }
        true
    }

    /// Adds items that the receiver gets as one batch. Returns false, and leaves `items` unchanged, if the receiver is
    /// gone.
    pub(crate) fn push_all(&self, items: &mut Vec<T>) -> bool {
        let mut state = self.state.lock();
        if state.closed {
            return false;
        }
        let first = state.items.is_empty();
        state.items.extend(items.drain(..));
        drop(state);
        if first {
            self.wake.notify_one();
        }
        true
    }

    /// Like [`Self::push`], but also wakes a receiver that is waiting in [`Self::urgent`].
    pub(crate) fn push_urgent(&self, item: T) -> bool {
        let mut state = self.state.lock();
        if state.closed {
            return false;
        }
        state.items.push_back(item);
        state.urgent = true;
        drop(state);
        self.wake.notify_one();
        true
    }

    /// Waits until an urgent item has been pushed. The item may already have been received by the time this
    /// returns. Cancel safe.
    pub(crate) async fn urgent(&self) {
        loop {
            if std::mem::take(&mut self.state.lock().urgent) {
                return;
            }
            self.wake.notified().await;
        }
    }

    /// Moves the items that match `wanted` to `into`, and leaves the others in order.
    pub(crate) fn take(&self, into: &mut Vec<T>, wanted: impl Fn(&T) -> bool) {
        let mut state = self.state.lock();
        for item in std::mem::take(&mut state.items) {
            if wanted(&item) {
                into.push(item);
            } else {
                state.items.push_back(item);
            }
        }
    }

    /// Waits for at least one item, then moves up to `limit` items to `into`. Returns the number of items
    /// moved, which is 0 only if the mailbox is closed and empty. Cancel safe.
    pub(crate) async fn recv_many(&self, into: &mut Vec<T>, limit: usize) -> usize {
        loop {
            {
                let mut state = self.state.lock();
                let count = state.items.move_to(into, limit);
                if count > 0 || state.closed {
                    return count;
                }
            }
            self.wake.notified().await;
        }
    }

    /// Like [`Self::recv_many`], but does not wait.
    pub(crate) fn try_recv_many(&self, into: &mut Vec<T>, limit: usize) -> usize {
        self.state.lock().items.move_to(into, limit)
    }

    /// Drops all items.
    pub(crate) fn clear(&self) {
        let items = std::mem::take(&mut self.state.lock().items);
        drop(items);
    }

    /// The number of items in the mailbox.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.state.lock().items.len()
    }

    /// Sums a value over all items.
    pub(crate) fn sum(&self, of_one: impl Fn(&T) -> u64) -> u64 {
        self.state.lock().items.iter().map(of_one).sum()
    }

    /// Returns whether the mailbox is closed to new items.
    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Closes the mailbox. The receiver still gets the remaining items.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.wake.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn closed_mailbox_drains_remaining_items() {
        let mailbox = Mailbox::new();
        assert!(mailbox.push(1));
        assert!(mailbox.push(2));
        mailbox.close();
        assert!(!mailbox.push(3));
        let mut got = Vec::new();
        assert_eq!(mailbox.recv_many(&mut got, 10).await, 2);
        assert_eq!(mailbox.recv_many(&mut got, 10).await, 0);
        assert_eq!(got, [1, 2]);
    }

    #[tokio::test]
    async fn an_emptied_mailbox_returns_its_memory() {
        let mailbox = Mailbox::new();
        assert!(mailbox.push_all(&mut vec![0_u64; 10_000]));
        assert_eq!(mailbox.recv_many(&mut Vec::new(), usize::MAX).await, 10_000);
        assert!(mailbox.state.lock().items.capacity() < 1000);
    }

    #[tokio::test]
    async fn an_urgent_item_is_signalled_and_can_be_taken_out_of_order() {
        let mailbox = Mailbox::new();
        assert!(mailbox.push(1));
        assert!(mailbox.urgent().now_or_never().is_none());
        assert!(mailbox.push_urgent(20));
        assert!(mailbox.push(3));
        assert!(mailbox.urgent().now_or_never().is_some());
        assert!(mailbox.urgent().now_or_never().is_none());
        let (mut taken, mut rest) = (Vec::new(), Vec::new());
        mailbox.take(&mut taken, |item| *item > 10);
        assert_eq!(mailbox.recv_many(&mut rest, 10).await, 2);
        assert_eq!((taken, rest), (vec![20], vec![1, 3]));
    }
}
