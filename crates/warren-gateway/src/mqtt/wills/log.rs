//! Batched reads and writes of one virtual host's will logs. This covers both this node's own log and the
//! logs of failed nodes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tracing::warn;
use warren_broker::Journals;
use warren_mqtt::stored::names;
use warren_mqtt::stored::will::{StoredWill, end_record, ended_number, lease_expiry};
use warren_types::{AmqpError, Message, QueueId, QueueSpec, ReplyCode, UnixMillis};

use super::reader::{BATCH_MAX, CHECK_INTERVAL, OrphanLogRequest, Reader, Successor, Taken};
use crate::driver::wall_clock;

/// The number of obsolete records above which this node's log is rewritten. One more is allowed for each
/// current will.
const OBSOLETE_MAX: usize = 10_000;
/// How often a node checks whether the holder of a lease on one of its wills has finished.
const LEASE_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
enum OwnLogRequest {
    /// Stores a will, or removes it if the will is `None`.
    Write(u64, Option<Stored>, oneshot::Sender<Result<(), AmqpError>>),
    Ownership(u64, oneshot::Sender<Result<Ownership, AmqpError>>),
}

/// Which node is responsible for a will in this node's log.
#[derive(Clone, Copy, Debug)]
enum Ownership {
    Own,
    /// The will has an unexpired lease, whose holder may still fail to publish it.
    Leased,
    Taken,
}

/// A handle to the tasks that read and write will logs.
#[derive(Debug)]
pub(super) struct WillLogs {
    journals: Journals,
    own: mpsc::Sender<OwnLogRequest>,
    lost: Mutex<HashMap<QueueId, mpsc::Sender<OrphanLogRequest>>>,
}

impl WillLogs {
    pub(super) fn spawn(journals: Journals) -> Self {
        let (own, requests) = mpsc::channel(BATCH_MAX);
        let writer = OwnLog {
            journals: journals.clone(),
            wills: BTreeMap::new(),
            // The logs of earlier periods of service may still exist.
            sequence: (journals.broker().serving_period().number() << 32) + 1,
            records: 0,
            read_from: 0,
        };
        journals.broker().spawn_serving(writer.run(requests));
        Self { journals, own, lost: Mutex::default() }
    }

    pub(super) async fn add(
        &self,
        number: u64,
        record: Message,
        on_taken: oneshot::Sender<()>,
    ) -> Result<(), AmqpError> {
        self.write(number, Some(Stored { record, on_taken: Some(on_taken), leased_until: None })).await
    }

    pub(super) async fn remove(&self, number: u64) {
        let _is_logged = self.write(number, None).await;
    }

    async fn write(&self, number: u64, will: Option<Stored>) -> Result<(), AmqpError> {
        let (reply, replied) = oneshot::channel();
        let _stopping = self.own.send(OwnLogRequest::Write(number, will, reply)).await;
        replied.await.unwrap_or(Ok(()))
    }

    /// Returns true if no other node has published, delayed or cancelled this will. Retries until the log can be
    /// read.
    ///
    /// A lease holder may fail before it publishes the will, so a lease alone does not count. A will without a delay
    /// is always published, and the duplicate is dropped. The holder may cancel a delayed will, so this method waits
    /// until the holder has finished or its lease has expired.
    pub(super) async fn is_own(&self, number: u64, will: &StoredWill) -> bool {
        loop {
            let (reply, replied) = oneshot::channel();
            let _stopping = self.own.send(OwnLogRequest::Ownership(number, reply)).await;
            match replied.await {
                Ok(Ok(Ownership::Leased)) if will.delay_s > 0 => {
                    tokio::time::sleep(LEASE_POLL_INTERVAL).await
                }
                Ok(Ok(Ownership::Own | Ownership::Leased)) => return true,
                Ok(Err(_)) => tokio::time::sleep(Duration::from_secs(1)).await,
                Ok(Ok(Ownership::Taken)) | Err(_) => return false,
            }
        }
    }

