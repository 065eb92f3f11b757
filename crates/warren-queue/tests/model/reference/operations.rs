//! The direct effect of each operation.

use warren_proto::session::DeleteOutcome;
use warren_queue::DeathReason;
use warren_types::groups::{GroupLimits, GroupOverrides, GroupState, Grouping};
use warren_types::{DeduplicationScope, Overflow, QueueSettings, RetryScope};

use super::{Choices, Consumer, Group, Message, Model, Reason, State};
use crate::case::{ConsumerOption, LeaderChange, Listed, Op, Outcome, Property, Response, START_MS, find};
use crate::settings::{altered, effective, kind_of};

impl Model {
    pub(super) fn apply(&mut self, op: &Op, change: Option<LeaderChange>, choices: &mut Choices) {
        if let Op::Wait(ms) | Op::Crash(_, ms) | Op::Restart(ms) = op {
            self.now += ms;
        }
        self.is_surely_drained = matches!(op, Op::Publish(..))
            && change.is_none()
            && self.count(|m| m.is_ready() || m.state == State::Moving) == 0;
        if self.count(Message::is_scheduled) > 0 {
            self.last_used = self.now;
        }
        if change.is_some() {
            self.leader_since = self.now;
            self.messages.iter_mut().for_each(|message| message.is_inherited = true);
            self.lose_details();
        }
        if matches!(change, Some(LeaderChange::CrashWithRecordInFlight { .. })) {
            self.rate_since = self.now;
        }
        let has_crashed = change.is_some_and(|change| change != LeaderChange::Handover);
        if has_crashed {
            for message in &mut self.messages {
                message.may_be_flagged |= !message.is_scheduled();
                if matches!(message.state, State::Retry(due) if due <= self.now) {
                    message.state = State::Ready;
                }
            }
            // The newest value of a key may become due before an older one is back.
            while let Some(id) = self.first_due()
                && self.count(|m| m.is_superseded) > 0
                && choices.either()
            {
                self.enqueue_due(id, choices);
            }
            // A move is a task of the leader's node, and fails with it.
            for id in self.select(|m| m.state == State::Moving) {
                self.put_back(id, State::Ready);
            }
            if !matches!(op, Op::Policy(_) | Op::Alter(_)) {
                self.revive_dead_letters();
            }
            // The new leader may serve its consumers before it gets a request.
            if matches!(op, Op::Publish(..) | Op::Declare | Op::Purge | Op::DeleteIfEmpty | Op::Replay(_))
                && choices.either()
            {
                self.run(choices);
            }
        }
        match *op {
            Op::Publish(_, ref properties) => {
                let is_accepted = self.publish(properties, has_crashed, choices);
                // A TTL of 0 is over by the time that another leader finds the message in the log, unless it was
                // delivered early.
                if change == Some(LeaderChange::CrashWithRecordInFlight { is_committed: true })
                    && !choices.either()
                {
                    self.messages.last_mut().unwrap().is_new = false;
                }
                self.respond(if is_accepted { Response::Accepted } else { Response::Refused });
            }
            Op::Consume(node, ref options) => self.consume(node, options),
            Op::Cancel(id) => self.cancel(id),
            Op::SetPrefetch(id, prefetch) => self.consumers[id].prefetch = prefetch,
            Op::Credit(id, credit) => self.consumers[id].credit = Some(credit),
            Op::Drain(id, credit) => {
                self.consumers[id].credit = Some(credit);
                self.run(choices);
                self.consumers[id].credit = Some(0);
                self.respond(Response::Drained);
            }
            Op::Get(node) | Op::GetNoAck(node) => {
                self.last_used = self.now;
                match self.deliver(&[(node, None)], choices) {
                    Some(id) if *op == Op::GetNoAck(node) => self.settle(id, Outcome::Ack, choices),
                    Some(_) => {}
                    None => self.respond(Response::Empty),
                }
            }
            Op::Settle(id, outcome) => self.settle(id, outcome, choices),
            Op::Declare => {
                self.last_used = self.now;
                self.respond(Response::Count(self.count(Message::is_ready)));
            }
            Op::Purge => {
                self.purge(self.select(|m| m.is_queued() || m.is_dead_letter() || m.state == State::Moving));
                self.messages.iter_mut().for_each(|message| message.deduplication_key = None);
            }
            // As in RabbitMQ, unacknowledged messages do not prevent the deletion.
            Op::DeleteIfEmpty
                if self.count(|m| !m.is_unacked() && !matches!(m.state, State::Removed(_))) > 0 =>
            {
                self.respond(Response::Delete(DeleteOutcome::NotEmpty));
            }
            Op::DeleteIfUnused if self.subscribed().count() > 0 => {
                self.respond(Response::Delete(DeleteOutcome::InUse))
            }
            Op::DeleteIfEmpty | Op::DeleteIfUnused => self.expected.is_deleted = true,
            Op::Policy(ref settings) | Op::Alter(ref settings) => {
                if matches!(op, Op::Policy(_)) {
                    self.policy.clone_from(settings);
                } else {
                    self.is_mixed |= kind_of(settings) != kind_of(&self.arguments);
                    self.arguments = altered(&self.arguments, settings);
                }
                self.configure();
                if has_crashed {
                    self.revive_dead_letters();
                }
            }
            Op::Pause | Op::Resume => self.is_paused = *op == Op::Pause,
            Op::PauseGroup(key) => {
                self.groups.entry(key).or_default().state = GroupState::Paused;
                self.configure();
            }
            Op::ResumeGroup(key) => {
                self.groups
                    .insert(key, Group { state: GroupState::Running, failed_priority: 0, ..self.group(key) });
                self.configure();
            }
            Op::PurgeGroup(key) => {
                self.purge(self.select(|m| m.is_queued() && self.group_of(m) == Some(key)))
            }
            Op::LimitGroup(key, concurrency, max_length) => {
                self.groups.entry(key).or_default().overrides =
                    GroupOverrides { concurrency, max_length, rate: None };
            }
            Op::StartMove(id) => self.messages[id].state = State::Moving,
            Op::PurgeScheduled => self.purge(self.select(Message::is_scheduled)),
            Op::FinishMove(id) | Op::MoveDelayed(id, true) => {
                self.messages[id].state = State::Removed(Reason::Moved)
            }
            Op::AbortMove(id) => {
                // Only a flagged message may follow a newer one.
                self.messages[id].may_be_flagged |= self.count(|m| m.deliveries > 0) > 0;
                self.put_back(id, State::Ready);
            }
            Op::Release(id) if self.messages[id].is_scheduled() => self.enqueue_due(id, choices),
            Op::Release(id) => self.messages[id].state = State::Ready,
            Op::DeleteDelayed(id) => self.messages[id].state = State::Removed(Reason::Deleted),
            Op::Replay(id) => self.replay(id, change, choices),
            Op::Erase(id) => self.messages[id].trace.erase(),
            Op::DeadLetterOutage(has_outage) => self.has_outage = has_outage,
            Op::KillNode(node) => self.lose_clients(|other| other == node, choices),
            Op::Restart(_) => self.lose_clients(|_| true, choices),
            Op::Wait(_)
            | Op::Crash(..)
            | Op::MoveDelayed(_, false)
            | Op::Reconnect(_)
            | Op::Handover(_)
            | Op::Interrupt(_) => {}
        }
        for id in 0..self.messages.len() {
            if std::mem::take(&mut self.messages[id].has_returned) && self.is_stale(id) {
                self.messages[id].state = State::Removed(Reason::Superseded);
            }
        }
        if change == Some(LeaderChange::CrashWithRecordInFlight { is_committed: false }) {
            self.duplicate_excess(choices);
        }
        self.run(choices);
        // Such a crash may follow the operation's deliveries.
        if matches!(change, Some(LeaderChange::CrashWithRecordInFlight { .. })) {
            self.messages.iter_mut().for_each(|message| message.is_inherited = true);
            self.lose_details();
        }
    }

