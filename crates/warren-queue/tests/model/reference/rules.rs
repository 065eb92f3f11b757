//! The changes that a queue makes by itself: deliveries, expiry, length limits and its own deletion.

use warren_queue::DeathReason;
use warren_types::Overflow;
use warren_types::groups::{GroupState, Rate};

use super::{Choices, Message, Model, Reason, State};
use crate::case::{ConsumerOption, Delivered};

/// The time for which a new leader waits for consumers.
const CLAIM_GRACE_MS: u64 = 3000;

/// A home node and its consumer, or `None` for `basic.get`.
type Receiver = (u8, Option<usize>);

impl Model {
    /// Applies the rules until none of them changes anything.
    pub(super) fn run(&mut self, choices: &mut Choices) {
        for id in 0..self.messages.len() {
            match self.messages[id].state {
                State::Retry(due) if due <= self.now => self.messages[id].state = State::Ready,
                State::DeadLetter(reason) => self.dead_letter(id, reason),
                _ => {}
            }
        }
        loop {
            // A scheduled message may arrive before or after other events of the same instant.
            let due = self.first_due();
            if (due.is_some() && choices.either()) || !self.apply_one_rule(choices) {
                let Some(id) = due else { break };
                self.enqueue_due(id, choices);
            }
        }
        // As in RabbitMQ, a deletion is never early, but its timer may restart with the leader.
        let restarted = if choices.actual.is_deleted { 0 } else { self.leader_since };
        let has_expired =
            self.settings.expires_ms.is_some_and(|ms| self.last_used.max(restarted) + ms <= self.now);
        let is_abandoned =
            self.is_auto_delete && !self.consumers.is_empty() && restarted + CLAIM_GRACE_MS <= self.now;
        self.expected.is_deleted |= self.subscribed().count() == 0 && (has_expired || is_abandoned);
    }

    pub(super) fn first_due(&self) -> Option<usize> {
        let due = self.messages.iter().enumerate().filter_map(|(id, message)| match message.state {
            State::Scheduled(due) if due <= self.now => Some((due, id)),
            _ => None,
        });
        due.min().map(|(_, id)| id)
    }

    fn apply_one_rule(&mut self, choices: &mut Choices) -> bool {
        if self.expire() {
            return true;
        }
        let receivers = self.receivers();
        if self.deliver(&receivers, choices).is_some() {
            return true;
        }
        self.messages.iter_mut().for_each(|message| message.is_new = false);
        self.expire() || self.excess().map(|id| self.fail(id, DeathReason::MaxLength)).is_some()
    }

    pub(super) fn has_expired(&self, message: &Message) -> bool {
        message.expires.is_some_and(|at| at <= self.now)
    }

    fn expire(&mut self) -> bool {
        let expired = self.select(|m| m.is_ready() && !m.is_new && self.has_expired(m));
        expired.iter().for_each(|id| self.fail(*id, DeathReason::Expired));
        !expired.is_empty()
    }

    /// Returns the message that `drop-head` removes next.
    fn excess(&self) -> Option<usize> {
        (self.settings.overflow == Overflow::DropHead).then(|| self.first_over_limit())?
    }

    /// A leader that could not deliver may have dead-lettered the excess, and crashed before it recorded the removal.
    /// The message then stays if the next leader can deliver.
    pub(super) fn duplicate_excess(&mut self, choices: &Choices) {
        if let Some(id) = self.excess()
            && self.settings.dead_letter_exchange.is_some()
            && self.deliverable(true).is_empty()
            && choices.actual.dead_letters.contains_key(&id)
        {
            let Message { failures, is_annotated, .. } = self.messages[id];
            self.expected.dead_letters.insert(id, (DeathReason::MaxLength, failures, is_annotated));
        }
    }

