//! Setup, faults and final checks for the stream protocol clients.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::QueueHost;

use super::World;
use crate::faults::Fault;
use crate::machine::Machine;
use crate::network::Host;
use crate::streams::{Counter, Ledger, Phase, Stream, StreamWorkload};

/// How long each step of the final checks may take.
const PROGRESS_TIMEOUT_MS: u64 = 40_000;
/// The time within which a majority normally replaces an isolated leader.
const ELECTION_MS: u64 = 1500;
/// How often the nodes' roles and files are inspected.
const POLL_INTERVAL_MS: u64 = 200;

/// The stream clients of a run, and the state of the cluster that their checks and counters depend on.
pub(super) struct StreamRun {
    pub(super) workload: StreamWorkload,
    /// The nodes whose links are cut or slow, not counting the healthy nodes at the other end.
    partitioned: BTreeSet<Host>,
    /// The machine that last led each stream.
    leaders: BTreeMap<Stream, Host>,
    /// The segment files that each machine had at the last poll.
    segments: BTreeMap<Host, BTreeSet<String>>,
    /// The machine, shard and generation of each installed snapshot.
    snapshots: BTreeSet<(Host, String, String)>,
}

impl StreamRun {
    pub(super) fn new(workload: StreamWorkload) -> Self {
        let (partitioned, snapshots) = Default::default();
        Self { workload, partitioned, leaders: BTreeMap::new(), segments: BTreeMap::new(), snapshots }
    }

    pub(super) fn record_fault(&mut self, fault: &Fault) {
        let mut ledger = self.workload.ledger();
        if let Fault::Cut { links, .. } | Fault::Slow { links, .. } = fault {
            // A node that is isolated from all others is the only one that is an end of every link.
            let ends: BTreeSet<Host> = links.iter().flat_map(|(from, to)| [*from, *to]).collect();
            let is_common = |host: &&Host| links.iter().all(|(from, to)| from == *host || to == *host);
            let common: BTreeSet<Host> = ends.iter().filter(is_common).copied().collect();
            self.partitioned.extend(if common.is_empty() { ends } else { common });
            self.partitioned.iter().for_each(|host| ledger.record_failure(*host));
            ledger.count(Counter::Partitions, u64::from(matches!(fault, Fault::Cut { .. })));
        } else if let Fault::Pause { host, .. } | Fault::Reset { host } | Fault::Stop { host, .. } = fault {
            ledger.record_failure(*host);
            ledger.count(Counter::Pauses, u64::from(matches!(fault, Fault::Pause { .. })));
        }
    }

    pub(super) fn has_segments(&self) -> bool {
        self.segments.values().any(|files| !files.is_empty())
    }

    pub(super) fn record_crash(&self, host: Host) {
        let mut ledger = self.workload.ledger();
        ledger.record_failure(host);
        ledger.count(Counter::Crashes, 1);
    }

    fn poll_roles(&mut self, machine: &Machine) -> Option<()> {
        let (admin, id) = (machine.node()?.admin(), machine.id()?);
        let (queues, shards) = (admin.queue_specs(None), admin.shards());
        let mut ledger = self.workload.ledger();
        for stream in Stream::ALL {
            let queue = queues.iter().find(|queue| &*queue.name == stream.name())?;
            let shard = shards.iter().find(|shard| shard.shard.map(QueueHost::Shard) == Some(queue.host))?;
            let role = match shard.applied {
                None => Counter::RemoteChunks,
                Some(_) if shard.leader == Some(id) => Counter::LeaderChunks,
                Some(_) => Counter::FollowerChunks,
            };
            let was_leader = ledger.roles.insert((stream, machine.host), role) == Some(Counter::LeaderChunks);
            if role == Counter::LeaderChunks && !was_leader {
                let previous = self.leaders.insert(stream, machine.host);
                ledger.count(
                    Counter::LeaderChanges,
                    u64::from(previous.is_some_and(|host| host != machine.host)),
                );
            }
        }
        Some(())
    }

    fn poll_segments(&mut self, machine: &Machine) {
        let (now, mut ledger) = (machine.segment_files(), self.workload.ledger());
        let before = self.segments.entry(machine.host).or_default();
        for path in now.difference(before) {
            ledger.count(Counter::SegmentsWritten, 1);
            // A path is `SHARD/QUEUE-GENERATION-...`, and only a snapshot raises the generation above 1.
            if let [shard, _, generation, ..] = *Vec::from_iter(path.split(['/', '-']))
                && generation != "1"
                && self.snapshots.insert((machine.host, shard.to_owned(), generation.to_owned()))
            {
                ledger.count(Counter::Snapshots, 1);
            }
        }
        if !now.is_empty() {
            ledger.count(Counter::SegmentsDeleted, before.difference(&now).count() as u64);
        }
        *before = now;
    }
}

