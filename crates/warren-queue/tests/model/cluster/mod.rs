//! The real leader with two real home sessions, a store and a virtual clock.
//!
//! This module replaces the broker: it passes frames, commits records and serves reads until nothing is in flight.

mod clients;
mod history;
mod observe;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use warren_proto::history::HistoryStore;
use warren_proto::shard::Record;
use warren_queue::{
    DeadLetter, DeadLetterFailure, HandoverStage, HomeConfig, HomeOutput, HomeSession, HostLeader, Input,
    LeaderConfig, MemoryStore, Output, SessionKey, plan_trim, read_ranges,
};
use warren_types::history::Erasure;
use warren_types::parking::ParkCause;
use warren_types::{NodeId, Position, QueueHost, QueueSettings, SessionId, UnixMillis};

use crate::case::{Case, Fault, LeaderChange, Observation, Op, START_MS, Settings, Setup};
use crate::kit::{self, Directory, Q};
use crate::settings::{altered, effective, kind_of};

pub const NEVER_IDLE: &str = "the leader never becomes idle";
const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

pub struct Cluster<'a> {
    case: &'a Case,
    config: LeaderConfig,
    leader: HostLeader,
    store: MemoryStore,
    directory: Directory,
    arguments: Settings,
    policy: Settings,
    conversions: u16,
    /// The catalogue before the last change of settings.
    stale_directory: Option<Directory>,
    homes: [Home; 2],
    now: UnixMillis,
    /// The source of session keys, epochs and request ids.
    serial: u64,
    records: VecDeque<Record>,
    reads: VecDeque<Input>,
    dead_letters: VecDeque<DeadLetter>,
    /// The last ticket that the leader has reported as committed.
    committed: u64,
    has_outage: bool,
    /// Whether the current operation requests an erasure.
    is_erasing: bool,
    /// Whether the current operation is a get without acknowledgement, whose connection settles the message.
    is_no_ack_get: bool,
    fault: Option<Fault>,
    /// The leader change during the current operation.
    pub change: Option<LeaderChange>,
    published: usize,
    /// The home node of each consumer.
    consumers: Vec<u8>,
    /// The home node and position of each message's last delivery.
    held: BTreeMap<usize, (u8, Position)>,
    /// The leader's death counters after the previous operation.
    deaths: [u64; 4],
    actual: Observation,
}

struct Home {
    session: HomeSession,
    key: Option<SessionKey>,
    outputs: Vec<HomeOutput>,
}

impl Home {
    fn start(node: u8, incarnation: u64) -> Self {
        let node = NODES[usize::from(node)];
        let config = HomeConfig::new(SessionId(100 * incarnation + node.0), node, incarnation);
        Self { session: HomeSession::new(config), key: None, outputs: Vec::new() }
    }

    fn disconnect(&mut self) -> Option<SessionKey> {
        self.session.disconnected();
        self.outputs.retain(|output| !matches!(output, HomeOutput::Send(_)));
        self.key.take()
    }
}

impl<'a> Cluster<'a> {
    pub fn new(case: &'a Case) -> Self {
        let mut config = LeaderConfig { reserve_ahead: 2, ..kit::config() };
        if case.setup.contains(&Setup::TinyCache) {
            config.cache_bytes = 8;
        }
        if case.setup.contains(&Setup::Transient) {
            config.host = QueueHost::Node(NodeId(3), Default::default());
        }
        let (store, now) = (MemoryStore::new(), UnixMillis(START_MS));
        let mut cluster = Self {
            leader: HostLeader::open(config.clone(), store.opening_state(), &NODES, now),
            case,
            config,
            store,
            directory: Directory::default(),
            arguments: case.arguments.clone(),
            policy: Settings::new(),
            conversions: 0,
            stale_directory: None,
            homes: [Home::start(0, 0), Home::start(1, 0)],
            now,
            serial: 0,
            records: VecDeque::new(),
            reads: VecDeque::new(),
            dead_letters: VecDeque::new(),
            committed: 0,
            has_outage: false,
            is_erasing: false,
            is_no_ack_get: false,
            fault: None,
            change: None,
            published: 0,
            consumers: Vec::new(),
            held: BTreeMap::new(),
            deaths: [0; 4],
            actual: Observation::default(),
        };
        cluster.directory.declare(Q, case.setup.contains(&Setup::AutoDelete));
        cluster.update_settings();
        cluster.step(Input::Tick);
        cluster.apply(&Op::Declare, None);
        cluster
    }

