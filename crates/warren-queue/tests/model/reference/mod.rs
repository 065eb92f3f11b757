//! The reference model: a queue as one list of messages, with no log, cache or leader.
//!
//! A message is never taken off the list. It ends in a state that names the reason for its removal, so the comparison
//! with the store accounts for every accepted message at every step. A durable queue must park a message unless somebody
//! has asked for its removal (`history::Model::is_requested`).
//!
//! `operations` has the effect of each operation, `rules` has the changes that a queue makes by itself, and `history`
//! has the entries of removed messages and their replay.

mod history;
mod operations;
mod rules;

use std::collections::BTreeMap;
use std::rc::Rc;

use warren_queue::DeathReason;
use warren_types::QueueSettings;
use warren_types::groups::{GroupBy, GroupLimits, GroupOverrides, GroupState};

use self::history::Trace;
use crate::case::{
    Case, ConsumerOption, LeaderChange, Listed, Observation, Op, Property, START_MS, Settings, Setup,
    body_size, find,
};
use crate::settings::effective;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Model {
    arguments: Settings,
    policy: Settings,
    settings: Rc<QueueSettings>,
    is_auto_delete: bool,
    is_durable: bool,
    /// Whether messages have arrived while priorities were ignored. They stay ignored until no message is waiting.
    is_mixed: bool,
    /// Whether the current operation must find that no message is waiting.
    is_surely_drained: bool,
    now: u64,
    messages: Vec<Message>,
    consumers: Vec<Consumer>,
    active: Option<usize>,
    groups: BTreeMap<&'static str, Group>,
    /// The deduplication window: each key and its time, oldest first.
    window: Vec<(&'static str, u64)>,
    /// Keys from before a change of the deduplication settings. The queue may or may not remember them.
    old_keys: Vec<&'static str>,
    is_paused: bool,
    has_outage: bool,
    last_delivery: Option<u64>,
    last_used: u64,
    /// The time of the last leader change. It may postpone a deletion, and a delivery by up to a second.
    leader_since: u64,
    /// When a rate last changed, or a crash interrupted a delivery. The next delivery may wait for one interval.
    rate_since: u64,
    /// The number of operations so far.
    step: usize,
    /// The limits of the history, which outlast its policy.
    history_limits: Option<warren_types::history::HistoryLimits>,
    /// When the last receipt of a replay expires.
    receipts: Vec<history::Receipt>,
    /// The observation of the current operation.
    pub expected: Observation,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Message {
    properties: Rc<[Property]>,
    state: State,
    /// The message's priority relative to the default, and its rank in the order of arrival.
    priority: i32,
    arrival: usize,
    expires: Option<u64>,
    /// Whether the message has just arrived. A waiting consumer then gets it even if its TTL is 0.
    is_new: bool,
    deliveries: u32,
    /// The number of requeues by clients of a quorum queue. The loss of a node may or may not count as one.
    returns: u32,
    failures: u32,
    /// Whether a delivery has failed while the queue was plain: classic, with no delivery limit, delayed retry or dead
    /// letter exchange.
    has_plain_failure: bool,
    /// Whether the leader has changed since the last delivery.
    is_inherited: bool,
    /// The allowed error of `failures`. It grows by one if a message with a plain failure fails across a leader change.
    failures_error: u32,
    retries: u32,
    /// Whether a new leader has computed a retry delay before it had read the plain failures.
    may_have_fewer_retries: bool,
    is_annotated: bool,
    /// Whether the message may be flagged as redelivered without a delivery.
    may_be_flagged: bool,
    key: Option<&'static str>,
    is_superseded: bool,
    /// Whether the current operation has put the message back.
    has_returned: bool,
    deduplication_key: Option<&'static str>,
    trace: Trace,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum State {
    Scheduled(u64),
    #[default]
    Ready,
    Unacked {
        node: u8,
        consumer: Option<usize>,
    },
    Retry(u64),
    Moving,
    /// An at-least-once dead letter that no queue has accepted yet.
    DeadLetter(DeathReason),
    Removed(Reason),
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reason {
    Refused,
    Duplicate,
    Acked,
    Died(DeathReason),
    Superseded,
    Purged,
    Deleted,
    Moved,
}

#[derive(Clone, Debug, PartialEq)]
struct Consumer {
    node: u8,
    options: Vec<ConsumerOption>,
    is_subscribed: bool,
    prefetch: u32,
    credit: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Group {
    state: GroupState,
    overrides: GroupOverrides,
    /// The priority of the message whose failure holds the group.
    failed_priority: i32,
    last_delivery: Option<u64>,
}

/// Resolves the choices that the documentation leaves to the queue.
struct Choices<'a> {
    /// The leader's behaviour. The model follows it only where several behaviours are allowed.
    actual: &'a Observation,
    /// The results of `either`. `Model::successors` tries every combination.
    script: Vec<bool>,
    used: usize,
}

impl Message {
    /// Returns the lowest and highest allowed number of failures.
    fn failure_bounds(&self) -> (u32, u32) {
        (self.failures.saturating_sub(self.failures_error), self.failures + self.failures_error)
    }

    /// Returns the allowed number of failures that is closest to `actual`.
    fn closest_failures(&self, actual: u32) -> u32 {
        let (lowest, highest) = self.failure_bounds();
        actual.clamp(lowest, highest)
    }
}

impl Choices<'_> {
    fn either(&mut self) -> bool {
        self.used += 1;
        self.script.resize(self.script.len().max(self.used), false);
        self.script[self.used - 1]
    }
}

impl Model {
    pub fn new(case: &Case) -> Self {
        Self {
            arguments: case.arguments.clone(),
            settings: effective(&case.arguments, &Vec::new()).into(),
            is_auto_delete: case.setup.contains(&Setup::AutoDelete),
            is_durable: !case.setup.contains(&Setup::Transient),
            now: START_MS,
            last_used: START_MS,
            ..Self::default()
        }
    }

    /// Returns the allowed states after an operation.
    pub fn successors(&self, op: &Op, change: Option<LeaderChange>, actual: &Observation) -> Vec<Self> {
        let mut successors = Vec::new();
        let mut choices = Choices { actual, script: Vec::new(), used: 0 };
        loop {
            let mut next = self.clone();
            next.apply(op, change, &mut choices);
            next.update_history(change, actual);
            next.observe();
            for (id, (_, failures, _)) in &mut next.expected.dead_letters {
                let actual = actual.dead_letters.get(id).map_or(*failures, |letter| letter.1);
                *failures = next.messages[*id].closest_failures(actual);
            }
            if change.is_some() {
                // Counters are in a leader's memory, and may restart with it.
                next.expected.deaths = actual.deaths;
            }
            successors.push(next);
            let Some(last) = choices.script.iter().rposition(|choice| !choice) else { return successors };
            choices.script.splice(last.., [true]);
            choices.used = 0;
        }
    }

    /// Selects the operation's message or consumer. Returns `None` if no client could send the operation now.
    pub fn resolve(&self, mut op: Op) -> Option<Op> {
        let consumers = |wanted: fn(&Consumer) -> bool| -> Vec<usize> {
            self.subscribed().filter(|id| wanted(&self.consumers[*id])).collect()
        };
        let is_removing = self.settings.grouping.is_some()
            && self.count(|m| m.state == State::Moving || m.is_dead_letter()) > 0;
        let (which, candidates) = match &mut op {
            // These wait for up to a second for a removal that may release a group, but operations take no time here.
            Op::Get(_) | Op::GetNoAck(_) | Op::Drain(..) if is_removing => return None,
            Op::Cancel(which) => (which, consumers(|_| true)),
            Op::SetPrefetch(which, _) => (which, consumers(|consumer| consumer.prefetch > 0)),
            Op::Credit(which, _) | Op::Drain(which, _) => {
                (which, consumers(|consumer| consumer.credit.is_some()))
            }
            Op::Settle(which, _) => (which, self.select(Message::is_unacked)),
            Op::StartMove(which) => (which, self.select(Message::is_ready)),
            Op::FinishMove(which) | Op::AbortMove(which) => {
                (which, self.select(|m| m.state == State::Moving))
            }
            Op::Release(which) | Op::DeleteDelayed(which) | Op::MoveDelayed(which, _) => {
                (which, self.select(Message::is_delayed))
            }
            Op::Replay(which) | Op::Erase(which) => (which, self.select(Message::is_in_history)),
            Op::Consume(_, options) if self.settings.is_quorum || self.settings.single_active_consumer => {
                options.retain(|option| *option != ConsumerOption::Exclusive);
                return Some(op);
            }
            Op::PauseGroup(_) | Op::ResumeGroup(_) | Op::PurgeGroup(_) | Op::LimitGroup(..) => {
                return self.settings.grouping.is_some().then_some(op);
            }

            _ => return Some(op),
        };
        *which = candidates[which.checked_rem(candidates.len())?];
        Some(op)
    }

    /// Returns a delivery that the home node acks by itself.
    pub fn auto_acked(&self) -> Option<usize> {
        self.messages.iter().position(|message| self.is_auto_acked(message))
    }

    fn is_auto_acked(&self, message: &Message) -> bool {
        message.consumer().is_some_and(|id| self.consumers[id].options.contains(&ConsumerOption::NoAck))
    }

    fn observe(&mut self) {
        let mut seen = std::mem::take(&mut self.expected);
        for (key, group) in self.groups.iter().filter(|_| self.settings.grouping.is_some()) {
            if group.state != GroupState::Running {
                seen.groups.insert((*key).to_owned(), (group.state, [0; 3]));
            }
        }
        for (id, message) in self.messages.iter().enumerate() {
            let (listed, column) = match message.state {
                State::Ready => (Listed::Ready, Some(0)),
                State::Unacked { .. } => (Listed::Unacked, Some(1)),
                State::Scheduled(due) | State::Retry(due) => (Listed::DelayedUntil(due - START_MS), Some(2)),
                State::Moving => (Listed::Unacked, None),
                State::DeadLetter(_) => (Listed::Hidden, None),
                State::Removed(_) => continue,
            };
            seen.messages.insert(id, listed);
            let Some(column) = column else { continue };
            seen.counts[column] += 1;
            if let Some(bytes) = seen.bytes.get_mut(column) {
                *bytes += message.size();
            }
            if let Some(key) = self.group_of(message).filter(|_| !message.is_scheduled()) {
                seen.groups.entry(key.to_owned()).or_default().1[column] += 1;
            }
        }
        seen.consumers = (self.subscribed().count(), self.active);
        self.expected = seen;
    }

    fn select(&self, wanted: impl Fn(&Message) -> bool) -> Vec<usize> {
        (0..self.messages.len()).filter(|id| wanted(&self.messages[*id])).collect()
    }

    fn count(&self, wanted: impl Fn(&Message) -> bool) -> u64 {
        self.messages.iter().filter(|message| wanted(message)).count() as u64
    }

    fn bytes(&self, wanted: impl Fn(&Message) -> bool) -> u64 {
        self.messages.iter().filter(|message| wanted(message)).map(Message::size).sum()
    }

    fn subscribed(&self) -> impl Iterator<Item = usize> {
        (0..self.consumers.len()).filter(|id| self.consumers[*id].is_subscribed)
    }

    fn group_of(&self, message: &Message) -> Option<&'static str> {
        let key = match self.settings.grouping.as_ref()?.by {
            GroupBy::RoutingKey => find!(message.properties, Property::RoutingKey(key) => key),
            _ => find!(message.properties, Property::Tenant(key) => key),
        };
        Some(key.unwrap_or_default())
    }

    fn group(&self, key: &str) -> Group {
        self.groups.get(key).copied().unwrap_or_default()
    }

    fn limits(&self, key: &str) -> GroupLimits {
        let (queue, own) = (self.settings.grouping.as_ref().unwrap().limits, self.group(key).overrides);
        GroupLimits {
            concurrency: own.concurrency.unwrap_or(if key.is_empty() { 0 } else { queue.concurrency }),
            rate: queue.rate,
            max_length: own.max_length.or(queue.max_length),
        }
    }
}

impl Message {
    fn size(&self) -> u64 {
        body_size(&self.properties)
    }

    fn consumer(&self) -> Option<usize> {
        if let State::Unacked { consumer, .. } = self.state { consumer } else { None }
    }

    fn is_ready(&self) -> bool {
        self.state == State::Ready
    }

    fn is_unacked(&self) -> bool {
        matches!(self.state, State::Unacked { .. })
    }

    fn is_scheduled(&self) -> bool {
        matches!(self.state, State::Scheduled(_))
    }

    fn is_delayed(&self) -> bool {
        matches!(self.state, State::Scheduled(_) | State::Retry(_))
    }

    /// Whether the message is ready or waits for a retry.
    fn is_queued(&self) -> bool {
        matches!(self.state, State::Ready | State::Retry(_))
    }

    fn is_waiting(&self) -> bool {
        self.is_ready() || self.is_delayed()
    }

    fn is_dead_letter(&self) -> bool {
        matches!(self.state, State::DeadLetter(_))
    }
}
