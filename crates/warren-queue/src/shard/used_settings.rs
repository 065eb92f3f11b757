//! Stores which settings a shard's leader has used, so that the next leader never acts on older ones.
//!
//! The shard stores a revision of the catalogue, and each queue stores its TTL. Both are the marks of lanes without
//! messages, so a new leader knows them without a read. They are recorded no later than any effect of the settings.

use warren_proto::shard::OpeningState;
use warren_types::{Position, QueueHost, QueueId, UnixMillis};

use super::HostLeader;
use super::phase::Phase;
use crate::lane::LaneId;
use crate::{Input, Output, QueueDirectory};

/// The id of the lanes that belong to no queue. The catalogue assigns ids from 1.
pub(super) const SHARD: QueueId = QueueId(0);

#[derive(Debug, Default)]
pub(super) struct UsedSettings {
    /// The highest revision that a leader has used; 0 if no leader has stored its settings.
    revision: u64,
    /// The inputs that arrived before the leader could start; `None` if it never had to wait.
    postponed: Option<Vec<Input>>,
    is_catalogue_current: bool,
}

impl UsedSettings {
    /// Takes the shard's revision out of a replica's state.
    pub(super) fn open(state: &mut OpeningState) -> Self {
        let mut own = state.queues.extract_if(.., |lane| lane.queue == LaneId::SETTINGS.of(SHARD));
        Self { revision: own.next().map_or(0, |lane| lane.mark.0), ..Self::default() }
    }

    /// Whether earlier leaders have stored the TTL of every queue that has one.
    pub(super) fn is_stored(&self) -> bool {
        self.revision > 0
    }

    pub(super) fn is_before(&self, revision: u64) -> bool {
        self.revision < revision
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.postponed.is_some()
    }
}

impl HostLeader {
    /// Whether the leader cannot start, because an earlier one has used a newer catalogue. In that case, call
    /// [`step`](Self::step) when the catalogue changes, and check whether it is [current](Input::CatalogueCurrent).
    /// Execute no operator's command in the meantime.
    #[must_use]
    pub fn is_ahead_of(&self, directory: &dyn QueueDirectory) -> bool {
        let used = self.catalogue.used();
        self.catalogue.revision().is_none()
            && directory.revision() < used.revision
            && !used.is_catalogue_current
    }

    /// Handles the first input, or postpones it until the catalogue has caught up and the resends are read.
    pub(super) fn start(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        input: Input,
        outputs: &mut Vec<Output>,
    ) {
        let input = match input {
            Input::CatalogueCurrent => {
                self.catalogue.used_mut().is_catalogue_current = true;
                Input::Tick
            }
            Input::Loaded { queue, messages, end } if queue == LaneId::RESENDS.of(SHARD) => {
                self.on_resends_loaded(&messages, end, outputs);
                Input::Tick
            }
            input => input,
        };
        self.resends.start_loading(outputs);
        if self.is_ahead_of(directory) || self.resends.is_loading() {
            let postponed = self.catalogue.used_mut().postponed.get_or_insert_default();
            return postponed.extend(Some(input).filter(|input| !matches!(input, Input::Tick)));
        }
        let postponed = self.catalogue.used_mut().postponed.take();
        if let (Phase::TakingOver(takeover), Some(_)) = (&mut self.phase, &postponed) {
            // No node could attach so far.
            takeover.restart(now);
        }
        self.refresh(now, directory);
        self.close_deleted_queues(directory, outputs);
        for input in postponed.into_iter().flatten().chain([input]) {
            self.step(now, directory, input, outputs);
        }
    }

    /// Stores that this leader uses the settings of a revision.
    pub(super) fn store_revision(&mut self, revision: u64) {
        let used = self.catalogue.used_mut();
        let is_first = !used.is_stored();
        if !used.is_before(revision) || matches!(self.config.host, QueueHost::Node(..)) {
            return;
        }
        used.revision = revision;
        self.batcher.raise_mark(LaneId::SETTINGS.of(SHARD), Position(revision));
        if is_first {
            self.queues.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.store_ttl(id));
        }
    }

    /// Stores the settings that a queue has just been given. `is_new` is whether it had none.
    pub(super) fn store_settings(&mut self, id: QueueId, is_new: bool, directory: &dyn QueueDirectory) {
        // A leader uses the defaults for a queue that is not in its catalogue, and a declaration does not change the
        // settings revision.
        let needs_declaration =
            is_new && self.queues.get(&id).is_some_and(|queue| !queue.settings.is_default());
        let revision = if needs_declaration { directory.revision() } else { directory.settings_revision() };
        self.store_revision(revision);
        self.store_ttl(id);
    }

    /// Stores whether a queue's default lane is mixed, if a message that was just admitted has changed that.
    pub(super) fn store_order(&mut self, id: QueueId) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        if let Some(mark) = queue.lanes.order_mut().take_unstored() {
            self.batcher.raise_mark(LaneId::ORDER.of(id), mark);
        }
    }

    fn store_ttl(&mut self, id: QueueId) {
        let queue = self.queues.get_mut(&id).filter(|_| self.catalogue.used().is_stored());
        if let Some(mark) = queue.and_then(|queue| queue.settings.update_ttl_mark()) {
            self.batcher.raise_mark(LaneId::SETTINGS.of(id), mark);
        }
    }
}
