//! A test harness for one leader, with an in-memory store, frame lists in place of streams, and a virtual
//! clock.
#![allow(dead_code, unreachable_pub, reason = "each suite uses its part")]
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "test code")]

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use warren_proto::history::HistoryOp;
use warren_proto::session::{
    Attach, Delivery, Held, HomeFrame, LeaderFrame, SessionRequest, SessionResponse, Subscribe,
    SubscribeOutcome,
};
use warren_proto::shard::{AppliedRecord, Op, Record};
use warren_queue::{
    DeadLetter, HandoverStage, HostLeader, Input, LeaderConfig, MemoryStore, Output, QueueDirectory,
    SessionKey, plan_trim,
};
use warren_types::history::{Actor, Cause, Erasure, HistoryLimits, Pressure, RemovalReason};
use warren_types::parking::{ParkCause, ParkedLimits};
use warren_types::{
    AckMode, FieldTable, Message, NodeId, Position, PositionRange, QueueHost, QueueId, QueueSettings,
    QueueSpec, RequestId, SessionId, SessionPublish, ShardId, SubscriptionId, UnixMillis,
};

/// A fake catalogue.
#[derive(Clone, Default)]
pub struct Directory {
    pub queues: BTreeMap<QueueId, Arc<QueueSpec>>,
    pub newest: QueueId,
    pub settings: BTreeMap<QueueId, Arc<QueueSettings>>,
    pub revision: u64,
    /// The value that `QueueDirectory::settings_revision` returns.
    pub settings_revision: u64,
    /// The value that `QueueDirectory::settings_changed_since` returns.
    pub reconfigured: Option<Vec<QueueId>>,
    /// The number of times that the leader has looked a queue up.
    pub lookups: Cell<usize>,
    /// The number of times that the leader has measured a queue for its virtual host.
    pub charges: Cell<usize>,
    pub allows_segments: bool,
    /// The deleted queues that can be restored, and the limits of their histories.
    pub deleted: BTreeMap<QueueId, HistoryLimits>,
    /// The deleted queues that stay for their parked messages.
    pub expired: BTreeSet<QueueId>,
}

impl Directory {
    pub fn with(queues: impl IntoIterator<Item = u64>) -> Self {
        let mut directory = Self::default();
        for id in queues {
            directory.declare(QueueId(id), false);
        }
        directory
    }

    pub fn declare(&mut self, id: QueueId, auto_delete: bool) {
        let spec = QueueSpec {
            id,
            vhost: "/".into(),
            name: format!("q{id}").into(),
            host: QueueHost::Shard(ShardId(1)),
            durable: true,
            exclusive: None,
            auto_delete,
            arguments: FieldTable::default().into(),
        };
        self.queues.insert(id, Arc::new(spec));
        self.newest = self.newest.max(id);
    }
}

impl QueueDirectory for Directory {
    fn queue(&self, id: QueueId) -> Option<Arc<QueueSpec>> {
        self.lookups.set(self.lookups.get() + 1);
        self.queues.get(&id).cloned()
    }

    fn charged_vhost(&self, id: QueueId) -> Option<Arc<str>> {
        self.charges.set(self.charges.get() + 1);
        (self.queues.contains_key(&id) || self.deleted_by(id).is_some()).then(|| "/".into())
    }

    fn newest(&self) -> QueueId {
        self.newest
    }

    fn settings(&self, id: QueueId) -> Option<Arc<QueueSettings>> {
        self.queue(id)?;
        Some(self.settings.get(&id).cloned().unwrap_or_default())
    }

    fn history(&self, id: QueueId) -> Option<HistoryLimits> {
        self.deleted.get(&id).copied().or_else(|| self.settings(id)?.history)
    }

    fn deleted_by(&self, id: QueueId) -> Option<String> {
        (self.deleted.contains_key(&id) || self.keeps_parked(id)).then(|| "ops".to_owned())
    }

    fn parked_limits(&self, id: QueueId) -> Option<ParkedLimits> {
        let limits = self.settings.get(&id).map(|settings| settings.parked_limits).unwrap_or_default();
        (self.queues.contains_key(&id) || self.deleted_by(id).is_some()).then_some(limits)
    }

    fn keeps_parked(&self, id: QueueId) -> bool {
        self.expired.contains(&id)
    }

