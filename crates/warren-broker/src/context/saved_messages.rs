//! Returns saved messages to their transient queues, wherever those are now.
//!
//! A batch is marked in its file once the queue's host has confirmed it, so a crash repeats at most one batch. All progress
//! is in the files, and each pass reads them again.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tracing::{error, info, warn};
use warren_proto::history::queue_of;
use warren_proto::shard::ImportedMessage;
use warren_proto::standby::Role;
use warren_queue::republish;
use warren_raft::blocking;
use warren_store::SavedIndex;
use warren_types::{QueueHost, QueueId, QueueSpec};

use super::{Broker, saved_purges};
use crate::clock;
use crate::connections::registry::Outcome;
use crate::limits::troubles;
use crate::publishing::publisher::InternalPublisher;
use crate::queues::saved_files;

const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// The pause before refused messages are sent again. A host refuses them only while its queue moves or is deleted.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Coordinates the background task with a node's departure.
#[derive(Debug, Default)]
pub(super) struct SavedMessages {
    /// Whether this node is giving up its transient queues. The departure then runs the passes itself.
    is_departing: parking_lot::Mutex<bool>,
    /// Held during a pass.
    pass: tokio::sync::Mutex<()>,
    /// The files that are kept because a part of them is unreadable.
    corrupt: parking_lot::Mutex<BTreeSet<PathBuf>>,
}

/// What has become of a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Returned {
    Stored,
    /// Its queue was purged or deleted.
    Obsolete,
    /// Its queue cannot take messages now.
    Postponed,
}

/// Returns the messages that earlier runs have saved, and clears the records of purges and moves.
pub(super) async fn run(broker: Arc<Broker>) {
    while !broker.wait_until_announced().await {}
    loop {
        let may_run = || !broker.is_departing() && broker.catalogue().read().role() == Role::Primary;
        if broker.raft().may_have_saved_messages(broker.node())
            && may_run()
            && broker.return_saved(&may_run).await
        {
            let is_departing = broker.saved.is_departing.lock();
            broker.raft().set_saved_messages(*is_departing);
        }
        if may_run() {
            broker.clear_recorded_purges().await;
            broker.raft().clear_saved_queues().await;
        }
        for path in broker.corrupt_saved_files() {
            let file = path.clone();
            if file_operation(move || file.try_exists()).await.is_ok_and(|exists| !exists) {
                broker.saved.corrupt.lock().remove(&path);
            }
        }
        warren_raft::pause(PASS_INTERVAL).await;
    }
}

impl Broker {
    /// Records that this node starts to give up its transient queues, and so may save messages.
    pub(super) fn begin_departure(&self) {
        let mut is_departing = self.saved.is_departing.lock();
        *is_departing = true;
        self.raft().set_saved_messages(true);
    }

    /// Records that this node hosts transient queues again.
    pub(super) fn resume_hosting(&self) {
        *self.saved.is_departing.lock() = false;
    }

    /// Returns the files with messages that cannot be returned, until an operator deletes them.
    pub(crate) fn corrupt_saved_files(&self) -> Vec<PathBuf> {
        self.saved.corrupt.lock().iter().cloned().collect()
    }

    fn is_departing(&self) -> bool {
        *self.saved.is_departing.lock()
    }

