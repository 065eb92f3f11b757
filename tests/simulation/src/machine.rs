//! A simulated machine in the cluster. Its disk and data directory persist across process restarts.

pub(crate) mod volume;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use warren_broker::admin::{NodeChange, Operator};
use warren_broker::{BrokerConfig, Checkpoints, MemoryWatermark, Node, SimulatedWorld};
use warren_config::{GatewayConfig, Protocol};
use warren_links::Links;
use warren_store::simulation::LogWriter;
use warren_store::{Store, StoreOptions};
use warren_types::{NodeId, ShardId};

use crate::disk::Disk;
use crate::faults::Theme;
use crate::mix::{Mix, Workload};
use crate::network::{Host, Net, NodeNet, Port};
use crate::rng::Rng;
use crate::runtime::{NodeRuntime, with_clock_skew};
use crate::trace::Trace;

/// The log's default segment size. It is small, so that segments are recycled within a run.
const SEGMENT_BYTES: u64 = 256 << 10;
/// The segment size of a log that overflows during a short outage, so that backlogs move to body files.
pub(crate) const SMALL_SEGMENT_BYTES: u64 = 32 << 10;
/// The idle time after which the log's writer seals its last write, as the real writer does.
const SEAL_MS: u64 = 100;
/// The nodes' free disk space limit. The few MB that the store itself needs are negligible next to it.
const DISK_LIMIT: u64 = 1 << 30;
/// The memory that a node may use.
const MEMORY_LIMIT: u64 = 4 << 30;

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    /// Only the process crashes.
    Process,
    /// The machine loses power, and with it unsynced data.
    Power,
}

/// The resource that a node is low on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Shortage {
    #[default]
    Nothing,
    Memory,
    /// Free disk space is below the node's limit.
    Disk,
    /// The disk is nearly full.
    WholeDisk,
}

/// The configuration of the cluster at the start of a run.
pub(crate) struct Plan {
    pub(crate) nodes: usize,
    pub(crate) shards: u32,
    pub(crate) replication: u32,
    pub(crate) checkpoints: Checkpoints,
    /// The protocols that the nodes serve besides AMQP.
    pub(crate) ports: Vec<(Protocol, Port)>,
}

impl Plan {
    /// Returns the listeners that the workloads need besides AMQP.
    pub(crate) fn ports(mix: &Mix) -> Vec<(Protocol, Port)> {
        let all = [
            (Workload::Mqtt, Protocol::Mqtt, Port::Mqtt),
            (Workload::Mqtt, Protocol::Stomp, Port::Stomp),
            (Workload::Streams, Protocol::Stream, Port::Stream),
        ];
        all.into_iter()
            .filter(|(workload, ..)| {
                mix.has(*workload) || (*workload == Workload::Mqtt && mix.theme == Theme::Partitions)
            })
            .map(|(_, protocol, port)| (protocol, port))
            .collect()
    }

    /// Picks either the default checkpoint settings, or checkpoints so frequent that followers need
    /// snapshots.
    pub(crate) fn checkpoints(rng: &mut Rng) -> Checkpoints {
        if rng.chance_permille(400) {
            return Checkpoints::default();
        }
        // A third of these runs treat their catalogue as large, and write it in pieces.
        let (bytes, large_catalogue_bytes) =
            rng.of([(32 << 10, u64::MAX), (200 << 10, 0), (1 << 20, u64::MAX)]);
        Checkpoints {
            bytes,
            large_catalogue_bytes,
            interval: Duration::from_millis(rng.of([700, 4000, 20_000])),
            keep_log_bytes: rng.of([0, 16 << 10, 128 << 10]),
        }
    }

    /// Picks checkpoint settings that move a stream's chunks to segment files several times in a short run.
    pub(crate) fn frequent_checkpoints(rng: &mut Rng) -> Checkpoints {
        Checkpoints {
            bytes: rng.of([8 << 10, 32 << 10]),
            interval: Duration::from_millis(rng.of([700, 1500])),
            keep_log_bytes: rng.of([0, 0, 16 << 10]),
            ..Checkpoints::default()
        }
    }
}

