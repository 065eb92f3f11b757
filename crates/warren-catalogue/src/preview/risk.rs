//! The changes of settings that can remove data which a queue already has.
//!
//! A lower `message-ttl` applies only to new messages, and a lower `delivery-limit` only at a message's next failure,
//! so neither is listed. Nor is the end of a history's recording, because its entries stay.

use warren_types::parking::ParkedLimits;
use warren_types::{Overflow, QueueSettings};

use super::candidates::Action;

/// A way in which a change can remove data. Whether it does depends on the queue's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Risk {
    /// The queue is deleted with its messages.
    Deletion {
        /// Whether its history keeps them.
        is_restorable: bool,
    },
    /// The queue is deleted with its parked messages.
    ParkedDeletion,
    /// The holding queue of a delayed-message exchange is deleted with the exchange.
    ExchangeDeletion,
    /// The history queue of a recent history exchange is deleted with the exchange.
    RecentHistoryDeletion,
    /// The queue drops its oldest messages down to these limits.
    Length {
        /// The new `max-length`.
        max_length: Option<u64>,
        /// The new `max-length-bytes`.
        max_bytes: Option<u64>,
        /// Whether the queue has a dead letter exchange.
        dead_letters: bool,
    },
    /// Each group drops its oldest messages down to this limit.
    GroupLength {
        /// The new `group-max-length`.
        max_length: u64,
        /// Whether the queue has a dead letter exchange.
        dead_letters: bool,
    },
    /// The stream discards its oldest messages down to these limits.
    Retention {
        /// The new `max-length-bytes`.
        max_bytes: Option<u64>,
        /// The new `max-age`, if it is lower.
        max_age_ms: Option<u64>,
    },
    /// The queue is deleted with its messages unless a client uses it in time.
    Expiry {
        /// The new `expires`.
        expires_ms: u64,
    },
    /// The queue erases its oldest parked messages down to these limits, each of which is lower than before.
    Parked(ParkedLimits),
    /// The history erases its oldest entries down to these limits.
    History {
        /// The new `history-ttl`.
        ttl_ms: u64,
        /// The new `history-max-bytes`.
        max_bytes: u64,
        /// Whether the queue was recording. If not, it has entries only if it recorded at an earlier time.
        was_recording: bool,
    },
}

impl Risk {
    pub(super) fn of(action: Action, old: Option<&QueueSettings>, new: Option<&QueueSettings>) -> Vec<Self> {
        let Some(old) = old else { return Vec::new() };
        let mut risks = match (action, new) {
            (Action::Delete, None) => vec![Self::Deletion { is_restorable: false }, Self::ParkedDeletion],
            // The catalogue also keeps a deleted queue only for its parked messages.
            (Action::Delete, Some(new)) => vec![Self::Deletion { is_restorable: new.history.is_some() }],
            (Action::Change, Some(new)) => {
                let risks = [length(old, new), group_length(old, new), retention(old, new), expiry(old, new)];
                risks.into_iter().flatten().collect()
            }
            (Action::Change | Action::Create | Action::LimitHistory, _) => Vec::new(),
        };
        risks.extend(history(old, new));
        risks.extend(new.and_then(|new| parked(old.parked_limits, new.parked_limits)));
        risks
    }
}

fn is_lower(new: Option<u64>, old: Option<u64>) -> bool {
    new.is_some_and(|new| old.is_none_or(|old| new < old))
}

/// Returns a limit if the queue enforces it on its backlog. A queue that rejects publishes keeps its excess.
fn enforced(settings: &QueueSettings, limit: Option<u64>) -> Option<u64> {
    limit.filter(|_| settings.overflow == Overflow::DropHead && settings.stream.is_none())
}

fn length(old: &QueueSettings, new: &QueueSettings) -> Option<Risk> {
    let limits =
        |queue: &QueueSettings| (enforced(queue, queue.max_length), enforced(queue, queue.max_length_bytes));
    let ((old_length, old_bytes), (max_length, max_bytes)) = (limits(old), limits(new));
    let dead_letters = new.dead_letter_exchange.is_some();
    (is_lower(max_length, old_length) || is_lower(max_bytes, old_bytes)).then_some(Risk::Length {
        max_length,
        max_bytes,
        dead_letters,
    })
}

fn group_length(old: &QueueSettings, new: &QueueSettings) -> Option<Risk> {
    let grouping = new.grouping.as_ref()?;
    let max_length = enforced(new, grouping.limits.max_length)?;
    // Other keys form other groups, which the old limit has not bounded.
    let same_groups = old.grouping.as_ref().filter(|old| old.by == grouping.by);
    let old_limit = enforced(old, same_groups.and_then(|old| old.limits.max_length));
    let dead_letters = new.dead_letter_exchange.is_some();
    is_lower(Some(max_length), old_limit).then_some(Risk::GroupLength { max_length, dead_letters })
}

fn retention(old: &QueueSettings, new: &QueueSettings) -> Option<Risk> {
    let (old_age, new_age) = (old.stream.as_ref()?.max_age_ms, new.stream.as_ref()?.max_age_ms);
    let max_age_ms = new_age.filter(|_| is_lower(new_age, old_age));
    let max_bytes = new.max_length_bytes;
    (max_age_ms.is_some() || is_lower(max_bytes, old.max_length_bytes))
        .then_some(Risk::Retention { max_bytes, max_age_ms })
}

fn expiry(old: &QueueSettings, new: &QueueSettings) -> Option<Risk> {
    let expires = |queue: &QueueSettings| queue.expires_ms.filter(|_| !queue.is_linked);
    let expires_ms = expires(new)?;
    is_lower(Some(expires_ms), expires(old)).then_some(Risk::Expiry { expires_ms })
}

fn parked(old: ParkedLimits, new: ParkedLimits) -> Option<Risk> {
    let lower = ParkedLimits {
        ttl_ms: new.ttl_ms.filter(|_| is_lower(new.ttl_ms, old.ttl_ms)),
        max_bytes: new.max_bytes.filter(|_| is_lower(new.max_bytes, old.max_bytes)),
    };
    (lower != ParkedLimits::default()).then_some(Risk::Parked(lower))
}

/// `new` is `None` if the catalogue forgets the queue, which erases its whole history.
fn history(old: &QueueSettings, new: Option<&QueueSettings>) -> Option<Risk> {
    let was_recording = old.history.is_some();
    let Some(new) = new else {
        return was_recording.then_some(Risk::History { ttl_ms: 0, max_bytes: 0, was_recording });
    };
    let limits = new.history?;
    let is_smaller =
        old.history.is_none_or(|old| limits.ttl_ms < old.ttl_ms || limits.max_bytes < old.max_bytes);
    is_smaller.then_some(Risk::History { ttl_ms: limits.ttl_ms, max_bytes: limits.max_bytes, was_recording })
}
