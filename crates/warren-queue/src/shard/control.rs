//! Operator commands and queries for pausing, message groups and scheduled messages.

use warren_message::scheduling::remove_delivery_time;
use warren_proto::shard::StoredMessage;
use warren_types::groups::{GroupList, GroupQuery, GroupState, QueueControl, ScheduledAction};
use warren_types::history::{Actor, Cause, RemovalReason};
use warren_types::{Position, PositionRange, QueueId, UnixMillis};

use super::HostLeader;
use crate::QueueDirectory;
use crate::lane::{self, LaneId};
use crate::queue::stored_size;

/// The result of a [`QueueControl`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Controlled {
    /// The number of messages that were purged.
    pub purged: u64,
    /// Whether the group has more messages to purge. A long group takes several commands.
    pub has_more: bool,
}

/// The reason why an operator's command or query was refused. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// The host does not have the queue.
    #[error("the queue does not exist")]
    NoQueue,
    /// The queue is a stream.
    #[error("streams cannot be paused or grouped")]
    Stream,
    /// The queue has no `x-group-by`.
    #[error("the queue has no message groups")]
    NotGrouped,
    /// The queue does not park messages.
    #[error("the queue does not park messages")]
    Unsupported,
    /// The leader is still reading the queue's state or groups. The caller may retry.
    #[error("the queue's groups are still being loaded")]
    Loading,
}

/// A lower bound on a message's place in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredAt {
    /// The id of the message's lane in the store.
    pub lane: QueueId,
    /// The position in that lane. The message is the first live one at or after it.
    pub position: Position,
}

impl StoredAt {
    fn new(queue: QueueId, position: Position) -> Self {
        Self { lane: LaneId::at(position).of(queue), position: lane::stored(position) }
    }
}

impl HostLeader {
    /// Executes an operator's command, and emits [`Output::Removed`](crate::Output::Removed) with `ticket` once it is
    /// committed.
    ///
    /// # Errors
    /// Returns a [`ControlError`] if the command cannot be executed. No output is emitted then.
    pub fn control(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: QueueId,
        (control, user): (QueueControl, impl Into<Actor>),
        ticket: u64,
    ) -> Result<Controlled, ControlError> {
        self.queue(now, id, directory).ok_or(ControlError::NoQueue)?;
        let queue = self.queues.get_mut(&id).ok_or(ControlError::NoQueue)?;
        self.worklist.touch(queue);
        if queue.schedule.is_stream() {
            return Err(ControlError::Stream);
        }
        if !queue.settings.is_known() || queue.stored.as_ref().is_some_and(|stored| stored.is_loading()) {
            return Err(ControlError::Loading);
        }
        queue.prepare(now, directory.revision());
        if queue.awaits_catalogue() {
            return Err(ControlError::Loading);
        }
        let mut controlled = Controlled::default();
        let is_done = match control {
            QueueControl::Pause | QueueControl::Resume => {
                let is_paused = control == QueueControl::Pause;
                if is_paused != queue.is_paused() {
                    queue.stored.get_or_insert_default().update_queue(|queue| queue.is_paused = is_paused);
                }
                true
            }
            QueueControl::PurgeScheduled => {
                let (purged, ops) =
                    queue.inventory.scheduled_mut().map(|scheduled| scheduled.purge(id)).unwrap_or_default();
                controlled.purged = purged;
                self.batcher.purge(queue, &Cause::purge(&user.into(), purged), ops);
                true
            }
            QueueControl::PauseGroup(_)
            | QueueControl::ResumeGroup(_)
            | QueueControl::LimitGroup(..)
            | QueueControl::PurgeGroup(_)
                if !queue.schedule.is_grouped() =>
            {
                return Err(ControlError::NotGrouped);
            }
            QueueControl::PauseGroup(key) => {
                queue.control_group(&key, |group| group.state = GroupState::Paused)
            }
            QueueControl::ResumeGroup(key) => queue
                .control_group(&key, |group| (group.state, group.redrive_level) = (GroupState::Running, 0)),
            QueueControl::LimitGroup(key, overrides) => {
                queue.control_group(&key, |group| group.overrides = overrides)
            }
            QueueControl::PurgeGroup(_)
                if queue.schedule.groups().is_some_and(|groups| groups.is_loading()) =>
            {
                false
            }
            QueueControl::PurgeGroup(key) => {
                let (mut purged, has_more) = queue.purge_group(&key, &mut self.cache);
                controlled = Controlled { purged: purged.len() as u64, has_more };
                purged.sort_unstable();
                self.batcher.remove(
                    queue,
                    &Cause::purge(&user.into(), controlled.purged),
                    PositionRange::collect(purged),
                );
                true
            }
        };
        if !is_done {
            return Err(ControlError::Loading);
        }
        self.batcher.defer_removal(ticket);
        Ok(controlled)
    }

