//! Records what the clients of two clusters observe, and checks it against the guarantees of a promotion.
//!
//! An event is *protected* if no promotion may undo it: its epoch did not end with a forced promotion, or it happened
//! before the cut that this promotion reported. All machines share one wall clock, so the times are comparable.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use warren_types::UnixMillis;

use super::Queue;
use crate::network::Host;
use crate::observations::{MessageId, Observations};
use crate::trace::Trace;

/// The clients' history.
pub(crate) struct Ledger {
    history: Observations,
    trace: Trace,
    messages: BTreeMap<MessageId, Message>,
    queues: BTreeMap<Queue, Definition>,
    /// The cut that each forced promotion reported, by the epoch that it ended.
    forced_cuts: BTreeMap<u64, UnixMillis>,
    /// The epoch in which each node would serve a new client.
    epochs: BTreeMap<Host, u64>,
    /// The node of each open connection.
    connections: BTreeMap<u32, Host>,
    connection_count: u32,
    /// The nodes that have accepted a client since the last check, and when that client dialled.
    accepted: Vec<(Host, u64)>,
    /// Since when each node has had to refuse clients.
    refusing_since_ms: BTreeMap<Host, u64>,
    /// The highest message number that was delivered in order, by the consumer's and the publisher's connection.
    newest: BTreeMap<(u32, u32), u32>,
    /// The first connection that received a message from each queue.
    first_consumers: BTreeMap<Queue, u32>,
    last_confirmed_epoch: u64,
    counters: BTreeMap<String, u64>,
}

/// When a client or the simulation observed an event.
#[derive(Clone, Copy, Debug)]
struct Moment {
    epoch: u64,
    time: UnixMillis,
}

struct Message {
    queue: Queue,
    published_in: u64,
    confirmed: Option<Moment>,
    /// The deliveries from `queue`. Like a confirm, each proves that the message was stored.
    deliveries: Vec<Moment>,
    /// The epochs of the deliveries that lacked the redelivered flag.
    unflagged_in: Vec<u64>,
    /// When a replica was first seen to have applied the message's ack.
    committed_ack: Option<Moment>,
    /// Whether a client has republished or rejected the message.
    is_moving: bool,
    /// Whether a consumer has sent an ack without moving the message.
    is_consumed: bool,
    is_unshipped: bool,
}

#[derive(Default)]
struct Definition {
    declared: Option<Moment>,
    is_delete_requested: bool,
    deleted: Option<Moment>,
}

/// The circumstances of a delivery.
pub(super) struct Delivery {
    pub(super) queue: Queue,
    pub(super) connection: u32,
    pub(super) epoch: u64,
    pub(super) is_redelivered: bool,
}

impl Moment {
    fn now(epoch: u64) -> Self {
        Self { epoch, time: Ledger::now() }
    }
}

impl Ledger {
    pub(super) fn new(history: Observations, trace: Trace) -> Self {
        Self {
            history,
            trace,
            messages: BTreeMap::new(),
            queues: BTreeMap::new(),
            forced_cuts: BTreeMap::new(),
            epochs: BTreeMap::new(),
            connections: BTreeMap::new(),
            connection_count: 0,
            accepted: Vec::new(),
            refusing_since_ms: BTreeMap::new(),
            newest: BTreeMap::new(),
            first_consumers: BTreeMap::new(),
            last_confirmed_epoch: 0,
            counters: BTreeMap::new(),
        }
    }

