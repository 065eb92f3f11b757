//! The task that runs one host, which is either a shard that this node leads or a slot of its transient queues.
//! The task feeds inputs from sessions and from Raft to the leader's state machine, and executes the state
//! machine's outputs.

mod ages;
mod directory;
mod handover;
mod history;
mod inspect;
mod liveness;
mod locality;
mod memory;
mod reads;
mod relocate;
mod replies;
mod time;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};
use warren_proto::session::LeaderFrame;
use warren_proto::shard::{AppliedRecord, OpeningState, Record};
use warren_queue::{
    DeadLetter, DeadLetterFailure, HostLeader, Input, LeaderConfig, Output, SessionKey, TakeoverBug,
};
use warren_raft::{
    CatalogueHandle, Deadline, HandoverRequest, Proposer, ShardLeadership, ShardPlacement, TermProbe,
};
use warren_rpc::ClockVerdict;
use warren_store::Replica;
use warren_store::simulation::{self, InjectedBug};
use warren_types::{NodeId, QueueHost, QueueId, Term, UnixMillis};

use self::directory::Directory;
use self::handover::{Handover, Purpose};
use self::locality::Locality;
use self::replies::{HeldReplies, Replies};
use self::time::HostClock;
use super::batching::extend_batch;
use super::commits::CommitLatencyTracker;
use super::consumer_groups::GroupCoordinator;
use super::dead_letter_job::{DeadLetterCompletions, DeadLetterJob, DeadLetterResult};
use super::head_timestamps::HeadTimestamps;
use super::hosts::{HostHandle, HostInput, Hosts, ResponseSender};
use super::inspection::{HostTotals, Removals};
use super::load::MessageLoader;
use super::losses::{DropReason, DropReporter};
use super::memory::HostMemory;
use super::overflow::Overflow;
use super::pacing::HostPaces;
use super::throughput::ThroughputMeter;
use super::transient::TransientStore;
use crate::mailbox::Mailbox;
use crate::queues::relocation::Relocation;

/// The capacity of a host's input channel. Senders wait when it is full.
const INPUTS_MAX: usize = 256;
/// Maximum number of inputs that are processed before the outputs are handled. This bounds how long a
/// consumer waits behind publishers.
const INPUTS_PER_TURN: usize = 64;
/// Maximum number of completed dead letters that are processed per iteration.
const COMPLETIONS_PER_TURN: usize = 256;
/// A loop iteration that is late by this much indicates that the process was paused, and that another node
/// may now be the leader.
const STALL_THRESHOLD: Duration = Duration::from_secs(1);
/// Delay after a stall, so that pending network messages, which may announce a new leader, are read first.
const STALL_RECOVERY: Duration = Duration::from_millis(100);
/// The interval between ticks of the state machine. Its grace periods are measured in seconds.
pub(crate) const TICK_INTERVAL: Duration = Duration::from_millis(250);

/// The node resources that a host's task uses.
#[derive(Clone)]
pub(crate) struct HostContext {
    pub(crate) hosts: Arc<Hosts>,
    pub(crate) peers: warren_rpc::Peers,
    pub(crate) catalogue: CatalogueHandle,
    pub(crate) memory: Arc<HostMemory>,
    pub(crate) commit_delay_ms: u64,
    /// The channel on which hosts request the deletion of queues.
    pub(crate) deletions: mpsc::Sender<(QueueHost, QueueId)>,
    /// The mailbox of the node's dead-letter publisher.
    pub(crate) dead_letters: Arc<Mailbox<DeadLetterJob>>,
    pub(crate) losses: Arc<DropReporter>,
}

/// The host's storage, which is either a replicated log or local to this node.
enum Backend {
    Raft { proposer: Proposer, replica: Replica },
    Transient(Arc<TransientStore>),
}

/// The parts of a host that depend on its kind.
struct HostParts {
    backend: Backend,
    probe: Option<TermProbe>,
    locality: Option<Locality>,
    handover_requests: Option<mpsc::Receiver<HandoverRequest>>,
    catalogue_current: BoxFuture<'static, ()>,
}

