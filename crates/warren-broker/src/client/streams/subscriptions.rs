//! A stream connection's subscriptions: their credit, the chunks that have been read for them, and their activation.
//!
//! Each active subscription has a task that reads one batch ahead of the client. A single active consumer has another,
//! which keeps it in its group.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio_util::task::AbortOnDropHandle;
use warren_proto::stream::{Consumer, Property};
use warren_types::stream::{ChunkFilter, DeliveredChunk, Payload, StreamEvent, StreamOffset};
use warren_types::{Generation, QueueSpec};

use super::outcome::NewSubscription;
use crate::events::connection::ConsumerEvents;
use crate::streams::chunks::{Read, ReadOptions};
use crate::streams::group_position::GroupPosition;
use crate::streams::reader::Reader;
use crate::streams::state::{ListedConsumer, Listing, Streams};
use crate::streams::status::resolve;

/// The size of the chunks that are passed to the connection at a time.
const DELIVERY_BYTES: usize = 1 << 20;
/// How long chunks may wait for credit, or keep open a file that retention then cannot free. They are read again later.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// The capacity of the channel from the subscriptions' tasks.
const UPDATES_MAX: usize = 32;
/// The delay before an activated consumer's offset is looked up again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A message from one of a subscription's tasks.
pub(super) struct Update {
    id: u8,
    /// Identifies the task, whose messages may arrive after its subscription has ended or stopped.
    task: u64,
    change: Change,
}

/// A task's end of the channel to its connection.
struct TaskSender {
    id: u8,
    task: u64,
    updates: mpsc::Sender<Update>,
}

impl TaskSender {
    fn send(&self, change: Change) -> impl Future<Output = ()> + Send + use<> {
        let (updates, update) = (self.updates.clone(), Update { id: self.id, task: self.task, change });
        async move {
            let _closed = updates.send(update).await;
        }
    }
}

enum Change {
    Read(Read),
    Active(bool),
    /// The chunks of the last read have not been delivered for a while.
    Stalled,
}

struct Subscription {
    spec: Arc<QueueSpec>,
    /// The generation of the stream's shard, which its offsets belong to.
    generation: Generation,
    filter: Option<ChunkFilter>,
    /// Where the client asked to start, and the offset at which a reader without another one starts.
    start: StreamOffset,
    first_offset: u64,
    credit: u64,
    reading: Option<Reading>,
    group: Option<Membership>,
    _events: Option<ConsumerEvents>,
}

struct Reading {
    task: u64,
    /// `None` while reading is suspended because the client withholds credit.
    handle: Option<AbortOnDropHandle<()>>,
    position: Option<Arc<GroupPosition>>,
    /// Lets the task read the next batch.
    resume: Arc<Notify>,
    chunks: VecDeque<DeliveredChunk>,
    /// The offset after the last read, and the first offset of the stream's last chunk at that time.
    next: u64,
    last_chunk: u64,
}

struct Membership {
    task: u64,
    position: Arc<GroupPosition>,
    /// Tells the task that the client has stopped. Dropping it leaves the group.
    stopped: mpsc::Sender<()>,
    /// Whether the group wants the consumer to be active.
    is_chosen: bool,
    /// The update to which the client has not responded yet.
    unanswered: Option<bool>,
}

pub(super) struct Subscriptions {
    streams: Arc<Streams>,
    listing: Arc<Mutex<Listing>>,
    by_id: BTreeMap<u8, Subscription>,
    updates: (mpsc::Sender<Update>, mpsc::Receiver<Update>),
    pub(super) accepts_files: bool,
    last_task: u64,
    /// The subscription that is served first next time, so that a long backlog does not starve the others.
    next_served: u8,
    queued_bytes: usize,
    /// Members that have stopped (`true`) or left, and whose groups have not been told yet.
    handovers: Vec<(mpsc::Sender<()>, bool)>,
}