    pub(super) fn respond(&mut self, response: Response) {
        self.expected.responses.push(response);
    }

    /// Returns whether the publish is confirmed.
    fn publish(&mut self, properties: &[Property], has_crashed: bool, choices: &mut Choices) -> bool {
        let (id, state) = (self.messages.len(), State::Removed(Reason::Duplicate));
        self.messages.push(Message {
            state,
            properties: properties.into(),
            may_be_flagged: has_crashed,
            ..Message::default()
        });
        let delay = find!(properties, Property::DeliverIn(ms) => ms)
            .or(find!(properties, Property::Delay(ms) => ms.into()));
        let keyed = find!(properties, Property::Key(key, action) => (key, action));
        let (key, action) = keyed.filter(|_| self.settings.has_message_keys).unzip();
        let same_key = self.select(|m| key.is_some() && m.key == key && m.is_waiting());
        // The leader chooses a lane before it applies the action.
        if delay.is_none() && matches!(action, Some("drop" | "cancel" | "replace")) {
            let (was_mixed, was_drained) = (self.is_mixed, self.is_surely_drained);
            self.choose_priority(id, choices);
            if self.is_mixed != was_mixed && choices.either() {
                (self.is_mixed, self.is_surely_drained) = (was_mixed, was_drained);
            }
        }
        if self.is_duplicate(id, DeduplicationScope::Window, choices)
            || (delay.is_none() && self.is_duplicate(id, DeduplicationScope::Queue, choices))
            || (action == Some("drop") && !same_key.is_empty())
        {
            return true;
        }
        let replaced = if action == Some("replace") { &same_key[..] } else { &[] };
        if action != Some("cancel")
            && self.settings.overflow != Overflow::DropHead
            && self.is_full_for(id, delay.is_some(), replaced, Message::is_waiting)
        {
            self.messages[id].state = State::Removed(Reason::Refused);
            // A refused message is not stored, so a crash may lose its dead letter.
            if self.dead_letters_overflow() && !(has_crashed && choices.either()) {
                self.kill(id, DeathReason::MaxLength);
            }
            return false;
        }
        if matches!(action, Some("replace" | "cancel")) {
            for old in self.messages.iter_mut().filter(|old| old.key == key) {
                if old.is_waiting() {
                    old.state = State::Removed(Reason::Superseded);
                }
                old.is_superseded |= action == Some("replace");
            }
        }
        if action == Some("cancel") {
            return true;
        }
        self.messages[id].key = key;
        self.messages[id].trace.on_stored(delay.map(|ms| self.now + ms));
        if let Some(key) = self.deduplication_key(id, DeduplicationScope::Window) {
            self.window.retain(|(other, _)| *other != key);
            self.window.push((key, self.now));
            if self.window.len() as u64 > self.settings.deduplication.as_ref().unwrap().size {
                self.window.remove(0);
            }
        }
        match delay {
            Some(ms) => self.messages[id].state = State::Scheduled(self.now + ms),
            None => {
                let (was_mixed, is_redrive) = (self.is_mixed, properties.contains(&Property::Redrive));
                self.enqueue(id, choices);
                if is_redrive && self.redrive(id) {
                    self.is_mixed = was_mixed;
                }
            }
        }
        true
    }

