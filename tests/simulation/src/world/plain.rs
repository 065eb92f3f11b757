//! Runs with plain clients: one theme with planned operations only, and one with partitions that outlast every timeout.

use std::io;
use std::sync::Arc;

use tokio::sync::oneshot;
use warren_broker::admin::NodeChange;

use super::{FORMATION_TIMEOUT_MS, World};
use crate::clients::ClientContext;
use crate::faults::Fault;
use crate::machine::Machine;
use crate::network::Host;
use crate::plain::flow::{self, Path, Promise};
use crate::plain::{reads, shortcuts};
use crate::protocols::device;

/// Longer than the time after which a silent node loses its exclusive queues, and than the longest timeout, of 30 s.
const LONG_OUTAGES_MS: [u64; 3] = [16_000, 16_000, 36_000];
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
        let paths = Path::REPLICATED.into_iter().chain(Path::TRANSIENT);
        let mut running = self.start_flows(&self.context.clone(), paths, Promise::Exact, home, &others);
        running.extend(others.first().map(|other| self.start_poller((home, *other), Promise::Exact)));
        for host in others {
            self.wait_between(1000, 2000);
            if self.rng.chance_permille(500) {
                let drain =
                    if self.rng.chance_permille(500) { NodeChange::Drain } else { NodeChange::Maintenance };
                for change in [drain, NodeChange::Undrain] {
                    self.machines.iter().take(1).for_each(|machine| machine.change_node(host, change));
                    self.wait_between(1000, 2000);
                }
                self.count("PlannedDrains", 1);
            }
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
        self.finish_plain_clients(&self.context.clone(), running);
    }

    /// Isolates or pauses the metadata leader for long, and then random nodes briefly. Last, a firewall refuses a node's connections.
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
            running.push(self.start_poller((host, host % self.machines.len() + 1), Promise::NoLoss));
        }
        // These clients must not notice the long outage, and leave before their own nodes have faults.
        let context = ClientContext { controls: Arc::default(), ..self.context.clone() };
        let home = victim % self.machines.len() + 1;
        let mut bystanders = self.start_flows(&context, Path::REPLICATED, Promise::NoLoss, home, &[home]);
        let consumer = reads::hold_expiring_queue(context.clone(), (home, victim));
        bystanders.push(self.start_plain_client("expiring queue".to_owned(), consumer));
        for host in self.serving.clone().filter(|host| *host != victim) {
            bystanders.push(self.start_plain_client(
                format!("will on node {host}"),
                device::keep_will(context.clone(), host),
            ));
        }
        self.wait_between(1500, 2500);
        let outage_ms = self.rng.of(LONG_OUTAGES_MS);
        let assignment = self.shovel_assignment(home);
        self.cut_off(victim, outage_ms);
        if leader.is_some_and(|leader| !assignment.contains(&format!("{:x}", leader.0)))
            && assignment != self.shovel_assignment(home)
        {
            self.history.violation(format_args!("plain: the shovel of a healthy node has moved"));
        }
        self.finish_plain_clients(&context, bystanders);
        for _ in 0..3 {
            let (host, duration_ms) = (1 + self.rng.index(self.machines.len()), self.rng.range(500, 5000));
            self.cut_off(host, duration_ms);
        }
        // This outlasts the catalogue lease, but not the time for which a node keeps its exclusive queues.
        let (host, duration_ms) = (1 + self.rng.index(self.machines.len()), self.rng.range(3000, 6000));
        self.endure(Fault::Reject { links: self.links_of(host), duration_ms }, duration_ms);
        self.count("RefusingPartitions", 1);
        self.finish_plain_clients(&self.context.clone(), running);
    }

    fn start_flows(
        &mut self,
        context: &ClientContext,
        paths: impl IntoIterator<Item = Path>,
        promise: Promise,
        home: Host,
        others: &[Host],
    ) -> Vec<Running> {
        self.machines.iter().take(1).for_each(|machine| machine.with_admin(flow::define_shovel));
        let start = |(path, other): (Path, &Host)| {
            let client = flow::run(context.clone(), (path, promise), (home, *other), self.rng.fork());
            self.start_plain_client(format!("{path:?} flow"), client)
        };
        let mut running = Vec::from_iter(paths.into_iter().zip(others.iter().cycle()).map(start));
        running.push(
            self.start_plain_client("fanout".to_owned(), shortcuts::fan_out(context.clone(), home, promise)),
        );
        running
    }

    fn start_poller(&mut self, hosts: (Host, Host), promise: Promise) -> Running {
        let poller = shortcuts::count_and_poll(self.context.clone(), hosts, promise, self.rng.fork());
        self.start_plain_client(format!("poller through {hosts:?}"), poller)
    }

    /// Returns the record that assigns the shovel to a node, as `host` knows it.
    fn shovel_assignment(&self, host: Host) -> String {
        let parameters =
            self.machines.get(host - 1).and_then(Machine::node).map(|node| node.admin().parameters());
        parameters
            .into_iter()
            .flatten()
            .filter(|one| one.name.starts_with("internal_link_node_"))
            .map(|one| one.value)
            .collect()
    }

    fn cut_off(&mut self, host: Host, duration_ms: u64) {
        let fault = if self.rng.chance_permille(400) {
            Fault::Pause { host, suspended: self.rng.chance_permille(500), duration_ms }
        } else {
            Fault::Cut { links: self.links_of(host), duration_ms }
        };
        self.endure(fault, duration_ms);
    }

    fn links_of(&self, host: Host) -> Vec<(Host, Host)> {
        let others = self.serving.clone().filter(|other| *other != host);
        others.flat_map(|other| [(host, other), (other, host)]).collect()
    }

    fn endure(&mut self, fault: Fault, duration_ms: u64) {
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

    fn finish_plain_clients(&mut self, context: &ClientContext, running: Vec<Running>) {
        context.controls.stop.store(true, std::sync::atomic::Ordering::Relaxed);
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
