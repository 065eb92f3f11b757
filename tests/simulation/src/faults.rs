//! The faults, and the random schedule that injects them.

use warren_broker::admin::NodeChange;

use crate::machine::{Crash, Shortage};
use crate::network::{CLIENTS, Host};
use crate::rng::Rng;

/// A fault to inject.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// Processes crash, and restart after a delay.
    Crash { hosts: Vec<Host>, crash: Crash, restart_after_ms: u64 },
    /// The power fails in the middle of a write, after `calls` more disk calls.
    PowerLossInWrite { host: Host, calls: u64, restart_after_ms: u64 },
    /// A node shuts down gracefully and restarts.
    Stop { host: Host, restart_after_ms: u64 },
    /// A process is paused. With `suspended`, its machine and monotonic clock are paused too.
    Pause { host: Host, suspended: bool, duration_ms: u64 },
    /// Links are cut in the given direction.
    Cut { links: Vec<(Host, Host)>, duration_ms: u64 },
    /// A firewall resets and refuses the connections that are opened in the given direction.
    Reject { links: Vec<(Host, Host)>, duration_ms: u64 },
    /// Links are slow.
    Slow { links: Vec<(Host, Host)>, delay_ms: u64, duration_ms: u64 },
    /// Some of a node's connections are reset.
    Reset { host: Host },
    /// An fsync takes up to `sync_ms`.
    SlowDisk { host: Host, sync_ms: u64, duration_ms: u64 },
    /// Fsyncs fail. The node exits, and restarts once the disk works again.
    BrokenDisk { host: Host, duration_ms: u64 },
    /// No new file can be created for a while.
    FullDisk { host: Host, duration_ms: u64 },
    /// Other programs use up the machines' disk space or memory.
    Shortage { hosts: Vec<Host>, of: Shortage, duration_ms: u64 },
    /// A spare machine joins the cluster.
    Join,
    /// An operator drains, undrains or replaces a node.
    Duty { host: Host, change: NodeChange },
    /// A node restarts with an empty disk.
    Wipe { host: Host, restart_after_ms: u64 },
    /// A node transfers its leaderships, and may get some of them back.
    TransferLeadership { host: Host },
    /// A fault-free period that is long enough for everything that clients sent to be committed.
    Quiet { duration_ms: u64 },
}

/// The class of faults in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Theme {
    /// A few seconds of short, frequent faults. These runs are the cheapest, because cost grows with simulated time.
    Dense,
    /// Faults of every kind, with fault-free periods between them.
    Long,
    /// Nodes join and leave all the time.
    MembershipChurn,
    /// One node of three is low on resources or has a slow disk. There is no other fault, so publishers must not stall.
    OneUnhealthy,
    /// Every link has a long delay with jitter. No node fails, so no leader may change and no acked message
    /// may be redelivered.
    SlowNetwork,
    /// Every link carries 1 Mbit/s, and clients saturate it. No node fails, so no acked message may be
    /// redelivered. In the runs where all links are equally congested, no leader may change either.
    NarrowLink,
    /// Clients favour one node after another, and leaders follow them. No node fails, so no acked message may be
    /// redelivered.
    MovingLeaders,
    /// Leaders fail between deliveries and their commit, and the clients are on other nodes. No acked message may be
    /// redelivered.
    Failovers,
    /// A shard loses its majority, and an operator recovers it from a replica that has every confirmed message. No seed
    /// draws this theme.
    Recovery,
    /// An operator removes nodes, reverts and swaps disks, and sets clocks wrong. No seed draws this theme.
    Careless,
    /// Nodes restart gracefully and leaders move, which the plain clients of another node must not notice. No seed draws
    /// this theme.
    Maintenance,
    /// Nodes are isolated or paused, while plain clients check bindings, emptiness and exclusive queues. No seed draws
    /// this theme.
    Partitions,
    /// Nodes fail, return and join, and the numbers of copies change. The cluster must repair itself. No seed draws this
    /// theme.
    Repairs,
}

impl Theme {
    pub(crate) const ALL: [Self; 13] = [
        Self::Dense,
        Self::Long,
        Self::MembershipChurn,
        Self::OneUnhealthy,
        Self::SlowNetwork,
        Self::NarrowLink,
        Self::MovingLeaders,
        Self::Failovers,
        Self::Recovery,
        Self::Careless,
        Self::Maintenance,
        Self::Partitions,
        Self::Repairs,
    ];