/// Starts hosting a shard that this node was elected to lead. `catalogue_current` completes once this node's catalogue has
/// every change that was committed before it was first polled.
pub(crate) fn lead_shard(
    context: &HostContext,
    leadership: ShardLeadership,
    placement: Option<ShardPlacement>,
    handover_requests: Option<mpsc::Receiver<HandoverRequest>>,
    nodes: &[NodeId],
    catalogue_current: BoxFuture<'static, ()>,
) {
    let ShardLeadership { shard, term, opening, applied, proposer, probe, replica } = leadership;
    let host = QueueHost::Shard(shard);
    debug!(%shard, %term, queues = opening.queues.len(), "hosting a shard's queues");
    let locality = placement.map(|placement| Locality::new(shard, placement, Arc::clone(&context.hosts)));
    start(
        context,
        host,
        term,
        opening,
        nodes,
        applied,
        HostParts {
            backend: Backend::Raft { proposer, replica },
            probe: Some(probe),
            locality,
            handover_requests,
            catalogue_current,
        },
    );
}

/// Starts hosting this node's transient queues.
pub(crate) fn host_transient(context: &HostContext, node: NodeId) {
    context.memory.reset_transient();
    QueueHost::all_on(node).for_each(|host| host_slot(context, host));
}

fn host_slot(context: &HostContext, host: QueueHost) {
    let (never, applied) = mpsc::channel(1);
    // `never` is only kept alive until the task ends. A memory store applies records synchronously and does
    // not use this channel.
    start(
        context,
        host,
        Term(0),
        OpeningState::default(),
        &[],
        applied,
        HostParts {
            backend: Backend::Transient(Arc::new(TransientStore::new(Arc::clone(&context.memory)))),
            probe: None,
            locality: None,
            handover_requests: None,
            catalogue_current: Box::pin(async {}),
        },
    );
    tokio::spawn(async move {
        never.closed().await;
    });
}

fn start(
    context: &HostContext,
    host: QueueHost,
    term: Term,
    opening: OpeningState,
    nodes: &[NodeId],
    applied: mpsc::Receiver<Vec<AppliedRecord>>,
    HostParts { backend, probe, locality, handover_requests, catalogue_current }: HostParts,
) {
    let (inputs, receiver) = mpsc::channel(INPUTS_MAX);
    let stop = CancellationToken::new();
    let config = LeaderConfig {
        cache_bytes: context.memory.cache_share(host, context.catalogue.read().shard_count()),
        publish_delay_ms: match host {
            QueueHost::Shard(_) => context.commit_delay_ms,
            QueueHost::Node(..) => 0,
        },
        term,
        confirm_early: simulation::is_bug_injected(InjectedBug::ConfirmEarly),
        release_groups_early: simulation::is_bug_injected(InjectedBug::ReleaseGroupEarly),
        takeover_bug: injected_takeover_bug(),
        ..LeaderConfig::new(host)
    };
    let (loads, loaded) = mpsc::channel(64);
    let is_first_leader = term <= Term(1) && opening.streams.is_empty();
    let consumer_groups = Arc::new(GroupCoordinator::new(is_first_leader));
    let clock = HostClock::new();
    let mut machine = HostLeader::open(config, opening, nodes, clock.now());
    if let Backend::Raft { replica, .. } = &backend {
        replica.with_histories(|store| machine.measure_parked(store));
    }
    if let Some(locality) = &locality {
        machine.inherit_counters(&locality.take_counters());
    }
    let mut task = HostTask {
        host,
        machine,
        catalogue: context.catalogue.clone(),
        memory: Arc::clone(&context.memory),
        reported_cache_bytes: 0,
        disk_lag: Overflow::default(),
        overflow: Overflow::default(),
        overflow_warned_at: None,
        peers: context.peers.clone(),
        deletions: context.deletions.clone(),
        dead_letters: Arc::clone(&context.dead_letters),
        losses: Arc::clone(&context.losses),
        dead_letter_completions: Arc::new(DeadLetterCompletions::new()),
        paces: HostPaces::default(),
        retention_tokens: HashMap::new(),
        sessions: HashMap::new(),
        replies: HeldReplies::new(probe),
        backend,
        locality,
        meter: ThroughputMeter::new(Instant::now()),
        relocations: Vec::new(),
        handover: None,
        handover_requests,
        consumer_groups: Arc::clone(&consumer_groups),
        removals: Removals::default(),
        heads: HeadTimestamps::default(),
        clock,
        started_at: clock.now(),
        watch: CommitLatencyTracker::default(),
        woken: Instant::now(),
        outputs: Vec::new(),
        loader: Arc::default(),
        loads,
        inputs: receiver,
        applied,
        loaded,
        stop: stop.clone(),
    };
    let hosts = Arc::clone(&context.hosts);
    let SessionKey(number) = hosts.next_key();
    let last_totals = Arc::new(Mutex::new(Some(HostTotals::default())));
    let handle = HostHandle {
        inputs,
        term,
        number,
        stop,
        last_totals: Arc::clone(&last_totals),
        consumer_groups,
        throughput: Arc::clone(&task.meter.throughput),
    };
    hosts.insert(host, handle);
    context.hosts.tasks.spawn(async move {
        task.await_catalogue(catalogue_current).await;
        hosts.keep_counters(task.run().await, &last_totals);
        // Compare `number`, since another host for the same term may have started in the meantime.
        hosts.remove_if(host, |handle| handle.number == number);
    });
}