    /// Returns the first message of a group, or of the queue, that exceeds a length limit.
    pub(super) fn first_over_limit(&self) -> Option<usize> {
        for key in self.group_keys() {
            let length = self.count(|m| m.is_ready() && self.group_of(m) == Some(key));
            if self.limits(key).max_length.is_some_and(|max| length > max) {
                return self.first_in_group(key, Message::is_ready);
            }
        }
        let is_too_long = self.settings.max_length.is_some_and(|max| self.count(Message::is_queued) > max)
            || self.settings.max_length_bytes.is_some_and(|max| self.bytes(Message::is_ready) > max);
        is_too_long.then(|| self.head())?
    }

    /// Messages that arrived while priorities were ignored follow the older ones, which have priorities.
    fn rank(&self, id: usize) -> (bool, i32, usize) {
        let Message { priority, arrival, .. } = self.messages[id];
        (self.is_mixed && priority == 0, -priority, arrival)
    }

    fn head(&self) -> Option<usize> {
        self.select(Message::is_ready).into_iter().min_by_key(|id| self.rank(*id))
    }

    /// Messages with a priority predate the grouping, and go first.
    fn first_in_group(&self, key: &str, wanted: impl Fn(&Message) -> bool) -> Option<usize> {
        let members = self.select(|m| wanted(m) && self.group_of(m) == Some(key));
        members.into_iter().min_by_key(|id| (self.messages[*id].priority == 0, self.rank(*id)))
    }

