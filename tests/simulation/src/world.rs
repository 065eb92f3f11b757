//! One run: a cluster with its clients, the faults, and the checks at the end.

mod amqp10;
mod degraded_network;
mod groups;
mod locality;
mod moves;
mod new_shards;
mod protocols;
mod standby;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use self::groups::GroupRun;
use self::streams::StreamRun;
use crate::clients::{ClientContext, ClientProtocol, Consumer, Controls, Publisher};
use crate::faults::{Fault, MembershipChanges, Nemesis, Theme};
use crate::groups::GroupWorkload;
use crate::history::History;
use crate::kinds::Kind;
use crate::machine::{Crash, Machine, Plan, Shortage, Turn};
use crate::network::{Host, Net, Port};
use crate::protocols::Workload;
use crate::rng::Rng;
use crate::runtime::NodeRuntime;
use crate::streams::StreamWorkload;
use crate::trace::Trace;
use parking_lot::Mutex;
use warren_config::Protocol;

/// How long the cluster may take to form, and clients to declare their queues.
const FORMATION_TIMEOUT_MS: u64 = 60_000;
/// The time that a declaration needs to propagate to all nodes.
const PROPAGATION_DELAY_MS: u64 = 1000;
/// How long publishers may wait for their confirms after the last fault.
const FINAL_CONFIRM_TIMEOUT_MS: u64 = 60_000;
/// How long the queues may take to drain, or at least to shrink.
const DRAIN_TIMEOUT_MS: u64 = 60_000;
/// How often a continuing fault is recorded in the history.
const FAULT_RECORD_INTERVAL_MS: u64 = 100;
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
    pub(crate) counters: Vec<(String, u64)>,
}

struct World {
    trace: Trace,
    net: Net,
    history: History,
    context: ClientContext,
    /// The MQTT and STOMP clients, which replace the AMQP clients in some runs.
    workload: Option<Workload>,
    /// The stream protocol clients, which replace the AMQP clients if they are selected.
    streams: Option<StreamRun>,
    /// The clients of queues with message groups, which also replace the AMQP clients.
    groups: Option<GroupRun>,
    clients: NodeRuntime,
    machines: Vec<Machine>,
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
    protocol: ClientProtocol,
    /// Whether this is a short run with dense faults.
    is_short: bool,
    theme: Theme,
    moves: MembershipChanges,
    /// Whether a disk has been wiped in this run.
    wiped: bool,
    faults: u64,
}