    fn allows_segments(&self, _: QueueId) -> bool {
        self.allows_segments
    }

    fn revision(&self) -> u64 {
        self.revision
    }

    fn settings_revision(&self) -> u64 {
        self.settings_revision
    }

    fn settings_changed_since(&self, _: u64) -> Option<Vec<QueueId>> {
        self.reconfigured.clone()
    }

    fn leases(&self, _: QueueHost, after: QueueId, limit: usize) -> Vec<(QueueId, Option<u64>)> {
        let ids = self.queues.range(QueueId(after.0 + 1)..).map(|(id, _)| *id).take(limit);
        ids.map(|id| (id, self.settings(id).and_then(|settings| settings.expires_ms))).collect()
    }
}

/// Returns a configuration without batching delays, so that acks and publishes take effect immediately.
pub const YEAR_MS: u64 = 365 * 86_400_000;

pub fn config() -> LeaderConfig {
    let defaults = LeaderConfig::new(QueueHost::Shard(ShardId(1)));
    LeaderConfig {
        awaited_ack_delay_ms: 0,
        deferrable_ack_delay_ms: 0,
        publish_delay_ms: 0,
        due_interval_ms: 0,
        ..defaults
    }
}

pub fn message(text: &str) -> Message {
    Message { body: text.as_bytes().to_vec().into(), ..Message::default() }
}

/// A message with an `expiration`.
pub fn expiring(text: &str, milliseconds: &str) -> Message {
    let mut properties = vec![1, 0, milliseconds.len() as u8];
    properties.extend(milliseconds.bytes());
    Message { properties: properties.into(), ..message(text) }
}

pub fn text(message: &Message) -> String {
    String::from_utf8(message.body.to_vec()).unwrap()
}

pub fn range(first: u64, last: u64) -> PositionRange {
    PositionRange { first: Position(first), last: Position(last) }
}

pub const Q: QueueId = QueueId(1);

/// A test harness that runs one leader on an in-memory store. Records commit immediately unless `hold` is
/// set.
pub struct Harness {
    pub config: LeaderConfig,
    pub leader: HostLeader,
    pub store: MemoryStore,
    pub directory: Directory,
    pub now: UnixMillis,
    /// Whether records stay uncommitted until `commit` is called.
    pub hold: bool,
    pub pending: VecDeque<Record>,
    /// All records that were proposed.
    pub records: Vec<Record>,
    pub loads: usize,
    pub reads: usize,
    /// The number of messages that were read from each lane.
    pub messages_read: BTreeMap<QueueId, usize>,
    /// Whether the results of `Output::Read` wait in `pending_reads`.
    pub hold_reads: bool,
    pub pending_reads: VecDeque<Input>,
    /// If set, the results of `Output::Load` wait here.
    pub held_loads: Option<Vec<Input>>,
    /// Each `Output::FindHead`, which the test must answer.
    pub head_searches: VecDeque<Output>,
    pub deletes: Vec<QueueId>,
    pub paces: Vec<(QueueId, u32)>,
    /// Dead letters that the leader has emitted for publishing.
    pub dead_letters: VecDeque<DeadLetter>,
    /// Queues whose in-flight dead letters were cancelled by a purge.
    pub purged: Vec<QueueId>,
    pub delivery_limit_drops: Vec<(QueueId, u64)>,
    /// The history entries that were dropped early.
    pub history_drops: Vec<(QueueId, u64, Pressure)>,
    pub parked: Vec<(QueueId, ParkCause, u64)>,
    pub erasures: Vec<(QueueId, Erasure, u64)>,
    /// The tickets of operator-requested removals that have been recorded.
    pub removed: Vec<u64>,
    /// The sequence numbers of nacked publishes.
    pub nacked: Vec<u64>,
    frames: BTreeMap<SessionKey, Vec<LeaderFrame>>,
    seqs: BTreeMap<SessionKey, (u64, u64)>,
    next_request: u64,
}

#[allow(clippy::new_without_default, reason = "test code")]
impl Harness {
    pub fn new() -> Self {
        Self::with(config(), Directory::with([1]))
    }

