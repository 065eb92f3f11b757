//! Handles requests from home nodes: get, counts, purge, deletion checks and browse.

use warren_proto::session::{Counts, DeleteOutcome, Delivery, LeaderFrame, SessionRequest, SessionResponse};
use warren_types::history::{Actor, Cause};
use warren_types::{AckMode, QueueId, RequestId, SessionId, UnixMillis};

use super::HostLeader;
use crate::queue::{Browse, Get};
use crate::session::leader::{Blocker, WaitingRequest};
use crate::{Output, QueueDirectory};

/// Maximum number of times that a request waits for a delivered mark. Under steady load another mark is
/// always in flight.
const STALLS_MAX: u8 = 8;

impl HostLeader {
    /// Handles the request once the earlier publishes that it depends on are applied: those of its session, and those
    /// that a declaration has counted.
    pub(super) fn on_request(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: SessionId,
        request: RequestId,
        mut kind: SessionRequest,
        outputs: &mut Vec<Output>,
    ) {
        if let SessionRequest::Declare { queue, uses, after_deliveries, ref mut declarer } = kind {
            if let Some(connection) = declarer.take() {
                self.reserve_for_declarer(now, queue, id, connection);
            }
            kind = SessionRequest::Info { queue, uses, after_deaths: false };
            if let Some(ready) = self.forecast_ready(now, queue, &kind, after_deliveries, outputs) {
                let mut response = self.info(now, directory, queue, uses);
                if let SessionResponse::Info(counts) = &mut response {
                    counts.ready = ready;
                }
                return self.sessions.send(id, LeaderFrame::Reply { request, response }, outputs);
            }
        }
        let is_independent = matches!(&kind, SessionRequest::Get { queue, .. }
            if self.queues.get(queue).is_none_or(|queue| queue.has_applied_all_publishes()));
        let Some(session) = self.sessions.get_mut(&id) else { return };
        let (after_seq, after_counted) = match is_independent {
            true => (0, 0),
            false => (session.admitted_seq.unwrap_or_default(), self.proposals.counted()),
        };
        if after_seq > session.applied_seq.unwrap_or_default() || !self.proposals.has_applied(after_counted) {
            self.batcher.urge_publishes();
        }
        session.requests.push_back(WaitingRequest { after_seq, after_counted, request, kind, stalls: 0 });
        self.process_ready_requests(now, directory, id, outputs);
    }

    /// Returns the number of ready messages that a queue will have once its accepted publishes are applied, or `None` if
    /// only their commit can tell. Later requests of all sessions then wait for those publishes, so they find them.
    fn forecast_ready(
        &mut self,
        now: UnixMillis,
        id: QueueId,
        info: &SessionRequest,
        after_deliveries: bool,
        outputs: &mut Vec<Output>,
    ) -> Option<u64> {
        if self.phase.is_taking_over() || self.must_await_claims(info) {
            return None;
        }
        self.deliver(now, outputs);
        let Some(queue) = self.queues.get(&id) else { return Some(0) };
        let ready = queue.forecast_ready(after_deliveries)?;
        if queue.inventory.admitted() > 0 {
            self.proposals.count(self.batcher.total_published());
        }
        Some(ready)
    }

    /// Handles the session's requests that are no longer blocked, in order.
    pub(super) fn process_ready_requests(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: SessionId,
        outputs: &mut Vec<Output>,
    ) {
        loop {
            let Some(session) = self.sessions.get_mut(&id) else { return };
            let applied = session.applied_seq.unwrap_or_default();
            let Some(waiting) = session.requests.pop_front_if(|waiting| waiting.after_seq <= applied) else {
                return;
            };
            if !self.proposals.has_applied(waiting.after_counted) {
                session.requests.push_front(waiting);
                return self.sessions.block(id, Blocker::Record);
            }
            if self.must_await_claims(&waiting.kind) {
                if let Some(session) = self.sessions.get_mut(&id) {
                    session.requests_awaiting_claims.push(waiting);
                    self.sessions.block(id, Blocker::Claims);
                }
                continue;
            }
            // Everything published, settled or returned before the request must take effect first: consumers
            // get what they can, and limits are enforced. Clients rely on this between consecutive methods on
            // a channel.
            self.deliver(now, outputs);
            if waiting.stalls < STALLS_MAX && self.consumer_awaits_mark(&waiting.kind) {
                if let Some(session) = self.sessions.get_mut(&id) {
                    session.requests.push_front(WaitingRequest { stalls: waiting.stalls + 1, ..waiting });
                    self.sessions.block(id, Blocker::Record);
                }
                return;
            }
            let WaitingRequest { request, kind, .. } = waiting;
            if let Some(response) = self.response(now, directory, id, request, &kind, outputs) {
                self.sessions.send(id, LeaderFrame::Reply { request, response }, outputs);
            }
        }
    }

