//! Read access to the catalogue for the rest of the node.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::watch;
use warren_catalogue::Catalogue;
use warren_proto::catalogue::{Applied, Command};
use warren_store::simulation::{self, InjectedBug};
use warren_types::{AmqpError, ExclusiveOwner, LogIndex, NodeId, QueueId};

use crate::metadata::deletions::Deletions;
use crate::metadata::observer::{CommandObserver, Proposer};
use crate::metadata::route_versions::RouteVersions;

/// A handle to this node's copy of the catalogue. All reads are local. Cheap to clone.
#[derive(Clone)]
pub struct CatalogueHandle(Arc<Inner>);

struct Inner {
    catalogue: RwLock<Catalogue>,
    revision: watch::Sender<u64>,
    applied: watch::Sender<LogIndex>,
    /// Queues deleted since the list was last taken.
    deleted: Mutex<Vec<QueueId>>,
    /// The connections that have lost exclusive queues since the list was last taken.
    evicted: Mutex<Vec<ExclusiveOwner>>,
    deletions: Mutex<Deletions>,
    route_versions: RouteVersions,
    observer: OnceLock<(Proposer, Box<dyn CommandObserver>)>,
}

impl CatalogueHandle {
    /// Creates an empty catalogue.
    pub(crate) fn new() -> Self {
        Self(Arc::new(Inner {
            catalogue: RwLock::new(Catalogue::new()),
            revision: watch::Sender::new(0),
            applied: watch::Sender::new(LogIndex(0)),
            deleted: Mutex::default(),
            evicted: Mutex::default(),
            deletions: Mutex::default(),
            route_versions: RouteVersions::new(),
            observer: OnceLock::new(),
        }))
    }

