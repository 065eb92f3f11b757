//! A run with two clusters, east and west. East starts as the primary, and an operator pairs the clusters, promotes
//! the standby, and compares them. A forced promotion may lose messages, which only the standby's own workload can
//! check, so a run with other workloads has only planned promotions.

mod acks;
mod faults;
mod operator;
mod pairing;
mod promotions;
mod roles;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;
use warren_broker::Checkpoints;
use warren_broker::admin::Role;
use warren_types::UnixMillis;

use self::acks::StoredMessages;
use super::World;
use crate::machine::{Plan, SMALL_SEGMENT_BYTES};
use crate::mix::Workload;
use crate::network::Host;
use crate::rng::Rng;
use crate::standby::{Queue, StandbyWorkload};

/// How long any step may take. The faults of a step end after a few seconds.
const STEP_TIMEOUT_MS: u64 = 60_000;
/// How often the nodes' roles, and the conditions that a step waits for, are checked.
const POLL_INTERVAL_MS: u64 = 5;
/// How often the replicas are checked for committed acks. It is a multiple of [`POLL_INTERVAL_MS`].
const ACK_POLL_INTERVAL_MS: u64 = 25;
/// How long the queues must stay empty before a message counts as missing. A dead letter's retry takes up to 15 s.
const MISSING_AFTER_MS: u64 = 16_000;

/// The result of a step. An error is a violation after which the run cannot continue.
type Step<T = ()> = Result<T, String>;

/// The machines of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Region {
    first: Host,
    last: Host,
}

struct StandbyRun {
    world: World,
    workload: StandbyWorkload,
    rng: Rng,
    /// The cluster that is the primary in `epoch`.
    primary: Region,
    standby: Region,
    epoch: u64,
    /// Whether the standby has been asked to promote itself, so that it may reach the next epoch.
    is_promoting: bool,
    /// The role and epoch that each node last reported.
    roles: BTreeMap<Host, (Role, u64)>,
    stored: StoredMessages,
    /// The latest cut that the standby has reported in this epoch.
    known_cut: Option<UnixMillis>,
    /// The number of snapshots that the standby had started at its last cut in this epoch.
    known_snapshots: Option<u64>,
    /// Whether the logs are so short that a standby soon needs snapshots.
    has_small_log: bool,
    /// When the next random faults are injected.
    fault_times_ms: BTreeSet<u64>,
}

impl Region {
    fn hosts(self) -> RangeInclusive<Host> {
        self.first..=self.last
    }

    fn random_host(self, rng: &mut Rng) -> Host {
        self.first + rng.index(self.hosts().count())
    }
}

/// Adds the two clusters to a world, and runs it to its end.
pub(super) fn run(mut world: World, directory: &Path) -> World {
    let (mut rng, trace) = (world.rng.fork(), world.trace.clone());
    let east = Region { first: 1, last: rng.of([1, 3, 3, 3]) };
    let west = Region { first: east.last + 1, last: east.last + rng.of([1, 3, 3]) };
    let has_small_log = rng.chance_permille(300);
    let checkpoints = if has_small_log {
        Checkpoints {
            bytes: 16 << 10,
            interval: Duration::from_millis(700),
            keep_log_bytes: 0,
            ..Checkpoints::default()
        }
    } else if world.mix.has(Workload::Streams) {
        Checkpoints {
            keep_log_bytes: Checkpoints::default().keep_log_bytes,
            ..Plan::frequent_checkpoints(&mut rng)
        }
    } else {
        Checkpoints::default()
    };
    for (name, region, shards) in
        [("east", east, rng.of([1, 2, 2, 2, 2])), ("west", west, rng.of([1, 2, 2, 3]))]
    {
        let nodes = region.hosts().count();
        trace.record(format_args!("{name}: nodes {:?}, {shards} shards, {checkpoints:?}", region.hosts()));
        let plan =
            Plan { nodes, shards, replication: nodes as u32, checkpoints, ports: Plan::ports(&world.mix) };
        for host in region.hosts() {
            let mut machine = world.new_machine(directory, host, &plan);
            if has_small_log {
                machine.segment_bytes = SMALL_SEGMENT_BYTES;
            }
            world.machines.push(machine.in_cluster(name, region.hosts()));
        }
    }
    let round_trip_ms = rng.range(5, 61);
    trace.record(format_args!("the clusters are {round_trip_ms} ms apart"));
    for (from, to) in faults::links_between(east, west) {
        world.net.set_distance(from, to, round_trip_ms / 2);
    }
    // Until west is a standby it would serve clients as a separate broker.
    world.context.controls.nodes.store(east.last, Ordering::Relaxed);
    world.serving = east.hosts();
    let mut run = StandbyRun {
        workload: StandbyWorkload::new(world.context.clone()),
        world,
        rng,
        primary: east,
        standby: west,
        epoch: 1,
        is_promoting: false,
        roles: BTreeMap::new(),
        stored: StoredMessages::new(),
        known_cut: None,
        known_snapshots: None,
        has_small_log,
        fault_times_ms: BTreeSet::new(),
    };
    if let Err(problem) = run.run_scenario() {
        run.world.history.violation(format_args!("{problem}"));
    }
    for (name, count) in run.workload.ledger().counters() {
        run.world.count(name, *count);
    }
    run.world
}