/// Runs a seed. The process must already use the simulated clock and random numbers.
pub(crate) fn run(
    seed: u64,
    directory: &Path,
    verbose: bool,
    theme: Theme,
    protocol: ClientProtocol,
) -> std::io::Result<Outcome> {
    warren_store::simulation::begin();
    let mut rng = Rng::new(seed);
    let trace = Trace::new(verbose);
    let net = Net::new(rng.fork(), trace.clone());
    if theme == Theme::Standby {
        return standby::run(directory, rng, trace, net);
    }
    let has_mqtt = match protocol {
        ClientProtocol::Any => theme == Theme::Any && crate::protocols::is_default_for(seed),
        ClientProtocol::Mqtt => true,
        ClientProtocol::Amqp10 | ClientProtocol::Streams | ClientProtocol::Groups => false,
    };
    let has_streams = protocol == ClientProtocol::Streams;
    let has_groups = protocol == ClientProtocol::Groups;
    let is_short = (protocol == ClientProtocol::Amqp10 || has_streams || has_groups) && theme == Theme::Any;
    let theme = match theme.or_random(&mut rng) {
        // The other themes need long runs.
        _ if is_short => Theme::Any,
        // Only the AMQP clients saturate a link.
        Theme::NarrowLink if has_mqtt || has_streams => Theme::Any,
        theme => theme,
    };
    locality::weigh_traffic(seed, theme, is_short);
    let nodes = if rng.chance_permille(150) && theme != Theme::OneUnhealthy { 5 } else { 3 };
    let moves = match MembershipChanges::random(&mut rng, theme) {
        // Replicas take longer to move than the rest of a short run takes.
        _ if is_short && rng.chance_permille(750) => MembershipChanges::None,
        moves => moves,
    };
    let spare = if moves == MembershipChanges::None { 0 } else { 1 + rng.index(2) };
    let replication = if moves == MembershipChanges::None { nodes as u32 } else { 3 };
    let shards = 1 + rng.range(0, if has_groups { 2 } else { 3 }) as u32;
    let ports: &[_] =
        if has_mqtt { &[(Protocol::Mqtt, Port::Mqtt), (Protocol::Stomp, Port::Stomp)] } else { &[] };
    let mut plan = Plan { nodes, shards, replication, checkpoints: Plan::checkpoints(&mut rng), ports };
    if has_streams {
        plan = streams::adapt_plan(plan, theme, &mut rng);
    }
    let nodes = plan.nodes;
    let queues = if has_streams || has_groups { 0 } else { 1 + rng.index(if is_short { 3 } else { 4 }) };
    let kinds: Arc<[Kind]> = Kind::random(&mut rng, queues).into();
    let max_confirm_ms = match theme {
        Theme::OneUnhealthy => MAX_CONFIRM_LATENCY_MS,
        Theme::SlowNetwork => SLOW_NETWORK_MAX_CONFIRM_LATENCY_MS,
        Theme::Any | Theme::MembershipChurn | Theme::NarrowLink | Theme::MovingLeaders | Theme::Standby => {
            u64::MAX
        }
    };
    let history = History::new(trace.clone(), Arc::clone(&kinds), max_confirm_ms);
    let machines = (1..=nodes + spare)
        .map(|host| {
            let directory = directory.join(format!("node-{host}"));
            Machine::new(host, directory, net.clone(), trace.clone(), rng.fork(), &plan)
        })
        .collect();
    let controls = Arc::new(Controls::default());
    controls.nodes.store(nodes, Ordering::Relaxed);
    trace.record(format_args!(
        "seed {seed}: {nodes} nodes and {spare} to come, {} shards, queues {kinds:?}",
        plan.shards
    ));
    let context = ClientContext { net, history, trace, kinds, controls };
    let mut world = World {
        workload: has_mqtt.then(|| Workload::new(context.clone())),
        streams: has_streams.then(|| StreamRun::new(StreamWorkload::new(context.clone()))),
        groups: has_groups.then(|| GroupRun::new(GroupWorkload::new(context.clone(), &mut rng))),
        spare: (nodes + 1..=nodes + spare).collect(),
        protocol,
        is_short,
        theme,
        moves,
        ..World::new(context, machines, rng)?
    };
    world.run_scenario(plan);
    let (confirmed, deliveries) = match (&world.workload, &world.streams, &world.groups) {
        (Some(workload), ..) => workload.ledger().counts(),
        (_, Some(run), _) => run.workload.ledger().counts(),
        (.., Some(run)) => run.workload.ledger().counts(),
        (None, None, None) => world.history.counts(),
    };
    let stream_counters = world.streams.as_ref().map(|run| run.workload.ledger().counters());
    let group_counters = world.groups.as_ref().map(|run| run.workload.ledger().counters());
    Ok(Outcome {
        violations: world.history.violations(),
        hash: world.trace.hash(),
        events: world.trace.events(),
        simulated_ms: world.trace.now_ms(),
        faults: world.faults,
        confirmed,
        deliveries,
        counters: stream_counters.or(group_counters).unwrap_or_else(|| world.moved_leaders()),
    })
}

impl World {
    fn new(context: ClientContext, machines: Vec<Machine>, rng: Rng) -> std::io::Result<Self> {
        Ok(Self {
            trace: context.trace.clone(),
            net: context.net.clone(),
            history: context.history.clone(),
            context,
            workload: None,
            streams: None,
            groups: None,
            clients: NodeRuntime::new()?,
            machines,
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
            protocol: ClientProtocol::Any,
            is_short: false,
            theme: Theme::Any,
            moves: MembershipChanges::None,
            wiped: false,
            faults: 0,
        })
    }