    pub fn with(config: LeaderConfig, directory: Directory) -> Self {
        let store = MemoryStore::new();
        let now = UnixMillis(1_000_000);
        let leader = HostLeader::open(config.clone(), store.opening_state(), &[], now);
        Self {
            config,
            leader,
            store,
            directory,
            now,
            hold: false,
            pending: VecDeque::new(),
            records: Vec::new(),
            loads: 0,
            reads: 0,
            messages_read: BTreeMap::new(),
            hold_reads: false,
            held_loads: None,
            pending_reads: VecDeque::new(),
            head_searches: VecDeque::new(),
            deletes: Vec::new(),
            paces: Vec::new(),
            dead_letters: VecDeque::new(),
            purged: Vec::new(),
            delivery_limit_drops: Vec::new(),
            history_drops: Vec::new(),
            parked: Vec::new(),
            erasures: Vec::new(),
            removed: Vec::new(),
            nacked: Vec::new(),
            frames: BTreeMap::new(),
            seqs: BTreeMap::new(),
            next_request: 1,
        }
    }

    /// Replaces the leader. Only the first `commit` of its pending records are committed.
    pub fn fail_over(&mut self, commit: usize, nodes: &[u64]) {
        for _ in 0..commit {
            if let Some(record) = self.pending.pop_front() {
                self.store.apply(record);
            }
        }
        self.pending.clear();
        self.pending_reads.clear();
        let nodes: Vec<NodeId> = nodes.iter().map(|node| NodeId(*node)).collect();
        self.leader = HostLeader::open(self.config.clone(), self.store.opening_state(), &nodes, self.now);
        self.leader.measure_parked(&self.store);
        self.frames.clear();
        self.seqs.clear();
        self.flush();
    }

    /// Rewrites the store as an old release would have left it: without the settings that its leader has used, and without
    /// the limits of histories. Call [`Self::fail_over`] next.
    pub fn rewrite_in_old_format(&mut self) {
        const SETTINGS_LANE: u64 = 0x204;
        self.store = MemoryStore::new();
        for mut record in self.records.clone() {
            record
                .ops
                .retain(|op| !matches!(op, Op::Reserve { queue, .. } if queue.0 >> 48 == SETTINGS_LANE));
            for op in &mut record.ops {
                if let Op::History(HistoryOp::Archive(archive)) = op {
                    archive.limits = None;
                }
            }
            self.store.apply(record);
        }
    }

    /// Runs all stages of a handover. Call [`Self::fail_over`] next.
    pub fn prepare_handover(&mut self) {
        for stage in [HandoverStage::Finishing, HandoverStage::Flushing] {
            self.leader.start_handover_stage(stage);
            self.flush();
            assert!(self.leader.is_handover_stage_complete(), "{stage:?}");
        }
        if let Some(record) = self.leader.release_marks(self.now) {
            self.store.apply(record);
        }
    }