impl StandbyRun {
    fn run_scenario(&mut self) -> Step {
        for host in 1..=self.world.machines.len() {
            self.world.start(host);
        }
        self.wait_until("both clusters to form", |run| {
            run.world
                .machines
                .iter()
                .all(|machine| machine.node().is_some_and(|node| node.admin().ready().is_ok()))
        })?;
        self.world.hold_upgrade();
        if self.rng.chance_permille(600) {
            self.count("PairingsWithBacklog");
            self.start_workload()?;
            self.schedule_faults();
            self.pair()?;
        } else {
            self.count("EmptyPairings");
            self.pair()?;
            self.start_workload()?;
        }
        self.await_catch_up()?;
        if self.has_other_workloads() {
            self.run_round()?;
            // An aborted promotion does not count, because the other workloads must run on the former standby.
            while self.epoch == 1 {
                self.promote_somehow()?;
            }
            self.schedule_faults();
            self.sleep_up_to(2000);
        } else {
            for _ in 0..self.rng.of([1, 1, 2, 3]) {
                self.run_round()?;
            }
        }
        self.finish()
    }

    fn has_other_workloads(&self) -> bool {
        self.world.mix.workloads.len() > 1
    }

    fn start_workload(&mut self) -> Step {
        let declaration = self.workload.clone().declare(self.rng.fork());
        self.run_client("the declarations", declaration)?;
        if self.has_other_workloads() && !self.world.set_up_workloads() {
            return Err("stuck: failed to set up the workloads".to_owned());
        }
        self.fill_queues()?;
        self.world.start_clients();
        self.workload.start(&self.world.clients, &mut self.rng);
        Ok(())
    }

    /// Publishes a backlog, so that the movers work on messages that are older than the last cut.
    fn fill_queues(&mut self) -> Step {
        let queues = [Queue::Source(0), Queue::Source(1), Queue::Rejected, Queue::Backlog].repeat(25);
        let burst = self.workload.clone().publish_burst(queues, 32, self.rng.fork());
        self.run_client("the backlog's confirms", burst)
    }

    /// Runs the workload under faults, and then one kind of promotion.
    fn run_round(&mut self) -> Step {
        let is_calm = self.rng.chance_permille(200);
        if is_calm {
            self.heal();
            self.await_catch_up()?;
        } else {
            self.schedule_faults();
        }
        if self.rng.chance_permille(200) {
            self.add_shard()?;
        }
        if !is_calm && self.rng.chance_permille(if self.has_small_log { 700 } else { 100 }) {
            self.run_outage()?;
        }
        self.sleep_up_to(700);
        if self.rng.chance_permille(200) {
            self.verify()?;
        }
        if is_calm { self.swap_without_faults() } else { self.promote_somehow() }?;
        let epoch = self.epoch;
        self.wait_until("a confirm from the primary", |run| {
            run.workload.ledger().last_confirmed_epoch() >= epoch
        })
    }