    /// Returns whether the request must wait, because a consumer is about to receive a message once the
    /// delivered mark is committed. That message must not be counted or fetched.
    fn consumer_awaits_mark(&mut self, kind: &SessionRequest) -> bool {
        let (SessionRequest::Info { queue, .. }
        | SessionRequest::Get { queue, .. }
        | SessionRequest::Purge { queue, .. }
        | SessionRequest::CheckDelete { queue, .. }) = kind
        else {
            return false;
        };
        self.queues
            .get_mut(queue)
            .is_some_and(|queue| queue.lanes.waits_for_mark() && queue.consumers.has_capacity())
    }

    /// Returns whether the request must wait, because it needs the number of ready messages while home nodes
    /// can still claim deliveries. A `basic.get` waits in its queue instead.
    fn must_await_claims(&self, kind: &SessionRequest) -> bool {
        if self.awaits_consumers(kind) {
            return true;
        }
        match kind {
            // The stored state has the retries, the dead letters and the purges of earlier leaders.
            SessionRequest::Info { queue, .. }
            | SessionRequest::Purge { queue, .. }
            | SessionRequest::CheckDelete { queue, if_empty: true, .. }
                if self.queues.get(queue).is_some_and(|queue| queue.is_loading_stored_state()) =>
            {
                true
            }
            SessionRequest::Info { queue, .. }
            | SessionRequest::Declare { queue, .. }
            | SessionRequest::Purge { queue, .. }
            | SessionRequest::CheckDelete { queue, .. } => {
                self.awaits_resends(*queue)
                    || self.queues.get(queue).is_some_and(|queue| {
                        !queue.inventory.withheld().is_empty() || queue.is_briefly_loading()
                    })
            }
            SessionRequest::List => {
                self.phase.is_taking_over()
                    && self.queues.values().any(|queue| !queue.inventory.withheld().is_empty())
            }
            SessionRequest::Get { .. } | SessionRequest::Browse { .. } => false,
        }
    }

    /// Retries the requests that arrived before home nodes had claimed all their deliveries.
    pub(super) fn retry_requests_awaiting_claims(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        outputs: &mut Vec<Output>,
    ) {
        for id in self.sessions.unblock(Blocker::Claims) {
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            let awaiting_claims = std::mem::take(&mut session.requests_awaiting_claims);
            let (awaiting_claims, ready): (Vec<_>, Vec<_>) =
                awaiting_claims.into_iter().partition(|waiting| self.must_await_claims(&waiting.kind));
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            ready.into_iter().rev().for_each(|waiting| session.requests.push_front(waiting));
            if !awaiting_claims.is_empty() {
                session.requests_awaiting_claims = awaiting_claims;
                self.sessions.block(id, Blocker::Claims);
            }
            self.process_ready_requests(now, directory, id, outputs);
        }
    }

    /// Retries the requests that were waiting for a record, which may now be committed.
    pub(super) fn retry_stalled_requests(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        outputs: &mut Vec<Output>,
    ) {
        for id in self.sessions.unblock(Blocker::Record) {
            self.process_ready_requests(now, directory, id, outputs);
        }
    }

    /// Handles a request. Returns `None` if the response is sent later.
    fn response(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        session: SessionId,
        request: RequestId,
        kind: &SessionRequest,
        outputs: &mut Vec<Output>,
    ) -> Option<SessionResponse> {
        match kind {
            SessionRequest::Get { queue, ack_mode, user } => {
                let Some(queue) = self.queue(now, *queue, directory) else {
                    return Some(SessionResponse::NoQueue);
                };
                if queue.schedule.is_stream() {
                    // Home nodes refuse `basic.get` from a stream.
                    return Some(SessionResponse::Got { delivery: None, remaining: 0 });
                }
                let auto_ack = *ack_mode == AckMode::Automatic;
                queue.consumers.push_get(Get { session, request, auto_ack, user: user.clone() });
                queue.usage.record_use(now);
                queue.usage.record_poll(now);
                let id = queue.id;
                self.touch(id);
                None
            }
            SessionRequest::Info { queue, after_deaths: true, .. }
                if self.queues.get(queue).is_some_and(|queue| {
                    // At-least-once dead letters may never be accepted by a queue, so do not wait
                    // for them.
                    !queue.inventory.dead_letters().is_empty() && !queue.settings.keeps_dead_letters
                }) =>
            {
                if let Some(queue) = self.queues.get_mut(queue) {
                    queue.hosting.defer(session, request, now);
                }
                self.track(*queue);
                None
            }
            SessionRequest::Info { queue, uses, .. } | SessionRequest::Declare { queue, uses, .. } => {
                Some(self.info(now, directory, *queue, *uses))
            }
            SessionRequest::Purge { queue, user } => {
                self.purge(now, directory, (session, request), *queue, user, outputs)
            }
            SessionRequest::CheckDelete { queue, if_unused, if_empty } => {
                let response = self.check_delete(now, directory, *queue, *if_unused, *if_empty);
                let is_allowed =
                    matches!(response, SessionResponse::CheckDelete(DeleteOutcome::Allowed { .. }));
                if !is_allowed || !(*if_unused || *if_empty) {
                    return Some(response);
                }
                self.batcher.defer_response(session, request, response);
                None
            }
            SessionRequest::List => {
                let in_use = self.queues.values().map(|queue| queue.counts_at(now));
                let mut list = self.metrics.inherited().add_to_list(in_use.chain(self.idle.list()).collect());
                for counts in &mut list {
                    counts.detail.waits = self.metrics.recent_waits_mut().of(counts.queue, now);
                }
                Some(SessionResponse::List(self.histories.parking().add_to_list(list)))
            }
            SessionRequest::Browse { queue, after, max_messages } => {
                let Some(queue) = self.queue(now, *queue, directory) else {
                    return Some(SessionResponse::NoQueue);
                };
                let (id, after, max_messages) = (queue.id, *after, *max_messages);
                let response = queue.browse(Browse { session, request, after, max_messages });
                self.touch(id);
                response
            }
        }
    }