pub(crate) struct Machine {
    pub(crate) host: Host,
    directory: PathBuf,
    pub(crate) disk: Disk,
    net: Net,
    trace: Trace,
    rng: Rng,
    config: BrokerConfig,
    checkpoints: Checkpoints,
    ports: Vec<(Protocol, Port)>,
    /// The size of the log's segments. The log is limited to four of them.
    pub(crate) segment_bytes: u64,
    /// Whether the node runs shovels.
    pub(crate) runs_links: bool,
    /// The maximum duration of an fsync in milliseconds.
    pub(crate) sync_ms: u64,
    /// Whether the node's memory use is above its limit.
    low_memory: bool,
    /// How far the wall clock is ahead, in seconds.
    pub(crate) clock_skew_s: i64,
    /// The kind of health issue that the current accident may cause on this node.
    pub(crate) expected_issue: Option<&'static str>,
    process: Option<Process>,
    /// Number of processes started so far.
    pub(crate) starts: u64,
}

type StartResult = Arc<Mutex<Option<Result<Node, String>>>>;

struct Process {
    // Fields are dropped in declaration order, so the tasks are dropped before the resources that they use.
    runtime: NodeRuntime,
    started: StartResult,
    node: Option<Node>,
    links: Option<Links>,
    stopped: Option<Arc<Mutex<bool>>>,
    writer: LogWriter,
    store: Store,
    /// When the current write batch will be on disk.
    busy_until: Option<u64>,
    last_write: Option<u64>,
}

/// The result of running a machine for one tick.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    Nothing,
    /// The node exited with this error.
    Fatal(String),
    /// The power failed in the middle of a write.
    PowerLost,
    /// The node has shut down gracefully.
    Stopped,
}

fn address(host: Host) -> String {
    format!("n{host}:25672")
}

impl Machine {
    pub(crate) fn new(
        host: Host,
        directory: PathBuf,
        net: Net,
        trace: Trace,
        mut rng: Rng,
        plan: &Plan,
    ) -> Self {
        let config = BrokerConfig {
            data_dir: directory.clone(),
            node_name: format!("warren-{host}"),
            cluster_advertise: address(host),
            seeds: (1..=plan.nodes).map(address).collect(),
            expect: plan.nodes,
            shards: plan.shards,
            replication_factor: plan.replication,
            // Few simulated publishers are fast enough to trigger the default delay.
            commit_delay_ms: match host % 3 {
                0 => 0,
                1 => 2,
                _ => 50,
            },
            spare_copy_delay_ms: match host % 3 {
                0 => 50,
                1 => 0,
                _ => 1000,
            },
            disk_free_limit_bytes: DISK_LIMIT,
            memory_high_watermark: MemoryWatermark::Bytes(MEMORY_LIMIT),
            guest_loopback_only: false,
            ..BrokerConfig::default()
        };
        let disk = Disk::new(rng.fork());
        Self {
            host,
            directory,
            disk,
            net,
            trace,
            rng,
            config,
            checkpoints: plan.checkpoints,
            ports: plan.ports.clone(),
            segment_bytes: SEGMENT_BYTES,
            runs_links: false,
            sync_ms: 3,
            low_memory: false,
            clock_skew_s: 0,
            expected_issue: None,
            process: None,
            starts: 0,
        }
    }

    /// Makes the machine a member of one of several clusters.
    pub(crate) fn in_cluster(mut self, name: &str, hosts: RangeInclusive<Host>) -> Self {
        self.config.cluster_name = Some(name.to_owned());
        self.config.seeds = hosts.map(address).collect();
        self
    }

    /// Sets the node's zone and repair delay, from its next start.
    pub(crate) fn configure_placement(&mut self, zone: Option<String>, repair_delay_s: u64) {
        (self.config.zone, self.config.repair_delay_s) = (zone, repair_delay_s);
    }

    /// Fills 90% of the disk, which leaves too much free space for an alarm.
    pub(crate) fn crowd_disk(&self) {
        self.disk.set_used_bytes(90 * DISK_LIMIT);
        self.disk.set_free_bytes(10 * DISK_LIMIT);
    }

    /// Starts or ends a shortage of memory or disk space.
    pub(crate) fn set_shortage(&mut self, of: Shortage) {
        self.low_memory = of == Shortage::Memory;
        self.disk.set_free_bytes(match of {
            Shortage::Nothing | Shortage::Memory => u64::MAX,
            Shortage::Disk => DISK_LIMIT / 4 * 3,
            Shortage::WholeDisk => 1 << 20,
        });
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Whether the node is in a graceful shutdown.
    pub(crate) fn is_stopping(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.stopped.is_some())
    }

    pub(crate) fn store(&self) -> Option<&Store> {
        self.process.as_ref().map(|process| &process.store)
    }

    pub(crate) fn node(&self) -> Option<&Node> {
        self.process.as_ref().and_then(|process| process.node.as_ref())
    }