    /// Ends the faults, compares the clusters, and drains the primary.
    fn finish(&mut self) -> Step {
        self.heal();
        self.await_catch_up()?;
        self.verify()?;
        self.world.finish_workloads();
        self.wait_until("the clients to stop", |run| !run.has_clients(run.primary))?;
        let names = self.retry(self.primary, "list the queues", |admin| async move {
            // After a change of its own, the node's catalogue is current.
            admin.create_vhost("final", None).await?;
            Ok(admin.queue_specs(Some("/")).iter().map(|spec| spec.name.to_string()).collect::<Vec<_>>())
        })?;
        let names = names.into_iter().filter(|name| name.starts_with(Queue::PREFIX)).collect();
        let queues = self.workload.ledger().check_queues(names);
        for queue in &queues {
            self.world.clients.spawn(self.workload.clone().drain(*queue, self.rng.fork()));
        }
        self.await_empty_queues(&queues)?;
        let deadline = self.now_ms() + MISSING_AFTER_MS;
        self.wait_until("the last dead letters", |run| {
            run.now_ms() >= deadline
                || (run.now_ms().is_multiple_of(100) && run.workload.ledger().missing_messages().is_empty())
        })?;
        self.workload.ledger().check_outcome();
        self.world.check_replicas_converge();
        Ok(())
    }

    fn await_empty_queues(&mut self, queues: &[Queue]) -> Step {
        let deadline = self.now_ms() + STEP_TIMEOUT_MS;
        for queue in queues {
            loop {
                let depth = self.retry(self.primary, "count messages", |admin| {
                    let name = queue.to_string();
                    async move {
                        Ok(admin.queue("/", &name).await.and_then(|info| Some(info.ready? + info.unacked?)))
                    }
                })?;
                match depth {
                    Some(0) => break,
                    _ if self.now_ms() >= deadline => {
                        return Err(format!("stuck: {queue} has {depth:?} messages"));
                    }
                    _ => self.sleep(100),
                }
            }
        }
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        self.world.trace.now_ms()
    }

    /// Records and counts an event.
    fn count(&self, counter: &str) {
        self.world.trace.record(format_args!("{counter}"));
        self.workload.ledger().count(counter, 1);
    }

    fn has_clients(&self, region: Region) -> bool {
        region.hosts().any(|host| self.workload.ledger().has_connection_to(host))
    }

    fn tick(&mut self) {
        self.world.tick();
        let now = self.now_ms();
        if now.is_multiple_of(POLL_INTERVAL_MS) {
            self.poll_roles();
            self.record_promotion_as_fault();
        }
        if now.is_multiple_of(ACK_POLL_INTERVAL_MS) {
            self.poll_acks();
        }
        if self.fault_times_ms.remove(&now) {
            self.inject_random_fault();
        }
    }

    fn sleep(&mut self, duration_ms: u64) {
        (0..duration_ms).for_each(|_| self.tick());
    }

    fn sleep_up_to(&mut self, max_ms: u64) {
        let duration_ms = self.rng.range(0, max_ms);
        self.sleep(duration_ms);
    }

    fn wait_until(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) -> Step {
        let deadline = self.now_ms() + STEP_TIMEOUT_MS;
        while self.now_ms() < deadline {
            self.tick();
            if self.now_ms().is_multiple_of(POLL_INTERVAL_MS) && condition(self) {
                return Ok(());
            }
        }
        Err(format!("stuck: timed out waiting for {what}; roles: {:?}", self.roles))
    }

    /// Runs a client until it ends.
    fn run_client(&mut self, what: &str, client: impl Future<Output = ()> + Send + 'static) -> Step {
        let (running, ended) = oneshot::channel::<()>();
        self.world.clients.spawn(async move {
            client.await;
            drop(ended);
        });
        self.wait_until(what, |_| running.is_closed())
    }
}