    /// Lists a queue's groups, along with the oldest ready message of each. The cost is linear in the number of groups.
    ///
    /// # Errors
    /// Returns [`ControlError::NoQueue`] if this host has not used the queue, [`ControlError::Loading`] until its
    /// stored state has been read, and [`ControlError::NotGrouped`] if it has no groups.
    pub fn groups(
        &self,
        id: QueueId,
        query: &GroupQuery,
    ) -> Result<(GroupList, Vec<Option<StoredAt>>), ControlError> {
        let queue = self.queues.get(&id).ok_or(ControlError::NoQueue)?;
        if queue.is_loading_stored_state() {
            return Err(ControlError::Loading);
        }
        let groups = queue.schedule.groups().ok_or(ControlError::NotGrouped)?;
        if !groups.has_started() {
            return Err(ControlError::Loading);
        }
        let (list, first) = groups.scheduler().list(query);
        let first = first.into_iter().map(|position| Some(StoredAt::new(id, position?))).collect();
        Ok((
            GroupList { group_by: groups.by().to_string(), ungrouped: queue.group_counts().1, ..list },
            first,
        ))
    }

    /// Returns the first ready message of each lane that may have one.
    #[must_use]
    pub fn first_ready(&self, id: QueueId) -> Vec<StoredAt> {
        let queue = self.queues.get(&id);
        if queue.is_some_and(|queue| queue.schedule.is_stream()) {
            return vec![StoredAt { lane: id, position: Position(0) }];
        }
        let queue = queue.filter(|queue| queue.ready() > 0);
        let lanes = queue.into_iter().flat_map(|queue| queue.lanes.iter()).filter(|lane| lane.ready() > 0);
        lanes.map(|lane| StoredAt::new(id, lane.first_ready())).collect()
    }

    /// Returns when a message that is scheduled or waits for a retry becomes ready. Pass the message as it was read
    /// from the store, but with its position in the queue.
    #[must_use]
    pub fn due_time(&self, id: QueueId, stored: &StoredMessage) -> Option<UnixMillis> {
        let queue = self.queues.get(&id)?;
        if LaneId::at(stored.position).is_bucket() {
            let delayed = queue.inventory.scheduled()?;
            return delayed
                .has(stored.position)
                .then(|| delayed.offsets.due_at(stored.time, &stored.message));
        }
        queue.inventory.retries().until(stored.position)
    }

    /// Deletes or releases a message that is scheduled or waits for a retry, and emits
    /// [`Output::Removed`](crate::Output::Removed) with `ticket` once that is committed. Returns false, and emits
    /// nothing, if the message is no longer waiting.
    ///
    /// # Errors
    /// Returns [`ControlError::Loading`] until the queue's retries, groups and counts are known. No output is emitted then.
    pub fn act_on_scheduled(
        &mut self,
        now: UnixMillis,
        id: QueueId,
        stored: StoredMessage,
        (action, user): (ScheduledAction, &str),
        ticket: u64,
    ) -> Result<bool, ControlError> {
        let Some(queue) = self.queues.get_mut(&id) else { return Ok(false) };
        if queue.defers_due_messages(self.phase.is_taking_over()) {
            return Err(ControlError::Loading);
        }
        let position = stored.position;
        let is_scheduled = LaneId::at(position).is_bucket();
        let is_waiting = match queue.inventory.scheduled_mut().filter(|_| is_scheduled) {
            Some(delayed) => delayed.take_stored(&stored),
            None => queue.inventory.retries().contains(position),
        };
        if !is_waiting {
            return Ok(false);
        }
        self.worklist.touch(queue);
        let mut message = stored.message;
        match action {
            ScheduledAction::Delete => {
                if !is_scheduled {
                    queue.remove_waiting(position, stored_size(&message), &mut self.cache);
                }
                self.batcher.remove(
                    queue,
                    &Cause::by_user(RemovalReason::Deleted, user),
                    vec![PositionRange::one(position)],
                );
            }
            ScheduledAction::DeliverNow if is_scheduled => {
                // The time is still in the future, and would schedule a dead letter or a moved copy again.
                remove_delivery_time(&mut message);
                self.enqueue_due(now, id, position, message);
            }
            ScheduledAction::DeliverNow => queue.end_retry_delay(position),
        }
        self.batcher.defer_removal(ticket);
        Ok(true)
    }
}
