//! Answers the requests of home nodes: get, counts, purge, deletion checks and browse.

use warren_proto::session::{Answer, Ask, Counts, DeleteOutcome, Delivery, LeaderFrame};
use warren_types::{AckMode, QueueId, RequestId, SessionId, UnixMillis};

use super::{HostLeader, touch};
use crate::queue::{Browse, Get};
use crate::session::leader::WaitingAsk;
use crate::{Output, QueueDirectory};

/// Maximum number of times that a request waits for a delivered mark. Under steady load another mark is
/// always in flight.
const STALLS_MAX: u8 = 8;
/// Maximum duration of a deletion, in multiples of its retry interval.
const DELETION_HOLDS: u64 = 8;

impl HostLeader {
    /// Answers the request once everything that the session published before it is applied.
    pub(super) fn on_request(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: SessionId,
        request: RequestId,
        ask: Ask,
        outputs: &mut Vec<Output>,
    ) {
        let Some(session) = self.sessions.by_id.get_mut(&id) else { return };
        let after_seq = session.admitted_seq.unwrap_or_default();
        session.asks.push_back(WaitingAsk { after_seq, request, ask, stalls: 0 });
        self.answer_ready(now, directory, id, outputs);
    }

    /// Answers, in order, the requests that no longer need to wait.
    pub(super) fn answer_ready(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: SessionId,
        outputs: &mut Vec<Output>,
    ) {
        loop {
            let Some(session) = self.sessions.by_id.get_mut(&id) else { return };
            let applied = session.applied_seq.unwrap_or_default();
            let Some(waiting) = session.asks.pop_front_if(|waiting| waiting.after_seq <= applied) else {
                return;
            };
            if self.comes_early(&waiting.ask) {
                if let Some(session) = self.sessions.by_id.get_mut(&id) {
                    session.early_asks.push(waiting);
                    self.early.insert(id);
                }
                continue;
            }
            let WaitingAsk { after_seq, request, ask, stalls } = waiting;
            // Everything published, settled or returned before the request must take effect first: consumers
            // get what they can, and limits are enforced. Clients rely on this between consecutive methods on
            // a channel.
            self.deliver(now, outputs);
            if stalls < STALLS_MAX && self.consumer_awaits_mark(&ask) {
                if let Some(session) = self.sessions.by_id.get_mut(&id) {
                    session.asks.push_front(WaitingAsk { after_seq, request, ask, stalls: stalls + 1 });
                    self.stalled.insert(id);
                }
                return;
            }
            if let Some(answer) = self.answer(now, directory, id, request, &ask, outputs) {
                self.sessions.send(id, LeaderFrame::Reply { request, answer }, outputs);
            }
        }
    }

    /// Whether a message is reserved for a consumer that waits for its mark: it must not be counted or taken.
    fn consumer_awaits_mark(&mut self, ask: &Ask) -> bool {
        let (Ask::Info { queue, .. }
        | Ask::Get { queue, .. }
        | Ask::Purge { queue }
        | Ask::CheckDelete { queue, .. }) = ask
        else {
            return false;
        };
        self.queues.get_mut(queue).is_some_and(|queue| queue.waits_for_mark && queue.consumers.has_room())
    }

    /// Whether the answer needs the number of ready messages while home nodes are still to claim deliveries.
    /// A `basic.get` waits in its queue instead.
    fn comes_early(&self, ask: &Ask) -> bool {
        match ask {
            Ask::Info { queue, .. } | Ask::Purge { queue } | Ask::CheckDelete { queue, .. } => {
                self.queues.get(queue).is_some_and(|queue| !queue.withheld.is_empty())
            }
            Ask::List => {
                self.opening.is_some() && self.queues.values().any(|queue| !queue.withheld.is_empty())
            }
            Ask::Get { .. } | Ask::Browse { .. } => false,
        }
    }