fn injected_takeover_bug() -> Option<TakeoverBug> {
    let bugs = [
        (InjectedBug::ReusePositions, TakeoverBug::ReusePositions),
        (InjectedBug::ForgetResends, TakeoverBug::ForgetResends),
        (InjectedBug::IgnoreEarlyClaims, TakeoverBug::IgnoreEarlyClaims),
    ];
    bugs.into_iter().find_map(|(injected, bug)| simulation::is_bug_injected(injected).then_some(bug))
}

/// The input that results from reading a queue's messages.
type LoadResult = (QueueId, Result<Input, warren_store::StoreError>);

struct HostTask {
    host: QueueHost,
    machine: HostLeader,
    memory: Arc<HostMemory>,
    reported_cache_bytes: u64,
    /// The queues whose publishers are slowed down, and those whose publishers are blocked.
    disk_lag: Overflow,
    overflow: Overflow,
    overflow_warned_at: Option<Instant>,
    catalogue: CatalogueHandle,
    peers: warren_rpc::Peers,
    deletions: mpsc::Sender<(QueueHost, QueueId)>,
    dead_letters: Arc<Mailbox<DeadLetterJob>>,
    losses: Arc<DropReporter>,
    dead_letter_completions: Arc<DeadLetterCompletions>,
    paces: HostPaces,
    /// A liveness token for each queue whose dead letters are retained until their copies are stored.
    /// Dropping a token cancels that queue's pending dead letters.
    retention_tokens: HashMap<QueueId, Arc<()>>,
    sessions: HashMap<SessionKey, ResponseSender>,
    replies: HeldReplies,
    backend: Backend,
    /// `None` if the host never moves because of its traffic.
    locality: Option<Locality>,
    meter: ThroughputMeter,
    /// The requests that wait for the end of this turn.
    relocations: Vec<Relocation>,
    handover: Option<Handover>,
    handover_requests: Option<mpsc::Receiver<HandoverRequest>>,
    consumer_groups: Arc<GroupCoordinator>,
    removals: Removals,
    heads: HeadTimestamps,
    clock: HostClock,
    started_at: UnixMillis,
    watch: CommitLatencyTracker,
    /// When the task last woke up.
    woken: Instant,
    outputs: Vec<Output>,
    loader: Arc<MessageLoader>,
    loads: mpsc::Sender<LoadResult>,
    inputs: mpsc::Receiver<HostInput>,
    applied: mpsc::Receiver<Vec<AppliedRecord>>,
    loaded: mpsc::Receiver<LoadResult>,
    stop: CancellationToken,
}

/// The event that woke the loop up.
#[expect(clippy::large_enum_variant, reason = "the loop handles each value at once, and never stores one")]
enum Wakeup {
    Stop,
    HandoverRequested(HandoverRequest),
    Confirmed(Replies),
    Applied(Vec<AppliedRecord>),
    Inputs,
    Loaded(LoadResult),
    DeadLettersCompleted(Vec<DeadLetterResult>),
    /// One of the state machine's timers has fired, either to check the head of a queue or to flush batched
    /// acknowledgements.
    Timer,
    Tick,
}

