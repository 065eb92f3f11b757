//! Draws what a run consists of: its workloads, its class of faults, and whether it starts under an upgrade hold.

use std::collections::BTreeSet;

use crate::faults::Theme;
use crate::rng::Rng;

/// A set of clients with their own checks. All workloads of a run share one cluster and one fault schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Workload {
    /// AMQP 0-9-1 clients of queues with random settings.
    Amqp,
    /// AMQP 1.0 clients of the same queues.
    Amqp10,
    /// MQTT and STOMP clients.
    Mqtt,
    Streams,
    /// AMQP 0-9-1 clients of queues with message groups.
    Groups,
    /// A second cluster that replicates the first one and is promoted, and clients that check the promotions.
    Standby,
    /// AMQP 0-9-1 clients and a careless operator of a queue with a history.
    History,
}

impl Workload {
    pub(crate) const ALL: [Self; 7] =
        [Self::Amqp, Self::Amqp10, Self::Mqtt, Self::Streams, Self::Groups, Self::Standby, Self::History];

    /// Returns the command-line option that selects this workload.
    pub(crate) fn option(self) -> &'static str {
        match self {
            Self::Amqp => "--amqp",
            Self::Amqp10 => "--amqp10",
            Self::Mqtt => "--mqtt",
            Self::Streams => "--streams",
            Self::Groups => "--groups",
            Self::Standby => "--standby",
            Self::History => "--history",
        }
    }
}

/// The parts of a mix that the command line selects. The seed chooses the others.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) theme: Option<Theme>,
    pub(crate) workloads: BTreeSet<Workload>,
    pub(crate) has_hold: bool,
    pub(crate) has_history_policy: bool,
}

impl Selection {
    /// A run with a standby has its own short fault schedule, so it cannot have another theme.
    pub(crate) fn is_valid(&self) -> bool {
        !self.workloads.contains(&Workload::Standby) || self.theme.is_none_or(|theme| theme == Theme::Dense)
    }

    /// Returns the command-line options that repeat this selection.
    pub(crate) fn options(&self) -> impl Iterator<Item = &'static str> {
        let workloads = self.workloads.iter().map(|workload| workload.option());
        let flags =
            [self.has_hold.then_some("--hold"), self.has_history_policy.then_some("--history-policy")];
        self.theme.map(Theme::option).into_iter().chain(workloads).chain(flags.into_iter().flatten())
    }

    pub(crate) fn draw(&self, mut rng: Rng) -> Mix {
        let random_theme = Theme::random(&mut rng);
        let theme = self.theme.unwrap_or(if self.workloads.is_empty() { random_theme } else { Theme::Dense });
        if theme.has_plain_clients() {
            return Mix {
                theme,
                workloads: BTreeSet::new(),
                has_hold: false,
                has_history_policy: false,
                history_seed: 0,
            };
        }
        // A recovery needs the newest log format.
        let has_hold = (rng.chance_permille(250) || self.has_hold) && theme != Theme::Recovery;
        let mut workloads = self.workloads.clone();
        if workloads.is_empty() {
            workloads = match theme {
                Theme::Careless | Theme::Repairs => BTreeSet::from([Workload::Amqp]),
                Theme::Recovery => {
                    BTreeSet::from([if rng.chance_permille(300) { Workload::Amqp10 } else { Workload::Amqp }])
                }
                Theme::Failovers => {
                    let other = rng.of([None, Some(Workload::Amqp10), Some(Workload::Mqtt)]);
                    other.into_iter().chain([Workload::Amqp]).collect()
                }
                _ => random_workloads(theme, &mut rng),
            };
        }
        // These themes need clients that can saturate a link, or that favour one node.
        if theme == Theme::MovingLeaders
            || (theme == Theme::NarrowLink && !workloads.contains(&Workload::Amqp10))
        {
            workloads.insert(Workload::Amqp);
        }
        // These draws come last, so that they do not change the rest of a seed's mix.
        let has_faults = !theme.degrades_network()
            && !matches!(theme, Theme::MovingLeaders | Theme::Failovers | Theme::Recovery);
        if rng.chance_permille(350) && self.workloads.is_empty() && has_faults {
            workloads.insert(Workload::History);
        }
        let has_history_policy = rng.chance_permille(300) || self.has_history_policy;
        // The number of copies can change only in the newest log format.
        let has_hold = has_hold && theme != Theme::Repairs;
        Mix { theme, workloads, has_hold, has_history_policy, history_seed: rng.next() }
    }
}

fn random_workloads(theme: Theme, rng: &mut Rng) -> BTreeSet<Workload> {
    // A run's cost grows with its duration and with its clients.
    let count = if theme == Theme::Dense { rng.of([2, 2, 2, 3, 3, 3, 4, 5]) } else { rng.of([1, 2]) };
    let mut candidates: Vec<_> = Workload::ALL
        .into_iter()
        .filter(|one| !matches!(one, Workload::Standby | Workload::History))
        .collect();
    let mut workloads: BTreeSet<_> =
        (0..count).map(|_| candidates.remove(rng.index(candidates.len()))).collect();
    if theme == Theme::Dense && rng.chance_permille(150) {
        workloads.insert(Workload::Standby);
    }
    workloads
}

/// The composition of a run.
#[derive(Debug)]
pub(crate) struct Mix {
    pub(crate) theme: Theme,
    pub(crate) workloads: BTreeSet<Workload>,
    /// Whether the cluster starts in the previous log format under an upgrade hold, which is released midway.
    pub(crate) has_hold: bool,
    /// Whether a policy enables history for the queues of the other workloads.
    pub(crate) has_history_policy: bool,
    /// The seed of all choices of the history workload and the history policy.
    pub(crate) history_seed: u64,
}

impl Mix {
    pub(crate) fn has(&self, workload: Workload) -> bool {
        self.workloads.contains(&workload)
    }

    pub(crate) fn is_short(&self) -> bool {
        self.theme == Theme::Dense
    }

    /// Whether the run has the queues that the AMQP 0-9-1 and AMQP 1.0 workloads share.
    pub(crate) fn has_shared_queues(&self) -> bool {
        self.has(Workload::Amqp) || self.has(Workload::Amqp10)
    }

    /// Returns a counter for each part of the mix.
    pub(crate) fn counters(&self) -> impl Iterator<Item = (String, u64)> {
        let workloads = self.workloads.iter().map(|workload| format!("With{workload:?}"));
        workloads.chain(self.has_hold.then(|| "WithHold".to_owned())).map(|name| (name, 1))
    }
}
