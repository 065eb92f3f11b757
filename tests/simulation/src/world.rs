//! One run: a cluster with its workloads, the faults, and the checks at the end.

mod alterations;
mod careless;
mod degraded_network;
mod early_deliveries;
mod failover;
mod faults;
mod groups;
mod locality;
mod moves;
mod mqtt;
mod new_shards;
mod plain;
mod policies;
mod queue_history;
mod queues;
mod repairs;
mod shard_recovery;
mod standby;
mod streams;
mod upgrade;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use self::groups::GroupRun;
use self::policies::Rollout;
use self::queue_history::HistoryRun;
use self::repairs::RepairRun;
use self::streams::StreamRun;
use self::upgrade::Upgrade;
use crate::clients::{ClientContext, Controls};
use crate::faults::{MembershipChanges, Theme};
use crate::groups::GroupWorkload;
use crate::machine::{Crash, Machine, Plan, SMALL_SEGMENT_BYTES, Turn};
use crate::mix::{Mix, Selection, Workload};
use crate::network::{Host, Net};
use crate::observations::Observations;
use crate::protocols::MqttWorkload;
use crate::queue_settings::QueueSettings;
use crate::rng::Rng;
use crate::runtime::NodeRuntime;
use crate::streams::StreamWorkload;
use crate::trace::Trace;

/// How long the cluster may take to form, and clients to declare their queues.
const FORMATION_TIMEOUT_MS: u64 = 60_000;
/// How often the nodes' health issues are checked. A recovery from a reverted disk takes longer.
const DIAGNOSIS_INTERVAL_MS: u64 = 200;
/// How long a publisher may wait for a confirm when only one node of three is unhealthy.
const MAX_CONFIRM_LATENCY_MS: u64 = 5000;
/// How long a publisher may wait for a confirm on a slow network: a few round trips of up to 600 ms.
const SLOW_NETWORK_MAX_CONFIRM_LATENCY_MS: u64 = 3000;

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) violations: Vec<String>,
    pub(crate) hash: u64,
    pub(crate) events: u64,
    pub(crate) simulated_ms: u64,
    pub(crate) faults: u64,
    pub(crate) confirmed: u64,
    pub(crate) deliveries: u64,
    /// How often the run reached each notable code path.
    pub(crate) counters: BTreeMap<String, u64>,
}

struct World {
    trace: Trace,
    net: Net,
    history: Observations,
    context: ClientContext,
    mix: Mix,
    mqtt: Option<MqttWorkload>,
    streams: Option<StreamRun>,
    groups: Option<GroupRun>,
    queue_history: HistoryRun,
    repairs: RepairRun,
    policies: Vec<Rollout>,
    alterers: Vec<alterations::Alterer>,
    delivered_bodies: early_deliveries::Bodies,
    upgrade: Upgrade,
    clients: NodeRuntime,
    machines: Vec<Machine>,
    /// The machines of the cluster that serves the clients. The others belong to its standby.
    serving: RangeInclusive<Host>,
    rng: Rng,
    /// When each stopped machine restarts.
    restart_at: BTreeMap<Host, u64>,
    restart_delay_ms: BTreeMap<Host, u64>,
    paused_until: BTreeMap<Host, u64>,
    /// When each suspended machine was suspended.
    suspended_since: BTreeMap<Host, u64>,
    /// When links are healed.
    heal_at: Option<u64>,
    disk_until: BTreeMap<Host, u64>,
    /// When each machine's resource shortage ends.
    shortage_until: BTreeMap<Host, u64>,
    /// Machines with an injected disk failure, whose nodes may exit because of it.
    failing_disks: BTreeSet<Host>,
    cut: Vec<Host>,
    quiet_until: u64,
    /// Machines that are not in the cluster.
    spare: BTreeSet<Host>,
    /// Machines that are being removed from the cluster, whose nodes may exit because of that.
    leaving: BTreeSet<Host>,
    moves: MembershipChanges,
    /// Whether a disk has been wiped in this run.
    wiped: bool,
    faults: u64,
    counters: BTreeMap<String, u64>,
}

