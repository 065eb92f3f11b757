//! Faults and the times at which they happen.

use warren_broker::admin::NodeChange;

use crate::chance::Chance;
use crate::machine::{Death, Short};
use crate::network::{CLIENTS, Host};

/// Something that goes wrong now.
#[derive(Clone, Debug)]
pub(crate) enum Fault {
    /// Processes end and come back after so long.
    Death { hosts: Vec<Host>, death: Death, back_after_ms: u64 },
    /// The power goes in the middle of a write, within so many calls to the disk.
    Doom { host: Host, calls: u64, back_after_ms: u64 },
    /// A node is stopped in order and started again.
    Stop { host: Host, back_after_ms: u64 },
    /// A process stands still. With `suspended` its machine does, and so does its monotonic clock.
    Pause { host: Host, suspended: bool, for_ms: u64 },
    /// Links are cut, each in the direction that is named.
    Cut { links: Vec<(Host, Host)>, for_ms: u64 },
    /// Links are slow.
    Slow { links: Vec<(Host, Host)>, delay_ms: u64, for_ms: u64 },
    /// Connections break.
    Reset { host: Host },
    /// An fsync takes up to so long.
    SlowDisk { host: Host, sync_ms: u64, for_ms: u64 },
    /// Fsyncs fail; the node ends, and comes back when the disk is well.
    BrokenDisk { host: Host, for_ms: u64 },
    /// No new file can be created for a while.
    FullDisk { host: Host, for_ms: u64 },
    /// Others fill the disks or the memory of machines.
    Short { hosts: Vec<Host>, of: Short, for_ms: u64 },
    /// A machine that was not in the cluster comes.
    Join,
    /// An operator changes what a node is there for.
    Duty { host: Host, change: NodeChange },
    /// A node loses its disk, and comes back with an empty one.
    Wipe { host: Host, back_after_ms: u64 },
    /// A node hands its leaderships over, and may get some of them back.
    HandOver { host: Host },
    /// No fault, for long enough that everything sent by clients is recorded.
    Calm { for_ms: u64 },
}

/// What a run is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Theme {
    /// What the seed says.
    #[default]
    Any,
    /// Nodes come and go all the time.
    Restless,
    /// One node of three is short of something, or its disk is slow. Nothing else is wrong, so that publishers
    /// must not wait.
    OneSick,
    /// Every link has a long delay with jitter. No node fails, so every leader must stay and every ack must hold.
    SlowNetwork,
    /// Every link carries 1 Mbit/s, and clients saturate it. No node fails, so every ack must hold, and leaders must
    /// stay in the runs where all links are equally congested.
    NarrowLink,
}

impl Theme {
    /// The option that asks for it.
    pub(crate) fn option(self) -> Option<&'static str> {
        match self {
            Self::Any => None,
            Self::Restless => Some("--restless"),
            Self::OneSick => Some("--one-sick"),
            Self::SlowNetwork => Some("--slow-network"),
            Self::NarrowLink => Some("--narrow-link"),
        }
    }

    /// The theme of a run, if none was asked for.
    pub(crate) fn or_drawn(self, chance: &mut Chance) -> Self {
        if self != Self::Any {
            return self;
        }
        match chance.within(0, 1000) {
            0..100 => Self::OneSick,
            100..130 => Self::SlowNetwork,
            130..160 => Self::NarrowLink,
            _ => Self::Any,
        }
    }

    /// Whether the only fault is a network that is equally bad for all nodes.
    pub(crate) fn degrades_network(self) -> bool {
        matches!(self, Self::SlowNetwork | Self::NarrowLink)
    }
}

/// How often nodes join and leave the cluster in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moves {
    None,
    Some,
    /// Often, in a run that is long enough for replicas to move away and back.
    Many,
}

impl Moves {
    pub(crate) fn draw(chance: &mut Chance, theme: Theme) -> Self {
        match (theme, chance.permille(400)) {
            (Theme::Restless, _) => Self::Many,
            (Theme::Any, true) => Self::Some,
            (Theme::Any, false) | (Theme::OneSick | Theme::SlowNetwork | Theme::NarrowLink, _) => Self::None,
        }
    }

    /// The weight of such moves among the faults.
    fn weight(self) -> u64 {
        match self {
            Self::None => 0,
            Self::Some => 4,
            Self::Many => 12,
        }
    }

    /// The additional time of a run with such moves.
    pub(crate) fn longer_ms(self) -> u64 {
        if self == Self::Many { 25_000 } else { 0 }
    }

    /// The longest pause between faults: replicas need time to move.
    fn pause_ms(self, chance: &mut Chance) -> u64 {
        if self == Self::Many { chance.of([3000, 5000, 7000]) } else { chance.of([300, 1500, 5000]) }
    }
}

/// Chooses faults. A run has its own taste: some kinds come often in it, others never.
pub(crate) struct Nemesis {
    chance: Chance,
    nodes: usize,
    taste: Vec<u64>,
    /// The longest pause until the next fault.
    pause_ms: u64,
    /// How many times longer than other faults illnesses of nodes last.
    lasting: u64,
    /// The only machine to which anything happens.
    only: Option<Host>,
}

const KINDS: usize = 14;
/// Nodes come and go.
const MOVES: usize = 10;