    /// Starts the node's process.
    ///
    /// # Errors
    /// Returns the reason if the process fails to start.
    pub(crate) fn start(&mut self) -> Result<(), String> {
        self.starts += 1;
        let directory = self.directory.join("store");
        std::fs::create_dir_all(&directory).map_err(|error| error.to_string())?;
        let options = StoreOptions {
            log_segment_bytes: self.segment_bytes,
            // The log is small enough that bodies are moved out of it.
            log_bytes: 4 * self.segment_bytes,
            state_memtable_bytes: 4 << 20,
            tail_bytes: 256 << 10,
            unapplied_bytes: 32 << 10,
            index_bytes: 0,
            ..StoreOptions::default()
        };
        let opened = warren_store::simulation::open(&directory, options, self.disk.directory());
        let (store, writer) = opened.map_err(|error| error.to_string())?;
        let runtime = NodeRuntime::new().map_err(|error| error.to_string())?;
        let (node_sender, nodes) = mpsc::channel(256);
        let (client_sender, clients) = mpsc::channel(256);
        self.net.start(self.host, node_sender, client_sender);
        let ports: Vec<_> = self
            .ports
            .iter()
            .map(|(protocol, port)| (*protocol, self.net.listen(self.host, *port)))
            .collect();
        let network = Arc::new(NodeNet { net: self.net.clone(), host: self.host });
        let world = SimulatedWorld { store: store.clone(), network, nodes, checkpoints: self.checkpoints };
        let started = StartResult::default();
        let (slot, config) = (Arc::clone(&started), self.config.clone());
        runtime.spawn(async move {
            let node = Node::start_simulated(config, world).await;
            if let Ok(node) = &node {
                warren_gateway::serve_simulated(&GatewayConfig::default(), node.admission(), clients);
                if !ports.is_empty() {
                    warren_gateway::serve_simulated_protocols(
                        &GatewayConfig::default(),
                        &node.admission(),
                        ports,
                    );
                }
            }
            *slot.lock() = Some(node.map_err(|error| error.to_string()));
        });
        self.process = Some(Process {
            runtime,
            started,
            node: None,
            links: None,
            stopped: None,
            writer,
            store,
            busy_until: None,
            last_write: None,
        });
        Ok(())
    }

    /// Kills the process.
    pub(crate) fn kill(&mut self, crash: Crash) {
        self.net.stop(self.host, crash == Crash::Process);
        match crash {
            Crash::Process => self.disk.process_died(),
            Crash::Power => self.disk.power_cut(),
        }
        self.process = None;
    }

    /// Resumes a machine that was suspended for `after_ms`.
    pub(crate) fn resume(&mut self, after_ms: u64) {
        if let Some(process) = &mut self.process {
            process.runtime.record_suspension(after_ms);
        }
    }

    /// Replaces the disk with an empty one. The process must not be running.
    pub(crate) fn wipe(&mut self) {
        debug_assert!(self.process.is_none(), "a running process would lose its files");
        self.disk.replace();
        drop(std::fs::remove_dir_all(&self.directory));
    }

    /// Asks the cluster, through this node, to drain, undrain, replace or remove a node.
    pub(crate) fn change_node(&self, host: Host, change: NodeChange) {
        let Some((process, node)) =
            self.process.as_ref().and_then(|process| Some((process, process.node.as_ref()?)))
        else {
            return;
        };
        let (admin, trace) = (node.admin(), self.trace.clone());
        process.runtime.spawn(async move {
            let said = admin.change_node(&format!("warren-{host}"), change).await;
            trace.record(format_args!("{change:?} of node {host}: {said:?}"));
        });
    }