/// Runs a seed. The process must already use the simulated clock and random numbers.
pub(crate) fn run(
    seed: u64,
    directory: &Path,
    verbose: bool,
    selection: &Selection,
) -> std::io::Result<Outcome> {
    warren_store::simulation::begin();
    let mut rng = Rng::new(seed);
    let mix = selection.draw(rng.fork());
    let trace = Trace::new(verbose);
    trace.record(format_args!("seed {seed}: {mix:?}"));
    let net = Net::new(rng.fork(), trace.clone());
    locality::weigh_traffic(seed, mix.theme);
    let mut world = World::new(mix, net, trace, rng)?;
    if world.mix.has(Workload::Standby) {
        world = standby::run(world, directory);
    } else {
        let plan = world.build_cluster(directory);
        world.run_scenario(&plan);
    }
    world.check_deliveries();
    world.collect_counters();
    Ok(Outcome {
        violations: world.history.violations(),
        hash: world.trace.hash(),
        events: world.trace.events(),
        simulated_ms: world.trace.now_ms(),
        faults: world.faults,
        confirmed: world.counters.remove("Confirms").unwrap_or_default(),
        deliveries: world.counters.remove("Deliveries").unwrap_or_default(),
        counters: world.counters,
    })
}

impl World {
    /// Creates a world with the workloads of the mix, but without machines.
    fn new(mix: Mix, net: Net, trace: Trace, mut rng: Rng) -> std::io::Result<Self> {
        let is_short = mix.is_short();
        let count = if mix.has_shared_queues() { 1 + rng.index(if is_short { 3 } else { 4 }) } else { 0 };
        let mut queues = QueueSettings::random_queues(&mut rng, count);
        if let Some(first) = queues.first_mut().filter(|_| mix.theme == Theme::Failovers) {
            // Most arguments rule out early deliveries.
            *first = QueueSettings::plain(first.name.clone());
        }
        let queues: Arc<[QueueSettings]> = queues.into();
        queues.iter().for_each(|queue| trace.record(format_args!("{queue:?}")));
        let max_confirm_ms = match mix.theme {
            Theme::OneUnhealthy => MAX_CONFIRM_LATENCY_MS,
            Theme::SlowNetwork => SLOW_NETWORK_MAX_CONFIRM_LATENCY_MS,
            Theme::Dense
            | Theme::Long
            | Theme::MembershipChurn
            | Theme::NarrowLink
            | Theme::Careless
            | Theme::Repairs
            | Theme::Maintenance
            | Theme::Partitions
            | Theme::Failovers
            | Theme::Recovery
            | Theme::MovingLeaders => u64::MAX,
        };
        let history =
            Observations::new(trace.clone(), queues.iter().map(|queue| queue.kind).collect(), max_confirm_ms);
        let controls = Arc::new(Controls { is_upgrading: mix.has_hold.into(), ..Controls::default() });
        // An accident takes long, and a few messages are enough to show a loss.
        let is_light = is_short
            || matches!(mix.theme, Theme::Recovery | Theme::Repairs)
            || (mix.theme == Theme::Careless && rng.chance_permille(850));
        let context = ClientContext { net, history, trace, queues, is_light, controls };
        let clients = NodeRuntime::new()?;
        Ok(Self {
            trace: context.trace.clone(),
            net: context.net.clone(),
            history: context.history.clone(),
            mqtt: mix.has(Workload::Mqtt).then(|| MqttWorkload::new(context.clone())),
            streams: mix.has(Workload::Streams).then(|| StreamRun::new(StreamWorkload::new(context.clone()))),
            groups: mix
                .has(Workload::Groups)
                .then(|| GroupRun::new(GroupWorkload::new(context.clone(), &mut rng))),
            queue_history: HistoryRun::new(&mix, &context, &clients),
            repairs: RepairRun::default(),
            policies: Vec::new(),
            alterers: Vec::new(),
            delivered_bodies: BTreeMap::new(),
            upgrade: Upgrade::begin(mix.has_hold),
            context,
            mix,
            clients,
            machines: Vec::new(),
            serving: 0..=0,
            rng,
            restart_at: BTreeMap::new(),
            restart_delay_ms: BTreeMap::new(),
            paused_until: BTreeMap::new(),
            suspended_since: BTreeMap::new(),
            heal_at: None,
            disk_until: BTreeMap::new(),
            shortage_until: BTreeMap::new(),
            failing_disks: BTreeSet::new(),
            cut: Vec::new(),
            quiet_until: 0,
            spare: BTreeSet::new(),
            leaving: BTreeSet::new(),
            moves: MembershipChanges::None,
            wiped: false,
            faults: 0,
            counters: BTreeMap::new(),
        })
    }