    pub fn obstacle(&self) -> Option<&'static str> {
        self.leader.handover_obstacle(self.now)
    }

    pub fn input(&mut self, input: Input) {
        let mut outputs = Vec::new();
        self.leader.step(self.now, &self.directory, input, &mut outputs);
        self.handle_outputs(outputs);
        self.flush();
    }

    pub fn frame(&mut self, key: u64, frame: HomeFrame) {
        self.input(Input::Frame(SessionKey(key), frame));
    }

    pub fn flush(&mut self) {
        loop {
            let mut outputs = Vec::new();
            self.leader.flush(self.now, &mut outputs);
            self.leader.check().unwrap();
            self.leader.check_usage(&self.directory).unwrap();
            self.leader.usage_by_vhost(&self.directory);
            if outputs.is_empty() {
                return;
            }
            self.handle_outputs(outputs);
        }
    }

    /// Commits the first `count` pending records.
    pub fn commit(&mut self, count: usize) {
        for _ in 0..count {
            let Some(record) = self.pending.pop_front() else { return };
            self.apply(record);
            self.flush();
        }
    }

    /// Changes the settings of [`Q`], as a policy does.
    pub fn configure(&mut self, settings: QueueSettings) {
        self.directory.settings.insert(Q, Arc::new(settings));
        self.directory.revision += 1;
        self.directory.settings_revision += 1;
        self.input(Input::Tick);
    }

    /// Replaces the leader with one whose clock is a year behind, and attaches session 1 to it.
    pub fn fail_over_to_earlier_clock(&mut self) {
        self.now = UnixMillis(self.now.0 - YEAR_MS);
        self.fail_over(0, &[]);
        self.attach(1, 2, 1);
    }

    pub fn wait(&mut self, ms: u64) {
        self.now = UnixMillis(self.now.0 + ms);
        self.input(Input::Tick);
    }

    fn apply(&mut self, record: Record) {
        let applied: AppliedRecord = self.store.apply(record);
        let mut outputs = Vec::new();
        self.leader.step(self.now, &self.directory, Input::Applied(vec![applied]), &mut outputs);
        self.handle_outputs(outputs);
    }

    fn handle_outputs(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Record(record) => {
                    self.records.push(record.clone());
                    if self.hold || !self.pending.is_empty() {
                        self.pending.push_back(record);
                    } else {
                        self.apply(record);
                    }
                }
                Output::Send(key, frame) => {
                    let bytes = frame.encode(&Default::default());
                    assert_eq!(LeaderFrame::decode(bytes).unwrap().0, frame);
                    if let LeaderFrame::Confirmed { up_to_seq, rejected } = &frame {
                        assert!(rejected.iter().all(|seq| seq <= up_to_seq), "{frame:?}");
                        self.nacked.extend(rejected);
                    }
                    self.frames.entry(key).or_default().push(frame);
                }
                Output::Load { queue, after, max_messages, max_bytes } => {
                    self.loads += 1;
                    let (messages, end) = self.store.load(queue, after, max_messages, max_bytes);
                    *self.messages_read.entry(queue).or_default() += messages.len();
                    let mut outputs = Vec::new();
                    let loaded = Input::Loaded { queue, messages, end };
                    if let Some(held) = &mut self.held_loads {
                        held.push(loaded);
                        continue;
                    }
                    self.leader.step(self.now, &self.directory, loaded, &mut outputs);
                    self.handle_outputs(outputs);
                }
                Output::Read { lane, ticket, ranges, max_messages, max_bytes } => {
                    self.reads += 1;
                    let load =
                        |after, messages, bytes| Ok::<_, ()>(self.store.load(lane, after, messages, bytes));
                    let (messages, end) =
                        warren_queue::read_ranges(&ranges, (max_messages, max_bytes), load).unwrap();
                    *self.messages_read.entry(lane).or_default() += messages.len();
                    let read = Input::Read { lane, ticket, messages, end };
                    if self.hold_reads {
                        self.pending_reads.push_back(read);
                        continue;
                    }
                    let mut outputs = Vec::new();
                    self.leader.step(self.now, &self.directory, read, &mut outputs);
                    self.handle_outputs(outputs);
                }
                Output::DeadLetter(letter) => self.dead_letters.push_back(*letter),
                Output::DeliveryLimitDropped { queue, messages } => {
                    self.delivery_limit_drops.push((queue, messages))
                }
                search @ Output::FindHead { .. } => self.head_searches.push_back(search),
                Output::TrimHistory(request) => {
                    let trim = Box::new(plan_trim(&self.store, request));
                    let (planned, mut outputs) =
                        (Input::TrimPlanned { queue: request.queue, trim }, Vec::new());
                    self.leader.step(self.now, &self.directory, planned, &mut outputs);
                    self.handle_outputs(outputs);
                }
                Output::HistoryDropped { queue, messages, pressure } => {
                    self.history_drops.push((queue, messages, pressure))
                }
                Output::Parked { queue, cause, messages } => self.parked.push((queue, cause, messages)),
                Output::Erased { queue, cause, messages } => self.erasures.push((queue, cause, messages)),
                Output::Purged { queue } => self.purged.push(queue),
                Output::Removed(ticket) => self.removed.push(ticket),
                Output::DeleteQueue { queue } => self.deletes.push(queue),
                Output::Pace { queue, pause_ms } => self.paces.push((queue, pause_ms)),
            }
        }
    }

    /// Takes the frames that were sent on the stream.
    pub fn frames(&mut self, key: u64) -> Vec<LeaderFrame> {
        self.frames.remove(&SessionKey(key)).unwrap_or_default()
    }

    /// Takes the frames, and returns the bodies delivered to the consumer, with `*` if redelivered.
    pub fn delivered(&mut self, key: u64, subscription: u64) -> Vec<String> {
        let mut texts = Vec::new();
        let frames = self.frames.entry(SessionKey(key)).or_default();
        frames.retain(|frame| match frame {
            LeaderFrame::Deliver { subscription: to, deliveries, .. } if to.0 == subscription => {
                texts.extend(deliveries.iter().map(format_delivery));
                false
            }
            _ => true,
        });
        texts
    }

    /// Returns the activation number in the last frame delivered to the consumer.
    pub fn active_since(&mut self, key: u64, subscription: u64) -> u64 {
        let frames = self.frames.entry(SessionKey(key)).or_default();
        let since = |frame: &LeaderFrame| match frame {
            LeaderFrame::Deliver { subscription: to, active_since, .. } if to.0 == subscription => {
                Some(*active_since)
            }
            _ => None,
        };
        frames.iter().rev().find_map(since).unwrap()
    }

    /// Takes the consumer's deliveries.
    pub fn take_deliveries(&mut self, key: u64, subscription: u64) -> Vec<Delivery> {
        let mut taken = Vec::new();
        let frames = self.frames.entry(SessionKey(key)).or_default();
        frames.retain(|frame| match frame {
            LeaderFrame::Deliver { subscription: to, deliveries, .. } if to.0 == subscription => {
                taken.extend(deliveries.iter().cloned());
                false
            }
            _ => true,
        });
        taken
    }

    pub fn attach(&mut self, key: u64, session: u64, epoch: u64) {
        self.attach_with(key, session, epoch, Vec::new(), Vec::new());
    }

    /// Attaches `session`, which belongs to node `session % 100` in incarnation `session / 100`.
    pub fn attach_with(
        &mut self,
        key: u64,
        session: u64,
        epoch: u64,
        subscriptions: Vec<Subscribe>,
        held: Vec<Held>,
    ) {
        let attach = Attach {
            session: SessionId(session),
            epoch,
            node: NodeId(session % 100),
            incarnation: session / 100,
            subscriptions,
            held,
            resends: Vec::new(),
            early: Vec::new(),
            generation: warren_types::Generation::of(self.config.term),
            recovered_seq: 0,
        };
        self.frame(key, HomeFrame::Attach(attach));
    }

    pub fn publish(&mut self, key: u64, texts: &[&str]) {
        self.publish_to(key, &[Q], texts);
    }

    pub fn publish_to(&mut self, key: u64, queues: &[QueueId], texts: &[&str]) {
        let seq = &mut self.seqs.entry(SessionKey(key)).or_default().0;
        let first_seq = *seq + 1;
        *seq += texts.len() as u64;
        let publish = |text: &&str| SessionPublish {
            queues: queues.to_vec(),
            message: message(text),
            ..SessionPublish::default()
        };
        let messages = texts.iter().map(publish).collect();
        self.frame(key, HomeFrame::Publish { first_seq, messages });
    }

    /// Publishes messages, starting at the sequence number `first_seq`.
    pub fn publish_messages_from(&mut self, key: u64, first_seq: u64, texts: &[&str]) {
        self.set_last_publish_seq(key, first_seq - 1);
        self.publish(key, texts);
    }

    /// Settles all deliveries of the stream's session.
    pub fn settle_all(&mut self, key: u64) {
        self.settle(key, &[range(1, u64::MAX)]);
    }

    /// Sets the last publish sequence number of the stream's session.
    pub fn set_last_publish_seq(&mut self, key: u64, published: u64) {
        self.seqs.entry(SessionKey(key)).or_default().0 = published;
    }

    pub fn publish_messages(&mut self, key: u64, messages: Vec<Message>) {
        let seq = &mut self.seqs.entry(SessionKey(key)).or_default().0;
        let first_seq = *seq + 1;
        *seq += messages.len() as u64;
        let publish = |message| SessionPublish { queues: vec![Q], message, ..SessionPublish::default() };
        let messages = messages.into_iter().map(publish).collect();
        self.frame(key, HomeFrame::Publish { first_seq, messages });
    }

    pub fn subscribe(&mut self, key: u64, subscription: u64, prefetch: u32) {
        self.frame(key, HomeFrame::Subscribe(consumer(subscription, prefetch)));
    }

    pub fn settle(&mut self, key: u64, ranges: &[PositionRange]) {
        let seq = self.next_settle_seq(key);
        self.frame(
            key,
            HomeFrame::Settle {
                seq,
                queue: Q,
                ranges: ranges.to_vec(),
                rejected: false,
                failed: false,
                deferrable: true,
            },
        );
    }

    pub fn return_deliveries(&mut self, key: u64, ranges: &[PositionRange], failed: bool, delivered: bool) {
        let seq = self.next_settle_seq(key);
        let frame = HomeFrame::Return { seq, queue: Q, ranges: ranges.to_vec(), failed, delivered };
        self.frame(key, frame);
    }

    pub fn credit(&mut self, key: u64, subscription: u64, messages: u32, bytes: u64) {
        let subscription = SubscriptionId(subscription);
        self.frame(key, HomeFrame::Credit { subscription, messages, bytes });
    }

    fn next_settle_seq(&mut self, key: u64) -> u64 {
        let seq = &mut self.seqs.entry(SessionKey(key)).or_default().1;
        *seq += 1;
        *seq
    }

    /// Sends a request, and takes the response if it has arrived.
    pub fn request(&mut self, key: u64, kind: SessionRequest) -> Option<SessionResponse> {
        let request = RequestId(self.next_request);
        self.next_request += 1;
        self.frame(key, HomeFrame::Request { request, kind });
        self.response(key, request)
    }

    pub fn response(&mut self, key: u64, request: RequestId) -> Option<SessionResponse> {
        let frames = self.frames.entry(SessionKey(key)).or_default();
        let at = frames
            .iter()
            .position(|frame| matches!(frame, LeaderFrame::Reply { request: of, .. } if *of == request))?;
        match frames.remove(at) {
            LeaderFrame::Reply { response, .. } => Some(response),
            _ => None,
        }
    }

    /// Sends a `basic.get`. Returns the body, with `*` if redelivered, and the number of remaining messages.
    pub fn get(&mut self, key: u64) -> Option<(Option<String>, u64)> {
        match self
            .request(key, SessionRequest::Get { queue: Q, ack_mode: AckMode::Manual, user: "app".into() })?
        {
            SessionResponse::Got { delivery, remaining } => {
                Some((delivery.as_ref().map(format_delivery), remaining))
            }
            other => panic!("{other:?}"),
        }
    }

    /// Returns the ready and unacknowledged message counts.
    pub fn counts(&self) -> (u64, u64) {
        self.leader.counts(Q).map_or((0, 0), |counts| (counts.ready, counts.unacked))
    }

    pub fn outcome(&mut self, key: u64) -> Vec<SubscribeOutcome> {
        let outcome = |frame: LeaderFrame| match frame {
            LeaderFrame::Subscribed { outcome, .. } => Some(outcome),
            _ => None,
        };
        self.frames(key).into_iter().filter_map(outcome).collect()
    }

    pub fn confirmed_seqs(&mut self, key: u64) -> (u64, u64) {
        let (mut confirmed, mut settled) = (0, 0);
        for frame in self.frames(key) {
            match frame {
                LeaderFrame::Confirmed { up_to_seq, .. } => confirmed = up_to_seq,
                LeaderFrame::Settled { up_to_seq } => settled = up_to_seq,
                _ => {}
            }
        }
        (confirmed, settled)
    }

    pub fn ops(&self) -> impl Iterator<Item = &Op> {
        self.records.iter().flat_map(|record| &record.ops)
    }
}

pub fn format_delivery(delivery: &Delivery) -> String {
    let mark = if delivery.redelivered { "*" } else { "" };
    format!("{}{mark}", text(&delivery.message))
}

pub fn consumer(subscription: u64, prefetch: u32) -> Subscribe {
    Subscribe {
        subscription: SubscriptionId(subscription),
        queue: Q,
        prefetch,
        exclusive: false,
        priority: 0,
        ack_mode: AckMode::Manual,
        single_active: false,
        active: None,
        order: None,
        offset: None,
        filter: None,
        credit: None,
        actor: Actor { user: "app".into(), consumer: subscription.to_string().into(), ..Actor::default() },
    }
}

/// The cause with which an operator's move removes a message.
pub fn moved() -> Cause {
    Cause::by_user(RemovalReason::Moved, "ops")
}

pub fn held(subscription: Option<u64>, ranges: &[PositionRange]) -> Held {
    Held { queue: Q, subscription: subscription.map(SubscriptionId), ranges: ranges.to_vec() }
}