    /// Puts a returned dead letter at the front of its group, if failures hold that group. Returns whether they do.
    fn redrive(&mut self, id: usize) -> bool {
        let Some(key) = self.group_of(&self.messages[id]).filter(|key| !key.is_empty()) else { return false };
        let holds = self.settings.grouping.as_ref().unwrap().holds_on_failure
            || self.group(key).state == GroupState::Held;
        if holds {
            self.messages[id].priority = self.group(key).failed_priority.max(u8::MAX.into()) + 1;
        }
        holds
    }

    /// Whether a message would exceed a length limit. A replacement does so only if it makes the excess larger.
    pub(super) fn is_full_for(
        &self,
        id: usize,
        is_scheduled: bool,
        replaced: &[usize],
        counts: fn(&Message) -> bool,
    ) -> bool {
        let message = &self.messages[id];
        let exceeds = |max: Option<u64>, weight: &dyn Fn(&Message) -> u64, added: u64| {
            let freed: u64 = replaced.iter().map(|old| weight(&self.messages[*old])).sum();
            added > freed
                && max.is_some_and(|max| self.messages.iter().map(weight).sum::<u64>() + added - freed > max)
        };
        let group = self.group_of(message).filter(|_| !is_scheduled);
        let group_max = group.and_then(|key| self.limits(key).max_length);
        exceeds(self.settings.max_length, &|m| (counts(m) || m.is_dead_letter()).into(), 1)
            || exceeds(self.settings.max_length_bytes, &|m| m.size() * u64::from(counts(m)), message.size())
            || exceeds(group_max, &|m| (m.is_ready() && self.group_of(m) == group).into(), 1)
    }