    /// Draws the layout of a single cluster, and creates its machines.
    fn build_cluster(&mut self, directory: &Path) -> Plan {
        let (mix, rng) = (&self.mix, &mut self.rng);
        let has_streams = mix.has(Workload::Streams);
        self.moves = MembershipChanges::random(rng, mix.theme);
        let spare = if self.moves == MembershipChanges::None { 0 } else { 1 + rng.index(2) };
        let (nodes, replication) = match mix.theme {
            Theme::OneUnhealthy => (3, 3),
            Theme::Failovers | Theme::Recovery | Theme::Repairs => (5, 3),
            // A stream is also read through a node without a replica.
            Theme::Dense | Theme::Long if has_streams => {
                rng.of([(3, 3), (3, 3), (3, 3), (4, 3), (4, 3), (5, 5)])
            }
            _ if rng.chance_permille(150) => (5, if spare == 0 { 5 } else { 3 }),
            _ => (3, 3),
        };
        // With few shards, the workloads share their logs and leaders.
        let shards = 1 + rng.range(0, if mix.is_short() || has_streams { 2 } else { 3 }) as u32;
        let shards = if matches!(mix.theme, Theme::Failovers | Theme::Recovery) { 1 } else { shards };
        let checkpoints = if has_streams { Plan::frequent_checkpoints(rng) } else { Plan::checkpoints(rng) };
        let plan = Plan { nodes, shards, replication, checkpoints, ports: Plan::ports(mix) };
        self.trace
            .record(format_args!("{nodes} nodes and {spare} to come, {shards} shards, {checkpoints:?}"));
        self.machines = (1..=nodes + spare).map(|host| self.new_machine(directory, host, &plan)).collect();
        if checkpoints.bytes == SMALL_SEGMENT_BYTES && !self.mix.theme.degrades_network() {
            self.machines.iter_mut().for_each(|machine| machine.segment_bytes = SMALL_SEGMENT_BYTES);
        }
        self.machines.iter_mut().for_each(|machine| machine.runs_links = self.mix.theme.has_plain_clients());
        self.serving = 1..=nodes + spare;
        self.spare = (nodes + 1..=nodes + spare).collect();
        self.context.controls.nodes.store(nodes, Ordering::Relaxed);
        plan
    }

    fn new_machine(&mut self, directory: &Path, host: Host, plan: &Plan) -> Machine {
        let directory = directory.join(format!("node-{host}"));
        Machine::new(host, directory, self.net.clone(), self.trace.clone(), self.rng.fork(), plan)
    }

    fn run_scenario(&mut self, plan: &Plan) {
        self.configure_repairs();
        for host in 1..=plan.nodes {
            self.start(host);
        }
        self.hold_upgrade();
        if self.adds_shards() && !self.add_first_shard(plan.shards + 1) {
            return self.history.violation(format_args!("stuck: the added shard has not started"));
        }
        if !self.set_up_workloads() {
            return;
        }
        if self.mix.theme.degrades_network() {
            self.degrade_network();
        } else if self.mix.theme == Theme::MovingLeaders {
            self.move_clients();
        } else if self.mix.theme == Theme::Failovers {
            self.fail_leaders();
        } else if self.mix.theme == Theme::Recovery {
            self.recover_shards();
        } else if self.mix.theme == Theme::Maintenance {
            self.maintain_nodes();
        } else if self.mix.theme == Theme::Partitions {
            self.partition_nodes();
        } else if self.mix.theme == Theme::Repairs {
            self.provoke_repairs();
        } else if self.mix.theme == Theme::Careless {
            self.start_clients();
            if self.operate_carelessly().is_break() {
                return;
            }
        } else {
            self.start_clients();
            self.inject_faults();
        }
        self.end_faults();
        self.finish_workloads();
        self.check_placement_rests();
        self.check_replicas_converge();
        let kept = self.machines.iter().map(|machine| machine.disk.links()).sum();
        self.count("KeptSegments", kept);
        // Only these runs have no faults, which could move a leader or delay an election.
        if self.mix.theme == Theme::MovingLeaders {
            self.count("MovedLeaders", self.moved_leaders());
            self.check_failover_time();
        } else if self.mix.theme == Theme::SlowNetwork {
            self.check_distant_failover();
        }
    }