    /// Leases a client's wills in a log. If `successor` is `None`, leases a batch of wills of any client.
    pub(super) async fn take(
        &self,
        log: &Arc<QueueSpec>,
        successor: Option<Successor>,
        except: Option<u64>,
    ) -> Result<Taken, AmqpError> {
        let (reply, replied) = oneshot::channel();
        let _deleted = self.reader(log).send(OrphanLogRequest::Take(successor, except, reply)).await;
        replied.await.unwrap_or_else(|_| Ok(Taken::default()))
    }

    /// Marks a leased will as published or cancelled.
    pub(super) async fn end(&self, log: &Arc<QueueSpec>, number: u64) -> Result<(), AmqpError> {
        let (reply, replied) = oneshot::channel();
        let _deleted = self.reader(log).send(OrphanLogRequest::End(number, reply)).await;
        replied.await.unwrap_or(Ok(()))
    }

    fn reader(&self, log: &Arc<QueueSpec>) -> mpsc::Sender<OrphanLogRequest> {
        let mut lost = self.lost.lock();
        lost.retain(|_, requests| !requests.is_closed());
        let spawn = || {
            let (requests, received) = mpsc::channel(BATCH_MAX);
            self.journals.broker().spawn_serving(Reader::new(&self.journals, log).run(received));
            requests
        };
        lost.entry(log.id).or_insert_with(spawn).clone()
    }
}

/// A will in this node's log.
#[derive(Debug)]
struct Stored {
    record: Message,
    on_taken: Option<oneshot::Sender<()>>,
    /// The expiry of the latest lease, if there has been one.
    leased_until: Option<UnixMillis>,
}

impl Stored {
    fn notify_taken(&mut self) {
        if let Some(on_taken) = self.on_taken.take() {
            let _closed = on_taken.send(());
        }
    }
}

/// The state of a will that belongs to one of this node's connections.
enum OwnWillState {
    Stored(Stored),
    /// The will could not be stored, so no other node can publish it.
    Unstored,
    /// Another node has ended the will, or has deleted the log after publishing all of its wills.
    Taken,
}

impl OwnWillState {
    fn mark_taken(&mut self) {
        if let Self::Stored(will) = self {
            will.notify_taken();
            *self = Self::Taken;
        }
    }

    fn mark_leased(&mut self, until: UnixMillis) {
        if let Self::Stored(will) = self {
            will.notify_taken();
            will.leased_until = will.leased_until.max(Some(until));
        }
    }

    fn ownership(&self, now: UnixMillis) -> Ownership {
        match self {
            Self::Stored(will) if will.leased_until.is_some_and(|until| now < until) => Ownership::Leased,
            Self::Stored(_) | Self::Unstored => Ownership::Own,
            Self::Taken => Ownership::Taken,
        }
    }
}

struct OwnLog {
    journals: Journals,
    wills: BTreeMap<u64, OwnWillState>,
    sequence: u64,
    /// The number of records in the log, or 0 if the log does not exist.
    records: usize,
    read_from: u64,
}

impl OwnLog {
    async fn run(mut self, mut requests: mpsc::Receiver<OwnLogRequest>) {
        let (mut batch, mut check_at) = (Vec::new(), Instant::now());
        while !matches!(
            tokio::time::timeout(CHECK_INTERVAL, requests.recv_many(&mut batch, BATCH_MAX)).await,
            Ok(0)
        ) {
            let (mut writes, mut done, mut checks) = (Vec::new(), Vec::new(), Vec::new());
            for request in batch.drain(..) {
                match request {
                    OwnLogRequest::Write(number, record, reply) => {
                        writes.push((number, record));
                        done.push(reply);
                    }
                    OwnLogRequest::Ownership(number, reply) => checks.push((number, reply)),
                }
            }
            if self.records > 0 && self.journals.find(&self.name()).is_err() {
                self.on_deleted();
            }
            let written = self.write(writes).await;
            if let Err(error) = &written {
                warn!(vhost = %self.journals.vhost(), error = error.text, "failed to store wills");
            }
            for reply in done {
                let _gone = reply.send(written.clone());
            }
            let is_due = check_at <= Instant::now() && !self.wills.is_empty();
            if checks.is_empty() && !is_due {
                continue;
            }
            check_at = Instant::now() + CHECK_INTERVAL;
            let read = self.read().await;
            for (number, reply) in checks {
                let ownership =
                    self.wills.get(&number).map_or(Ownership::Own, |will| will.ownership(wall_clock()));
                let _gone = reply.send(read.clone().map(|()| ownership));
            }
        }
    }