    fn run_scenario(&mut self, plan: Plan) {
        for host in 1..=plan.nodes {
            self.start(host);
        }
        if self.adds_shards() && !self.add_first_shard(plan.shards + 1) {
            return self.history.violation(format_args!("stuck: the added shard has not started"));
        }
        if !self.form_cluster() {
            return self.history.violation(format_args!("stuck: no cluster, or no queues in it"));
        }
        if self.theme.degrades_network() {
            self.degrade_network();
        } else if self.theme == Theme::MovingLeaders {
            self.move_clients();
        } else {
            self.start_clients();
            self.inject_faults();
        }
        self.end_faults();
        if let Some(workload) = self.workload.clone() {
            self.finish_workload(&workload);
            return self.check_replicas_converge(plan.shards);
        }
        if let Some(workload) = self.group_workload() {
            self.finish_groups(&workload);
            return self.check_replicas_converge(plan.shards);
        }
        if let Some(workload) = self.stream_workload() {
            self.finish_streams(&workload);
            if self.history.violations().is_empty() {
                self.check_replicas_converge(plan.shards);
            }
            return;
        }
        if self.protocol == ClientProtocol::Amqp10 {
            self.check_amqp10_progress();
        }
        let controls = Arc::clone(&self.context.controls);
        controls.stop.store(true, Ordering::Relaxed);
        let answered =
            self.until(FINAL_CONFIRM_TIMEOUT_MS, |_| controls.publishers.load(Ordering::Relaxed) == 0);
        if !answered {
            self.history.violation(format_args!("stuck: a publisher has no answer"));
        }
        controls.drain.store(true, Ordering::Relaxed);
        if self.protocol == ClientProtocol::Amqp10 {
            self.check_flows_arrive();
        }
        if self.drain() {
            self.history.check_outcome();
        } else {
            self.report_not_drained();
        }
        self.check_replicas_converge(plan.shards);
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
                Turn::Nothing => {}
                Turn::PowerLost => {
                    self.trace.record(format_args!("node {host}: lost power during a write"));
                    self.kill_node(host, Crash::Power);
                }
                Turn::Stopped => {
                    self.trace.record(format_args!("node {host}: stopped"));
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

    fn form_cluster(&mut self) -> bool {
        let declared = Arc::new(Mutex::new(false));
        let (context, rng, done) = (self.context.clone(), self.rng.fork(), Arc::clone(&declared));
        let (streams, groups) = (self.stream_workload(), self.group_workload());
        self.clients.spawn(async move {
            match (streams, groups) {
                (Some(workload), _) => workload.create_streams(rng).await,
                (None, Some(workload)) => workload.declare(rng).await,
                (None, None) => context.declare(rng).await,
            }
            *done.lock() = true;
        });
        let there = self.until(FORMATION_TIMEOUT_MS, |_| *declared.lock());
        // Other nodes learn of a declaration with the next heartbeat, and route as before until then.
        self.until(PROPAGATION_DELAY_MS, |_| false);
        there
    }

    fn start_clients(&mut self) {
        if let Some(workload) = self.workload.clone() {
            return self.start_workload(&workload);
        }
        if let Some(workload) = self.stream_workload() {
            return workload.start(&self.clients, &mut self.rng);
        }
        if let Some(workload) = self.group_workload() {
            return self.start_group_clients(&workload);
        }
        if self.protocol == ClientProtocol::Amqp10 {
            return self.start_amqp10_clients();
        }
        // Runs with few faults publish more, so they get fewer publishers.
        let most = if self.theme == Theme::OneUnhealthy { 2 } else { 4 };
        let publishers = if self.theme == Theme::NarrowLink { 6 } else { 1 + self.rng.range(0, most) as u32 };
        self.context.controls.publishers.store(publishers, Ordering::Relaxed);
        for number in 0..publishers {
            let publisher =
                Publisher { number, context: self.context.clone(), rng: self.rng.fork(), keys: 0 };
            self.clients.spawn(publisher.run());
        }
        let queues = self.context.kinds.len();
        for number in 0..queues as u32 + self.rng.range(0, 3) as u32 {
            let queue = number as usize % queues;
            let consumer = Consumer {
                number,
                context: self.context.clone(),
                rng: self.rng.fork(),
                queue,
                last_offsets: BTreeMap::new(),
            };
            self.clients.spawn(consumer.run());
        }
    }

    fn inject_faults(&mut self) {
        if self.is_short {
            return match self.stream_workload() {
                Some(workload) => self.inject_stream_faults(&workload),
                None if self.groups.is_some() => self.inject_group_faults(),
                None => self.inject_dense_faults(),
            };
        }
        let nemesis = Nemesis::new(self.rng.fork(), self.machines.len(), self.moves, self.theme);
        let extra_duration_ms = self.moves.extra_duration_ms() + nemesis.extra_duration_ms();
        let duration_ms = self.rng.range(6_000, 25_000) + extra_duration_ms;
        self.run_nemesis(nemesis, 1500, duration_ms);
    }

    fn run_nemesis(&mut self, mut nemesis: Nemesis, first_after_ms: u64, duration_ms: u64) {
        let end = self.trace.now_ms() + duration_ms;
        let mut next = self.trace.now_ms() + first_after_ms;
        while self.trace.now_ms() < end {
            self.tick();
            if self.trace.now_ms() >= next && self.trace.now_ms() >= self.quiet_until {
                if self.is_short {
                    self.await_publish_in_flight();
                }
                self.maybe_add_shard();
                let fault = nemesis.next();
                self.trace.record(format_args!("{fault:?}"));
                self.inject(fault);
                next = self.trace.now_ms() + nemesis.pause();
            }
        }
    }

    fn inject(&mut self, fault: Fault) {
        self.faults += 1;
        self.streams.iter_mut().for_each(|run| run.record_fault(&fault));
        let now = self.trace.now_ms();
        match fault {
            Fault::Crash { hosts, crash, restart_after_ms } => {
                for host in hosts {
                    if self.is_up(host) {
                        self.restart_delay_ms.insert(host, restart_after_ms);
                        self.kill_node(host, crash);
                    }
                }
            }
            Fault::PowerLossInWrite { host, calls, restart_after_ms } => {
                self.restart_delay_ms.insert(host, restart_after_ms);
                if let Some(machine) = self.machines.get(host - 1).filter(|machine| machine.is_up()) {
                    machine.disk.cut_power_after(calls);
                }
            }
            Fault::Stop { host, restart_after_ms } => {
                self.restart_delay_ms.insert(host, restart_after_ms);
                self.history.record_fault(&[host]);
                self.history.record_shutdown(host);
                if let Some(machine) = self.machines.get_mut(host - 1) {
                    machine.stop();
                }
            }
            Fault::Pause { host, suspended, duration_ms } => {
                if self.is_up(host) {
                    self.paused_until.insert(host, now + duration_ms);
                    if suspended {
                        self.suspended_since.entry(host).or_insert(now);
                    }
                }
            }
            Fault::Cut { links, duration_ms } => {
                for (from, to) in links {
                    self.net.cut(from, to);
                    self.cut.extend([from, to]);
                }
                self.heal_at = Some(now + duration_ms);
            }
            Fault::Slow { links, delay_ms, duration_ms } => {
                for (from, to) in links {
                    self.net.slow(from, to, delay_ms / 2..=delay_ms);
                    self.cut.extend([from, to]);
                }
                self.heal_at = Some(now + duration_ms);
            }
            Fault::Reset { host } => {
                self.net.reset_some(host);
                self.history.record_fault(&[host]);
            }
            Fault::SlowDisk { host, sync_ms, duration_ms } => {
                if let Some(machine) = self.machines.get_mut(host - 1) {
                    machine.sync_ms = sync_ms;
                }
                self.disk_until.insert(host, now + duration_ms);
            }
            Fault::BrokenDisk { host, duration_ms } | Fault::FullDisk { host, duration_ms } => {
                if let Some(machine) = self.machines.get_mut(host - 1) {
                    match fault {
                        Fault::FullDisk { .. } => machine.disk.set_full(true),
                        _ => machine.disk.set_broken(true),
                    }
                }
                self.failing_disks.insert(host);
                self.disk_until.insert(host, now + duration_ms);
            }
            Fault::Shortage { hosts, of, duration_ms } => {
                for host in hosts {
                    if let Some(machine) = self.machines.get_mut(host - 1) {
                        machine.set_shortage(of);
                    }
                    self.shortage_until.insert(host, now + duration_ms);
                }
            }
            Fault::Join => self.join(),
            Fault::Duty { host, change } => self.change_membership(host, change),
            Fault::Wipe { host, restart_after_ms } => self.wipe(host, restart_after_ms),
            Fault::TransferLeadership { host } => {
                self.history.record_fault(&[]);
                if let Some(machine) = self.machines.get(host - 1) {
                    machine.transfer_leadership();
                }
            }
            Fault::Quiet { duration_ms } => {
                self.faults -= 1;
                self.heal_all();
                self.quiet_until = now + duration_ms;
            }
        }
    }

    fn is_up(&self, host: Host) -> bool {
        self.machines.get(host - 1).is_some_and(Machine::is_up)
    }

    /// Ends the faults whose time is up.
    fn heal_expired(&mut self, now: u64) {
        self.paused_until.retain(|_, until| *until > now);
        if self.heal_at.is_some_and(|at| at <= now) {
            self.heal_at = None;
            self.cut.clear();
            self.net.heal();
        }
        let well: Vec<Host> =
            self.disk_until.iter().filter(|(_, until)| **until <= now).map(|(host, _)| *host).collect();
        for host in well {
            self.disk_until.remove(&host);
            // A node that has detected a disk failure may not have reported it yet.
            let ends = self.failing_disks.remove(&host);
            if let Some(machine) = self.machines.get_mut(host - 1) {
                machine.disk.set_broken(false);
                machine.disk.set_full(false);
                machine.sync_ms = 3;
            }
            if ends && self.is_up(host) {
                self.kill_node(host, Crash::Process);
            }
        }
        let machines = &mut self.machines;
        self.shortage_until.retain(|host, until| {
            let machine = machines.get_mut(*host - 1).filter(|_| *until <= now);
            machine.map(|machine| machine.set_shortage(Shortage::Nothing)).is_none()
        });
        let back: Vec<Host> =
            self.restart_at.iter().filter(|(_, at)| **at <= now).map(|(host, _)| *host).collect();
        for host in back {
            self.restart_at.remove(&host);
            self.start(host);
        }
        if now.is_multiple_of(FAULT_RECORD_INTERVAL_MS) {
            let mut hosts: Vec<Host> =
                self.restart_at.keys().chain(self.paused_until.keys()).copied().collect();
            hosts.extend(self.disk_until.keys().chain(self.shortage_until.keys()).chain(&self.cut));
            if hosts.is_empty() {
                self.history.record_faults_ended();
            } else {
                self.history.record_fault(&hosts);
            }
        }
    }

    fn heal_all(&mut self) {
        let now = self.trace.now_ms();
        self.heal_at = Some(now);
        self.paused_until.clear();
        self.disk_until.values_mut().chain(self.shortage_until.values_mut()).for_each(|until| *until = now);
        self.restart_at.values_mut().for_each(|at| *at = now);
    }

    fn end_faults(&mut self) {
        self.trace.record(format_args!("no more faults"));
        self.heal_all();
        for machine in &self.machines {
            // Cancel any scheduled power failure.
            machine.disk.cut_power_after(u64::MAX);
        }
    }

    /// Waits until both the clients and the broker report every queue as empty. Gives up when the queues stop
    /// shrinking.
    fn drain(&mut self) -> bool {
        // 30 s in total, because a client may wait 20 s for a failed node's reply before it reads its stream.
        const MAX_POLLING_MS: u64 = 30_000;
        let (interval_ms, min_polls) = if self.is_short { (150, 3) } else { (500, 6) };
        let max_polls = MAX_POLLING_MS / interval_ms;
        let empty = Arc::new(AtomicU64::new(0));
        let left = Arc::new(AtomicU64::new(u64::MAX));
        let (context, mut rng) = (self.context.clone(), self.rng.fork());
        let (empty_polls, depth) = (Arc::clone(&empty), Arc::clone(&left));
        self.clients.spawn(async move {
            loop {
                tokio::time::sleep(Duration::from_millis(interval_ms)).await;
                let depths = context.depths(rng.fork()).await;
                if let Some(depths) = &depths {
                    depth.store(depths.iter().copied().map(u64::from).sum(), Ordering::Relaxed);
                }
                if depths.is_some_and(|depths| depths.iter().all(|depth| *depth == 0)) {
                    empty_polls.fetch_add(1, Ordering::Relaxed);
                } else {
                    empty_polls.store(0, Ordering::Relaxed);
                }
            }
        });
        loop {
            let before = left.load(Ordering::Relaxed);
            let drained = self.until(DRAIN_TIMEOUT_MS, |world| {
                let now = world.trace.now_ms();
                now % 100 == 0
                    && empty.load(Ordering::Relaxed) >= min_polls
                    && (world.history.outstanding().is_empty() || empty.load(Ordering::Relaxed) >= max_polls)
            });
            if drained || left.load(Ordering::Relaxed) >= before {
                return drained;
            }
        }
    }

    fn report_not_drained(&self) {
        let left: Vec<String> = self
            .history
            .outstanding()
            .iter()
            .map(|(queue, ids)| {
                format!(
                    "q{queue}: {} ({})",
                    ids.len(),
                    ids.first().map(ToString::to_string).unwrap_or_default()
                )
            })
            .collect();
        self.history.violation(format_args!(
            "stuck: queues do not become empty; confirmed and not consumed: {}",
            left.join(", ")
        ));
    }
}