    /// Locks the catalogue for reading. The guard blocks commands from being applied, so hold it only briefly
    /// and never across an `await`.
    pub fn read(&self) -> RwLockReadGuard<'_, Catalogue> {
        self.0.catalogue.read()
    }

    /// Subscribes to changes of the catalogue's revision.
    #[must_use]
    pub fn revision(&self) -> watch::Receiver<u64> {
        self.0.revision.subscribe()
    }

    /// The current revision.
    #[must_use]
    pub fn current_revision(&self) -> u64 {
        *self.0.revision.borrow()
    }

    /// The versions that tell whether a cached route is still valid.
    #[must_use]
    pub fn route_versions(&self) -> &RouteVersions {
        &self.0.route_versions
    }

    /// Takes the list of queues that were deleted since the last call. Intended for a single caller, which
    /// calls it whenever the revision changes.
    #[must_use]
    pub fn take_deleted(&self) -> Vec<QueueId> {
        std::mem::take(&mut *self.0.deleted.lock())
    }

    /// Like [`Self::take_deleted`], for the connections whose exclusive queues were deleted because their node seemed
    /// to have failed.
    #[must_use]
    pub fn take_evicted_owners(&self) -> Vec<ExclusiveOwner> {
        std::mem::take(&mut *self.0.evicted.lock())
    }

    /// The number of queues that have been deleted since the node started.
    #[must_use]
    pub fn deletion_count(&self) -> u64 {
        self.0.deletions.lock().count()
    }

    /// Returns the queues deleted since [`Self::deletion_count`] was `seen`, or `None` if there are too many.
    /// The result includes all deletions up to [`Self::current_revision`].
    #[must_use]
    pub fn deleted_since(&self, seen: u64) -> Option<Vec<QueueId>> {
        self.0.deletions.lock().since(seen)
    }

    /// Waits until this node's catalogue has reached `revision`. Cancel safe.
    pub async fn wait_for(&self, revision: u64) {
        let mut revisions = self.0.revision.subscribe();
        // The sender lives as long as this handle.
        let _reached = revisions.wait_for(|now| *now >= revision).await;
    }

    pub(crate) fn applied(&self) -> LogIndex {
        *self.0.applied.borrow()
    }

    pub(crate) async fn wait_applied(&self, index: LogIndex) {
        let mut applied = self.0.applied.subscribe();
        let _reached = applied.wait_for(|now| *now >= index).await;
    }

    /// Sets the observer of the commands that this run of the node proposes. Only the first call has an effect.
    pub fn observe(&self, node: NodeId, incarnation: u64, observer: Box<dyn CommandObserver>) {
        self.0.observer.get_or_init(|| (Proposer::new(node, incarnation), observer));
    }

    /// Encodes a command that this node proposes, and marks it if it is to be observed.
    pub(crate) fn encode(&self, command: &Command) -> Bytes {
        let mark = self
            .0
            .observer
            .get()
            .and_then(|(proposer, observer)| Some((proposer, observer.label(command.split().1)?)));
        match mark {
            Some((proposer, label)) => proposer.mark(command.encode(), &label),
            None => command.encode(),
        }
    }

    /// Applies a command. `encoded` is the command as it is stored in the log.
    pub(crate) fn apply(&self, command: &Command, encoded: &[u8]) -> Result<Applied, AmqpError> {
        let (preconditions, command) = command.split();
        if !simulation::is_bug_injected(InjectedBug::IgnorePreconditions) {
            self.read().check_preconditions(preconditions)?;
        }
        let observer = self.0.observer.get();
        let on_change = observer
            .and_then(|(proposer, observer)| observer.before_apply(command, proposer.label_of(encoded)?));
        let (outcome, revision) = {
            let mut catalogue = self.0.catalogue.write();
            self.0.route_versions.invalidate_for(&catalogue, command);
            let owners = if let Command::MoveTransient { from, .. } = command {
                Vec::from_iter(catalogue.exclusive_queues_of(*from))
            } else {
                Vec::new()
            };
            let outcome = catalogue.apply(command);
            self.record_evictions(&catalogue, owners);
            (outcome, catalogue.revision())
        };
        if let Ok(applied) = &outcome
            && !applied.deleted_queues.is_empty()
        {
            self.0.deleted.lock().extend_from_slice(&applied.deleted_queues);
            self.0.deletions.lock().record(&applied.deleted_queues);
        }
        // The proposer waits for the revision, so the observer has finished before the client gets a response.
        if let Some(on_change) = on_change.filter(|_| revision != self.current_revision()) {
            on_change();
        }
        self.set_revision(revision);
        outcome
    }

    pub(crate) fn replace(&self, catalogue: Catalogue, applied: LogIndex) {
        let revision = catalogue.revision();
        let before = {
            let mut current = self.0.catalogue.write();
            self.0.route_versions.invalidate_all();
            std::mem::replace(&mut *current, catalogue)
        };
        {
            let now = self.read();
            // A snapshot does not say why a queue is gone.
            self.record_evictions(&now, before.nodes().flat_map(|node| before.exclusive_queues_of(node.id)));
            let gone = before
                .vhosts()
                .flat_map(|vhost| before.queues(vhost))
                .map(|spec| spec.id)
                .filter(|queue| now.queue_by_id(*queue).is_none());
            let gone: Vec<QueueId> = gone.collect();
            self.0.deletions.lock().record(&gone);
            self.0.deleted.lock().extend(gone);
        }
        self.set_revision(revision);
        self.set_applied(applied);
    }

    pub(crate) fn set_applied(&self, index: LogIndex) {
        self.0.applied.send_replace(index);
    }

    fn record_evictions(&self, now: &Catalogue, before: impl IntoIterator<Item = (ExclusiveOwner, QueueId)>) {
        let lost = before.into_iter().filter(|(_, queue)| now.queue_by_id(*queue).is_none());
        self.0.evicted.lock().extend(lost.map(|(owner, _)| owner));
    }

    fn set_revision(&self, revision: u64) {
        self.0.revision.send_if_modified(|now| {
            let changed = *now != revision;
            *now = revision;
            changed
        });
    }
}