    /// Returns the command-line option that selects this theme.
    pub(crate) fn option(self) -> &'static str {
        match self {
            Self::Dense => "--dense",
            Self::Long => "--long",
            Self::MembershipChurn => "--restless",
            Self::OneUnhealthy => "--one-sick",
            Self::SlowNetwork => "--slow-network",
            Self::NarrowLink => "--narrow-link",
            Self::MovingLeaders => "--moving-leaders",
            Self::Failovers => "--failovers",
            Self::Recovery => "--recovery",
            Self::Careless => "--careless",
            Self::Maintenance => "--maintenance",
            Self::Partitions => "--partitions",
            Self::Repairs => "--repairs",
        }
    }

    pub(crate) fn random(rng: &mut Rng) -> Self {
        match rng.range(0, 100) {
            0..5 => Self::OneUnhealthy,
            5..7 => Self::SlowNetwork,
            7..9 => Self::NarrowLink,
            9..11 => Self::MovingLeaders,
            11..40 => Self::Long,
            95.. => Self::Failovers,
            _ => Self::Dense,
        }
    }

    /// Whether the only fault is a network that is equally bad for all nodes.
    pub(crate) fn degrades_network(self) -> bool {
        matches!(self, Self::SlowNetwork | Self::NarrowLink)
    }

    /// Whether the theme has its own clients instead of workloads.
    pub(crate) fn has_plain_clients(self) -> bool {
        matches!(self, Self::Maintenance | Self::Partitions)
    }
}

/// How often nodes join and leave the cluster in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MembershipChanges {
    None,
    Some,
    /// Nodes join and leave often, and the run is long enough for replicas to move away and back.
    Many,
}

impl MembershipChanges {
    pub(crate) fn random(rng: &mut Rng, theme: Theme) -> Self {
        match theme {
            Theme::MembershipChurn => Self::Many,
            Theme::Careless | Theme::Repairs => Self::Some,
            Theme::Long if rng.chance_permille(400) => Self::Some,
            // Replicas take longer to move than the rest of a short run takes.
            Theme::Dense if rng.chance_permille(100) => Self::Some,
            Theme::Dense
            | Theme::Long
            | Theme::OneUnhealthy
            | Theme::SlowNetwork
            | Theme::NarrowLink
            | Theme::Maintenance
            | Theme::Partitions
            | Theme::Failovers
            | Theme::Recovery
            | Theme::MovingLeaders => Self::None,
        }
    }

    /// Returns the weight of membership changes relative to other faults.
    fn weight(self) -> u64 {
        match self {
            Self::None => 0,
            Self::Some => 4,
            Self::Many => 12,
        }
    }

    /// Returns the extra duration that a run needs for its membership changes.
    pub(crate) fn extra_duration_ms(self) -> u64 {
        if self == Self::Many { 25_000 } else { 0 }
    }

    /// Picks the maximum pause between faults. It is longer with frequent membership changes, because
    /// replicas need time to move.
    fn pause_ms(self, rng: &mut Rng) -> u64 {
        if self == Self::Many { rng.of([3000, 5000, 7000]) } else { rng.of([300, 1500, 5000]) }
    }
}

/// Chooses faults. Each run has its own weights, so some kinds are frequent in it and others never occur.
pub(crate) struct Nemesis {
    rng: Rng,
    nodes: usize,
    weights: Vec<u64>,
    /// The longest pause until the next fault.
    pause_ms: u64,
    /// The factor by which slow disks and resource shortages outlast other faults.
    duration_factor: u64,
    /// If set, the only machine that faults affect.
    target_host: Option<Host>,
    /// The duration on which the longest faults are based.
    max_duration_ms: u64,
}

const FAULT_KIND_COUNT: usize = 14;
/// The index of membership changes among the kinds of fault.
const MEMBERSHIP_FAULT_INDEX: usize = 10;

impl Nemesis {
    /// Creates a fault generator for `nodes` machines, including the spare ones.
    pub(crate) fn new(mut rng: Rng, nodes: usize, moves: MembershipChanges, theme: Theme) -> Self {
        let mut weights: Vec<u64> = (0..FAULT_KIND_COUNT).map(|_| rng.of([0, 1, 3])).collect();
        if let Some(calm) = weights.last_mut() {
            *calm = 1;
        }
        if let Some(weight) = weights.get_mut(MEMBERSHIP_FAULT_INDEX) {
            *weight = moves.weight();
        }
        let target_host = (theme == Theme::OneUnhealthy).then(|| 1 + rng.index(nodes));
        let pause_ms = if target_host.is_some() { 30_000 } else { moves.pause_ms(&mut rng) };
        // Faults must last long enough to cover the rejoin attempt that a node low on resources makes after
        // 30 s.
        let duration_factor = if target_host.is_some() { 5 } else { rng.of([1, 1, 5]) };
        Self { rng, nodes, weights, pause_ms, duration_factor, target_host, max_duration_ms: 9000 }
    }

    /// Adapts the schedule to a run of a few seconds: faults are shorter and more frequent, and crashes of single
    /// nodes replace the fault-free periods. Most faults still outlast an election timeout.
    pub(crate) fn dense(mut self) -> Self {
        if let [crash, .., calm] = self.weights.as_mut_slice() {
            *crash += std::mem::take(calm);
        }
        Self { pause_ms: self.rng.of([700, 1400, 2400]), duration_factor: 1, max_duration_ms: 4500, ..self }
    }

    /// Returns the extra duration that a run needs if its faults are long-lasting.
    pub(crate) fn extra_duration_ms(&self) -> u64 {
        (self.duration_factor - 1) * 8000
    }