    /// Returns the time of the simulated wall clock.
    pub(crate) fn now() -> UnixMillis {
        UnixMillis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64)
    }

    pub(crate) fn count(&mut self, counter: &str, amount: u64) {
        if amount > 0 {
            *self.counters.entry(counter.to_owned()).or_default() += amount;
        }
    }

    pub(crate) fn counters(&self) -> &BTreeMap<String, u64> {
        &self.counters
    }

    /// Sets the epoch to which a node's future connections belong.
    pub(crate) fn set_epoch(&mut self, host: Host, epoch: u64) {
        self.epochs.insert(host, epoch);
    }

    pub(crate) fn record_forced_promotion(&mut self, ended_epoch: u64, cut: UnixMillis) {
        self.forced_cuts.insert(ended_epoch, cut);
    }

    pub(crate) fn set_refusing(&mut self, host: Host, is_refusing: bool) {
        if is_refusing {
            self.refusing_since_ms.entry(host).or_insert(self.trace.now_ms());
        } else {
            self.refusing_since_ms.remove(&host);
        }
    }

    /// Checks the connections that were opened since the last call. The nodes' roles must be up to date.
    pub(crate) fn check_accepted_clients(&mut self) {
        for (host, dialled_ms) in std::mem::take(&mut self.accepted) {
            if let Some(since) = self.refusing_since_ms.get(&host).filter(|since| **since <= dialled_ms) {
                self.history.violation(format_args!(
                    "role: node {host} accepted a client, but has had to refuse clients since {since} ms"
                ));
            }
        }
    }

    /// Returns the new connection's number and epoch.
    pub(super) fn record_open(&mut self, host: Host, dialled_ms: u64) -> (u32, u64) {
        self.connection_count += 1;
        let (number, epoch) = (self.connection_count, self.epochs.get(&host).copied().unwrap_or(1));
        self.trace.record(format_args!("connection {number} is on node {host} in epoch {epoch}"));
        self.connections.insert(number, host);
        self.accepted.push((host, dialled_ms));
        (number, epoch)
    }

    pub(super) fn record_failed_open(&mut self, host: Host) {
        self.count("RefusedClients", self.refusing_since_ms.contains_key(&host).into());
    }

    pub(super) fn record_close(&mut self, connection: u32) {
        self.connections.remove(&connection);
    }

    pub(crate) fn has_connection_to(&self, host: Host) -> bool {
        self.connections.values().any(|other| *other == host)
    }

    pub(super) fn record_declare_request(&mut self, queue: Queue) {
        self.queues.entry(queue).or_default();
    }

    pub(super) fn record_declare(&mut self, queue: Queue, epoch: u64) {
        self.trace.record(format_args!("declared {queue} in epoch {epoch}"));
        self.queues.entry(queue).or_default().declared = Some(Moment::now(epoch));
        self.count("Declarations", 1);
    }

    pub(super) fn record_delete_request(&mut self, queue: Queue) {
        self.queues.entry(queue).or_default().is_delete_requested = true;
    }

    pub(super) fn record_delete(&mut self, queue: Queue, epoch: u64) {
        self.trace.record(format_args!("deleted {queue} in epoch {epoch}"));
        self.queues.entry(queue).or_default().deleted = Some(Moment::now(epoch));
        self.count("Deletions", 1);
    }

    pub(super) fn record_publish(&mut self, id: MessageId, queue: Queue, epoch: u64) {
        let message = Message {
            queue,
            published_in: epoch,
            confirmed: None,
            deliveries: Vec::new(),
            unflagged_in: Vec::new(),
            committed_ack: None,
            is_moving: false,
            is_consumed: false,
            is_unshipped: false,
        };
        self.messages.insert(id, message);
    }

    pub(super) fn record_confirm(&mut self, id: MessageId, epoch: u64) {
        let Some(message) = self.messages.get_mut(&id) else { return };
        self.trace.record(format_args!("confirmed {id} for {}", message.queue));
        message.confirmed = Some(Moment::now(epoch));
        self.last_confirmed_epoch = self.last_confirmed_epoch.max(epoch);
        self.count("Confirms", 1);
    }

    pub(crate) fn last_confirmed_epoch(&self) -> u64 {
        self.last_confirmed_epoch
    }

    /// Clients only publish to queues that exist, so a return is a violation.
    pub(super) fn record_return(&self, body: &[u8]) {
        self.history.violation(format_args!("unroutable: {:?} was returned", MessageId::from_body(body)));
    }

    /// Checks a delivery, and returns its message unless no client has published it.
    pub(super) fn record_delivery(&mut self, delivery: &Delivery, body: &[u8]) -> Option<MessageId> {
        let &Delivery { queue, connection, epoch, is_redelivered } = delivery;
        let id = self.identify(&queue.to_string(), body)?;
        self.trace
            .record(format_args!("delivered {id} from {queue} to {connection}, flagged: {is_redelivered}"));
        self.count("Deliveries", 1);
        let message = self.messages.get_mut(&id)?;
        // A message can move twice, so its copies in the second queue are neither unique nor ordered.
        if message.queue != queue {
            self.count(if queue == Queue::DeadLetters { "DeadLetters" } else { "Moves" }, 1);
            return Some(id);
        }
        message.unflagged_in.extend((!is_redelivered).then_some(epoch));
        message.deliveries.push(Moment::now(epoch));
        // A forced promotion may flag every message, but the backlog's first consumer cannot see a requeued one.
        let is_first = *self.first_consumers.entry(queue).or_insert(connection) == connection;
        if !is_redelivered || (queue == Queue::Backlog && is_first) {
            let newest = self.newest.entry((connection, id.connection)).or_default();
            if *newest >= id.number {
                self.history.violation(format_args!("order: {queue} delivered {id} after number {newest}"));
            }
            *newest = id.number;
        }
        Some(id)
    }

    /// Returns the ID of a message that was found in a queue, if a client has sent it there.
    fn identify(&self, queue: &str, body: &[u8]) -> Option<MessageId> {
        let id = MessageId::from_body(body);
        let is_expected = id.and_then(|id| self.messages.get(&id)).is_some_and(|message| {
            let next = message.queue.next().filter(|_| message.is_moving);
            [Some(message.queue), next].iter().flatten().any(|expected| expected.to_string() == queue)
        });
        if !is_expected {
            self.history.violation(format_args!("invented: no client sent {id:?} to {queue}"));
        }
        id.filter(|_| is_expected)
    }

    pub(super) fn record_move(&mut self, id: MessageId) {
        self.trace.record(format_args!("moving {id}"));
        self.messages.entry(id).and_modify(|message| message.is_moving = true);
    }

    pub(super) fn record_ack(&mut self, id: MessageId) {
        self.messages.entry(id).and_modify(|message| message.is_consumed = true);
    }

    /// Records that a replica of the primary no longer has a message. Messages of earlier epochs are ignored, because a
    /// lagging replica may still be replacing its data with a snapshot.
    pub(crate) fn record_removal(&mut self, id: MessageId, epoch: u64) {
        let Some(message) = self.messages.get_mut(&id) else { return };
        if message.published_in == epoch && message.committed_ack.is_none() {
            self.trace.record(format_args!("committed the ack of {id}"));
            message.committed_ack = Some(Moment::now(epoch));
            self.count("CommittedAcks", 1);
        }
    }

    /// Records a message that a fenced cluster has listed as unshipped.
    pub(crate) fn record_unshipped(&mut self, queue: &str, body: &[u8]) {
        let Some(id) = self.identify(queue, body) else { return };
        self.trace.record(format_args!("unshipped: {id} in {queue}"));
        self.messages.entry(id).and_modify(|message| message.is_unshipped = true);
        self.count("UnshippedMessages", 1);
    }

    fn is_protected(&self, moment: &Moment) -> bool {
        self.forced_cuts.get(&moment.epoch).is_none_or(|cut| moment.time < *cut)
    }

    /// Checks the names of the final primary's queues, and returns those queues.
    pub(crate) fn check_queues(&self, mut names: BTreeSet<String>) -> Vec<Queue> {
        let mut existing = Vec::new();
        for (queue, definition) in &self.queues {
            let is_protected =
                |moment: Option<Moment>| moment.is_some_and(|moment| self.is_protected(&moment));
            if names.remove(&queue.to_string()) {
                existing.push(*queue);
                // A declaration without a reply may have taken effect after the deletion.
                if definition.declared.is_some() && is_protected(definition.deleted) {
                    self.history.violation(format_args!("definitions: the deleted queue {queue} exists"));
                }
            } else if is_protected(definition.declared) && !definition.is_delete_requested {
                self.history.violation(format_args!("definitions: the queue {queue} is missing"));
            }
        }
        if !names.is_empty() {
            self.history.violation(format_args!("definitions: no client declared {names:?}"));
        }
        existing
    }

    /// Describes each message that no consumer has received and that no rule excuses.
    pub(crate) fn missing_messages(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for (id, message) in self.messages.iter().filter(|(_, message)| !message.is_consumed) {
            let Message { queue, confirmed, deliveries, .. } = message;
            if self.queues.get(queue).is_some_and(|definition| definition.is_delete_requested) {
                continue;
            }
            if let Some(stored) = confirmed.iter().chain(deliveries).find(|moment| self.is_protected(moment))
            {
                let (epoch, time) = (stored.epoch, stored.time.0);
                let check = if message.is_moving { "in neither queue" } else { "lost" };
                missing.push(format!("{check}: {id}, which {queue} had at {time} in epoch {epoch}"));
            } else if confirmed.is_some() && !message.is_unshipped {
                missing.push(format!("unshipped: {id} of {queue} is neither in the new primary nor listed"));
            }
        }
        missing
    }

    /// Checks the redelivered flags. A forced promotion only flags the queues that had deliveries before its cut.
    fn check_flags(&self) {
        let mut in_use_since: BTreeMap<Queue, u64> = BTreeMap::new();
        for message in self.messages.values() {
            for delivery in message.deliveries.iter().filter(|delivery| self.is_protected(delivery)) {
                let since = in_use_since.entry(message.queue).or_insert(delivery.epoch);
                *since = delivery.epoch.min(*since);
            }
        }
        for (id, Message { queue, deliveries, unflagged_in, .. }) in &self.messages {
            let since = in_use_since.get(queue).copied().unwrap_or(u64::MAX);
            // Deliveries to different consumers may overtake each other, but only within an epoch.
            let is_repeat = |epoch: &u64| {
                unflagged_in.iter().filter(|other| *other == epoch).count() > 1
                    || deliveries.iter().any(|earlier| (since..*epoch).contains(&earlier.epoch))
            };
            if unflagged_in.iter().any(is_repeat) {
                self.history.violation(format_args!("flag: {queue} delivered {id} again without the flag"));
            }
        }
    }

    /// Runs the checks that need the whole history. The queues must have been drained.
    pub(crate) fn check_outcome(&mut self) {
        self.check_flags();
        for problem in self.missing_messages() {
            self.history.violation(format_args!("{problem}"));
        }
        for (id, message) in &self.messages {
            if let Some(ack) = message.committed_ack.filter(|ack| self.is_protected(ack))
                && message.deliveries.iter().any(|delivery| delivery.epoch > ack.epoch)
            {
                self.history.violation(format_args!(
                    "undone ack: {id} was delivered after epoch {}, which committed its ack",
                    ack.epoch
                ));
            }
        }
        let only_listed =
            self.messages.values().filter(|message| message.is_unshipped && !message.is_consumed);
        self.count("OnlyUnshipped", only_listed.count() as u64);
    }
}
