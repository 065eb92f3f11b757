//! The checks that apply to each delivery.

use super::{IN_FLIGHT_MS, Inner, Message, MessageId, NEVER, PublishState, Published, QUIET_PERIOD_MS};
use crate::kinds::Kind;

impl Inner {
    /// Whether the message can have been routed or dead-lettered to the queue.
    pub(super) fn can_reach(&self, message: &Message, queue: usize) -> bool {
        let queues = &message.published.queues;
        let dies = || queues.iter().any(|queue| self.kind(*queue).dead_letters());
        queues.contains(&queue) || (self.kind(queue) == Kind::DeadLetters && dies())
    }

    /// Checks that a queue's single active consumer changes only if the previous one may have disconnected.
    pub(super) fn check_active(&mut self, session: u64, queue: usize, id: MessageId, now: u64) {
        // A polling client is not a consumer.
        if self.sessions.get(&session).is_none_or(|of| of.prefetch == 0) {
            return;
        }
        let Some(before) = self.active.insert(queue, session).filter(|before| *before != session) else {
            return;
        };
        if self.is_certainly_connected(before, now) && !self.may_be_late(session, now) {
            self.violation(format_args!(
                "two active: {id} of q{queue} goes to session {session} while {before} consumes"
            ));
        }
    }

    /// Checks that the message is committed and due, and that no other message with the same deduplication
    /// key was delivered.
    pub(super) fn check_message(&mut self, queue: usize, id: MessageId, now: u64) {
        let Some(message) = self.messages.get(&id) else { return };
        let Message { published: Published { queues, due_ms, key }, state, .. } = message;
        let (due, key, state) = (*due_ms, *key, *state);
        let may_be_refused = self.kind(queue) == Kind::DeadLetters
            && state != PublishState::Confirmed
            && queues.iter().any(|source| self.kind(*source).traits().dead_letters_refusals);
        if state == PublishState::Uncommitted {
            self.violation(format_args!("uncommitted: {id} of q{queue} is delivered"));
        }
        if state == PublishState::Discarded {
            self.violation(format_args!("shutdown: {id} of q{queue} was not confirmed before the close"));
        }
        if now < due && !may_be_refused {
            self.violation(format_args!("early: {id} of q{queue} is due at {due} ms"));
        }
        if let Some(key) = key.filter(|_| self.kind(queue).traits().deduplicates) {
            let first = *self.keys.entry((queue, key)).or_insert(id);
            if first != id {
                self.violation(format_args!(
                    "repeated: {id} of q{queue} is delivered, and so was {first} with its key"
                ));
            }
        }
    }

    /// Checks that the messages of one publisher's connection arrive in order, unless they are redelivered.
    pub(super) fn check_order(&mut self, session: u64, queue: usize, id: MessageId) {
        if self.messages.get(&id).is_some_and(|message| message.published.due_ms > 0) {
            return;
        }
        let Some(order) = self.kind(queue).order(id) else { return };
        let Some(of) = self.sessions.get_mut(&session) else { return };
        let newest = of.newest.entry((id.publisher, id.connection, order)).or_insert(id.number);
        let before = std::mem::replace(newest, id.number.max(*newest));
        if before > id.number {
            self.violation(format_args!(
                "order: {id} of q{queue} comes for the first time after number {before}"
            ));
        }
    }

    /// Checks that the queue may deliver this message to the session now.
    pub(super) fn check_copy(
        &mut self,
        session: u64,
        queue: usize,
        id: MessageId,
        redelivered: bool,
        now: u64,
    ) {
        let mut found: Vec<String> = Vec::new();
        if let Some(copy) = self.copies.get(&(queue, id)) {
            let late = self.may_be_late(session, now);
            if !redelivered && copy.deliveries > 0 && !late {
                let times = copy.deliveries;
                let text = format!(
                    "redelivered: {id} of q{queue} was delivered {times} times before and is not flagged"
                );
                self.trace.record(format_args!("suspect {text}"));
                self.suspected_violations.push((now, session, text));
            }
            for (at, by) in &copy.acks {
                let is_connected = self.sessions.get(by).is_some_and(|of| of.ended.is_none());
                if self.acks_are_final && is_connected && *at != NEVER {
                    found.push(format!(
                        "ack undone: {id} of q{queue}, which session {by} acknowledged at {at} ms"
                    ));
                } else if self.is_recorded(*at, *by, now) {
                    found.push(format!(
                        "came back: {id} of q{queue}, which session {by} acknowledged at {at} ms"
                    ));
                }
            }
            for (holder, since) in &copy.holders {
                if *holder != session && !late && self.is_certainly_connected(*holder, *since) {
                    found.push(format!(
                        "held twice: {id} of q{queue} is delivered to session {session} while {holder} holds \
                         it since {since} ms"
                    ));
                }
            }
        }
        for text in found {
            self.violation(format_args!("{text}"));
        }
    }

    /// Whether an ack or other frame that the session sent at time `at` must have been committed by `now`.
    fn is_recorded(&self, at: u64, session: u64, now: u64) -> bool {
        let Some(of) = self.sessions.get(&session) else { return false };
        let current = self.fault_timeline.quiet_since.map(|since| (since, now));
        self.fault_timeline.quiet_periods.iter().copied().chain(current).any(|(from, to)| {
            let from = from.max(at);
            // The connection must have lasted into the fault-free period, and the node's process must have
            // survived that period.
            from.saturating_add(QUIET_PERIOD_MS) <= to
                && of.ended.is_none_or(|ended| ended > from + 1000)
                && !self.fault_timeline.has_died(of.host, of.started_ms..from + QUIET_PERIOD_MS)
        })
    }

    /// Whether this delivery may have been delayed in the network, or in a paused or partitioned node, while
    /// the broker gave the message to another client. Such a delivery cannot be recalled.
    pub(super) fn may_be_late(&self, session: u64, now: u64) -> bool {
        let host = self.sessions.get(&session).map(|of| of.host);
        let last_fault_ms = host.and_then(|host| self.fault_timeline.last_fault_ms(host));
        last_fault_ms.is_some_and(|last_fault_ms| last_fault_ms.saturating_add(IN_FLIGHT_MS) >= now)
    }

    /// Whether the broker had no reason to consider the session disconnected.
    fn is_certainly_connected(&self, session: u64, since: u64) -> bool {
        let Some(of) = self.sessions.get(&session) else { return false };
        let last_fault_ms = self.fault_timeline.last_fault_ms(of.host).unwrap_or_default();
        // After a power loss, the client notices the end of its connection only at a timeout.
        of.ended.is_none()
            && !self.fault_timeline.has_died(of.host, of.started_ms..since)
            && last_fault_ms.saturating_add(QUIET_PERIOD_MS) < since
    }
}