    /// Executes a resolved operation completely.
    pub fn apply(&mut self, op: &Op, fault: Option<Fault>) -> Observation {
        self.change = None;
        self.is_erasing = matches!(op, Op::Erase(_));
        self.is_no_ack_get = matches!(op, Op::GetNoAck(_));
        let may_be_stale = self.node_of(op).is_some() || matches!(op, Op::Crash(..) | Op::Restart(_));
        let stale =
            self.stale_directory.clone().filter(|_| may_be_stale && fault == Some(Fault::StaleCatalogue));
        let current = stale.map(|stale| std::mem::replace(&mut self.directory, stale));
        match (self.node_of(op), fault) {
            (Some(node), Some(Fault::Takeover | Fault::StaleCatalogue)) => {
                self.crash(0);
                self.attach(node);
            }
            (Some(_), _) => self.fault = fault,
            (None, Some(Fault::Takeover)) if matches!(op, Op::Replay(_) | Op::Erase(_)) => {
                self.crash(0);
                self.attach(0);
            }
            (None, Some(Fault::RecordLost | Fault::RecordCommitted))
                if matches!(op, Op::Replay(_) | Op::Erase(_)) =>
            {
                self.fault = fault
            }
            (None, _) => {}
        }
        match *op {
            Op::Policy(ref policy) => {
                self.policy.clone_from(policy);
                self.change_settings(fault);
            }
            Op::Alter(ref arguments) => {
                self.conversions += u16::from(kind_of(arguments) != kind_of(&self.arguments));
                self.arguments = altered(&self.arguments, arguments);
                self.change_settings(fault);
            }
            Op::Wait(ms) => {
                self.now.0 += ms;
                self.step(Input::Tick);
            }
            Op::DeadLetterOutage(has_outage) => self.has_outage = has_outage,
            Op::Replay(id) => self.replay(id),
            Op::Erase(id) => self.erase(id),
            Op::Reconnect(node) => {
                let key = self.homes[usize::from(node)].disconnect().unwrap();
                self.step(Input::SessionLost(key));
            }
            Op::KillNode(node) => {
                self.homes[usize::from(node)] = Home::start(node, self.next_serial());
                self.step(Input::NodeDead(NODES[usize::from(node)]));
            }
            Op::Handover(node) => {
                self.hand_over();
                self.attach(node);
            }
            Op::Crash(node, downtime_ms) => {
                self.crash(downtime_ms);
                self.attach(node);
            }
            Op::Restart(downtime_ms) => {
                self.crash(downtime_ms);
                self.homes = [0, 1].map(|node| Home::start(node, self.next_serial()));
            }
            _ => match self.node_of(op) {
                Some(node) => self.send(node, op),
                None => self.operate(op),
            },
        }
        self.run();
        self.fault = None;
        self.attach(0);
        self.attach(1);
        if let Some(current) = current {
            self.step(Input::Tick);
            self.run();
            self.directory = current;
            self.step(Input::Tick);
            self.run();
        }
        if self.change.is_some() {
            self.step(Input::Tick);
            self.run();
        }
        // Only a tick enforces a history's limits.
        if self.store.index(Q).is_some() {
            self.step(Input::Tick);
            self.run();
        }
        // A second one enforces the size of the parked messages, once the expired ones are gone.
        if !self.store.parked(Q).is_empty() {
            self.step(Input::Tick);
            self.run();
        }
        self.observe()
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn change_settings(&mut self, fault: Option<Fault>) {
        self.stale_directory = Some(self.directory.clone());
        self.update_settings();
        if fault == Some(Fault::Takeover) { self.crash(0) } else { self.step(Input::Tick) }
    }

    fn update_settings(&mut self) {
        let settings = QueueSettings {
            conversions: self.conversions,
            parks: !self.case.setup.contains(&Setup::Transient),
            supports_early_delivery: true,
            ..effective(&self.arguments, &self.policy)
        };
        self.directory.settings.insert(Q, Arc::new(settings));
        self.directory.revision += 1;
        self.directory.settings_revision += 1;
    }

    fn attach(&mut self, node: u8) {
        let serial = self.next_serial();
        let home = &mut self.homes[usize::from(node)];
        if home.key.is_none() {
            home.key = Some(SessionKey(serial));
            home.session.connected(serial, &mut home.outputs);
            self.run();
        }
    }

    fn hand_over(&mut self) {
        if self.leader.handover_obstacle(self.now).is_some() {
            return;
        }
        for stage in [HandoverStage::Finishing, HandoverStage::Flushing] {
            self.leader.start_handover_stage(stage);
            self.run();
            if !self.leader.is_handover_stage_complete() {
                return self.leader.cancel_handover();
            }
        }
        if let Some(record) = self.leader.release_marks(self.now) {
            self.store.apply(record);
        }
        self.replace_leader(LeaderChange::Handover);
    }

    fn crash(&mut self, downtime_ms: u64) {
        self.now.0 += downtime_ms;
        self.replace_leader(LeaderChange::Crash);
    }

    fn replace_leader(&mut self, change: LeaderChange) {
        self.change = Some(change);
        (self.records, self.reads, self.dead_letters, self.deaths) = Default::default();
        for home in &mut self.homes {
            home.disconnect();
        }
        self.config.term.0 += 1;
        self.leader = HostLeader::open(self.config.clone(), self.store.opening_state(), &NODES, self.now);
        self.leader.measure_parked(&self.store);
        self.check_parked_bytes();
        self.step(Input::Tick);
    }

    /// Checks that the protected parked messages count towards `max-bytes`.
    fn check_parked_bytes(&mut self) {
        let parked = self.store.parked(Q);
        let protected: u64 = ParkCause::protected().map(|cause| parked.of(cause).bytes).sum();
        if self.directory.queues.contains_key(&Q) {
            let counted: u64 =
                self.leader.usage_by_vhost(&self.directory).values().map(|one| one.bytes).sum();
            assert!(counted >= protected, "{protected} bytes are parked, but only {counted} count");
        }
    }

    /// Runs until nothing is in flight.
    fn run(&mut self) {
        for _ in 0..1000 {
            let mut outputs = Vec::new();
            self.leader.flush(self.now, &mut outputs);
            let has_outputs = !outputs.is_empty();
            self.handle(outputs);
            if !(self.pass_frames(0) || self.pass_frames(1) || self.complete_io() || has_outputs) {
                return;
            }
        }
        panic!("{NEVER_IDLE}");
    }

    fn pass_frames(&mut self, node: u8) -> bool {
        let home = &mut self.homes[usize::from(node)];
        home.session.flush(&mut home.outputs);
        home.session.send_credit(&mut home.outputs);
        let (key, outputs) = (home.key, std::mem::take(&mut home.outputs));
        let has_outputs = !outputs.is_empty();
        for output in outputs {
            match output {
                HomeOutput::Send(frame) => self.step(Input::Frame(key.unwrap(), frame)),
                output => self.receive(node, output),
            }
        }
        has_outputs
    }

    /// Completes one read, record or dead letter.
    fn complete_io(&mut self) -> bool {
        let may_read = self.records.is_empty() || !self.case.setup.contains(&Setup::SlowReads);
        let may_dead_letter = !(self.has_outage && self.directory.settings[&Q].keeps_dead_letters);
        if let Some(read) = self.reads.pop_front_if(|_| may_read) {
            self.step(read);
        } else if let Some(record) = self.records.pop_front() {
            let fault = self.fault.take();
            let applied = (fault != Some(Fault::RecordLost)).then(|| self.store.apply(record));
            match applied.filter(|_| fault.is_none()) {
                Some(applied) => self.step(Input::Applied(vec![applied])),
                None => self.replace_leader(LeaderChange::CrashWithRecordInFlight {
                    is_committed: fault != Some(Fault::RecordLost),
                }),
            }
        } else if let Some(letter) = self.dead_letters.pop_front_if(|_| may_dead_letter) {
            let (queue, position) = (Q, letter.position);
            if self.has_outage {
                self.step(Input::DeadLetterFailed { queue, position, failure: DeadLetterFailure::Refused });
            } else {
                self.receive_dead_letter(&letter);
                self.step(Input::DeadLettered { queue, position });
            }
        } else {
            return false;
        }
        true
    }

    fn step(&mut self, input: Input) {
        let mut outputs = Vec::new();
        self.leader.step(self.now, &self.directory, input, &mut outputs);
        self.handle(outputs);
    }

    fn handle(&mut self, outputs: Vec<Output>) {
        let read_limit = if self.case.setup.contains(&Setup::ShortReads) { 1 } else { u64::MAX };
        for output in outputs {
            match output {
                Output::Record(record) => self.records.push_back(record),
                Output::Send(key, frame) => {
                    if let Some(home) = self.homes.iter_mut().find(|home| home.key == Some(key)) {
                        home.session.on_frame(frame, &mut home.outputs);
                    }
                }
                Output::Load { queue, after, max_messages, max_bytes } => {
                    let (messages, end) =
                        self.store.load(queue, after, max_messages, max_bytes.min(read_limit));
                    self.reads.push_back(Input::Loaded { queue, messages, end });
                }
                Output::Read { lane, ticket, ranges, max_messages, max_bytes } => {
                    let load =
                        |after, messages, bytes| Ok::<_, ()>(self.store.load(lane, after, messages, bytes));
                    let (messages, end) =
                        read_ranges(&ranges, (max_messages, max_bytes.min(read_limit)), load).unwrap();
                    self.reads.push_back(Input::Read { lane, ticket, messages, end });
                }
                Output::TrimHistory(request) => {
                    let trim = Box::new(plan_trim(&self.store, request));
                    self.step(Input::TrimPlanned { queue: request.queue, trim });
                }
                Output::HistoryDropped { .. } => panic!("entries were dropped without pressure"),
                Output::Erased { cause, .. } => {
                    let is_requested = match cause {
                        Erasure::Requested => self.is_erasing,
                        // The comparison checks which entries these remove.
                        Erasure::HistoryLimits | Erasure::ParkedLimits => true,
                        Erasure::Forwarded
                        | Erasure::HistoryPressure(_)
                        | Erasure::Evicted(_)
                        | Erasure::QueueDeleted => false,
                    };
                    assert!(is_requested, "nobody has asked for an erasure with the cause {cause:?}");
                }
                Output::DeliveryLimitDropped { .. } => {
                    assert!(
                        !self.directory.settings[&Q].parks,
                        "nobody has asked to drop a message at the delivery limit"
                    );
                }
                Output::Removed(ticket) => self.committed = ticket,
                Output::DeadLetter(letter) => self.dead_letters.push_back(*letter),
                Output::Purged { .. } => self.dead_letters.clear(),
                Output::DeleteQueue { .. } => self.actual.is_deleted = true,
                _ => {}
            }
        }
    }
}
