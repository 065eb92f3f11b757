//! Reads and writes the will logs of one virtual host, in batches: this node's own, and those of lost nodes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tracing::warn;
use warren_broker::Journals;
use warren_mqtt::stored::names;
use warren_mqtt::stored::will::{StoredWill, WillLog, end_record, lease_record, taken_number};
use warren_types::{AmqpError, Message, QueueId, QueueSpec, ReplyCode};

use crate::driver::wall_clock;

/// Requests that may wait, and that are carried out together.
const BATCH_MAX: usize = 256;
/// Obsolete records, besides one for each current will, at which the own log is rewritten.
const OBSOLETE_MAX: usize = 10_000;
/// How long the own log's writer may be idle before it checks that the log still exists.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
enum OwnRequest {
    /// Stores a will's record, or ends the will.
    Write(u64, Option<Message>, oneshot::Sender<()>),
    IsOwn(u64, oneshot::Sender<Result<bool, AmqpError>>),
}

#[derive(Debug)]
enum LostRequest {
    /// Leases the wills of one client, or some of any client.
    Take(Option<String>, oneshot::Sender<Result<Taken, AmqpError>>),
    End(u64, oneshot::Sender<Result<(), AmqpError>>),
}

/// Wills that the caller has leased, and must end.
#[derive(Debug, Default)]
pub(super) struct Taken {
    pub(super) wills: Vec<(u64, StoredWill)>,
    /// Whether wills remain, for example because another node has leased them.
    pub(super) has_more: bool,
}

/// The handle of the tasks that access will logs.
#[derive(Debug)]
pub(super) struct WillLogs {
    journals: Journals,
    own: mpsc::Sender<OwnRequest>,
    lost: Mutex<HashMap<QueueId, mpsc::Sender<LostRequest>>>,
}

impl WillLogs {
    pub(super) fn spawn(journals: Journals) -> Self {
        let (own, requests) = mpsc::channel(BATCH_MAX);
        let writer = OwnLog {
            journals: journals.clone(),
            wills: BTreeMap::new(),
            sequence: 1,
            records: 0,
            read_from: 0,
        };
        tokio::spawn(writer.run(requests));
        Self { journals, own, lost: Mutex::default() }
    }

    pub(super) async fn add(&self, number: u64, record: Message) {
        self.write(number, Some(record)).await;
    }

    pub(super) async fn remove(&self, number: u64) {
        self.write(number, None).await;
    }

    async fn write(&self, number: u64, record: Option<Message>) {
        let (reply, replied) = oneshot::channel();
        let _stopping = (self.own.send(OwnRequest::Write(number, record, reply)).await, replied.await);
    }

    /// Whether no other node has taken this will. Waits for as long as the log cannot be read.
    pub(super) async fn is_own(&self, number: u64) -> bool {
        loop {
            let (reply, replied) = oneshot::channel();
            let _stopping = self.own.send(OwnRequest::IsOwn(number, reply)).await;
            match replied.await {
                Ok(Ok(is_own)) => return is_own,
                Ok(Err(_)) => tokio::time::sleep(Duration::from_secs(1)).await,
                Err(_) => return false,
            }
        }
    }

    /// Leases a client's wills in another node's log, or with `None` a batch of any client's.
    pub(super) async fn take(
        &self,
        log: &Arc<QueueSpec>,
        client_id: Option<String>,
    ) -> Result<Taken, AmqpError> {
        let (reply, replied) = oneshot::channel();
        let _deleted = self.reader(log).send(LostRequest::Take(client_id, reply)).await;
        replied.await.unwrap_or_else(|_| Ok(Taken::default()))
    }

    /// Marks a leased will as published or cancelled.
    pub(super) async fn end(&self, log: &Arc<QueueSpec>, number: u64) -> Result<(), AmqpError> {
        let (reply, replied) = oneshot::channel();
        let _deleted = self.reader(log).send(LostRequest::End(number, reply)).await;
        replied.await.unwrap_or(Ok(()))
    }

