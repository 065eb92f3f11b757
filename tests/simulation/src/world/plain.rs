//! Runs with plain clients: one theme with planned operations only, and one with partitions that outlast every timeout.

use std::io;

use tokio::sync::oneshot;

use super::{FORMATION_TIMEOUT_MS, World};
use crate::faults::Fault;
use crate::machine::Machine;
use crate::network::Host;
use crate::plain::flow::{self, Path};
use crate::plain::reads;

/// Longer than the time after which a silent node loses its exclusive queues.
const LONG_OUTAGE_MS: u64 = 14_000;
/// Longer than the time after which leadership returns to a restarted node.
const PREFERRED_RETURN_MS: u64 = 13_000;
const FINISH_TIMEOUT_MS: u64 = 60_000;

/// A running client's name and result.
type Running = (String, oneshot::Receiver<io::Result<u64>>);

impl World {
    /// Restarts all nodes but the clients' own, and moves that node's leaders too.
    pub(super) fn maintain_nodes(&mut self) {
        self.await_readiness();
        let mut others = Vec::from_iter(self.serving.clone());
        let home = others.remove(self.rng.index(others.len()));
        let mut running = Vec::new();
        for (path, other) in Path::ALL.into_iter().zip(others.iter().cycle()) {
            let client = flow::run(self.context.clone(), path, (home, *other), self.rng.fork());
            running.push(self.start_plain_client(format!("{path:?} flow"), client));
        }
        for host in others {
            self.wait_between(1000, 2000);
            self.record_and_inject(Fault::TransferLeadership { host: home });
            self.wait_between(1, 1000);
            let restart_after_ms = self.rng.range(100, 2000);
            self.record_and_inject(Fault::Stop { host, restart_after_ms });
            let has_stopped = self.until(FORMATION_TIMEOUT_MS, |world| !world.is_up(host));
            self.count("PlannedStops", has_stopped.into());
            self.await_readiness();
        }
        if self.rng.chance_permille(250) {
            self.until(PREFERRED_RETURN_MS, |_| false);
        }
        self.finish_plain_clients(running);
    }

    /// Isolates or pauses the metadata leader for long, and then random nodes briefly.
    pub(super) fn partition_nodes(&mut self) {
        self.await_readiness();
        let nodes =
            self.machines.iter().find_map(Machine::node).map(|node| node.admin().nodes()).unwrap_or_default();
        let leader = nodes.iter().find(|node| node.metadata_leader).map(|node| node.id);
        let victim =
            self.machines.iter().find(|machine| machine.id() == leader).map_or(1, |machine| machine.host);
        let mut running = Vec::new();
        for host in self.serving.clone() {
            let holder = reads::hold_exclusive_queue(self.context.clone(), host, host == victim);
            running.push(self.start_plain_client(format!("exclusive queue on node {host}"), holder));
            let hosts = [0, 1, 2].map(|step| (host + step) % self.machines.len() + 1);
            let reader = reads::bind_publish_get(self.context.clone(), hosts, self.rng.fork());
            running.push(self.start_plain_client(format!("binding through {hosts:?}"), reader));
        }
        self.wait_between(1000, 2000);
        self.cut_off(victim, LONG_OUTAGE_MS);
        for _ in 0..3 {
            let (host, duration_ms) = (1 + self.rng.index(self.machines.len()), self.rng.range(500, 5000));
            self.cut_off(host, duration_ms);
        }
        self.finish_plain_clients(running);
    }

    fn cut_off(&mut self, host: Host, duration_ms: u64) {
        let others = self.serving.clone().filter(|other| *other != host);
        let fault = if self.rng.chance_permille(400) {
            Fault::Pause { host, suspended: self.rng.chance_permille(500), duration_ms }
        } else {
            Fault::Cut {
                links: others.flat_map(|other| [(host, other), (other, host)]).collect(),
                duration_ms,
            }
        };
        self.record_and_inject(fault);
        self.until(duration_ms, |_| false);
        self.await_readiness();
        self.wait_between(2000, 3000);
    }

    fn wait_between(&mut self, from_ms: u64, to_ms: u64) {
        let duration_ms = self.rng.range(from_ms, to_ms);
        self.until(duration_ms, |_| false);
    }

    fn await_readiness(&mut self) {
        let is_ready = |machine: &Machine| machine.node().is_some_and(|node| node.admin().ready().is_ok());
        if !self.until(FORMATION_TIMEOUT_MS, |world| world.machines.iter().all(is_ready)) {
            self.history.violation(format_args!("stuck: a node is not ready"));
        }
    }

    fn start_plain_client(
        &self,
        name: String,
        client: impl Future<Output = io::Result<u64>> + Send + 'static,
    ) -> Running {
        let (sender, result) = oneshot::channel();
        let (trace, traced) = (self.trace.clone(), name.clone());
        self.clients.spawn(async move {
            let result = client.await;
            trace.record(format_args!("{traced}: {result:?}"));
            drop(sender.send(result));
        });
        (name, result)
    }

    fn finish_plain_clients(&mut self, running: Vec<Running>) {
        self.context.controls.stop.store(true, std::sync::atomic::Ordering::Relaxed);
        self.until(FINISH_TIMEOUT_MS, |_| running.iter().all(|(_, result)| !result.is_empty()));
        for (name, mut result) in running {
            match result.try_recv() {
                Ok(Ok(checks @ 1..)) => self.count("PlainChecks", checks),
                Ok(Err(error)) => self.history.violation(format_args!("plain: {name}: {error}")),
                Ok(Ok(0)) | Err(_) => self.history.violation(format_args!("stuck: {name}")),
            }
        }
    }
}