impl World {
    pub(super) fn stream_workload(&self) -> Option<StreamWorkload> {
        self.streams.as_ref().map(|run| run.workload.clone())
    }

    pub(super) fn poll_streams(&mut self, now: u64) {
        let Some(run) = self.streams.as_mut().filter(|_| now.is_multiple_of(POLL_INTERVAL_MS)) else {
            return;
        };
        for machine in &self.machines {
            let host = machine.host;
            if machine.node().is_none()
                || self.paused_until.contains_key(&host)
                || run.partitioned.contains(&host)
            {
                run.workload.ledger().record_failure(host);
            }
            run.poll_roles(machine);
            run.poll_segments(machine);
        }
        if self.heal_at.is_none() {
            run.partitioned.clear();
        }
    }

    /// Sometimes injects a fault that the nemesis rarely picks, or never.
    pub(super) fn disturb_streams(&mut self) {
        let Some(workload) = self.stream_workload() else { return };
        match self.rng.range(0, 10) {
            0 => {
                let host = 1 + self.rng.index(self.machines.len());
                self.record_and_inject(Fault::Wipe { host, restart_after_ms: 300 });
            }
            1..4 => self.isolate_leader(&workload),
            4 => self.pause_active_member(&workload),
            _ => {}
        }
    }

    /// Lets a stream's leader append entries that cannot be committed. In a shard with five replicas, one follower
    /// receives them too.
    fn isolate_leader(&mut self, workload: &StreamWorkload) {
        let Some(leader) = self.streams.as_ref().and_then(|run| run.leaders.get(&Stream::Events).copied())
        else {
            return;
        };
        let is_follower = |host: &Host| {
            workload.ledger().roles.get(&(Stream::Events, *host)) == Some(&Counter::FollowerChunks)
        };
        let followers: Vec<Host> = (1..=self.machines.len()).filter(is_follower).collect();
        let minority: Vec<Host> = followers
            .first()
            .filter(|_| followers.len() >= 4)
            .into_iter()
            .chain([&leader])
            .copied()
            .collect();
        let majority = (1..=self.machines.len()).filter(|host| !minority.contains(host));
        let links =
            majority.flat_map(|other| minority.iter().flat_map(move |one| [(*one, other), (other, *one)]));
        let fault = Fault::Cut { links: links.collect(), duration_ms: self.rng.range(2000, 7500) };
        self.await_publish_in_flight();
        self.record_and_inject(fault);
        // Another fault could keep the majority from electing a leader, and the entries would then survive.
        self.until(ELECTION_MS, |_| false);
    }

    /// Pauses the node of the group's active member until another member can have taken over.
    fn pause_active_member(&mut self, workload: &StreamWorkload) {
        let Some(host) = workload.ledger().active_member_host() else { return };
        let duration_ms = self.rng.range(5000, 8000);
        let fault = Fault::Pause { host, suspended: self.rng.chance_permille(500), duration_ms };
        self.record_and_inject(fault);
        self.until(duration_ms - 2500, |_| false);
    }

    /// Checks that all clients have made progress since the last fault, and then lets them finish.
    pub(super) fn check_stream_progress(&mut self, healed_ms: u64) {
        let Some(workload) = self.stream_workload() else { return };
        self.await_streams(&workload, |ledger| ledger.find_stalled(healed_ms));
        workload.ledger().phase = Phase::Finishing;
    }

    /// Waits for the clients, and then reads the final streams from every node.
    pub(super) fn finish_streams(&mut self) {
        let Some(workload) = self.stream_workload() else { return };
        self.await_streams(&workload, Ledger::find_unfinished);
        // The audit also runs after a stall, because it may reveal the cause.
        let running = self.members().filter(|machine| machine.node().is_some());
        let hosts: Vec<Host> = running.map(|machine| machine.host).collect();
        workload.start_audit(&self.clients, &hosts, &mut self.rng);
        if self.await_streams(&workload, Ledger::find_unaudited) {
            workload.ledger().check_outcome();
        }
    }

    /// Waits until `find_problem` finds none, and returns whether that happened in time.
    fn await_streams(
        &mut self,
        workload: &StreamWorkload,
        find_problem: impl Fn(&Ledger) -> Option<String>,
    ) -> bool {
        // After a violation the clients may never finish, and the run has failed anyway.
        let timeout_ms = if self.history.violations().is_empty() { PROGRESS_TIMEOUT_MS } else { 2000 };
        self.until(timeout_ms, |world| {
            world.trace.now_ms().is_multiple_of(50) && find_problem(&workload.ledger()).is_none()
        });
        let problem = find_problem(&workload.ledger());
        if let Some(problem) = problem.as_ref().filter(|_| timeout_ms == PROGRESS_TIMEOUT_MS) {
            self.history.violation(format_args!("stuck: {problem}"));
        }
        problem.is_none()
    }
}