impl Subscriptions {
    pub(super) fn new(streams: Arc<Streams>, listing: Arc<Mutex<Listing>>) -> Self {
        let (by_id, updates, handovers) = (BTreeMap::new(), mpsc::channel(UPDATES_MAX), Vec::new());
        Self {
            streams,
            listing,
            by_id,
            updates,
            accepts_files: false,
            last_task: 0,
            next_served: 0,
            queued_bytes: 0,
            handovers,
        }
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = (u8, &Arc<QueueSpec>)> {
        self.by_id.iter().map(|(id, subscription)| (*id, &subscription.spec))
    }

    /// Returns the streams that have subscriptions from before their `current` generation.
    pub(super) fn outdated(
        &self,
        current: impl Fn(&QueueSpec) -> Generation,
    ) -> impl Iterator<Item = &QueueSpec> {
        self.by_id.values().filter(move |one| one.generation < current(&one.spec)).map(|one| &*one.spec)
    }

    pub(super) fn queued_bytes(&self) -> usize {
        if self.has_deliverable() { self.queued_bytes } else { 0 }
    }

    pub(super) fn add(
        &mut self,
        subscription: NewSubscription,
        generation: Generation,
        events: Option<ConsumerEvents>,
    ) {
        let NewSubscription { parameters, spec, offset, member } = subscription;
        let (id, credit) = (parameters.id, parameters.credit.into());
        let consumer = Consumer {
            id: id.into(),
            stream: parameters.stream,
            credit,
            group: parameters.group.map(|group| group.name),
            partition: member.as_ref().and_then(|(_, partition)| *partition),
            properties: parameters
                .properties
                .into_iter()
                .map(|(key, value)| Property { key, value })
                .collect(),
            ..Consumer::default()
        };
        self.listing
            .lock()
            .consumers
            .insert(id, ListedConsumer { consumer, stream: Arc::clone(&spec), next: offset });
        let group = member.map(|(member, _)| {
            let (sender, (stopped, receiver)) = (self.new_task(id), mpsc::channel(1));
            let (task, position) = (sender.task, Arc::clone(&member.position));
            member
                .serving_period()
                .spawn(member.run(move |is_active| sender.send(Change::Active(is_active)), receiver));
            Membership { task, position, stopped, is_chosen: false, unanswered: None }
        });
        let starts = group.is_none();
        let filter = parameters.filter;
        self.by_id.insert(
            id,
            Subscription {
                spec,
                generation,
                filter,
                start: parameters.offset,
                first_offset: offset,
                credit,
                reading: None,
                group,
                _events: events,
            },
        );
        if starts {
            self.start_reading(id, None);
        }
    }

    pub(super) fn remove(&mut self, id: u8) {
        self.stop_reading(id);
        self.listing.lock().consumers.remove(&id);
        let group = self.by_id.remove(&id).and_then(|subscription| subscription.group);
        self.handovers.extend(group.map(|group| (group.stopped, false)));
    }

    pub(super) fn remove_all(&mut self) {
        let ids = Vec::from_iter(self.by_id.keys().copied());
        for id in ids {
            self.remove(id);
        }
    }

    /// Tells the groups about members that have stopped or left. Their stored offsets must have been sent.
    pub(super) fn hand_over(&mut self) {
        for (stopped, _) in self.handovers.drain(..).filter(|(_, stays)| *stays) {
            // The task ends only after its subscription has.
            let _ended = stopped.try_send(());
        }
    }

    pub(super) fn add_credit(&mut self, id: u8, credit: u16) {
        let Some(subscription) = self.by_id.get_mut(&id) else { return };
        subscription.credit = subscription.credit.saturating_add(credit.into());
        if let Some(listed) = self.listing.lock().consumers.get_mut(&id) {
            listed.consumer.credit = subscription.credit;
        }
        if subscription.reading.as_ref().is_some_and(|reading| reading.handle.is_none()) {
            self.start_reading(id, None);
        }
    }

    /// Handles the client's response to its activation or deactivation.
    pub(super) fn on_updated(&mut self, id: u8, offset: Option<StreamOffset>, events: &mut Vec<StreamEvent>) {
        let Some(group) = self.by_id.get_mut(&id).and_then(|subscription| subscription.group.as_mut()) else {
            return;
        };
        match (group.unanswered.take(), group.is_chosen) {
            (Some(true), true) => {
                let start = self.by_id.get(&id).map(|subscription| subscription.start);
                self.start_reading(id, offset.or(start));
            }
            (Some(true), false) => group.update(id, events),
            (Some(false), _) => self.handovers.push((group.stopped.clone(), true)),
            (None, _) => {}
        }
    }

    /// Waits for a message from a subscription's task. Cancel safe.
    pub(super) async fn next_update(&mut self) -> Option<Update> {
        self.updates.1.recv().await
    }

    pub(super) fn on_update(&mut self, update: Option<Update>, events: &mut Vec<StreamEvent>) {
        let Some(Update { id, task, change }) = update else { return };
        let Some(subscription) = self.by_id.get_mut(&id) else { return };
        match change {
            Change::Read(Read { chunks, next, last_chunk }) => {
                let Some(reading) = subscription.reading.as_mut().filter(|reading| reading.task == task)
                else {
                    return;
                };
                self.queued_bytes += chunks.iter().map(|chunk| chunk.data.size()).sum::<usize>();
                (reading.chunks, reading.next, reading.last_chunk) = (chunks.into(), next, last_chunk);
                reading.advance(&self.listing, id, |_| {});
            }
            Change::Stalled => {
                let Some(reading) = subscription.reading.as_mut().filter(|reading| reading.task == task)
                else {
                    return;
                };
                let Some(chunk) = reading.chunks.front() else { return };
                subscription.first_offset = chunk.offset;
                if subscription.credit == 0 {
                    reading.handle = None;
                    self.queued_bytes -= std::mem::take(&mut reading.chunks)
                        .iter()
                        .map(|chunk| chunk.data.size())
                        .sum::<usize>();
                } else if matches!(chunk.data, Payload::File(_)) {
                    self.stop_reading(id);
                    self.start_reading(id, None);
                }
            }
            Change::Active(is_chosen) => {
                let Some(group) = subscription.group.as_mut().filter(|group| group.task == task) else {
                    return;
                };
                group.is_chosen = is_chosen;
                if group.unanswered.is_none() {
                    group.update(id, events);
                }
                self.stop_reading(id);
            }
        }
    }

    pub(super) fn has_deliverable(&self) -> bool {
        let is_ready =
            |one: &Subscription| one.credit > 0 && one.reading.as_ref().is_some_and(|r| !r.chunks.is_empty());
        self.queued_bytes > 0 && self.by_id.values().any(is_ready)
    }

    /// Delivers the chunks for which there is credit.
    pub(super) fn deliver(&mut self, events: &mut Vec<StreamEvent>) {
        let (mut bytes, first) = (0, self.next_served);
        for wraps in [false, true] {
            let ids = self.by_id.iter_mut().filter(|(id, _)| (**id < first) == wraps);
            for (id, Subscription { credit, reading, .. }) in ids {
                if self.queued_bytes == 0 || bytes >= DELIVERY_BYTES {
                    return;
                }
                let Some(reading) =
                    reading.as_mut().filter(|reading| *credit > 0 && !reading.chunks.is_empty())
                else {
                    continue;
                };
                let (mut consumed, mut last) = (0, 0);
                while let Some(chunk) = reading.chunks.pop_front_if(|_| *credit > 0) {
                    (*credit, bytes) = (*credit - 1, bytes + chunk.data.size());
                    self.queued_bytes -= chunk.data.size();
                    consumed += u64::from(chunk.records);
                    last = chunk.offset + u64::from(chunk.records) - 1;
                    events.push(StreamEvent::Deliver(*id, chunk));
                }
                reading.advance(&self.listing, *id, |listed| {
                    (listed.credit, listed.consumed, listed.offset) =
                        (*credit, listed.consumed + consumed, last);
                });
                self.streams.delivered.fetch_add(consumed, Ordering::Relaxed);
                self.next_served = id.wrapping_add(1);
            }
        }
    }

    /// Starts reading at the `offset` of a consumer that has just been activated, or else at the subscription's `first_offset`.
    fn start_reading(&mut self, id: u8, offset: Option<StreamOffset>) {
        let (sender, resume) = (self.new_task(id), Arc::new(Notify::new()));
        let task = sender.task;
        let Some(subscription) = self.by_id.get_mut(&id) else { return };
        let (streams, spec, resumed) =
            (Arc::clone(&self.streams), Arc::clone(&subscription.spec), Arc::clone(&resume));
        let options = ReadOptions { filter: subscription.filter.clone(), accepts_files: self.accepts_files };
        let mut first = subscription.first_offset;
        let position = subscription.group.as_ref().map(|group| Arc::clone(&group.position));
        let activation = offset.zip(position.clone());
        let handle = AbortOnDropHandle::new(tokio::spawn(async move {
            while let Some((offset, position)) = &activation {
                let resolved = match position.take_over().await {
                    Ok(_) if *offset != StreamOffset::Next => {
                        Box::pin(resolve(&streams, &spec, *offset)).await
                    }
                    next => next,
                };
                if let Ok(resolved) = resolved {
                    first = resolved;
                    break;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            let mut reader = Reader::new(streams, spec, first, options);
            let mut read = Read { next: first, ..Read::default() };
            loop {
                sender.send(Change::Read(read)).await;
                while tokio::time::timeout(HOLD_MAX, resumed.notified()).await.is_err() {
                    sender.send(Change::Stalled).await;
                }
                read = reader.next().await;
            }
        }));
        subscription.reading = Some(Reading {
            task,
            handle: Some(handle),
            position,
            resume,
            chunks: VecDeque::new(),
            next: 0,
            last_chunk: 0,
        });
        self.list_as_active(id, true);
    }

    fn stop_reading(&mut self, id: u8) {
        if let Some(reading) = self.by_id.get_mut(&id).and_then(|subscription| subscription.reading.take()) {
            self.queued_bytes -= reading.chunks.iter().map(|chunk| chunk.data.size()).sum::<usize>();
            self.list_as_active(id, false);
        }
    }

    fn list_as_active(&self, id: u8, is_active: bool) {
        if let Some(listed) = self.listing.lock().consumers.get_mut(&id) {
            listed.consumer.is_active = is_active;
        }
    }

    fn new_task(&mut self, id: u8) -> TaskSender {
        self.last_task += 1;
        TaskSender { id, task: self.last_task, updates: self.updates.0.clone() }
    }
}

impl Reading {
    /// Updates the listing, and starts the next read if all chunks have been delivered.
    fn advance(&mut self, listing: &Mutex<Listing>, id: u8, update: impl FnOnce(&mut Consumer)) {
        if let Some(listed) = listing.lock().consumers.get_mut(&id) {
            listed.next = self.chunks.front().map_or(self.next, |chunk| chunk.offset);
            listed.consumer.lag = self.next.max(self.last_chunk).saturating_sub(listed.next);
            update(&mut listed.consumer);
            self.position.iter().for_each(|position| position.advance(listed.next));
        }
        if self.chunks.is_empty() {
            self.chunks = VecDeque::new();
            self.resume.notify_one();
        }
    }
}

impl Membership {
    fn update(&mut self, subscription: u8, events: &mut Vec<StreamEvent>) {
        self.unanswered = Some(self.is_chosen);
        events.push(StreamEvent::ConsumerUpdate { subscription, active: self.is_chosen });
    }
}