    fn info(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        id: QueueId,
        uses: bool,
    ) -> SessionResponse {
        // A declaration creates a new queue once this one is deleted.
        if uses && self.queues.get(&id).is_some_and(|queue| queue.usage.deletion().is_decided()) {
            return SessionResponse::NoQueue;
        }
        let counts = self.counts_for_info(now, id, uses, directory);
        match counts.or_else(|| self.exists(id, directory).then(|| empty_counts(id))) {
            Some(counts) => {
                let mut counts = self.histories.parking().add_to(self.metrics.inherited().add_to(counts));
                counts.detail.waits = self.metrics.recent_waits_mut().of(id, now);
                SessionResponse::Info(Box::new(counts))
            }
            None => SessionResponse::NoQueue,
        }
    }

    /// Returns the queue's counts, if the host has used it. If `uses` is set, this also counts as a use of
    /// the queue, and creates the state of a queue with `x-expires` if it has none yet.
    fn counts_for_info(
        &mut self,
        now: UnixMillis,
        id: QueueId,
        uses: bool,
        directory: &dyn QueueDirectory,
    ) -> Option<Counts> {
        if let Some(idle) = self.idle.get_mut(id) {
            if uses {
                idle.last_used = now;
            }
            return self.idle.counts(id).filter(|_| self.exists(id, directory));
        }
        if !uses {
            return self.queues.get(&id).map(|queue| queue.counts_at(now));
        }
        let begins = !self.queues.contains_key(&id)
            && directory.settings(id).is_some_and(|settings| settings.expires_ms.is_some());
        if begins {
            self.queue(now, id, directory);
        }
        let queue = self.queues.get_mut(&id)?;
        queue.usage.record_use(now);
        Some(queue.counts_at(now))
    }

    /// Removes the queue's ready messages. The response is sent once that is recorded.
    fn purge(
        &mut self,
        now: UnixMillis,
        directory: &dyn QueueDirectory,
        (session, request): (SessionId, RequestId),
        id: QueueId,
        user: &Actor,
        outputs: &mut Vec<Output>,
    ) -> Option<SessionResponse> {
        if !self.exists(id, directory) {
            return Some(SessionResponse::NoQueue);
        }
        // A policy may just have set up a history.
        self.reconfigure(now, id, directory);
        let Some(queue) = self.queues.get_mut(&id) else {
            self.batcher.defer_response(session, request, SessionResponse::Purged(0));
            return None;
        };
        if queue.schedule.is_stream() {
            // Home nodes refuse to purge a stream, but this response would be correct anyway.
            return Some(SessionResponse::Purged(0));
        }
        if let Some(messages) = queue.stored.as_ref().and_then(|stored| stored.purged_by((session, request)))
        {
            self.batcher.defer_response(session, request, SessionResponse::Purged(messages));
            return None;
        }
        let purged = queue.purge(&mut self.cache);
        self.worklist.touch(queue);
        if purged.had_dead_letters_in_flight {
            outputs.push(Output::Purged { queue: id });
        }
        if purged.messages > 0 {
            self.batcher.purge(queue, &Cause::purge(user, purged.messages), purged.ops);
            if queue.lanes.uses_delivered_marks() {
                queue.stored.get_or_insert_default().record_purge((session, request), purged.messages, now);
            }
        }
        self.purge_keys(id);
        self.batcher.defer_response(session, request, SessionResponse::Purged(purged.messages));
        None
    }

    pub(super) fn exists(&self, id: QueueId, directory: &dyn QueueDirectory) -> bool {
        self.queues.contains_key(&id) || id > directory.newest() || directory.queue(id).is_some()
    }
}

pub(super) fn get_reply(request: RequestId, delivery: Option<Delivery>, remaining: u64) -> LeaderFrame {
    LeaderFrame::Reply { request, response: SessionResponse::Got { delivery, remaining } }
}

pub(super) fn no_queue_reply(request: RequestId) -> LeaderFrame {
    LeaderFrame::Reply { request, response: SessionResponse::NoQueue }
}

fn empty_counts(queue: QueueId) -> Counts {
    Counts { queue, ..Counts::default() }
}
