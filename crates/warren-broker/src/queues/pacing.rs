//! Slows down connections that publish to transient queues faster than the consumers can keep up. The queue's
//! state machine computes the pause (`shard/pace.rs` in `warren-queue`), its host sends the pause to all
//! sessions, and connections look it up here after each socket read.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use warren_proto::session::LeaderFrame;
use warren_types::QueueId;

use crate::mailbox::Mailbox;

/// The pause that stands for blocked publishers.
const BLOCKED_PAUSE_MS: u32 = 1000;
/// The least pause while the disk lags behind a queue.
const SLOWED_PAUSE_MS: u32 = 8;

/// The pause that currently applies to the publishers of each paced queue.
#[derive(Debug, Default)]
pub(crate) struct Paces {
    /// The number of paced queues. It is usually 0, which lets connections skip the lock.
    count: AtomicUsize,
    by_queue: RwLock<HashMap<QueueId, u32>>,
}

impl Paces {
    /// Sets the pause for a queue's publishers. A value of 0 removes the pause. Returns whether they were blocked until now.
    pub(crate) fn set(&self, queue: QueueId, pause_ms: u32) -> bool {
        let mut by_queue = self.by_queue.write();
        let before = match pause_ms {
            0 => by_queue.remove(&queue),
            _ => by_queue.insert(queue, pause_ms),
        };
        self.count.store(by_queue.len(), Ordering::Relaxed);
        before == Some(BLOCKED_PAUSE_MS) && pause_ms != BLOCKED_PAUSE_MS
    }

    /// Removes all pauses.
    pub(crate) fn clear(&self) {
        let mut by_queue = self.by_queue.write();
        by_queue.clear();
        self.count.store(0, Ordering::Relaxed);
    }

    /// Returns one of `queues` whose publishers are blocked.
    pub(crate) fn find_blocked<'a>(&self, queues: impl IntoIterator<Item = &'a QueueId>) -> Option<QueueId> {
        let by_queue = (self.count.load(Ordering::Relaxed) > 0).then(|| self.by_queue.read())?;
        queues.into_iter().copied().find(|queue| by_queue.get(queue) == Some(&BLOCKED_PAUSE_MS))
    }

    /// Returns how long a connection must pause after publishing to `queues`, or `None` if no pause is
    /// needed.
    pub(crate) fn pause<'a>(&self, queues: impl IntoIterator<Item = &'a QueueId>) -> Option<Duration> {
        if self.count.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let by_queue = self.by_queue.read();
        let (mut last, mut longest) = (None, 0);
        for queue in queues {
            // Skip repeated lookups, since most publishes from one socket read go to the same queue.
            if last != Some(queue) {
                longest = longest.max(
                    by_queue
                        .get(queue)
                        .copied()
                        .filter(|pause| *pause != BLOCKED_PAUSE_MS)
                        .unwrap_or_default(),
                );
                last = Some(queue);
            }
        }
        (longest > 0).then(|| Duration::from_millis(u64::from(longest)))
    }
}

/// The publisher pauses that a host has sent to its sessions, by queue.
#[derive(Debug, Default)]
pub(crate) struct HostPaces {
    pauses: HashMap<QueueId, u32>,
    slowed: BTreeSet<QueueId>,
    blocked: BTreeSet<QueueId>,
}

