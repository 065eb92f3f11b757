//! Passes a shard leader's records from the broker to Raft. Records are encoded once, pipelined, and never
//! reordered (see [`Entry`](crate::types::Entry)).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use warren_proto::shard::Record;
use warren_rpc::Peers;
use warren_types::{ShardId, Term};

use crate::NotLeader;
use crate::backup::write_barrier::WriteBarrier;
use crate::group::{Group, Raft};
use crate::storage::log_store::LogStore;
use crate::types::{Data, LeaderTerm, Reply, Types};

/// Maximum number of records queued for Raft. A host has only a few in flight, so reaching this is a bug.
const QUEUE_RECORDS: usize = 1024;
/// Maximum number of bytes in flight. The limit is far above what a host proposes, and only keeps a bug from
/// exhausting memory.
const IN_FLIGHT_BYTES: usize = 256 << 20;

/// Proposes records to a shard for as long as this node remains its leader. Cheap to clone.
#[derive(Clone)]
pub struct Proposer(Arc<Inner>);

struct Inner {
    shard: ShardId,
    term: Term,
    queue: mpsc::Sender<Data>,
    in_flight: Arc<AtomicUsize>,
    has_lease: watch::Receiver<bool>,
    cancel: CancellationToken,
    peers: Peers,
}

impl std::fmt::Debug for Proposer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (shard, term) = (self.0.shard, self.0.term);
        f.debug_struct("Proposer").field("shard", &shard).field("term", &term).finish_non_exhaustive()
    }
}

impl Proposer {
    /// Starts a proposer. It stops when `cancel` is cancelled, and cancels `cancel` itself when a record is
    /// rejected.
    pub(crate) fn start(
        group: &Group,
        pause: &WriteBarrier,
        (shard, term): (ShardId, Term),
        has_lease: watch::Receiver<bool>,
        cancel: CancellationToken,
    ) -> Self {
        let (queue, records) = mpsc::channel(QUEUE_RECORDS);
        let in_flight = Arc::new(AtomicUsize::new(0));
        let (raft, log) = (group.raft.clone(), group.log.clone());
        let gates = (log, pause.clone(), has_lease.clone());
        tokio::spawn(forward(raft, gates, term, records, Arc::clone(&in_flight), cancel.clone()));
        Self(Arc::new(Inner { shard, term, queue, in_flight, has_lease, cancel, peers: group.peers.clone() }))
    }

    /// Proposes a record without waiting for it to commit. Applied records are delivered in the same order
    /// through [`ShardLeadership::applied`](crate::ShardLeadership). An accepted record is either appended to
    /// the log in this term, or leadership is lost.
    ///
    /// # Errors
    /// Returns [`NotLeader`] if leadership has been lost. Exceeding the limit on records or bytes in flight
    /// also ends leadership and returns this error.
    pub fn propose(&self, record: &Record) -> Result<(), NotLeader> {
        self.propose_encoded(record.encode())
    }

    /// Like [`Self::propose`], for a record that is already encoded. An invalid record halts every replica.
    ///
    /// # Errors
    /// Returns [`NotLeader`] in the same cases.
    pub fn propose_encoded(&self, record: Bytes) -> Result<(), NotLeader> {
        let inner = &*self.0;
        let refused = NotLeader(inner.shard);
        if inner.cancel.is_cancelled() {
            return Err(refused);
        }
        if inner.peers.has_clock_jumped_away() {
            // The record was stamped with the wrong time, and may expire messages early.
            inner.cancel.cancel();
            return Err(refused);
        }
        let data = Data::record(record, inner.cancel.clone());
        let bytes = data.len();
        let before = inner.in_flight.fetch_add(bytes, Ordering::Relaxed);
        if before > IN_FLIGHT_BYTES || inner.queue.try_send(data).is_err() {
            tracing::warn!(shard = %inner.shard, in_flight_bytes = before, "too many records in flight; reopening the shard");
            inner.cancel.cancel();
            return Err(refused);
        }
        Ok(())
    }

    /// Whether a majority has acknowledged this leader within its lease. If not, another node may already be
    /// the leader, and the caller must not deliver messages until [`Self::lease_renewed`] returns.
    #[must_use]
    pub fn has_lease(&self) -> bool {
        *self.0.has_lease.borrow()
    }

    /// Waits until the lease is valid. Cancel safe.
    ///
    /// # Errors
    /// Returns [`NotLeader`] if leadership is lost before the lease is renewed.
    pub async fn lease_renewed(&self) -> Result<(), NotLeader> {
        let mut has_lease = self.0.has_lease.clone();
        let renewed = self.0.cancel.run_until_cancelled(wait_for_lease(&mut has_lease)).await;
        if renewed == Some(true) { Ok(()) } else { Err(NotLeader(self.0.shard)) }
    }

    /// Returns the total size in bytes of the records that have been proposed but not applied yet.
    #[must_use]
    pub fn in_flight_bytes(&self) -> usize {
        self.0.in_flight.load(Ordering::Relaxed)
    }
}

/// Waits until the lease is valid. Returns `false` if leadership is lost first.
async fn wait_for_lease(has_lease: &mut watch::Receiver<bool>) -> bool {
    has_lease.wait_for(|valid| *valid).await.is_ok()
}

/// Forwards records to Raft in order until leadership is lost. Dropping the proposer also ends leadership,
/// because it means that the queue host has stopped. The shard is then reopened.
async fn forward(
    raft: Raft,
    (log, pause, mut has_lease): (LogStore, WriteBarrier, watch::Receiver<bool>),
    term: Term,
    mut records: mpsc::Receiver<Data>,
    in_flight: Arc<AtomicUsize>,
    cancel: CancellationToken,
) {
    loop {
        let next = tokio::select! {
            next = records.recv() => next,
            () = cancel.cancelled() => return,
        };
        let Some(data) = next else {
            cancel.cancel();
            return;
        };
        tokio::select! {
            biased;
            ((), ()) = async { tokio::join!(log.wait_for_capacity(), pause.wait()) } => {}
            () = cancel.cancelled() => return,
        }
        // Raft rejects writes without a lease, and one rejected record ends the leadership.
        if !*has_lease.borrow()
            && cancel.run_until_cancelled(wait_for_lease(&mut has_lease)).await != Some(true)
        {
            return;
        }
        let bytes = data.len();
        let (settled, refused) = (Arc::clone(&in_flight), cancel.clone());
        let reply = Reply::new(move |result: openraft::raft::ClientWriteResult<Types>| {
            settled.fetch_sub(bytes, Ordering::Relaxed);
            if result.is_err() {
                // This runs in Raft's own task, so the token is cancelled before Raft processes the next
                // record. That record then becomes a blank entry.
                refused.cancel();
            }
        });
        if raft.write(data).with_leader(LeaderTerm::new(term.0)).responder(reply).await.is_err() {
            cancel.cancel();
            return;
        }
    }
}
