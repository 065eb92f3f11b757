//! The job that a queue's leader submits to the node's dead-letter publisher. The leader keeps the message
//! until the job is done.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use warren_catalogue::{Catalogue, is_hidden};
use warren_queue::{DeadLetter, DeadLetterFailure, Input};
use warren_types::{Feature, Position, QueueId, QueueSpec};

use crate::mailbox::Mailbox;

/// A history keeps its causes in memory, so it records no longer list of destinations.
const RECORDED_DESTINATIONS_MAX: usize = 32;

/// A mailbox that receives the results of jobs.
pub(crate) type DeadLetterCompletions = Mailbox<DeadLetterResult>;

/// The result of a [`DeadLetterJob`].
#[derive(Clone, Debug)]
pub(crate) struct DeadLetterResult {
    pub(crate) queue: QueueId,
    pub(crate) position: Position,
    /// `None` if the destinations have stored the message.
    pub(crate) failure: Option<DeadLetterFailure>,
    /// The queues that have stored it, if the source's history records them.
    pub(crate) destinations: Option<Arc<[String]>>,
}

impl From<DeadLetterResult> for Input {
    fn from(DeadLetterResult { queue, position, failure, destinations }: DeadLetterResult) -> Self {
        match (failure, destinations) {
            (None, None) => Self::DeadLettered { queue, position },
            (None, Some(destinations)) => Self::DeadLetterRouted { queue, position, destinations },
            (Some(failure), _) => Self::DeadLetterFailed { queue, position, failure },
        }
    }
}

/// A dead letter to publish, and the mailbox that receives the result.
pub(crate) struct DeadLetterJob {
    /// The source queue's definition at the time the message was dead-lettered.
    pub(crate) spec: Arc<QueueSpec>,
    pub(crate) letter: Box<DeadLetter>,
    pub(crate) done: Arc<DeadLetterCompletions>,
    /// A liveness token that can no longer be upgraded once the source queue is purged. Set only for dead
    /// letters that are retained until their copies are stored.
    pub(crate) retention_token: Option<Weak<()>>,
    /// Whether the catalogue has been refreshed, so that a missing exchange or queue really does not exist.
    pub(crate) is_catalogue_fresh: bool,
    /// The number of earlier attempts to publish the message.
    pub(crate) attempts: u32,
    /// The destination queues that have already stored the message. Retries skip them.
    pub(crate) stored_in: BTreeSet<QueueId>,
}

impl DeadLetterJob {
    pub(crate) fn new(
        spec: Arc<QueueSpec>,
        letter: Box<DeadLetter>,
        retention_token: Option<Weak<()>>,
        done: Arc<DeadLetterCompletions>,
    ) -> Self {
        Self {
            spec,
            letter,
            done,
            retention_token,
            is_catalogue_fresh: false,
            attempts: 0,
            stored_in: BTreeSet::new(),
        }
    }

    /// Reports that the dead letter was stored or has failed, so that the source queue's leader can remove or park the
    /// message. If that leader is gone, the next leader publishes the message again.
    pub(crate) fn end(self, failure: Option<DeadLetterFailure>) {
        self.report(failure, None);
    }

    /// Like [`Self::end`] without a failure. It names the destinations if the source has a history, because the
    /// bindings may change before an operator looks for the message.
    pub(crate) fn end_stored(self, catalogue: &Catalogue) {
        let is_recorded = self.letter.settings.history.is_some()
            && self.stored_in.len() <= RECORDED_DESTINATIONS_MAX
            && catalogue.supports(Feature::DeadLetterQueues);
        let queues =
            self.stored_in.iter().filter(|_| is_recorded).filter_map(|id| catalogue.queue_by_id(*id));
        let mut names =
            Vec::from_iter(queues.filter(|spec| !is_hidden(&spec.name)).map(|spec| spec.name.to_string()));
        names.sort_unstable();
        self.report(None, (!names.is_empty()).then(|| names.into()));
    }

    fn report(self, failure: Option<DeadLetterFailure>, destinations: Option<Arc<[String]>>) {
        let (queue, position) = (self.letter.queue, self.letter.position);
        let _stopped = self.done.push(DeadLetterResult { queue, position, failure, destinations });
    }
}