impl HostTask {
    /// Runs the host, and returns its final totals.
    async fn run(mut self) -> HostTotals {
        let mut batch = Vec::with_capacity(INPUTS_PER_TURN);
        let mut tick = Box::pin(warren_raft::pause(TICK_INTERVAL));
        let mut revisions = self.catalogue.revision();
        let mut lazy = Deadline::default();
        let mut lazy_at = None;
        loop {
            if lazy_at != self.machine.batch_deadline() {
                lazy_at = self.machine.batch_deadline();
                lazy.clear();
                if let Some(at) = lazy_at {
                    lazy.set(Instant::now() + self.clock.duration_until(at));
                }
            }
            let takes_inputs = !self.machine.is_full();
            let waits_for_catalogue = self.machine.waits_for_catalogue();
            let timer = self.machine.next_timer();
            let next_tick = self.machine.next_tick();
            let dead_letter_completions = Arc::clone(&self.dead_letter_completions);
            let mut safe = Vec::new();
            let wakeup = tokio::select! {
                biased;
                () = self.stop.cancelled() => Wakeup::Stop,
                request = handover::next_event(self.handover.as_ref(), self.handover_requests.as_mut()) => {
                    request.map_or(Wakeup::Timer, Wakeup::HandoverRequested)
                }
                replies = self.replies.confirmed() => Wakeup::Confirmed(replies),
                applied = self.applied.recv() => applied.map_or(Wakeup::Stop, Wakeup::Applied),
                loaded = self.loaded.recv() => loaded.map_or(Wakeup::Stop, Wakeup::Loaded),
                count = self.inputs.recv_many(&mut batch, INPUTS_PER_TURN), if takes_inputs => {
                    if count == 0 { Wakeup::Stop } else { Wakeup::Inputs }
                }
                _ = dead_letter_completions.recv_many(&mut safe, COMPLETIONS_PER_TURN) => Wakeup::DeadLettersCompleted(safe),
                () = self.clock.until(timer), if timer.is_some() => Wakeup::Timer,
                () = lazy.expired() => {
                    lazy_at = None;
                    Wakeup::Timer
                }
                () = self.clock.until(next_tick), if next_tick.is_some() => Wakeup::Tick,
                Ok(()) = revisions.changed(), if waits_for_catalogue => Wakeup::Tick,
                () = tick.as_mut() => {
                    tick.set(warren_raft::pause(TICK_INTERVAL));
                    Wakeup::Tick
                }
            };
            let replicated = matches!(self.backend, Backend::Raft { .. });
            if replicated && self.woken.elapsed() > STALL_THRESHOLD {
                let recovery = tokio::time::sleep(STALL_RECOVERY);
                if self.stop.run_until_cancelled(recovery).await.is_none() {
                    break;
                }
            }
            if !matches!(wakeup, Wakeup::Stop) && !self.has_lease() && !self.lease_renewed().await {
                break;
            }
            self.woken = Instant::now();
            if self.clock.detect_step(self.woken) {
                if replicated {
                    warn!(host = %self.host, "the wall clock has stepped; reopening the shard's queues");
                    break;
                }
                // Transient queues can neither reopen nor move, so their time continues. Only the delivery times that
                // clients name, and the times that operators see, follow a clock that the majority does not contradict.
                if self.peers.clock_verdict() == ClockVerdict::Plausible {
                    self.machine.set_wall_offset(self.clock.accept_step());
                }
            }
            match wakeup {
                Wakeup::Stop => break,
                Wakeup::Applied(mut records) => {
                    while let Ok(more) = self.applied.try_recv() {
                        records.extend(more);
                    }
                    self.watch.applied(records.len(), self.woken);
                    self.step(Input::Applied(records));
                    // Publishes that have arrived meanwhile go into the next record.
                    if !self.machine.is_full() {
                        while batch.len() < INPUTS_PER_TURN
                            && let Ok(input) = self.inputs.try_recv()
                        {
                            batch.push(input);
                        }
                        self.take(&mut batch);
                    }
                }
                Wakeup::Inputs => {
                    extend_batch(&mut self.inputs, &mut batch, INPUTS_PER_TURN).await;
                    self.take(&mut batch);
                }
                Wakeup::Loaded((_, Ok(input))) => self.step(input),
                Wakeup::Loaded((queue, Err(failure))) => {
                    // The store reports fatal errors itself. Continuing would block the queue forever, so
                    // stop this host and let the shard reopen.
                    error!(
                        host = %self.host, %queue, %failure,
                        "failed to read a message; closing the shard's queues"
                    );
                    break;
                }
                Wakeup::DeadLettersCompleted(results) => {
                    results.into_iter().for_each(|result| self.step(result.into()));
                }
                Wakeup::Timer => {}
                Wakeup::Confirmed(replies) => {
                    replies.into_iter().for_each(|(key, frame)| self.send(key, frame))
                }
                Wakeup::HandoverRequested(request) => self.start_handover(Purpose::Requested(request)),
                Wakeup::Tick => {
                    self.loader.tick();
                    self.tick();
                }
            }
            // Under steady load, an input always wakes the task before the timer does.
            if self.machine.next_tick().is_some_and(|at| at <= self.clock.now()) {
                self.tick();
            }
            self.finish_turn();
            if self.machine.has_position_conflict() {
                error!(host = %self.host, "a delivered position was about to be reassigned; reopening the shard's queues");
                break;
            }
            for request in std::mem::take(&mut self.relocations) {
                Box::pin(self.relocate(request)).await;
            }
            self.meter.poll(self.woken);
            if self.handover.is_none() {
                self.follow_traffic();
            } else if Box::pin(self.continue_handover()).await {
                break;
            }
        }
        self.end()
    }