    fn reader(&self, log: &Arc<QueueSpec>) -> mpsc::Sender<LostRequest> {
        let mut lost = self.lost.lock();
        lost.retain(|_, requests| !requests.is_closed());
        let spawn = || {
            let (requests, received) = mpsc::channel(BATCH_MAX);
            tokio::spawn(Reader::new(&self.journals, log).run(received));
            requests
        };
        lost.entry(log.id).or_insert_with(spawn).clone()
    }
}

/// What has become of a will of this node.
enum Own {
    Stored(Message),
    /// It could not be stored, so no other node can publish it.
    Unstored,
    /// Another node has taken it.
    Taken,
    /// The log was deleted: by a node that took this one for lost and published the will, or by an operator.
    Orphaned(Message),
}

struct OwnLog {
    journals: Journals,
    wills: BTreeMap<u64, Own>,
    sequence: u64,
    /// The number of records in the log; 0 while it does not exist.
    records: usize,
    read_from: u64,
}

impl OwnLog {
    async fn run(mut self, mut requests: mpsc::Receiver<OwnRequest>) {
        let (mut batch, mut check_at) = (Vec::new(), tokio::time::Instant::now());
        while !matches!(
            tokio::time::timeout(CHECK_INTERVAL, requests.recv_many(&mut batch, BATCH_MAX)).await,
            Ok(0)
        ) {
            let (mut writes, mut done, mut checks) = (Vec::new(), Vec::new(), Vec::new());
            for request in batch.drain(..) {
                match request {
                    OwnRequest::Write(number, record, reply) => {
                        writes.push((number, record));
                        done.push(reply);
                    }
                    OwnRequest::IsOwn(number, reply) => checks.push((number, reply)),
                }
            }
            if check_at <= tokio::time::Instant::now() {
                check_at = tokio::time::Instant::now() + CHECK_INTERVAL;
                // A will that is still orphaned belongs to a client that has stayed connected.
                writes.splice(
                    0..0,
                    self.wills.iter().filter_map(|(number, will)| match will {
                        Own::Orphaned(record) => Some((*number, Some(record.clone()))),
                        _ => None,
                    }),
                );
            }
            if self.records > 0 && self.journals.find(&self.name()).is_err() {
                self.orphan();
                check_at = tokio::time::Instant::now() + CHECK_INTERVAL;
            }
            if let Err(error) = self.write(writes).await {
                warn!(vhost = %self.journals.vhost(), error = error.text, "failed to store wills; they are lost if this node dies");
            }
            for reply in done {
                let _gone = reply.send(());
            }
            let read = if checks.is_empty() { Ok(()) } else { self.read().await };
            for (number, reply) in checks {
                let is_own = !matches!(self.wills.get(&number), Some(Own::Taken | Own::Orphaned(_)));
                let _gone = reply.send(read.clone().map(|()| is_own));
            }
        }
    }

    fn name(&self) -> String {
        names::will_log(self.journals.broker().start(), self.sequence)
    }

    fn orphan(&mut self) {
        (self.sequence, self.records, self.read_from) = (self.sequence + 1, 0, 0);
        for will in self.wills.values_mut() {
            if let Own::Stored(record) = will {
                *will = Own::Orphaned(std::mem::take(record));
            }
        }
    }