    /// Advances the simulation by one millisecond.
    fn tick(&mut self) {
        // Only this sleep advances the simulated clock.
        std::thread::sleep(Duration::from_millis(1));
        let now = self.trace.now_ms() + 1;
        self.trace.set_now(now);
        self.heal_expired(now);
        self.poll_streams(now);
        self.poll_groups(now);
        self.poll_policies(now);
        self.poll_alterations(now);
        self.poll_upgrade(now);
        self.poll_repairs(now);
        self.net.deliver();
        for host in 1..=self.machines.len() {
            if self.paused_until.contains_key(&host) {
                continue;
            }
            let Some(machine) = self.machines.get_mut(host - 1) else { continue };
            if let Some(since) = self.suspended_since.remove(&host) {
                machine.resume(now - since);
            }
            match machine.turn() {
                Turn::Nothing if now.is_multiple_of(DIAGNOSIS_INTERVAL_MS) => {
                    if let Some(issue) = machine.false_diagnosis() {
                        self.history.violation(format_args!("false diagnosis: {issue}"));
                    }
                }
                Turn::Nothing => {}
                Turn::PowerLost => {
                    self.trace.record(format_args!("node {host}: lost power during a write"));
                    self.kill_node(host, Crash::Power);
                }
                Turn::Stopped => {
                    self.trace.record(format_args!("node {host}: stopped"));
                    self.kill_node(host, Crash::Process);
                }
                Turn::Fatal(reason)
                    if machine.expected_issue.is_some() && machine.correct_last_start(&reason) =>
                {
                    self.count("CorrectedStarts", 1);
                    self.kill_node(host, Crash::Process);
                }
                Turn::Fatal(reason) if self.was_removed(host, &reason) => self.retire(host),
                Turn::Fatal(reason) => {
                    self.trace.record(format_args!("node {host}: exited: {reason}"));
                    if !self.failing_disks.contains(&host) {
                        self.history.violation(format_args!("node {host} exited: {reason}"));
                    }
                    // Data covered by a failed fsync may be lost.
                    self.kill_node(host, Crash::Power);
                }
            }
        }
        self.poll_queue_history(now);
        if self.clients.has_work(now) {
            self.clients.run_until_idle(now);
        }
    }

    /// Runs until `condition` holds, for at most `max_ms`. Returns whether it held.
    fn until(&mut self, max_ms: u64, mut condition: impl FnMut(&mut Self) -> bool) -> bool {
        let end = self.trace.now_ms() + max_ms;
        while self.trace.now_ms() < end {
            self.tick();
            if condition(self) {
                return true;
            }
        }
        false
    }

    fn start(&mut self, host: Host) {
        let Some(machine) = self.machines.get_mut(host - 1) else { return };
        let started = machine.start();
        self.trace.record(format_args!("node {host}: start {}", machine.starts));
        if machine.disk.has_lost_power() {
            self.kill_node(host, Crash::Power);
        } else if let Err(reason) = started {
            if self.failing_disks.contains(&host) {
                self.restart_at.insert(host, self.trace.now_ms() + 500);
            } else {
                self.history.violation(format_args!("node {host} does not start: {reason}"));
            }
        }
    }

    fn kill_node(&mut self, host: Host, crash: Crash) {
        self.streams.iter().for_each(|run| run.record_crash(host));
        self.history.died(host);
        self.history.record_fault(&[host]);
        if let Some(machine) = self.machines.get_mut(host - 1) {
            machine.kill(crash);
        }
        self.paused_until.remove(&host);
        self.suspended_since.remove(&host);
        let after = self.restart_delay_ms.remove(&host).unwrap_or(500);
        self.restart_at.entry(host).or_insert(self.trace.now_ms() + after);
    }

    /// Returns the machines of the cluster that serves the clients.
    fn members(&self) -> impl Iterator<Item = &Machine> {
        self.machines.iter().filter(|machine| self.serving.contains(&machine.host))
    }

    fn random_member(&mut self) -> Option<&Machine> {
        let index = self.rng.index(self.serving.clone().count());
        self.members().nth(index)
    }

    fn count(&mut self, counter: &str, amount: u64) {
        if amount > 0 {
            *self.counters.entry(counter.to_owned()).or_default() += amount;
        }
    }

    fn is_up(&self, host: Host) -> bool {
        self.machines.get(host - 1).is_some_and(Machine::is_up)
    }
}