    fn dead_letters_overflow(&self) -> bool {
        self.settings.overflow == Overflow::RejectPublishDeadLetter
            && self.settings.dead_letter_exchange.is_some()
    }

    fn deduplication_key(&self, id: usize, scope: DeduplicationScope) -> Option<&'static str> {
        self.settings.deduplication.as_ref().filter(|settings| settings.scope == scope)?;
        find!(self.messages[id].properties, Property::Id(key) => key)
    }

    fn is_duplicate(&self, id: usize, scope: DeduplicationScope, choices: &mut Choices) -> bool {
        let Some(key) = self.deduplication_key(id, scope) else { return false };
        if scope == DeduplicationScope::Queue {
            let is_live = |m: &Message| {
                (m.is_queued() || m.is_unacked()) && !self.is_auto_acked(m) && !self.has_expired(m)
            };
            return self.count(|m| m.deduplication_key == Some(key) && is_live(m)) > 0
// A message with a TTL of 0 may keep its key for the instant of its arrival.
|| (self.count(|m| m.deduplication_key == Some(key) && m.is_new && m.is_ready()) > 0 && choices.either());
        }
        let ttl = self.settings.deduplication.as_ref().unwrap().ttl_ms;
        self.window.iter().any(|(other, at)| *other == key && ttl.is_none_or(|ttl| self.now < at + ttl))
            || (self.old_keys.contains(&key) && choices.either())
    }

    pub(super) fn enqueue_due(&mut self, id: usize, choices: &mut Choices) {
        self.messages[id].state = State::Removed(Reason::Duplicate);
        if !self.messages[id].trace.is_replayed && self.is_duplicate(id, DeduplicationScope::Queue, choices) {
            return;
        }
        // Scheduled messages do not displace a due one. Of several that are due, any may be the one that does not fit.
        if self.dead_letters_overflow()
            && self.is_full_for(id, false, &[], Message::is_queued)
            && !(self.first_due().is_some() && choices.either())
        {
            return self.kill(id, DeathReason::MaxLength);
        }
        self.enqueue(id, choices);
    }

    /// Returns a new message's priority relative to the default.
    fn choose_priority(&mut self, id: usize, choices: &mut Choices) -> i32 {
        let priority =
            find!(self.messages[id].properties, Property::Priority(priority) => i32::from(priority));
        let priority = match self.settings.max_priority {
            Some(max) => priority.unwrap_or(0).min(max.into()),
            None if self.settings.is_quorum => priority.unwrap_or(4) - 4,
            None => return 0,
        };
        if self.settings.grouping.is_some() {
            self.is_mixed |= priority != 0;
            return 0;
        }
        if self.is_mixed && self.count(|m| m.is_ready() || m.state == State::Moving) == 0 {
            self.is_mixed = !self.is_surely_drained && choices.either();
        }
        if self.is_mixed { 0 } else { priority }
    }

    /// Makes a message ready. Its priority and TTL are fixed now, so later policies do not affect them.
    pub(super) fn enqueue(&mut self, id: usize, choices: &mut Choices) {
        let priority = self.choose_priority(id, choices);
        self.messages[id].trace.on_stored(None);
        let arrival = self.messages.iter().map(|m| m.arrival).max().unwrap() + 1;
        let deduplication_key = self
            .deduplication_key(id, DeduplicationScope::Queue)
            .filter(|_| !self.messages[id].trace.is_replayed);
        let (message, settings) = (&mut self.messages[id], &self.settings);
        let ttls = find!(message.properties, Property::Expiration(ms) => ms)
            .into_iter()
            .chain(settings.message_ttl_ms);
        let expires = ttls.min().map(|ttl| self.now + ttl);
        *message = Message {
            state: State::Ready,
            is_new: true,
            priority,
            arrival,
            expires,
            deduplication_key,
            ..message.clone()
        };
    }

    fn consume(&mut self, node: u8, options: &[ConsumerOption]) {
        let is_exclusive = |options: &[ConsumerOption]| options.contains(&ConsumerOption::Exclusive);
        let is_refused =
            self.subscribed().any(|id| is_exclusive(options) || is_exclusive(&self.consumers[id].options));
        self.consumers.push(Consumer {
            node,
            options: options.to_vec(),
            is_subscribed: !is_refused,
            prefetch: find!(options, ConsumerOption::Prefetch(count) => count).unwrap_or(0),
            credit: options.contains(&ConsumerOption::UsesCredit).then_some(0),
        });
        self.respond(if is_refused { Response::Refused } else { Response::Accepted });
    }

    fn cancel(&mut self, id: usize) {
        self.consumers[id].is_subscribed = false;
        self.last_used = self.now;
    }

    fn lose_clients(&mut self, is_lost: impl Fn(u8) -> bool, choices: &mut Choices) {
        for id in self.select(|m| matches!(m.state, State::Unacked { node, .. } if is_lost(node))) {
            // A new leader cannot know that the message was delivered, so the retry delay is optional.
            let is_delayed = choices
                .actual
                .messages
                .get(&id)
                .is_some_and(|listed| matches!(listed, Listed::DelayedUntil(_)))
                || (self.messages[id].is_superseded && choices.either());
            let due = if is_delayed { self.retry_time(id, false, choices) } else { None };
            self.put_back(id, due.map_or(State::Ready, State::Retry));
        }
        for id in self.subscribed().filter(|id| is_lost(self.consumers[*id].node)).collect::<Vec<_>>() {
            self.cancel(id);
        }
    }

    fn settle(&mut self, id: usize, outcome: Outcome, choices: &mut Choices) {
        let message = &mut self.messages[id];
        let has_failed = matches!(outcome, Outcome::Reject | Outcome::Fail);
        message.failures += u32::from(has_failed);
        message.returns += u32::from(self.settings.is_quorum);
        message.is_annotated |= matches!(outcome, Outcome::Modify(_));
        if outcome == Outcome::Fail {
            let settings = &self.settings;
            message.has_plain_failure |= !settings.is_quorum
                && settings.delivery_limit.is_none()
                && settings.delayed_retry.is_none()
                && settings.dead_letter_exchange.is_none();
        }
        message.failures_error += u32::from(has_failed && message.has_plain_failure && message.is_inherited);
        let (lowest, highest) = message.failure_bounds();
        let exceeds =
            |failures| self.settings.delivery_limit.is_some_and(|limit| u64::from(failures) > limit);
        let is_over_limit = exceeds(lowest) || (exceeds(highest) && choices.either());
        match outcome {
            Outcome::Ack => message.state = State::Removed(Reason::Acked),
            Outcome::Reject | Outcome::Discard => self.fail(id, DeathReason::Rejected),
            Outcome::Fail if is_over_limit => self.fail(id, DeathReason::DeliveryLimit),
            Outcome::Modify(ms @ 1..) => self.put_back(id, State::Retry(self.now + ms)),
            Outcome::Requeue | Outcome::Fail | Outcome::Modify(0) => {
                let due = self.retry_time(id, outcome == Outcome::Fail, choices);
                self.put_back(id, due.map_or(State::Ready, State::Retry));
            }
        }
    }

    /// A new leader has nowhere to send a pending dead letter if the exchange is gone, so the message stays.
    fn revive_dead_letters(&mut self) {
        for id in self.select(|m| m.is_dead_letter() && self.settings.dead_letter_exchange.is_none()) {
            self.put_back(id, State::Ready);
        }
    }

    fn put_back(&mut self, id: usize, state: State) {
        (self.messages[id].state, self.messages[id].has_returned) = (state, true);
        self.messages[id].trace.on_put_back();
    }

    /// A message that was replaced meanwhile returns only if the newest value is still delivered after it.
    fn is_stale(&self, id: usize) -> bool {
        let old = &self.messages[id];
        let line = |m: &Message| (m.key, m.priority, self.group_of(m));
        let follows =
            |m: &Message| m.is_ready() && !m.is_superseded && m.arrival > old.arrival && line(m) == line(old);
        old.is_superseded && (!old.is_ready() || self.count(follows) == 0)
    }

    fn retry_time(&mut self, id: usize, has_failed: bool, choices: &Choices) -> Option<u64> {
        let excluded = if has_failed { RetryScope::Returned } else { RetryScope::Failed };
        let retry = self.settings.delayed_retry.filter(|retry| retry.scope != excluded)?;
        let message = &mut self.messages[id];
        let is_attempt = has_failed || retry.multiplier_permille.is_some();
        message.retries = message.failures.max(message.retries + u32::from(is_attempt));
        let delay = |retries: u32| {
            let factor = match retry.multiplier_permille {
                Some(permille) => u64::from(permille / 1000).pow(retries.max(1) - 1),
                None => retries.max(1).into(),
            };
            retry.max_ms.min(retry.min_ms * factor)
        };
        let longest = delay(message.retries + message.failures_error);
        message.may_have_fewer_retries |= message.has_plain_failure && message.is_inherited;
        let fewest = message.retries.saturating_sub(message.failures_error);
        let shortest = delay(if message.may_have_fewer_retries { 0 } else { fewest });
        let shortest = shortest - shortest * u64::from(retry.jitter_permille) / 1000;
        Some(match choices.actual.messages.get(&id) {
            Some(Listed::DelayedUntil(due)) => {
                (START_MS + due).clamp(self.now + shortest, self.now + longest)
            }
            _ => self.now + longest,
        })
    }

    fn purge(&mut self, ids: Vec<usize>) {
        self.respond(Response::Count(ids.len() as u64));
        ids.into_iter().for_each(|id| self.messages[id].state = State::Removed(Reason::Purged));
    }

    fn configure(&mut self) {
        let mut settings = effective(&self.arguments, &self.policy);
        // Only an operator ends a hold, so the groups outlast their policy until then.
        if self.groups.values().any(|group| group.state == GroupState::Held) {
            let by = self.settings.grouping.as_ref().unwrap().by.clone();
            let limits = GroupLimits { concurrency: 1, ..GroupLimits::default() };
            let default = Grouping { by: by.clone(), limits, holds_on_failure: false };
            settings.grouping.get_or_insert(default.into()).by = by;
        }
        if settings.delivery_rate != self.settings.delivery_rate {
            (self.rate_since, self.last_delivery) = (self.now, None);
        }
        let group_rate = |settings: &QueueSettings| settings.grouping.as_ref()?.limits.rate;
        if group_rate(&settings) != group_rate(&self.settings) {
            self.rate_since = self.now;
            self.groups.values_mut().for_each(|group| group.last_delivery = None);
        }
        if settings.expires_ms != self.settings.expires_ms {
            self.last_used = self.now;
        }
        if settings.deduplication != self.settings.deduplication {
            self.old_keys.extend(self.window.drain(..).map(|(key, _)| key));
        }
        let group_by =
            |settings: &QueueSettings| settings.grouping.as_ref().map(|grouping| grouping.by.clone());
        if group_by(&settings) != group_by(&self.settings) {
            self.groups.clear();
        }
        self.settings = settings.into();
    }
}
