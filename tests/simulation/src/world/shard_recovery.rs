//! Runs in which the shard loses two of its three replicas, and an operator recovers it while the clients run.
//!
//! The replicas fail one after the other, so the survivor has every confirmed message, and none may be lost. The old
//! majority then returns, at first reaching only each other.

use warren_broker::admin::ShardInfo;
use warren_types::{Generation, ShardId, Term};

use super::World;
use crate::faults::Fault;
use crate::machine::{Crash, Machine};
use crate::network::Host;

const SHARD: ShardId = ShardId(1);
const ROUNDS: u64 = 2;
/// How long each stage may take.
const STAGE_TIMEOUT_MS: u64 = 120_000;
/// The interval at which the operator repeats the command.
const COMMAND_INTERVAL_MS: u64 = 500;

fn shard_on(machine: &Machine) -> Option<ShardInfo> {
    machine.node()?.admin().shards().into_iter().find(|group| group.shard == Some(SHARD))
}

impl World {
    pub(super) fn recover_shards(&mut self) {
        self.start_clients();
        for generation in 1..=ROUNDS {
            if self.recover_shard(Generation(generation)).is_none() {
                return;
            }
            self.count("ShardRecoveries", 1);
        }
    }

    fn recover_shard(&mut self, generation: Generation) -> Option<()> {
        self.await_stage("the shard is whole", Self::is_whole)?;
        let mut replicas = self.replica_hosts();
        replicas.sort_by_cached_key(|_| self.rng.next());
        let [survivor, first, second] = replicas[..] else {
            self.history.violation(format_args!("recovery: the replicas are {replicas:?}"));
            return None;
        };
        self.lose(first);
        // Only a commit without the first replica proves that the survivor has the earlier entries.
        let lost_at = self.machines.iter().filter_map(shard_on).filter_map(|shard| shard.last_log).max();
        self.await_stage("the survivor has caught up", |world| {
            world.shard_of(survivor).is_some_and(|shard| shard.committed > lost_at)
        })?;
        self.lose(second);

        let operator = self.serving.clone().find(|host| !replicas.contains(host))?;
        let is_recorded =
            |world: &Self| world.shard_of(operator).is_some_and(|shard| shard.members.len() == 1);
        let hosts = Vec::from_iter(self.serving.clone());
        // The steps take a few milliseconds, so this polls at every tick.
        self.until(STAGE_TIMEOUT_MS, |world| {
            if world.trace.now_ms().is_multiple_of(COMMAND_INTERVAL_MS) {
                world.history.record_fault(&hosts);
                world.run_command(operator);
            }
            is_recorded(world)
        });
        if self.rng.chance_permille(600) {
            let (calls, restart_after_ms) = (self.rng.range(1, 12), self.rng.range(100, 2000));
            self.record_and_inject(Fault::PowerLossInWrite { host: survivor, calls, restart_after_ms });
            self.count("InterruptedRecoveries", 1);
        }
        let is_recovered = |shard: ShardInfo| Generation::of(Term(shard.term)) == generation && shard.settled;
        if self.rng.chance_permille(500) {
            self.await_stage("the shard is recovered", |world| {
                world.shard_of(survivor).is_some_and(is_recovered)
            })?;
        }

        let others = hosts.iter().filter(|host| ![first, second].contains(host));
        let links =
            others.flat_map(|other| [(first, *other), (*other, first), (second, *other), (*other, second)]);
        let duration_ms = self.rng.of([1, 1000, 6000]);
        self.record_and_inject(Fault::Cut { links: links.collect(), duration_ms });
        for host in [first, second] {
            self.restart_at.insert(host, self.trace.now_ms() + 1);
        }
        self.await_stage("all replicas are of the new generation", |world| {
            let mut replicas =
                world.machines.iter().filter_map(shard_on).filter(|shard| shard.last_log.is_some());
            world.is_whole() && replicas.all(is_recovered)
        })
    }

    /// Stops a machine until the scenario starts it again.
    fn lose(&mut self, host: Host) {
        self.record_and_inject(Fault::Crash { hosts: vec![host], crash: Crash::Power, restart_after_ms: 1 });
        self.restart_at.remove(&host);
    }

    fn run_command(&self, host: Host) {
        let trace = self.trace.clone();
        let Some(machine) = self.machines.get(host - 1) else { return };
        machine.with_admin(|admin| async move {
            let outcome = async { admin.recover_shard(&admin.plan_shard_recovery(SHARD).await?.0).await };
            let outcome = outcome.await;
            trace.record(format_args!("recovery of the shard: {outcome:?}"));
        });
    }

    fn shard_of(&self, host: Host) -> Option<ShardInfo> {
        shard_on(self.machines.get(host - 1)?)
    }

    /// Whether all nodes are ready, and agree on three settled replicas.
    fn is_whole(&self) -> bool {
        let is_ready = |machine: &Machine| machine.node().is_some_and(|node| node.admin().ready().is_ok());
        let is_settled = |shard: ShardInfo| shard.settled && shard.members.len() == 3;
        self.members().all(|machine| is_ready(machine) && shard_on(machine).is_some_and(is_settled))
            && self.replica_hosts().len() == 3
    }

    fn await_stage(&mut self, stage: &str, is_reached: impl Fn(&Self) -> bool) -> Option<()> {
        let is_reached = self.poll_during_accident(STAGE_TIMEOUT_MS, |world| is_reached(world));
        if !is_reached {
            self.history.violation(format_args!("stuck before this stage: {stage}; {}", self.nodes()));
        }
        is_reached.then_some(())
    }
}