impl HostPaces {
    /// Sends a queue's new pause to all sessions, since clients on any node may publish to the queue.
    pub(crate) fn broadcast<'a>(
        &mut self,
        queue: QueueId,
        pause_ms: u32,
        sessions: impl Iterator<Item = &'a Arc<Mailbox<LeaderFrame>>>,
    ) {
        match pause_ms {
            0 => self.pauses.remove(&queue),
            _ => self.pauses.insert(queue, pause_ms),
        };
        sessions.for_each(|responses| self.send(queue, responses));
    }

    /// Like [`Self::broadcast`], for a queue whose backlog grows faster than the disk takes it.
    pub(crate) fn set_slowed<'a>(
        &mut self,
        queue: QueueId,
        is_slowed: bool,
        sessions: impl Iterator<Item = &'a Arc<Mailbox<LeaderFrame>>>,
    ) {
        let is_changed = if is_slowed { self.slowed.insert(queue) } else { self.slowed.remove(&queue) };
        sessions.filter(|_| is_changed).for_each(|responses| self.send(queue, responses));
    }

    /// Like [`Self::broadcast`], for blocking a queue's publishers, which overrides their pause.
    pub(crate) fn set_blocked<'a>(
        &mut self,
        queue: QueueId,
        is_blocked: bool,
        sessions: impl Iterator<Item = &'a Arc<Mailbox<LeaderFrame>>>,
    ) {
        let is_changed = if is_blocked { self.blocked.insert(queue) } else { self.blocked.remove(&queue) };
        sessions.filter(|_| is_changed).for_each(|responses| self.send(queue, responses));
    }

    /// Sends the current pauses to a newly opened session.
    pub(crate) fn send_current(&self, responses: &Mailbox<LeaderFrame>) {
        self.pauses
            .keys()
            .chain(self.slowed.union(&self.blocked))
            .for_each(|queue| self.send(*queue, responses));
    }

    fn send(&self, queue: QueueId, responses: &Mailbox<LeaderFrame>) {
        let pause_ms = if self.blocked.contains(&queue) {
            BLOCKED_PAUSE_MS
        } else {
            let least = if self.slowed.contains(&queue) { SLOWED_PAUSE_MS } else { 0 };
            self.pauses.get(&queue).copied().unwrap_or_default().max(least)
        };
        // A session that has ended needs no notification.
        let _gone = responses.push(LeaderFrame::Pace { queue, pause_ms });
    }
}

/// The queues for which a session's host has requested a publisher pause. The pauses are cleared when the
/// stream to that host ends.
#[derive(Debug, Default)]
pub(crate) struct SessionPaces(BTreeSet<QueueId>);

impl SessionPaces {
    /// Returns whether this has released blocked publishers.
    pub(crate) fn record(&mut self, paces: &Paces, queue: QueueId, pause_ms: u32) -> bool {
        match pause_ms {
            0 => self.0.remove(&queue),
            _ => self.0.insert(queue),
        };
        paces.set(queue, pause_ms)
    }

    /// Returns whether this has released blocked publishers.
    pub(crate) fn end(&mut self, paces: &Paces) -> bool {
        std::mem::take(&mut self.0).into_iter().filter(|queue| paces.set(*queue, 0)).count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sessions_get_every_change_and_new_sessions_get_the_current_pauses() {
        let (early, late) = (Arc::new(Mailbox::new()), Mailbox::new());
        let mut host = HostPaces::default();
        host.broadcast(QueueId(1), 4, [&early].into_iter());
        host.broadcast(QueueId(2), 8, [&early].into_iter());
        host.broadcast(QueueId(1), 0, [&early].into_iter());
        host.send_current(&late);
        let pace = |queue, pause_ms| LeaderFrame::Pace { queue: QueueId(queue), pause_ms };
        let mut received = Vec::new();
        early.recv_many(&mut received, 9).await;
        assert_eq!(received, [pace(1, 4), pace(2, 8), pace(1, 0)]);
        received.clear();
        late.recv_many(&mut received, 9).await;
        assert_eq!(received, [pace(2, 8)]);
    }

    #[test]
    fn pauses_end_with_their_stream() {
        let paces = Paces::default();
        let (mut one, mut other) = (SessionPaces::default(), SessionPaces::default());
        one.record(&paces, QueueId(1), 4);
        other.record(&paces, QueueId(2), 8);
        one.end(&paces);
        assert_eq!(paces.pause(&[QueueId(1)]), None);
        assert_eq!(paces.pause(&[QueueId(1), QueueId(2)]), Some(Duration::from_millis(8)));
        other.record(&paces, QueueId(2), 0);
        assert_eq!(paces.pause(&[QueueId(2)]), None);
    }

    #[test]
    fn a_publisher_pauses_for_its_slowest_queue() {
        let paces = Paces::default();
        assert_eq!(paces.pause(&[QueueId(1)]), None);
        paces.set(QueueId(1), 2);
        paces.set(QueueId(2), 8);
        assert_eq!(paces.pause(&[QueueId(1), QueueId(1), QueueId(2)]), Some(Duration::from_millis(8)));
        assert_eq!(paces.pause(&[QueueId(3)]), None);
        paces.set(QueueId(2), 0);
        assert_eq!(paces.pause(&[QueueId(2), QueueId(1)]), Some(Duration::from_millis(2)));
        paces.set(QueueId(1), 0);
        assert_eq!(paces.pause(&[QueueId(1)]), None);
    }
}