    /// Finds the wills that other nodes have taken.
    async fn read(&mut self) -> Result<(), AmqpError> {
        if self.records == 0 {
            return Ok(());
        }
        self.journals.refresh().await?;
        match self.journals.records(&self.name(), self.read_from).await {
            Ok((records, next)) => {
                self.read_from = next;
                for number in records.iter().filter_map(taken_number) {
                    self.wills.entry(number).and_modify(|will| *will = Own::Taken);
                }
            }
            Err(error) if error.code == ReplyCode::NotFound => self.orphan(),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn write(&mut self, writes: Vec<(u64, Option<Message>)>) -> Result<(), AmqpError> {
        let (mut records, mut added) = (Vec::new(), Vec::new());
        for (number, record) in writes {
            if let Some(record) = record {
                self.wills.insert(number, Own::Stored(record.clone()));
                records.push(record);
                added.push(number);
            } else if let Some(Own::Stored(_)) = self.wills.remove(&number) {
                records.push(end_record(number));
            }
        }
        if let Err(error) = self.append(records).await {
            // After a timeout the records may still arrive, so their wills must be ended like any other.
            for number in added.into_iter().filter(|_| self.records == 0) {
                self.wills.entry(number).and_modify(|will| *will = Own::Unstored);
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
        let old = self.journals.find(&self.name())?;
        let next = names::will_log(self.journals.broker().start(), self.sequence + 1);
        self.journals.create_queue(&next, &[]).await?;
        let stored = self
            .wills
            .values()
            .filter_map(|will| if let Own::Stored(record) = will { Some(record.clone()) } else { None });
        let stored: Vec<Message> = stored.collect();
        // At least 1, since the log exists.
        (self.sequence, self.records, self.read_from) = (self.sequence + 1, 1, 0);
        for batch in stored.chunks(BATCH_MAX) {
            self.append(batch.to_vec()).await?;
        }
        self.journals.delete(&old).await
    }
}

/// A queue of will records that another node may be working on too.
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

    /// False once the queue has been deleted, even if another one has its name.
    pub(super) fn exists(&self) -> bool {
        self.journals.find(&self.queue.name).is_ok_and(|queue| queue.id == self.queue.id)
    }

    /// Appends records, then reads to the end. A deleted queue has no wills.
    async fn sync(&mut self, records: Vec<Message>) -> Result<(), AmqpError> {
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

    /// Asks for the leases on these wills, and returns the token that holds those that were granted.
    pub(super) async fn lease(&mut self, numbers: &[u64]) -> Result<u64, AmqpError> {
        let token =
            getrandom::u64().map_err(|error| AmqpError::new(ReplyCode::InternalError, error.to_string()))?;
        if !numbers.is_empty() {
            self.sync(numbers.iter().map(|number| lease_record(*number, token, wall_clock())).collect())
                .await?;
        }
        Ok(token)
    }

    async fn run(mut self, mut requests: mpsc::Receiver<LostRequest>) {
        let mut batch = Vec::new();
        while self.exists() {
            match tokio::time::timeout(CHECK_INTERVAL, requests.recv_many(&mut batch, BATCH_MAX)).await {
                Ok(0) => return,
                Ok(_) => self.carry_out(std::mem::take(&mut batch)).await,
                Err(_idle) => {}
            }
        }
    }

    async fn carry_out(&mut self, batch: Vec<LostRequest>) {
        let (mut records, mut ends, mut takes) = (Vec::new(), Vec::new(), Vec::new());
        for request in batch {
            match request {
                LostRequest::Take(client_id, reply) => takes.push((client_id, reply, Vec::new())),
                LostRequest::End(number, reply) => {
                    records.push(end_record(number));
                    ends.push(reply);
                }
            }
        }
        let synced = self.sync(records).await;
        ends.into_iter().for_each(|reply| drop(reply.send(synced.clone())));
        let (now, mut wanted) = (wall_clock(), std::collections::BTreeSet::new());
        for (client_id, _, numbers) in &mut takes {
            let is_free = |number: &u64| !self.state.is_leased(*number, now) && wanted.insert(*number);
            *numbers = match client_id {
                Some(client_id) => self.state.numbers_of(client_id).iter().copied().filter(is_free).collect(),
                None => self.state.numbers().filter(is_free).take(BATCH_MAX).collect(),
            };
        }
        let token = match synced {
            Ok(()) => self.lease(&Vec::from_iter(wanted)).await,
            Err(error) => Err(error),
        };
        for (client_id, reply, numbers) in takes {
            let _gone = reply.send(token.clone().map(|token| {
                let held = numbers.into_iter().filter(|number| self.state.is_held_by(*number, token));
                let wills: Vec<_> =
                    held.filter_map(|number| Some((number, self.state.get(number)?.clone()))).collect();
                let total = client_id
                    .map_or_else(|| self.state.numbers().count(), |id| self.state.numbers_of(&id).len());
                Taken { has_more: total > wills.len(), wills }
            }));
        }
    }
}