    /// Returns the keys of the groups with ready messages.
    fn group_keys(&self) -> std::collections::BTreeSet<&'static str> {
        self.messages.iter().filter(|m| m.is_ready()).filter_map(|m| self.group_of(m)).collect()
    }

    fn is_throttled(&self, rate: Option<Rate>, last_delivery: Option<u64>, is_required: bool) -> bool {
        let Some(interval) = rate.map(|rate| rate.interval_ns() / 1_000_000) else { return false };
        let assumed = self.rate_since.max(if interval <= 1000 { self.leader_since } else { 0 });
        last_delivery.max(is_required.then_some(assumed)).is_some_and(|last| self.now < last + interval)
    }

    /// Returns the messages that may be delivered next, or only those that must not be left waiting.
    fn deliverable(&self, is_required: bool) -> Vec<usize> {
        if self.is_paused || self.is_throttled(self.settings.delivery_rate, self.last_delivery, is_required) {
            return Vec::new();
        }
        if self.settings.grouping.is_none() {
            return self.head().into_iter().collect();
        }
        let next = |key| {
            let (group, limits) = (self.group(key), self.limits(key));
            let is_ordered = limits.concurrency > 0;
            let is_settling = |m: &Message| {
                matches!(m.state, State::DeadLetter(DeathReason::Rejected | DeathReason::DeliveryLimit))
            };
            let unacked = self.count(|m| (m.is_unacked() || is_settling(m)) && self.group_of(m) == Some(key));
            let is_blocked = group.state != GroupState::Running
                || self.is_throttled(limits.rate, group.last_delivery, is_required)
                || (is_ordered && unacked >= limits.concurrency.into());
            let is_in_line = |m: &Message| {
                m.is_ready() || (is_ordered && matches!(m.state, State::Retry(_) | State::Moving))
            };
            self.first_in_group(key, is_in_line).filter(|id| !is_blocked && self.messages[*id].is_ready())
        };
        self.group_keys().into_iter().filter_map(next).collect()
    }

    /// Updates the single active consumer, and returns the consumers that may receive the next message.
    fn receivers(&mut self) -> Vec<Receiver> {
        let priority = |id: usize| self.consumers[id].options.contains(&ConsumerOption::HighPriority);
        let unacked = |id| self.messages.iter().filter(|m| m.consumer() == Some(id)).count();
        let mut ids: Vec<usize> = self.subscribed().collect();
        if self.settings.single_active_consumer {
            let best = ids.iter().copied().min_by_key(|id| !priority(*id));
            let is_outranked = |id| self.settings.is_quorum && !priority(id) && best.is_some_and(priority);
            let stays = |id: &usize| ids.contains(id) && (!is_outranked(*id) || unacked(*id) > 0);
            self.active = self.active.filter(stays).or(best);
            ids.retain(|id| self.active == Some(*id) && !is_outranked(*id));
        }
        ids.retain(|id| {
            let consumer = &self.consumers[*id];
            consumer.credit != Some(0)
                && (consumer.prefetch == 0 || unacked(*id) < consumer.prefetch as usize)
        });
        let highest = ids.iter().copied().any(priority);
        ids.into_iter()
            .filter(|id| priority(*id) == highest)
            .map(|id| (self.consumers[id].node, Some(id)))
            .collect()
    }

    /// Delivers one message, if possible. The queue may choose among eligible groups and among equal consumers.
    pub(super) fn deliver(&mut self, receivers: &[Receiver], choices: &mut Choices) -> Option<usize> {
        let (first, deliverable) = (*receivers.first()?, self.deliverable(false));
        let chosen = receivers.iter().find_map(|receiver| {
            let done = self.expected.deliveries.get(&receiver.1).map_or(0, Vec::len);
            let next = choices.actual.deliveries.get(&receiver.1)?.get(done)?;
            deliverable.contains(&next.message).then_some((*receiver, next.message, *next))
        });
        let ((node, consumer), id, actual) =
            chosen.or_else(|| Some((first, *self.deliverable(true).first()?, Delivered::default())))?;
        if let Some(credit) = consumer.and_then(|id| self.consumers[id].credit.as_mut()) {
            *credit -= 1;
        }
        self.last_delivery = Some(self.now);
        if let Some(key) = self.group_of(&self.messages[id]) {
            self.groups.entry(key).or_default().last_delivery = Some(self.now);
        }
        let message = &mut self.messages[id];
        let redelivered = message.deliveries > 0 || (message.may_be_flagged && actual.redelivered);
        let acquired = actual.acquired.clamp(message.returns, message.deliveries).max(redelivered.into());
        self.expected.deliveries.entry(consumer).or_default().push(Delivered {
            message: id,
            redelivered,
            failures: message.closest_failures(actual.failures),
            acquired: if self.settings.is_quorum { acquired } else { 0 },
            is_annotated: message.is_annotated,
        });
        message.deliveries += 1;
        message.is_inherited = false;
        message.trace.on_delivered(consumer, self.settings.history.is_some());
        message.state = State::Unacked { node, consumer };
        Some(id)
    }

    /// Removes a message that was in the queue, and holds its group if the settings say so.
    pub(super) fn fail(&mut self, id: usize, reason: DeathReason) {
        if self.settings.grouping.as_ref().is_some_and(|grouping| grouping.holds_on_failure)
            && let Some(key) = self.group_of(&self.messages[id])
            && !key.is_empty()
            && self.group(key).state == GroupState::Running
        {
            let group = self.groups.entry(key).or_default();
            (group.state, group.failed_priority) = (GroupState::Held, self.messages[id].priority);
        }
        self.kill(id, reason);
    }

    pub(super) fn kill(&mut self, id: usize, reason: DeathReason) {
        self.expected.deaths[reason as usize] += 1;
        self.messages[id].state = State::Removed(Reason::Died(reason));
        if self.settings.dead_letter_exchange.is_some() {
            self.dead_letter(id, reason);
        }
    }

    fn dead_letter(&mut self, id: usize, reason: DeathReason) {
        let message = &mut self.messages[id];
        message.trace.is_dead_lettered = true;
        message.trace.was_pending |= message.is_dead_letter();
        message.trace.is_refused = self.has_outage;
        if self.has_outage && self.settings.keeps_dead_letters {
            message.state = State::DeadLetter(reason);
        } else if self.has_outage {
            message.state = State::Removed(Reason::Died(reason));
        } else {
            message.state = State::Removed(Reason::Died(reason));
            self.expected.dead_letters.insert(id, (reason, message.failures, message.is_annotated));
        }
    }
}