impl Nemesis {
    /// `nodes` are all machines.
    pub(crate) fn new(mut chance: Chance, nodes: usize, moves: Moves, theme: Theme) -> Self {
        let mut taste: Vec<u64> = (0..KINDS).map(|_| chance.of([0, 1, 3])).collect();
        if let Some(calm) = taste.last_mut() {
            *calm = 1;
        }
        if let Some(weight) = taste.get_mut(MOVES) {
            *weight = moves.weight();
        }
        let only = (theme == Theme::OneSick).then(|| 1 + chance.index(nodes));
        let pause_ms = if only.is_some() { 30_000 } else { moves.pause_ms(&mut chance) };
        // After half a minute a full node tries to take part again.
        let lasting = if only.is_some() { 5 } else { chance.of([1, 1, 5]) };
        Self { chance, nodes, taste, pause_ms, lasting, only }
    }

    /// The additional time of a run whose illnesses last.
    pub(crate) fn longer_ms(&self) -> u64 {
        (self.lasting - 1) * 8000
    }

    /// The pause until the next fault.
    pub(crate) fn pause(&mut self) -> u64 {
        self.chance.within(20, self.pause_ms)
    }

    fn host(&mut self) -> Host {
        1 + self.chance.index(self.nodes)
    }

    fn kind(&mut self) -> usize {
        let total: u64 = self.taste.iter().sum();
        let mut drawn = self.chance.within(0, total);
        for (kind, weight) in self.taste.iter().enumerate() {
            match drawn.checked_sub(*weight) {
                Some(rest) => drawn = rest,
                None => return kind,
            }
        }
        KINDS - 1
    }

    /// The next fault.
    pub(crate) fn next(&mut self) -> Fault {
        if let Some(host) = self.only {
            return self.illness(host);
        }
        let host = self.host();
        let long = self.chance.within(100, 9000);
        match self.kind() {
            0 => Fault::Death { hosts: vec![host], death: Death::Process, back_after_ms: long / 2 },
            1 => Fault::Death { hosts: vec![host], death: Death::Power, back_after_ms: long / 2 },
            2 => {
                // All machines lose power, or all but one.
                let spared = if self.chance.permille(500) { host } else { 0 };
                let hosts = (1..=self.nodes).filter(|other| *other != spared).collect();
                Fault::Death { hosts, death: Death::Power, back_after_ms: 200 + long / 4 }
            }
            3 => Fault::Doom { host, calls: self.chance.within(0, 6), back_after_ms: long / 2 },
            4 => Fault::Stop { host, back_after_ms: long / 4 },
            5 => Fault::Pause { host, suspended: self.chance.permille(500), for_ms: long },
            6 => Fault::Cut { links: self.links(host), for_ms: long + self.chance.within(0, 4000) },
            7 if self.chance.permille(500) => Fault::Reset { host },
            7 => Fault::Slow { links: self.links(host), delay_ms: self.chance.within(20, 900), for_ms: long },
            8 => self.slow_disk(host),
            9 if self.chance.permille(500) => Fault::BrokenDisk { host, for_ms: long / 4 },
            9 => Fault::FullDisk { host, for_ms: long },
            MOVES => match self.chance.within(0, 8) {
                0..3 => Fault::Join,
                3 | 4 => Fault::Duty { host, change: NodeChange::Drain },
                5 => Fault::Duty { host, change: NodeChange::Undrain },
                6 => Fault::Duty { host, change: NodeChange::Replace },
                _ => Fault::Wipe { host, back_after_ms: long / 4 },
            },
            11 => Fault::HandOver { host },
            12 => {
                // One machine, some or all.
                let others = self.chance.of([0, 0, 300, 1000]);
                let hosts = (1..=self.nodes).filter(|one| *one == host || self.chance.permille(others));
                let hosts = hosts.collect();
                self.short(hosts)
            }
            _ => Fault::Calm { for_ms: self.chance.within(3000, 9000) },
        }
    }

    /// Something that makes a single machine sick, or nothing for a while.
    fn illness(&mut self, host: Host) -> Fault {
        match self.chance.within(0, 5) {
            0 | 1 => self.slow_disk(host),
            2 | 3 => self.short(vec![host]),
            _ => Fault::Calm { for_ms: self.chance.within(3000, 9000) },
        }
    }

    fn slow_disk(&mut self, host: Host) -> Fault {
        let for_ms = self.chance.within(100, 9000) * self.lasting;
        Fault::SlowDisk { host, sync_ms: self.chance.within(50, 2500), for_ms }
    }

    fn short(&mut self, hosts: Vec<Host>) -> Fault {
        let of = self.chance.of([Short::Memory, Short::Disk, Short::Disk, Short::WholeDisk]);
        Fault::Short { hosts, of, for_ms: self.chance.within(100, 9000) * self.lasting }
    }

    /// Links of a machine: all or some of them, in both directions or one.
    fn links(&mut self, host: Host) -> Vec<(Host, Host)> {
        let ways = self.chance.index(3);
        let clients_too = self.chance.permille(250);
        let only = self.chance.permille(400).then(|| self.host());
        let others = (1..=self.nodes).chain(clients_too.then_some(CLIENTS));
        let others =
            others.filter(|other| *other != host && only.is_none_or(|only| only == *other || only == host));
        others
            .flat_map(|other| match ways {
                0 => vec![(host, other)],
                1 => vec![(other, host)],
                _ => vec![(host, other), (other, host)],
            })
            .collect()
    }
}