    /// Answers requests that arrived before all deliveries were claimed.
    pub(super) fn answer_early(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        outputs: &mut Vec<Output>,
    ) {
        for id in std::mem::take(&mut self.early) {
            let Some(session) = self.sessions.by_id.get_mut(&id) else { continue };
            let early = std::mem::take(&mut session.early_asks);
            let (early, ready): (Vec<_>, Vec<_>) =
                early.into_iter().partition(|waiting| self.comes_early(&waiting.ask));
            let Some(session) = self.sessions.by_id.get_mut(&id) else { continue };
            ready.into_iter().rev().for_each(|waiting| session.asks.push_front(waiting));
            if !early.is_empty() {
                session.early_asks = early;
                self.early.insert(id);
            }
            self.answer_ready(now, directory, id, outputs);
        }
    }

    /// Answers requests that waited for a mark, which may now be committed.
    pub(super) fn answer_stalled(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        outputs: &mut Vec<Output>,
    ) {
        for id in std::mem::take(&mut self.stalled) {
            self.answer_ready(now, directory, id, outputs);
        }
    }

    /// The answer, or `None` when it follows later.
    fn answer(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        session: SessionId,
        request: RequestId,
        ask: &Ask,
        outputs: &mut Vec<Output>,
    ) -> Option<Answer> {
        match ask {
            Ask::Get { queue, ack_mode } => {
                let Some(queue) = self.queue(now, *queue, directory) else {
                    return Some(Answer::NoQueue);
                };
                if queue.stream.is_some() {
                    // Home nodes refuse `basic.get` from a stream.
                    return Some(Answer::Got { delivery: None, remaining: 0 });
                }
                let automatic = *ack_mode == AckMode::Automatic;
                queue.gets.push_back(Get { session, request, automatic });
                queue.last_used = now;
                queue.last_polled = now;
                let id = queue.id;
                self.touch(id);
                None
            }
            Ask::Info { queue, after_deaths: true, .. }
                if self.queues.get(queue).is_some_and(|queue| {
                    // Kept dead letters may never find a queue.
                    !queue.dead_letters.is_empty() && !queue.settings.keeps_dead_letters
                }) =>
            {
                if let Some(queue) = self.queues.get_mut(queue) {
                    queue.after_dead_letters.push((session, request));
                }
                None
            }
            // A declaration creates a new queue once this one is deleted.
            Ask::Info { queue, uses: true, after_deaths: _ } if self.is_going(now, *queue) => {
                Some(Answer::NoQueue)
            }
            Ask::Info { queue, uses, after_deaths: _ } => {
                Some(match self.used(now, *queue, *uses, directory) {
                    Some(counts) => Answer::Info(Box::new(counts)),
                    None if self.lives(*queue, directory) => Answer::Info(Box::new(empty(*queue))),
                    None => Answer::NoQueue,
                })
            }
            Ask::Purge { queue } => self.purge(directory, session, request, *queue, outputs),
            Ask::CheckDelete { queue, if_unused, if_empty } => {
                Some(self.check_delete(now, directory, *queue, *if_unused, *if_empty))
            }
            Ask::List => Some(Answer::List(self.queues.values().map(|queue| queue.counts_at(now)).collect())),
            Ask::Browse { queue, after, max_messages } => {
                let Some(queue) = self.queue(now, *queue, directory) else {
                    return Some(Answer::NoQueue);
                };
                let (id, after, max_messages) = (queue.id, *after, *max_messages);
                let answer = queue.browse(Browse { session, request, after, max_messages });
                self.touch(id);
                answer
            }
        }
    }

    /// The queue's counts, if the host has used it. A queue that expires when unused is created here at its
    /// first use.
    fn used(
        &mut self,
        now: UnixMillis,
        id: QueueId,
        uses: bool,
        directory: &dyn QueueDirectory,
    ) -> Option<Counts> {
        if !uses {
            return self.queues.get(&id).map(|queue| queue.counts_at(now));
        }
        let begins = !self.queues.contains_key(&id)
            && directory.settings(id).is_some_and(|settings| settings.expires_ms.is_some());
        if begins {
            self.queue(now, id, directory);
        }
        let queue = self.queues.get_mut(&id)?;
        queue.last_used = now;
        Some(queue.counts_at(now))
    }

