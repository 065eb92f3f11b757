//! The registry of the hosts that run on this node.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use warren_proto::session::{HomeFrame, LeaderFrame};
use warren_queue::{MoveReason, SessionKey};
use warren_types::{NodeId, QueueHost, QueueId, RequestId, Term};

use super::consumer_groups::GroupCoordinator;
use super::inspection::{HostTotals, Inspection};
use super::pacing::Paces;
use super::throughput::Throughput;
use crate::mailbox::Mailbox;
use crate::queues::relocation::Relocation;

/// An input to a host's task.
pub(crate) enum HostInput {
    /// A session has opened a stream. The host sends its frames to `responses`.
    Open { key: SessionKey, responses: ResponseSender },
    /// A frame received from a session.
    Frame(SessionKey, HomeFrame),
    /// The latest term that a home node's replica knew when it sent the request that follows.
    Term { request: (SessionKey, RequestId), node: NodeId, term: Term },
    /// A session's stream has ended.
    Gone(SessionKey),
    /// A node's process has exited. The deliveries held by its sessions are requeued immediately.
    NodeDead(NodeId),
    /// A node refuses connections, but may still be running.
    NodeRefusing(NodeId),
    /// Queues were deleted from the catalogue.
    QueuesDeleted(Arc<[QueueId]>),
    /// An operator's request to browse or remove messages.
    Inspect(Inspection),
    /// A step in a move of transient queues.
    Relocate(Relocation),
}

/// The host's end of a session's stream. Dropping it ends the stream, so a home node also reattaches if the host
/// stops before it has processed [`HostInput::Open`].
pub(crate) struct ResponseSender(pub(crate) Arc<Mailbox<LeaderFrame>>);

impl Drop for ResponseSender {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// A handle to a host that runs on this node.
#[derive(Clone)]
pub(crate) struct HostHandle {
    pub(super) inputs: mpsc::Sender<HostInput>,
    pub(super) term: Term,
    /// A unique number that distinguishes restarts of the host within one term.
    pub(super) number: u64,
    pub(super) stop: CancellationToken,
    /// The host's last reported totals, or `None` once it has stopped.
    pub(super) last_totals: Arc<Mutex<Option<HostTotals>>>,
    /// The groups of single active consumers on the host's streams.
    pub(crate) consumer_groups: Arc<GroupCoordinator>,
    pub(crate) throughput: Arc<Throughput>,
}

impl HostHandle {
    pub(crate) fn inputs(&self) -> &mpsc::Sender<HostInput> {
        &self.inputs
    }
}

/// The hosts that are currently running on this node.
pub(crate) struct Hosts {
    running: RwLock<HashMap<QueueHost, HostHandle>>,
    /// The hosts' tasks, including those of hosts that were removed and are still stopping.
    pub(super) tasks: TaskTracker,
    changed: watch::Sender<u64>,
    next_key: AtomicU64,
    paces: Paces,
    leader_moves: [AtomicU64; MoveReason::ALL.len()],
    /// Counters of hosts that have stopped.
    pub(super) stopped: Mutex<HostTotals>,
}

impl Default for Hosts {
    fn default() -> Self {
        Self {
            running: RwLock::default(),
            tasks: TaskTracker::new(),
            changed: watch::Sender::new(0),
            next_key: AtomicU64::new(0),
            paces: Paces::default(),
            leader_moves: Default::default(),
            stopped: Mutex::default(),
        }
    }
}

impl Hosts {
    pub(crate) fn get(&self, host: QueueHost) -> Option<HostHandle> {
        self.running.read().get(&host).cloned()
    }

    /// Returns the ID and handle of every running host.
    pub(crate) fn entries(&self) -> Vec<(QueueHost, HostHandle)> {
        self.running.read().iter().map(|(host, handle)| (*host, handle.clone())).collect()
    }

    pub(crate) fn all(&self) -> Vec<HostHandle> {
        self.running.read().values().cloned().collect()
    }

    /// Returns the flow control delays that currently apply to this node's publishers.
    pub(crate) fn paces(&self) -> &Paces {
        &self.paces
    }

    /// The number of shards whose leadership this node has moved away for `reason`.
    pub(crate) fn leader_moves(&self, reason: MoveReason) -> &AtomicU64 {
        let [locality, load, idle] = &self.leader_moves;
        match reason {
            MoveReason::Locality => locality,
            MoveReason::Load => load,
            MoveReason::Idle => idle,
        }
    }

    /// Returns a receiver that is notified whenever a host starts or stops on this node.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    pub(crate) fn next_key(&self) -> SessionKey {
        SessionKey(self.next_key.fetch_add(1, Ordering::Relaxed) + 1)
    }

    pub(super) fn insert(&self, host: QueueHost, handle: HostHandle) {
        let before = self.running.write().insert(host, handle);
        if let Some(before) = before {
            before.stop.cancel();
        }
        self.changed.send_modify(|version| *version += 1);
    }

    /// Stops the host if its term is `term` or older.
    pub(crate) fn remove(&self, host: QueueHost, term: Term) {
        self.remove_if(host, |handle| handle.term <= term);
    }

    /// Stops all hosts, and waits until their tasks have ended.
    pub(crate) async fn stop_all(&self) {
        for (host, _) in self.entries() {
            self.remove_if(host, |_| true);
        }
        // A closed tracker still accepts the tasks of later hosts.
        self.tasks.close();
        self.tasks.wait().await;
    }

    pub(super) fn remove_if(&self, host: QueueHost, is_meant: impl Fn(&HostHandle) -> bool) {
        let mut running = self.running.write();
        if running.get(&host).is_some_and(is_meant)
            && let Some(handle) = running.remove(&host)
        {
            handle.stop.cancel();
        }
        drop(running);
        self.changed.send_modify(|version| *version += 1);
    }
}