    /// Runs an operator's task on this node, if it is up.
    pub(crate) fn with_admin<F>(&self, task: impl FnOnce(Arc<Operator>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        if let (Some(process), Some(node)) = (&self.process, self.node()) {
            process.runtime.spawn(task(node.admin()));
        }
    }

    /// Makes the node transfer its leaderships.
    pub(crate) fn transfer_leadership(&self) {
        let Some((process, node)) =
            self.process.as_ref().and_then(|process| Some((process, process.node.as_ref()?)))
        else {
            return;
        };
        process.runtime.spawn(node.transfer_leadership());
    }

    /// Returns the node's ID, or `None` if the node is down.
    pub(crate) fn id(&self) -> Option<NodeId> {
        self.node()?.admin().nodes().iter().find(|node| node.this).map(|node| node.id)
    }

    /// Whether the node reports this kind of health issue, of itself or of a peer.
    pub(crate) fn reports(&self, kind: &str) -> bool {
        let nodes = self.node().map(|node| node.admin().nodes()).unwrap_or_default();
        nodes.iter().flat_map(|node| &node.troubles).any(|issue| issue.kind == kind)
    }

    /// Returns a health issue of the node that no injected fault explains, if it reports one.
    pub(crate) fn false_diagnosis(&self) -> Option<String> {
        let own = self.node()?.admin().nodes().into_iter().find(|node| node.this)?;
        let impossible = ["reverted_disk", "diverged", "clock_skew"];
        own.troubles
            .into_iter()
            .find(|issue| impossible.contains(&issue.kind) && self.expected_issue != Some(issue.kind))
            .map(|issue| issue.text)
    }

    /// Returns whether, in this node's view, every shard has a leader and is on its target replicas. Returns
    /// `None` if the node is down.
    pub(crate) fn is_settled(&self) -> Option<bool> {
        Some(self.node()?.admin().shards().iter().all(|shard| shard.settled && shard.leader.is_some()))
    }

    /// Starts a graceful shutdown. [`Turn::Stopped`] reports its end.
    pub(crate) fn stop(&mut self) {
        let Some(process) = &mut self.process else { return };
        let Some(node) = process.node.take() else { return };
        let stopped = Arc::new(Mutex::new(false));
        process.stopped = Some(Arc::clone(&stopped));
        let links = process.links.take();
        process.runtime.spawn(async move {
            if let Some(links) = links {
                links.stop().await;
            }
            node.stop().await;
            *stopped.lock() = true;
        });
    }

    /// Runs the process and the disk until they are idle.
    pub(crate) fn turn(&mut self) -> Turn {
        let now = self.trace.now_ms();
        let Some(process) = &mut self.process else { return Turn::Nothing };
        let mut has_work = process.runtime.has_work(now);
        if process.busy_until.is_some_and(|until| until <= now) {
            process.busy_until = None;
            process.last_write = Some(now);
            let writer = &mut process.writer;
            process.runtime.enter(|| writer.finish());
            has_work = true;
        } else if process.last_write.is_some_and(|last| last + SEAL_MS <= now) && process.busy_until.is_none()
        {
            process.last_write = None;
            process.writer.seal();
        }
        if self.disk.has_lost_power() {
            return Turn::PowerLost;
        }
        if !has_work {
            return Turn::Nothing;
        }
        warren_store::simulation::set_memory_used(if self.low_memory { MEMORY_LIMIT + 1 } else { 0 });
        with_clock_skew(self.clock_skew_s, || process.runtime.run_until_idle(now));
        if process.busy_until.is_none() && process.writer.take() {
            process.busy_until = Some(now + self.rng.range(1, self.sync_ms + 1));
        }
        let started = process.started.lock().take();
        match started {
            Some(Ok(node)) => {
                let local =
                    || warren_gateway::simulated_local_clients(&GatewayConfig::default(), node.admission());
                process.links =
                    self.runs_links.then(|| process.runtime.enter(|| Links::start(node.admin(), local())));
                process.node = Some(node);
            }
            Some(Err(reason)) => return Turn::Fatal(format!("does not start: {reason}")),
            None => {}
        }
        if process.stopped.as_ref().is_some_and(|stopped| *stopped.lock()) {
            process.writer.finish();
            while process.writer.take() {
                process.writer.finish();
            }
            process.writer.seal();
            return Turn::Stopped;
        }
        let fatal = process.node.as_ref().and_then(|node| node.fatal().borrow().clone());
        match fatal {
            Some(reason) => Turn::Fatal(reason),
            None => Turn::Nothing,
        }
    }

    /// Returns the streams' segment files, each as `SHARD/NAME`.
    pub(crate) fn segment_files(&self) -> BTreeSet<String> {
        let root = self.directory.join("store/streams");
        let list =
            |path: &PathBuf| std::fs::read_dir(path).into_iter().flatten().flatten().map(|file| file.path());
        let files = list(&root).flat_map(|shard| list(&shard));
        let segments = files.filter(|path| path.extension().is_some_and(|extension| extension == "segment"));
        segments.filter_map(|path| Some(path.strip_prefix(&root).ok()?.display().to_string())).collect()
    }

    /// Returns the last applied log index and the state hash of this machine's replica of a shard.
    pub(crate) fn replica(&self, shard: ShardId) -> Option<(u64, u64)> {
        let replica = self.store()?.replica(shard).ok()?;
        Some((replica.applied().0.0, replica.fingerprint()))
    }
}
