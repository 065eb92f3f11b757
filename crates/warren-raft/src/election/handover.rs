//! Asks the host of a shard's queues to prepare for a planned end of its leadership. Transfers away from an unhealthy
//! or badly connected node do not wait for that.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// How long a host may take to prepare. Its own deadlines must add up to less.
pub const HANDOVER_TIMEOUT: Duration = Duration::from_millis(2500);

/// A request to a host to finish its work and stop serving.
#[derive(Debug)]
pub struct HandoverRequest {
    prepared: oneshot::Sender<Prepared>,
    /// Each host of a joint request holds a strong reference while it may still publish to the others.
    publishing: Option<Arc<()>>,
    publishers: Weak<()>,
}

/// Keeps a prepared host from reopening its shard, until it is dropped.
#[derive(Debug)]
struct Prepared {
    _release: oneshot::Sender<()>,
}

/// Keeps shards closed until it is dropped, including those that had no host yet.
pub(crate) struct Closed {
    _hosts: Vec<Prepared>,
    _slots: Vec<Arc<()>>,
}

impl HandoverRequest {
    /// Reports that this host has no dead letters in flight. Returns whether all hosts that were asked together have
    /// done so.
    pub fn finish_publishing(&mut self) -> bool {
        self.publishing = None;
        self.publishers.strong_count() == 0
    }

    /// Reports that the host has stopped serving, and waits until the transfer has succeeded or failed.
    pub async fn complete(self) {
        let (_release, released) = oneshot::channel();
        drop(self.prepared.send(Prepared { _release }));
        let _dropped = released.await;
    }
}

/// The way to a group's current host, if it has one.
#[derive(Default)]
pub(crate) struct HostSlot {
    host: Mutex<Option<mpsc::Sender<HandoverRequest>>>,
    /// Each handover in progress holds a reference.
    handovers: Arc<()>,
    /// Held for a whole planned transfer, because two at once could produce competing candidates.
    pub(super) transfer_lock: tokio::sync::Mutex<()>,
}

impl HostSlot {
    /// Whether a handover is in progress. A host that started now could publish dead letters, but not settle them.
    pub(crate) fn is_closed(&self) -> bool {
        Arc::strong_count(&self.handovers) > 1
    }

    /// Replaces the previous host.
    pub(crate) fn register(&self) -> mpsc::Receiver<HandoverRequest> {
        let (sender, receiver) = mpsc::channel(1);
        *self.host.lock() = Some(sender);
        receiver
    }

    async fn prepare(&self, publishing: Arc<()>) -> Option<Prepared> {
        let host = self.host.lock().clone()?;
        let (prepared, response) = oneshot::channel();
        let publishers = Arc::downgrade(&publishing);
        host.send(HandoverRequest { prepared, publishers, publishing: Some(publishing) }).await.ok()?;
        response.await.ok()
    }
}

/// Prepares hosts together. The leadership of one that does not respond in time ends as it would in a crash.
pub(crate) async fn prepare(hosts: &[&HostSlot]) -> Closed {
    let _slots = hosts.iter().map(|slot| Arc::clone(&slot.handovers)).collect();
    let publishing = Arc::new(());
    let requests = hosts
        .iter()
        .map(|host| tokio::time::timeout(HANDOVER_TIMEOUT, host.prepare(Arc::clone(&publishing))));
    let responses = join_all(requests);
    drop(publishing);
    Closed { _hosts: responses.await.into_iter().flatten().flatten().collect(), _slots }
}
