//! Reads and leases the wills in a log or a timer, which other nodes may be processing at the same time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use warren_broker::Journals;
use warren_mqtt::stored::will::{StoredWill, WillLog, end_record, lease_record};
use warren_types::{AmqpError, Message, QueueSpec, ReplyCode};

use crate::driver::wall_clock;

/// Maximum number of queued requests, and of requests per batch.
pub(super) const BATCH_MAX: usize = 256;
/// How often a node checks whether other nodes have taken over its wills, and whether a log still exists.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A new connection that resolves the wills of its client's earlier connections.
#[derive(Clone, Debug)]
pub(in crate::mqtt) struct Successor {
    pub(in crate::mqtt) client_id: Arc<str>,
    /// The number of the connection's own will in this node's log.
    pub(in crate::mqtt) own_will: Option<u64>,
    /// Set when the connection is refused, for example because a newer one has replaced it.
    pub(in crate::mqtt) is_aborted: Arc<AtomicBool>,
}

impl Successor {
    /// Fails if the connection was refused. The wills that it finds may then belong to a newer connection.
    pub(super) fn check_not_aborted(&self) -> Result<(), AmqpError> {
        if self.is_aborted.load(Ordering::Relaxed) {
            return Err(AmqpError::new(
                ReplyCode::InternalError,
                "the connection was closed before its CONNACK",
            ));
        }
        Ok(())
    }
}

#[derive(Debug)]
pub(super) enum OrphanLogRequest {
    /// Leases the wills of the successor's client, or a batch of wills of any client if none is given. The
    /// will with the given number is skipped.
    Take(Option<Successor>, Option<u64>, oneshot::Sender<Result<Taken, AmqpError>>),
    End(u64, oneshot::Sender<Result<(), AmqpError>>),
}

/// The wills that the caller has leased. The caller must mark each as published or cancelled.
#[derive(Debug, Default)]
pub(super) struct Taken {
    pub(super) wills: Vec<(u64, StoredWill)>,
    /// Whether wills remain, for example because another node has leased them.
    pub(super) has_more: bool,
}

/// A reader for a queue of will records, which other nodes may be processing concurrently.
pub(super) struct Reader {
    journals: Journals,
    queue: Arc<QueueSpec>,
    pub(super) state: WillLog,
    read_from: u64,
}

impl Reader {
    pub(super) fn new(journals: &Journals, queue: &Arc<QueueSpec>) -> Self {
        Self { journals: journals.clone(), queue: Arc::clone(queue), state: WillLog::default(), read_from: 0 }
    }

    /// Whether the queue still exists. A new queue with the same name does not count.
    pub(super) fn exists(&self) -> bool {
        self.journals.find(&self.queue.name).is_ok_and(|queue| queue.id == self.queue.id)
    }

    /// Appends records, then reads the queue to the end. A deleted queue is treated as empty.
    pub(super) async fn sync(&mut self, records: Vec<Message>) -> Result<(), AmqpError> {
        let synced = async {
            if !records.is_empty() && self.exists() {
                self.journals.append(&self.queue.name, records).await?;
            }
            self.journals.records(&self.queue.name, self.read_from).await
        };
        match synced.await {
            _ if !self.exists() => self.state = WillLog::default(),
            Ok((records, next)) => {
                records.iter().for_each(|record| self.state.apply(record));
                self.read_from = next;
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Requests leases on these wills. Returns the token that identifies the holder of the leases that were
    /// granted.
    pub(super) async fn lease(&mut self, numbers: &[u64]) -> Result<u64, AmqpError> {
        let token =
            getrandom::u64().map_err(|error| AmqpError::new(ReplyCode::InternalError, error.to_string()))?;
        if !numbers.is_empty() {
            self.sync(numbers.iter().map(|number| lease_record(*number, token, wall_clock())).collect())
                .await?;
        }
        Ok(token)
    }

    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<OrphanLogRequest>) {
        let mut batch = Vec::new();
        while self.exists() {
            match tokio::time::timeout(CHECK_INTERVAL, requests.recv_many(&mut batch, BATCH_MAX)).await {
                Ok(0) => return,
                Ok(_) => self.process(std::mem::take(&mut batch)).await,
                Err(_idle) => {}
            }
        }
    }

    async fn process(&mut self, batch: Vec<OrphanLogRequest>) {
        let (mut records, mut ends, mut takes) = (Vec::new(), Vec::new(), Vec::new());
        for request in batch {
            match request {
                OrphanLogRequest::Take(successor, except, reply) => {
                    takes.push((successor, except, reply, Vec::new()))
                }
                OrphanLogRequest::End(number, reply) => {
                    records.push(end_record(number));
                    ends.push(reply);
                }
            }
        }
        let synced = self.sync(records).await;
        ends.into_iter().for_each(|reply| drop(reply.send(synced.clone())));
        let (now, mut wanted) = (wall_clock(), std::collections::BTreeSet::new());
        for (successor, except, reply, numbers) in &mut takes {
            // The read may have been slow. A lease for a caller that has failed since then would only disconnect
            // the will's client and block other callers.
            if reply.is_closed() || successor.as_ref().is_some_and(|new| new.check_not_aborted().is_err()) {
                continue;
            }
            let is_free = |number: &u64| {
                Some(*number) != *except && !self.state.is_leased(*number, now) && wanted.insert(*number)
            };
            *numbers = match successor {
                Some(new) => self.state.numbers_of(&new.client_id).iter().copied().filter(is_free).collect(),
                None => self.state.numbers().filter(is_free).take(BATCH_MAX).collect(),
            };
        }
        let token = match synced {
            Ok(()) => self.lease(&Vec::from_iter(wanted)).await,
            Err(error) => Err(error),
        };
        for (successor, except, reply, numbers) in takes {
            let _gone = reply.send(token.clone().map(|token| {
                let held = numbers.into_iter().filter(|number| self.state.is_held_by(*number, token));
                let wills: Vec<_> =
                    held.filter_map(|number| Some((number, self.state.get(number)?.clone()))).collect();
                let total = successor.map_or_else(
                    || self.state.numbers().count(),
                    |new| {
                        self.state
                            .numbers_of(&new.client_id)
                            .iter()
                            .filter(|number| Some(**number) != except)
                            .count()
                    },
                );
                Taken { has_more: total > wills.len(), wills }
            }));
        }
    }
}