    /// Picks the pause until the next fault, in milliseconds.
    pub(crate) fn pause(&mut self) -> u64 {
        self.rng.range(20, self.pause_ms)
    }

    fn host(&mut self) -> Host {
        1 + self.rng.index(self.nodes)
    }

    fn kind(&mut self) -> usize {
        let total: u64 = self.weights.iter().sum();
        let mut drawn = self.rng.range(0, total);
        for (kind, weight) in self.weights.iter().enumerate() {
            match drawn.checked_sub(*weight) {
                Some(rest) => drawn = rest,
                None => return kind,
            }
        }
        FAULT_KIND_COUNT - 1
    }

    /// Picks the next fault.
    pub(crate) fn next(&mut self) -> Fault {
        if let Some(host) = self.target_host {
            return self.unhealthy_fault(host);
        }
        let host = self.host();
        let long = self.rng.range(100, self.max_duration_ms);
        match self.kind() {
            0 => Fault::Crash { hosts: vec![host], crash: Crash::Process, restart_after_ms: long / 2 },
            1 => Fault::Crash { hosts: vec![host], crash: Crash::Power, restart_after_ms: long / 2 },
            2 => {
                // All machines lose power, or all but one.
                let spared = if self.rng.chance_permille(500) { host } else { 0 };
                let hosts = (1..=self.nodes).filter(|other| *other != spared).collect();
                Fault::Crash { hosts, crash: Crash::Power, restart_after_ms: 200 + long / 4 }
            }
            3 => Fault::PowerLossInWrite { host, calls: self.rng.range(0, 6), restart_after_ms: long / 2 },
            4 => Fault::Stop { host, restart_after_ms: long / 4 },
            5 => Fault::Pause { host, suspended: self.rng.chance_permille(500), duration_ms: long },
            6 => Fault::Cut { links: self.links(host), duration_ms: long + self.rng.range(0, 4000) },
            7 if self.rng.chance_permille(500) => Fault::Reset { host },
            7 => {
                Fault::Slow { links: self.links(host), delay_ms: self.rng.range(20, 900), duration_ms: long }
            }
            8 => self.slow_disk(host),
            9 if self.rng.chance_permille(500) => Fault::BrokenDisk { host, duration_ms: long / 4 },
            9 => Fault::FullDisk { host, duration_ms: long },
            MEMBERSHIP_FAULT_INDEX => match self.rng.range(0, 8) {
                0..3 => Fault::Join,
                3 | 4 => Fault::Duty { host, change: NodeChange::Drain },
                5 => Fault::Duty { host, change: NodeChange::Undrain },
                6 => Fault::Duty { host, change: NodeChange::Replace },
                _ => Fault::Wipe { host, restart_after_ms: long / 4 },
            },
            11 => Fault::TransferLeadership { host },
            12 => {
                // The shortage affects one machine, some of them, or all.
                let others = self.rng.of([0, 0, 300, 1000]);
                let hosts = (1..=self.nodes).filter(|one| *one == host || self.rng.chance_permille(others));
                let hosts = hosts.collect();
                self.resource_shortage(hosts)
            }
            _ => Fault::Quiet { duration_ms: self.rng.range(3000, 9000) },
        }
    }

    /// Picks a fault that makes `host` unhealthy, or a fault-free period.
    fn unhealthy_fault(&mut self, host: Host) -> Fault {
        match self.rng.range(0, 5) {
            0 | 1 => self.slow_disk(host),
            2 | 3 => self.resource_shortage(vec![host]),
            _ => Fault::Quiet { duration_ms: self.rng.range(3000, 9000) },
        }
    }

    fn slow_disk(&mut self, host: Host) -> Fault {
        let duration_ms = self.rng.range(100, self.max_duration_ms) * self.duration_factor;
        Fault::SlowDisk { host, sync_ms: self.rng.range(50, 2500), duration_ms }
    }

    fn resource_shortage(&mut self, hosts: Vec<Host>) -> Fault {
        let of = self.rng.of([Shortage::Memory, Shortage::Disk, Shortage::Disk, Shortage::WholeDisk]);
        Fault::Shortage {
            hosts,
            of,
            duration_ms: self.rng.range(100, self.max_duration_ms) * self.duration_factor,
        }
    }

    /// Picks some or all of a machine's links, in one direction or both.
    fn links(&mut self, host: Host) -> Vec<(Host, Host)> {
        let ways = self.rng.index(3);
        let clients_too = self.rng.chance_permille(250);
        let target_host = self.rng.chance_permille(400).then(|| self.host());
        let others = (1..=self.nodes).chain(clients_too.then_some(CLIENTS));
        let others = others.filter(|other| {
            *other != host
                && target_host.is_none_or(|target_host| target_host == *other || target_host == host)
        });
        others
            .flat_map(|other| match ways {
                0 => vec![(host, other)],
                1 => vec![(other, host)],
                _ => vec![(host, other), (other, host)],
            })
            .collect()
    }
}
