//! Sends retained messages to new subscriptions.
//!
//! The messages pass through the session's queue one page at a time, so they get the same flow control and
//! redelivery as live messages. A publisher stores a retained message before routing it, and a subscriber
//! binds before reading the store. The subscriber therefore misses no value, but the stored and the live copy
//! can race. The race is resolved by comparing stamps, which record the publishing connection and a sequence
//! number.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Weak;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use warren_types::Message;

use super::session::SessionQueueKind;
use super::{Action, Connection, Failure};
use crate::Reason;
use crate::stored::retained::{Stamp, replayed};

const PAGE_MAX: usize = 64;
const PAGE_MAX_BYTES: usize = 1 << 20;
/// The maximum number of retained messages that may be pending for one client.
const PENDING_MAX: usize = 1 << 22;
/// The maximum number of topics whose latest stamp is remembered.
const TRACKED_TOPICS_MAX: usize = 1 << 17;
/// How long to wait for the next delivery of a page before assuming that the queue has dropped the rest of
/// it.
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The retained message that the client has most recently received on a topic.
#[derive(Clone, Copy, Debug)]
enum LatestRetained {
    Live(Option<Stamp>),
    /// A replayed message, on a topic that the session was not subscribed to before.
    Replayed(Stamp),
}

#[derive(Debug, Default)]
pub(super) struct Replay {
    pending: VecDeque<(String, std::vec::IntoIter<Weak<Message>>)>,
    new_filters: BTreeSet<String>,
    is_enqueuing: bool,
    /// The number of messages in the current page that the queue has not delivered yet.
    outstanding: usize,
    last_activity: Duration,
    latest: BTreeMap<Bytes, LatestRetained>,
}

impl Connection {
    /// Starts tracking which retained values the client receives.
    pub(super) fn track_retained(&mut self) {
        let replay = self.replay.get_or_insert_default();
        replay.last_activity = self.now.elapsed;
        if replay.pending.iter().all(|(_, messages)| messages.len() == 0) && replay.outstanding == 0 {
            // Forget the live values. The store is about to be read, and it holds the same values or newer
            // ones.
            replay.latest.retain(|_, latest| matches!(latest, LatestRetained::Replayed(_)));
        }
    }

    pub(super) fn add_replay(&mut self, filter: String, is_new: bool, messages: Vec<Weak<Message>>) {
        let Some(replay) = self.replay.as_mut().filter(|_| !messages.is_empty()) else { return };
        if replay.pending.iter().map(|(_, messages)| messages.len()).sum::<usize>() > PENDING_MAX {
            let failure = Failure::new(Reason::QuotaExceeded, "too many retained messages are waiting");
            return self.fail(failure, &mut BytesMut::new());
        }
        if is_new {
            replay.new_filters.insert(filter.clone());
        }
        replay.pending.push_back((filter, messages.into_iter()));
    }

    pub(super) fn is_enqueuing_replay(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.is_enqueuing)
    }

    /// Returns the time at which the replay stops waiting for its current page, or is dropped if it is
    /// complete. The timeout applies only while the client keeps up with its deliveries.
    pub(super) fn replay_deadline(&self) -> Option<Duration> {
        let replay = self.replay.as_ref().filter(|replay| !replay.is_enqueuing && self.steps.is_idle())?;
        let is_waiting =
            !self.is_closing() && self.outbound.is_idle() && self.session.consume_retry_at.is_none();
        is_waiting.then_some(replay.last_activity + PAGE_TIMEOUT)
    }

    /// Enqueues the next page if the previous one has been delivered. Returns whether a page was enqueued.
    pub(super) fn continue_replay(&mut self) -> bool {
        if self.replay.is_none() || self.is_closing() || self.steps.change.is_some() {
            return false;
        }
        let is_overdue = self.replay_deadline().is_some_and(|at| at <= self.now.elapsed);
        self.replay.take_if(|replay| is_overdue && replay.pending.is_empty());
        let is_ready =
            |replay: &&mut Box<Replay>| !replay.is_enqueuing && (replay.outstanding == 0 || is_overdue);
        let Some(replay) = self.replay.as_mut().filter(is_ready) else { return false };
        let (mut page, mut bytes, mut queue_kind) = (Vec::new(), 0, None);
        while page.len() < PAGE_MAX
            && bytes < PAGE_MAX_BYTES
            && let Some((filter, messages)) = replay.pending.front_mut()
        {
            let wanted =
                self.session.subscriptions.get(filter).map(|found| SessionQueueKind::of(found.options.qos));
            if !page.is_empty() && wanted.is_some() && wanted != queue_kind {
                break;
            }
            match wanted.and_then(|_| messages.find_map(|message| message.upgrade())) {
                Some(message) => {
                    (queue_kind, bytes) = (wanted, bytes + message.size());
                    page.push(replayed(&message, filter));
                }
                None => drop(replay.pending.pop_front()),
            }
        }
        let Some(queue_kind) = queue_kind else { return false };
        (replay.outstanding, replay.is_enqueuing) = (page.len(), true);
        self.actions.push_back(Action::Enqueue(queue_kind.queue(&self.client.id), page));
        true
    }

    pub(super) fn on_enqueued(&mut self, result: Result<(), Failure>) {
        if let Some(replay) = &mut self.replay {
            (replay.is_enqueuing, replay.last_activity) = (false, self.now.elapsed);
        }
        if let Err(failure) = result {
            self.fail(failure, &mut BytesMut::new());
        }
    }

    /// Records that the queue has delivered a replayed message.
    pub(super) fn count_replayed(&mut self) {
        if let Some(replay) = &mut self.replay {
            replay.outstanding = replay.outstanding.saturating_sub(1);
            replay.last_activity = self.now.elapsed;
        }
    }

    /// Returns whether the client already has a newer value for the topic than this retained message.
    /// `filter` is the subscription's filter if the message is replayed, and `None` if it is live.
    pub(super) fn is_superseded(&mut self, topic: &str, message: &Message, filter: Option<&str>) -> bool {
        let Some(replay) = &mut self.replay else { return false };
        let stamp = Stamp::of(message);
        let is_before = |first: Option<Stamp>, second: Option<Stamp>| {
            first.zip(second).is_some_and(|(a, b)| a.connection == b.connection && a.sequence < b.sequence)
        };
        let previous = replay.latest.get(topic.as_bytes()).copied();
        let latest = match (filter, previous) {
            // Either the live value is newer, or this message will still arrive as a live message.
            (Some(_), Some(LatestRetained::Live(live))) if !is_before(live, stamp) => return live != stamp,
            // The message was stored before the subscription began, so it does not have to be delivered.
            (None, Some(LatestRetained::Replayed(replayed))) if is_before(stamp, Some(replayed)) => {
                return true;
            }
            (None, _) => Some(LatestRetained::Live(stamp)),
            (Some(filter), _) => {
                let is_first = replay.new_filters.contains(filter)
                    && self.session.subscriptions.matching(topic).count() == 1;
                stamp.filter(|_| is_first).map(LatestRetained::Replayed)
            }
        };
        if let Some(latest) =
            latest.filter(|_| previous.is_some() || replay.latest.len() < TRACKED_TOPICS_MAX)
        {
            replay.latest.insert(Bytes::copy_from_slice(topic.as_bytes()), latest);
        }
        false
    }
}
