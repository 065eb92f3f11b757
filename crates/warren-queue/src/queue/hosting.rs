//! The host's bookkeeping for one queue. It is stored with the queue, so that the host need not search its own sets.

use warren_proto::shard::StoredMessage;
use warren_types::{RequestId, SessionId, UnixMillis};

/// How far a stored time may be ahead. A leader's time never steps back that far, so its own messages are not affected.
const AHEAD_MAX_MS: u64 = 30_000;

#[derive(Debug, Default)]
pub(crate) struct Hosting {
    is_touched: bool,
    is_tracked: bool,
    may_be_cached: bool,
    opened_at: UnixMillis,
    served_at: UnixMillis,
    timer: Option<UnixMillis>,
    counted_in_flight_bytes: u64,
    /// The requests that wait for dead letters, with their times of arrival.
    deferred: Vec<(SessionId, RequestId, UnixMillis)>,
}

impl Hosting {
    pub(super) fn new(now: UnixMillis) -> Self {
        Self { opened_at: now, served_at: now, ..Self::default() }
    }

    /// Treats the messages of a leader whose clock was ahead as if they had been stored when this leader opened the queue,
    /// which is the latest possible time. Their TTLs and deduplication windows would otherwise grow by the clock's error.
    pub(crate) fn correct_future_times(&self, now: UnixMillis, messages: &mut [StoredMessage]) {
        for stored in messages.iter_mut().filter(|stored| stored.time.0.saturating_sub(now.0) > AHEAD_MAX_MS)
        {
            stored.time = self.opened_at;
        }
    }

    /// Marks the queue to be served in this flush. Returns false if it was marked already.
    pub(crate) fn touch(&mut self) -> bool {
        !std::mem::replace(&mut self.is_touched, true)
    }

    pub(crate) fn is_touched(&self) -> bool {
        self.is_touched
    }

    pub(crate) fn serve(&mut self, now: UnixMillis) {
        (self.is_touched, self.served_at) = (false, now);
    }

    pub(crate) fn served_at(&self) -> UnixMillis {
        self.served_at
    }

    /// Marks the queue to be swept. Returns false if it was marked already.
    pub(crate) fn track(&mut self) -> bool {
        !std::mem::replace(&mut self.is_tracked, true)
    }

    pub(crate) fn untrack(&mut self) {
        self.is_tracked = false;
    }

    /// Sets whether the queue may have messages in the cache, and returns the previous value.
    pub(crate) fn set_cached(&mut self, may_be_cached: bool) -> bool {
        std::mem::replace(&mut self.may_be_cached, may_be_cached)
    }

    pub(crate) fn may_be_cached(&self) -> bool {
        self.may_be_cached
    }

    /// When the host next serves the queue even without new input.
    pub(crate) fn timer(&self) -> Option<UnixMillis> {
        self.timer
    }

    pub(crate) fn set_timer(&mut self, timer: Option<UnixMillis>) {
        self.timer = timer;
    }

    /// Sets the bytes in flight to the queue's consumers that the host has counted, and returns the previous value.
    pub(crate) fn count_in_flight_bytes(&mut self, bytes: u64) -> u64 {
        std::mem::replace(&mut self.counted_in_flight_bytes, bytes)
    }

    pub(crate) fn counted_in_flight_bytes(&self) -> u64 {
        self.counted_in_flight_bytes
    }

    /// Defers a response until no dead letter is in flight.
    pub(crate) fn defer(&mut self, session: SessionId, request: RequestId, now: UnixMillis) {
        self.deferred.push((session, request, now));
    }

    pub(crate) fn has_deferred(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Takes the deferred requests that arrived at or before `until`.
    pub(crate) fn take_deferred(
        &mut self,
        until: UnixMillis,
    ) -> impl Iterator<Item = (SessionId, RequestId)> {
        self.deferred
            .extract_if(.., move |(_, _, since)| *since <= until)
            .map(|(session, request, _)| (session, request))
    }
}