    fn name(&self) -> String {
        names::will_log(self.journals.broker().start(), self.sequence)
    }

    fn on_deleted(&mut self) {
        (self.sequence, self.records, self.read_from) = (self.sequence + 1, 0, 0);
        self.wills.values_mut().for_each(OwnWillState::mark_taken);
    }

    /// Reads the log's new records, and marks the wills that other nodes have leased or ended.
    async fn read(&mut self) -> Result<(), AmqpError> {
        if self.records == 0 {
            return Ok(());
        }
        self.journals.refresh().await?;
        match self.journals.records(&self.name(), self.read_from).await {
            Ok((records, next)) => {
                self.read_from = next;
                for (number, until) in records.iter().filter_map(lease_expiry) {
                    self.wills.entry(number).and_modify(|will| will.mark_leased(until));
                }
                for number in records.iter().filter_map(ended_number) {
                    self.wills.entry(number).and_modify(OwnWillState::mark_taken);
                }
            }
            Err(error) if error.code == ReplyCode::NotFound => self.on_deleted(),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn write(&mut self, writes: Vec<(u64, Option<Stored>)>) -> Result<(), AmqpError> {
        let (mut records, mut added) = (Vec::new(), Vec::new());
        for (number, will) in writes {
            if let Some(will) = will {
                records.push(will.record.clone());
                self.wills.insert(number, OwnWillState::Stored(will));
                added.push(number);
            } else if let Some(OwnWillState::Stored(_)) = self.wills.remove(&number) {
                records.push(end_record(number));
            }
        }
        if let Err(error) = self.append(records).await {
            // After a timeout the records may still be stored, so their wills need an end record like any
            // other will.
            for number in added.into_iter().filter(|_| self.records == 0) {
                self.wills.entry(number).and_modify(|will| *will = OwnWillState::Unstored);
            }
            return Err(error);
        }
        if self.records > 2 * self.wills.len() + OBSOLETE_MAX { self.rewrite().await } else { Ok(()) }
    }

    async fn append(&mut self, records: Vec<Message>) -> Result<(), AmqpError> {
        if records.is_empty() {
            return Ok(());
        }
        if self.records == 0 {
            self.journals.create_queue(&self.name(), &[]).await?;
        }
        self.records += records.len();
        self.journals.append(&self.name(), records).await.map(drop)
    }

    /// Moves the current wills to a new log.
    async fn rewrite(&mut self) -> Result<(), AmqpError> {
        self.read().await?;
        // A lease holder appends its end record to the old log.
        let now = wall_clock();
        if self.wills.values().any(|will| matches!(will.ownership(now), Ownership::Leased)) {
            return Ok(());
        }
        let old = self.journals.find(&self.name())?;
        let next = names::will_log(self.journals.broker().start(), self.sequence + 1);
        self.journals.create_queue(&next, &[]).await?;
        let stored = self.wills.values().filter_map(|will| {
            if let OwnWillState::Stored(will) = will { Some(will.record.clone()) } else { None }
        });
        let stored: Vec<Message> = stored.collect();
        // At least 1, since the log exists.
        (self.sequence, self.records, self.read_from) = (self.sequence + 1, 1, 0);
        for batch in stored.chunks(BATCH_MAX) {
            self.append(batch.to_vec()).await?;
        }
        self.journals.delete(&old).await
    }
}