    fn take(&mut self, batch: &mut Vec<HostInput>) {
        for input in batch.drain(..) {
            match input {
                HostInput::Open { key, responses } => {
                    self.paces.send_current(&responses.0);
                    self.sessions.insert(key, responses);
                }
                HostInput::Frame(key, frame) => {
                    self.locality.iter_mut().for_each(|locality| locality.on_received(key, &frame));
                    self.meter.on_received(&frame);
                    self.step(Input::Frame(key, frame));
                }
                HostInput::Term { request, node, term } => self.replies.on_term(request, node, term),
                HostInput::Gone(key) => {
                    self.replies.on_closed(key);
                    self.locality.iter_mut().for_each(|locality| locality.on_closed(key));
                    self.sessions.remove(&key);
                    self.step(Input::SessionLost(key));
                }
                HostInput::NodeDead(node) => self.step(Input::NodeDead(node)),
                HostInput::NodeRefusing(node) => self.step(Input::NodeRefusing(node)),
                HostInput::Inspect(inspection) => self.inspect(inspection),
                HostInput::Relocate(request) => self.relocations.push(request),
                HostInput::QueuesDeleted(queues) => {
                    for queue in queues.iter() {
                        self.retention_tokens.remove(queue);
                        self.step(Input::QueueDeleted(*queue));
                    }
                }
            }
        }
    }

    fn step(&mut self, input: Input) {
        let catalogue = self.catalogue.read();
        self.machine.step(self.clock.now(), &Directory(&catalogue, self.host), input, &mut self.outputs);
    }

    /// Finishes a loop iteration by flushing the state machine and executing its outputs. A memory store
    /// responds immediately, which may produce further outputs. A replicated store responds through
    /// `applied`.
    fn finish_turn(&mut self) {
        self.machine.flush(self.clock.now(), &mut self.outputs);
        while !self.outputs.is_empty() {
            let mut responses = Vec::new();
            for output in std::mem::take(&mut self.outputs) {
                self.execute(output, &mut responses);
            }
            if responses.is_empty() {
                break;
            }
            for answer in responses {
                self.step(answer);
            }
            self.machine.flush(self.clock.now(), &mut self.outputs);
        }
    }

