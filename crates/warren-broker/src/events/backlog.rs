//! Buffers events until the hosts of their queues accept them. Each host has its own bounded buffer, so a shard
//! without a leader delays neither other queues nor the operation that caused the event.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;
use tokio_util::task::TaskTracker;
use warren_types::{QueueHost, SessionPublish};

/// Maximum size of the events that wait for one host, and of the events that a host gets during a resource alarm.
const BACKLOG_MAX_BYTES: usize = 8 << 20;
/// Maximum number of events in one input of a session.
const BATCH_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Backlogs {
    pub(super) by_host: Mutex<BTreeMap<QueueHost, Backlog>>,
    pub(super) senders: TaskTracker,
}

#[derive(Default)]
pub(super) struct Backlog {
    waiting: VecDeque<SessionPublish>,
    bytes: usize,
    /// The size of the events that were accepted since an alarm began to block the host's publishers.
    bytes_during_alarm: usize,
    pub(super) has_sender: bool,
    /// The number of events that were dropped since the last one was accepted.
    pub(super) dropped: u64,
}

impl Backlog {
    /// Adds an event, unless that would exceed a limit. `is_blocked` is true if an alarm applies to the event.
    pub(super) fn push(&mut self, publish: SessionPublish, is_blocked: bool) -> bool {
        let size = publish.message.size();
        if self.bytes + size > BACKLOG_MAX_BYTES
            || (is_blocked && self.bytes_during_alarm + size > BACKLOG_MAX_BYTES)
        {
            return false;
        }
        self.bytes_during_alarm = if is_blocked { self.bytes_during_alarm + size } else { 0 };
        self.bytes += size;
        self.waiting.push_back(publish);
        true
    }

    pub(super) fn take_batch(&mut self) -> Vec<SessionPublish> {
        let count = self.waiting.len().min(BATCH_MAX);
        let batch: Vec<_> = self.waiting.drain(..count).collect();
        self.bytes -= batch.iter().map(|publish| publish.message.size()).sum::<usize>();
        if self.waiting.is_empty() {
            self.waiting.shrink_to(BATCH_MAX);
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use warren_types::Message;

    use super::*;

    fn megabyte() -> SessionPublish {
        let message = Message { body: vec![0; 1 << 20].into(), ..Message::default() };
        SessionPublish { message, ..SessionPublish::default() }
    }

    #[test]
    fn a_full_backlog_drops_events_until_it_is_drained() {
        let mut backlog = Backlog::default();
        assert_eq!((0..20).filter(|_| backlog.push(megabyte(), false)).count(), 8);
        assert_eq!(backlog.take_batch().len(), 8);
        assert!(backlog.push(megabyte(), false));
    }

    #[test]
    fn an_alarm_limits_events_even_if_the_host_accepts_them() {
        let mut backlog = Backlog::default();
        let mut send = |is_blocked| backlog.push(megabyte(), is_blocked) && backlog.take_batch().len() == 1;
        assert_eq!((0..20).filter(|_| send(true)).count(), 8);
        assert!(send(false));
        assert!(send(true), "the next alarm has its own limit");
    }
}