    /// Empties the queue of what is ready; answered once that is recorded.
    fn purge(
        &mut self,
        directory: &dyn QueueDirectory,
        session: SessionId,
        request: RequestId,
        id: QueueId,
        outputs: &mut Vec<Output>,
    ) -> Option<Answer> {
        if !self.lives(id, directory) {
            return Some(Answer::NoQueue);
        }
        let Some(queue) = self.queues.get_mut(&id) else { return Some(Answer::Purged(0)) };
        if queue.stream.is_some() {
            // Home nodes refuse to purge a stream; the answer is true in any case.
            return Some(Answer::Purged(0));
        }
        let purged = queue.purge(&mut self.cache);
        touch(queue, &mut self.touched);
        if purged.letters_out {
            outputs.push(Output::Purged { queue: id });
        }
        if purged.messages > 0 {
            purged.ops.into_iter().for_each(|purge| self.gather.purge(purge));
        }
        self.purge_keys(id);
        self.gather.promise_answer(session, request, Answer::Purged(purged.messages));
        None
    }

    fn check_delete(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: QueueId,
        if_unused: bool,
        if_empty: bool,
    ) -> Answer {
        if !self.lives(id, directory) {
            return Answer::NoQueue;
        }
        let refuse_until = UnixMillis(now.0.saturating_add(self.config.delete_hold_ms));
        // The queue is created here even if it has held nothing, since it must remember the promise.
        let Some(queue) = self.queue(now, id, directory) else { return Answer::NoQueue };
        // When both conditions fail, RabbitMQ reports this one.
        if if_empty && !queue.is_empty() {
            return Answer::CheckDelete(DeleteOutcome::NotEmpty);
        }
        if if_unused && !queue.consumers.is_empty() {
            return Answer::CheckDelete(DeleteOutcome::InUse);
        }
        if if_unused {
            queue.refuse_until = refuse_until;
        }
        Answer::CheckDelete(DeleteOutcome::May { messages: queue.ready() })
    }

    /// Whether the queue's deletion has been asked for because it is unused, and it has not been used since.
    fn is_going(&self, now: UnixMillis, id: QueueId) -> bool {
        let until = |asked: UnixMillis| self.deleted_until(asked);
        self.queues.get(&id).is_some_and(|queue| {
            queue.consumers.is_empty() && queue.deleting.is_some_and(|asked| now < until(asked))
        })
    }

    /// Until when a deletion may be in progress. It waits while the metadata group has no leader, and a
    /// client that used the queue in the meantime would lose it with its messages.
    fn deleted_until(&self, asked: UnixMillis) -> UnixMillis {
        UnixMillis(asked.0.saturating_add(DELETION_HOLDS * self.config.delete_hold_ms))
    }

    /// A deletion that was not carried out, and is not asked for again, will not come: the queue may be used.
    pub(super) fn keep_if_not_deleted(&mut self, now: UnixMillis, id: QueueId) {
        let asked = self.queues.get(&id).and_then(|queue| queue.deleting);
        if asked.is_some_and(|asked| now >= self.deleted_until(asked))
            && let Some(queue) = self.queues.get_mut(&id)
        {
            queue.deleting = None;
        }
    }

    fn lives(&self, id: QueueId, directory: &dyn QueueDirectory) -> bool {
        self.queues.contains_key(&id) || id > directory.newest() || directory.queue(id).is_some()
    }
}

pub(super) fn got(request: RequestId, delivery: Option<Delivery>, remaining: u64) -> LeaderFrame {
    LeaderFrame::Reply { request, answer: Answer::Got { delivery, remaining } }
}

pub(super) fn no_queue(request: RequestId) -> LeaderFrame {
    LeaderFrame::Reply { request, answer: Answer::NoQueue }
}

fn empty(queue: QueueId) -> Counts {
    Counts { queue, ..Counts::default() }
}