    /// Runs one pass while `may_continue` holds, and returns whether nothing is left.
    pub(super) async fn return_saved(&self, may_continue: &(dyn Fn() -> bool + Sync)) -> bool {
        let _pass = self.saved.pass.lock().await;
        let data_dir = self.config().data_dir.clone();
        let paths = match file_operation(move || saved_files::list(&data_dir)).await {
            Ok(paths) => paths,
            Err(error) => {
                warn!(%error, "failed to list the saved messages of transient queues; retrying");
                return false;
            }
        };
        // A queue's later batches must not overtake one that is postponed.
        let (mut postponed, mut has_failed) = (BTreeSet::new(), false);
        for path in paths {
            match self.return_file(&path, &mut postponed, may_continue).await {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    error!(path = %path.display(), %error, "failed to return some saved messages of transient queues; keeping the file");
                    self.saved.corrupt.lock().insert(path);
                }
                Err(error) => {
                    warn!(path = %path.display(), %error, "failed to access the saved messages of transient queues; retrying");
                    has_failed = true;
                }
            }
        }
        postponed.is_empty() && !has_failed
    }

    /// Publishes messages of a lane that were saved at `revision`, and waits for their confirms.
    pub(super) async fn return_batch(
        &self,
        (lane, revision): (QueueId, u64),
        is_source: impl Fn(&QueueSpec) -> bool,
        mut messages: Vec<ImportedMessage>,
    ) -> Returned {
        while !messages.is_empty() {
            // This node must know of every purge.
            if self.linearize().await.is_err() {
                return Returned::Postponed;
            }
            let (host, settings) = {
                let catalogue = self.catalogue().read();
                saved_purges::remove_purged(&catalogue, queue_of(lane), revision, &mut messages);
                match catalogue.queue_by_id(queue_of(lane)) {
                    Some(spec) if is_source(spec) && !messages.is_empty() => {
                        (spec.host, catalogue.queue_settings(spec))
                    }
                    Some(_) | None => return Returned::Obsolete,
                }
            };
            if !self.accepts_saved(host, queue_of(lane)) {
                return Returned::Postponed;
            }
            let now = clock::now();
            let (sent, publishes): (Vec<_>, Vec<_>) = messages
                .into_iter()
                .filter_map(|saved| {
                    republish(saved.clone(), &settings, now).map(|publish| (saved, vec![(host, publish)]))
                })
                .unzip();
            // A retry after a timeout could duplicate the messages. If the host fails, its queue moves and they are refused.
            let outcomes = InternalPublisher::new(&self.sessions).publish(publishes, Duration::MAX).await;
            let unconfirmed =
                sent.into_iter().zip(outcomes).filter(|(_, outcome)| *outcome != Some(Outcome::Stored));
            messages = unconfirmed.map(|(saved, _)| saved).collect();
            if !messages.is_empty() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        Returned::Stored
    }

    async fn return_file(
        &self,
        path: &Path,
        postponed: &mut BTreeSet<QueueId>,
        may_continue: &(dyn Fn() -> bool + Sync),
    ) -> io::Result<()> {
        let (file, index) = self.open_saved(path).await?;
        let invalid = |offset| {
            io::Error::new(ErrorKind::InvalidData, format!("the batch at offset {offset} is corrupt"))
        };
        let (mut corruption, mut is_complete) = (index.corrupt_at.map(invalid), true);
        let (mut returned, mut obsolete) = (0_u64, 0_u64);
        for batch in index.pending {
            let queue = queue_of(batch.lane);
            let mut outcome = Returned::Postponed;
            if !postponed.contains(&queue) && may_continue() {
                let source = Arc::clone(&file);
                let messages = match file_operation(move || batch.read(&*source)).await {
                    Err(error) if error.kind() == ErrorKind::InvalidData => {
                        corruption = Some(error);
                        continue;
                    }
                    messages => messages?,
                };
                let is_source = |spec: &QueueSpec| batch.is_from(&spec.vhost, &spec.name);
                outcome = self.return_batch((batch.lane, index.at.revision), is_source, messages).await;
            }
            match outcome {
                Returned::Stored => returned += u64::from(batch.messages),
                Returned::Obsolete => obsolete += u64::from(batch.messages),
                Returned::Postponed => {
                    postponed.insert(queue);
                    is_complete = false;
                    continue;
                }
            }
            let file = Arc::clone(&file);
            file_operation(move || batch.mark_returned(&*file).and_then(|()| file.sync_data())).await?;
        }
        if returned + obsolete > 0 {
            info!(
                messages = returned,
                purged_or_deleted = obsolete,
                is_complete,
                "returned saved messages to their transient queues"
            );
        }
        if !is_complete {
            return Ok(());
        }
        corruption.map_or(Ok(()), Err)?;
        if index.is_truncated {
            warn!(path = %path.display(), "a save of transient messages was interrupted; the rest of them are lost");
        }
        let path = path.to_owned();
        file_operation(move || std::fs::remove_file(path)).await
    }

    async fn open_saved(&self, path: &Path) -> io::Result<(Arc<File>, SavedIndex)> {
        let path = path.to_owned();
        let (file, index) = file_operation(move || {
            let file = saved_files::open(&path)?;
            SavedIndex::read(&file).map(|index| (file, index))
        })
        .await?;
        let cluster = self.catalogue().read().cluster().map(|cluster| cluster.id);
        if !index.pending.is_empty() && cluster != Some(index.at.cluster) {
            return Err(io::Error::new(ErrorKind::InvalidData, "the file belongs to another cluster"));
        }
        Ok((Arc::new(file), index))
    }

    /// Whether a host can take a backlog. Internal publishes are not subject to alarms, so this checks them.
    fn accepts_saved(&self, host: QueueHost, queue: QueueId) -> bool {
        let QueueHost::Node(node, _) = host else { return true };
        self.is_reachable(node)
            && !(node == self.node() && self.is_departing())
            && troubles::conditions_of(self, &self.alarms, node).is_healthy()
            && self.hosts.paces().find_blocked([&queue]).is_none()
    }
}

pub(super) async fn file_operation<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    blocking(work).await.map_err(io::Error::other)?
}