    fn execute(&mut self, output: Output, responses: &mut Vec<Input>) {
        match output {
            Output::Record(record) => self.record(record, responses),
            Output::Send(key, mut frame) => {
                self.add_oldest_ready_times(&mut frame);
                self.locality.iter_mut().for_each(|locality| locality.on_sent(key, &frame));
                self.meter.on_sent(&frame);
                if let Some(frame) = self.replies.pass(key, frame) {
                    self.send(key, frame);
                }
            }
            Output::Load { queue, after, max_messages, max_bytes } => {
                self.load(queue, after, max_messages, max_bytes, responses);
            }
            Output::Read { lane, ticket, ranges, max_messages, max_bytes } => {
                self.read_ranges(lane, ticket, ranges, (max_messages, max_bytes), responses);
            }
            Output::FindHead { queue, max_bytes, oldest } => {
                self.find_head(queue, max_bytes, oldest, responses)
            }
            Output::TrimHistory(request) => responses.push(self.plan_trim(request)),
            Output::HistoryDropped { queue, messages, pressure } => {
                self.report_dropped_history(queue, messages, pressure)
            }
            Output::Parked { queue, cause, messages } => {
                self.report(queue, |spec| self.losses.parked(spec, cause, messages));
            }
            Output::Erased { queue, cause, messages } => {
                self.report(queue, |spec| self.losses.erased(spec, cause, messages));
            }
            Output::DeadLetter(letter) => self.dead_letter(letter, responses),
            Output::DeleteQueue { queue } => {
                if self.deletions.try_send((self.host, queue)).is_err() {
                    debug!(%queue, "deletion queue is full; the request will be retried");
                }
            }
            Output::DeliveryLimitDropped { queue, messages } => {
                if let Some(spec) = self.catalogue.read().queue_by_id(queue) {
                    self.losses.dropped(DropReason::Undeliverable, spec, None, messages);
                }
            }
            Output::Removed(ticket) => self.removals.done(ticket),
            Output::Purged { queue } => drop(self.retention_tokens.remove(&queue)),
            Output::Pace { queue, pause_ms } => {
                self.paces.broadcast(queue, pause_ms, self.sessions.values().map(|sender| &sender.0))
            }
        }
    }

    fn send(&self, key: SessionKey, frame: LeaderFrame) {
        if let Some(ResponseSender(responses)) = self.sessions.get(&key) {
            // If the session has ended, a `HostInput::Gone` reports that separately.
            let _gone = responses.push(frame);
        }
    }

    fn dead_letter(&mut self, letter: Box<DeadLetter>, responses: &mut Vec<Input>) {
        let (queue, position) = (letter.queue, letter.position);
        let spec = self.catalogue.read().queue_by_id(queue).cloned();
        let retention_token = match letter.settings.keeps_dead_letters {
            true => Some(Arc::downgrade(self.retention_tokens.entry(queue).or_default())),
            false => None,
        };
        let taken = spec.is_some_and(|spec| {
            self.dead_letters.push(DeadLetterJob::new(
                spec,
                letter,
                retention_token,
                Arc::clone(&self.dead_letter_completions),
            ))
        });
        if !taken {
            // The queue was deleted a moment ago, or the node is stopping.
            responses.push(Input::DeadLetterFailed {
                queue,
                position,
                failure: DeadLetterFailure::Unroutable,
            });
        }
    }

    fn record(&mut self, record: Record, responses: &mut Vec<Input>) {
        match &mut self.backend {
            Backend::Raft { proposer, .. } => {
                if proposer.propose(&record).is_err() {
                    // Home nodes send unconfirmed publishes again to the next leader.
                    debug!(host = %self.host, "no longer the leader");
                    self.stop.cancel();
                }
                self.watch.proposed(self.woken);
            }
            Backend::Transient(store) => {
                responses.push(Input::Applied(vec![store.apply(record)]));
                self.check_overflow();
            }
        }
    }

    fn end(mut self) -> HostTotals {
        self.memory.report_cached(&mut self.reported_cache_bytes, 0);
        self.dead_letter_completions.close();
        for ResponseSender(responses) in self.sessions.values() {
            let _gone = responses.push(LeaderFrame::NotLeader);
        }
        if let Backend::Raft { .. } = self.backend {
            debug!(host = %self.host, "no longer hosting a shard's queues");
        }
        self.totals()
    }
}
