//! The leader's end of each session: its sequence numbers and its stream.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use warren_proto::session::{HomeFrame, LeaderFrame, Resend, SessionRequest};
use warren_types::{NodeId, QueueId, RequestId, SessionId, SubscriptionId, UnixMillis};

use crate::{Output, SessionKey};

/// Maximum number of sequence numbers in a `Gone` frame.
const MAX_GONE_SEQS: usize = 1024;

/// A request that waits until the publishes before it are applied.
#[derive(Clone, Debug)]
pub(crate) struct WaitingRequest {
    pub(crate) after_seq: u64,
    /// The number of the host's last publish that a declaration had counted when the request arrived.
    pub(crate) after_counted: u64,
    pub(crate) request: RequestId,
    pub(crate) kind: SessionRequest,
    /// The number of times that the request has waited for a delivered mark.
    pub(crate) stalls: u8,
}

/// A home node's session with this host.
#[derive(Debug, Default)]
pub(crate) struct Session {
    /// The home node; `None` for a session that is only known from the log.
    pub(crate) node: Option<NodeId>,
    pub(crate) incarnation: u64,
    pub(crate) epoch: u64,
    /// The session's stream; `None` while it has none.
    pub(crate) key: Option<SessionKey>,
    /// When the session lost its stream.
    pub(crate) lost_at: UnixMillis,
    /// When the session's node was last reported reachable.
    pub(crate) reachable_at: UnixMillis,
    /// Whether the session may hold deliveries or have consumers.
    pub(crate) holds_resources: bool,
    /// The last applied sequence number. `None` if the session is not in the log; it may then start
    /// at any number.
    pub(crate) applied_seq: Option<u64>,
    /// The last sequence number that was admitted, whether or not it is applied.
    pub(crate) admitted_seq: Option<u64>,
    /// The sequence number up to which settlements and returns are recorded.
    settled_seq: u64,
    confirm_due: bool,
    settled_due: bool,
    /// The sequence numbers of refused publishes that the home node has not acknowledged yet, in ascending
    /// order.
    pub(crate) rejected: VecDeque<u64>,
    /// The sequence number up to which the home node has acknowledged the rejection of publishes.
    pub(crate) learned: u64,
    /// The sequence number up to which rejected publishes have been reported on the current stream.
    pub(crate) reported_seq: u64,
    pub(crate) subscriptions: BTreeMap<SubscriptionId, QueueId>,
    /// The highest id that has subscribed or claimed deliveries. A consumer with a higher id holds none.
    pub(crate) highest_subscription: SubscriptionId,
    pub(crate) requests: VecDeque<WaitingRequest>,
    /// Requests that are deferred until all home nodes have claimed their deliveries from an earlier leader.
    pub(crate) requests_awaiting_claims: Vec<WaitingRequest>,
    /// The sequence numbers of the latest publishes that were dropped because their queues were deleted. The
    /// home node may not have been notified yet.
    pub(crate) gone: VecDeque<u64>,
    /// Whether the session has just attached and is resending its unrecorded frames.
    pub(crate) is_resending: bool,
    /// The publishes that the home node had sent before it last attached.
    pub(crate) resends: Vec<Resend>,
    /// The sequence number of the last return that this leader has processed.
    pub(crate) returned_seq: u64,
    /// The value of `returned_seq` when the session last attached.
    pub(crate) returned_before_attach: u64,
    /// Frames that are blocked behind a publish or a subscription. [`Blocker`] has the reasons.
    pub(crate) waiting: VecDeque<HomeFrame>,
    /// The publish that must be applied before the subscription at the front of `waiting` starts.
    pub(crate) subscribes_after: Option<u64>,
}

impl Session {
    /// Whether a publish from before the session last attached has yet to be applied.
    pub(crate) fn has_resends(&self) -> bool {
        self.resends.last().is_some_and(|last| Some(last.up_to_seq) > self.applied_seq)
    }

    /// Continues after publishes that were confirmed before a recovery and then lost. The home node no longer has them.
    pub(crate) fn skip_lost(&mut self, up_to_seq: u64) {
        if self.admitted_seq.is_some_and(|admitted| admitted < up_to_seq) {
            (self.applied_seq, self.admitted_seq) = (Some(up_to_seq), Some(up_to_seq));
        }
    }

    /// Returns the refused publishes that are applied and not yet reported on this stream, and
    /// marks them as reported.
    pub(crate) fn take_unreported_rejections(&mut self, up_to_seq: u64) -> Vec<u64> {
        let from = self.rejected.partition_point(|seq| *seq <= self.reported_seq);
        let to = self.rejected.partition_point(|seq| *seq <= up_to_seq);
        self.reported_seq = self.reported_seq.max(up_to_seq);
        self.rejected.range(from..to.max(from)).copied().collect()
    }

    /// Whether the publish before `seq`, which is being admitted, was refused.
    pub(crate) fn has_refused_previous(&self, seq: u64) -> bool {
        // The home node acknowledges refusals with the number of the last one.
        let last = self.rejected.back().copied().unwrap_or(self.learned);
        last > 0 && last.checked_add(1) == Some(seq)
    }

    /// Stops tracking the rejected publishes up to `up_to_seq`, because the home node has acknowledged them.
    pub(crate) fn learned(&mut self, up_to_seq: u64) {
        self.learned = self.learned.max(up_to_seq);
        let known = self.rejected.partition_point(|seq| *seq <= self.learned);
        self.rejected.drain(..known);
    }

    /// Admits a batch that starts at this sequence number, and returns how many of its messages are
    /// duplicates.
    ///
    /// Returns `None` on a gap. Frames are ordered, so a gap means that the home node and this
    /// leader disagree, and the session must reattach.
    pub(crate) fn admit(&mut self, first_seq: u64, count: u64) -> Option<u64> {
        let repeated = match self.admitted_seq {
            None => 0,
            Some(admitted) if first_seq > admitted.saturating_add(1) => return None,
            Some(admitted) => admitted.saturating_add(1).saturating_sub(first_seq),
        };
        let last = first_seq.checked_add(count)?.saturating_sub(1);
        if count > repeated {
            self.admitted_seq = Some(last);
        }
        Some(repeated)
    }
}

/// The reason why a session's frames or requests are waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Blocker {
    /// A publish is waiting for the catalogue or for a queue's keys, and blocks the frames behind it.
    Publish,
    /// A subscription is waiting for publishes that a declaration has counted, and blocks the frames behind it.
    Subscription,
    /// A request is waiting for a delivered mark, or for publishes that a declaration has counted.
    Record,
    /// A request is waiting for the takeover to end.
    Claims,
}

/// All sessions of a host.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    by_id: BTreeMap<SessionId, Session>,
    streams: BTreeMap<SessionKey, SessionId>,
    /// Sessions that get a frame at the end of the flush; may contain duplicates.
    due: Vec<SessionId>,
    blocked: BTreeSet<(Blocker, SessionId)>,
}

impl Sessions {
    /// Returns a session. If it is new, it has no stream, and its last applied publish is `applied_seq`.
    pub(crate) fn open(&mut self, id: SessionId, applied_seq: Option<u64>, now: UnixMillis) -> &mut Session {
        self.by_id.entry(id).or_insert_with(|| Session {
            lost_at: now,
            reachable_at: now,
            applied_seq,
            admitted_seq: applied_seq,
            ..Session::default()
        })
    }

    pub(crate) fn get(&self, id: &SessionId) -> Option<&Session> {
        self.by_id.get(id)
    }

    pub(crate) fn get_mut(&mut self, id: &SessionId) -> Option<&mut Session> {
        self.by_id.get_mut(id)
    }

    pub(crate) fn remove(&mut self, id: &SessionId) -> Option<Session> {
        self.by_id.remove(id)
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (&SessionId, &Session)> {
        self.by_id.iter()
    }

    pub(crate) fn on_reachable(&mut self, node: NodeId, now: UnixMillis) {
        for session in self.by_id.values_mut().filter(|session| session.node == Some(node)) {
            session.reachable_at = now;
        }
    }

    pub(crate) fn block(&mut self, id: SessionId, blocker: Blocker) {
        self.blocked.insert((blocker, id));
    }

    pub(crate) fn is_blocked(&self, blocker: Blocker) -> bool {
        self.blocked.iter().any(|(by, _)| *by == blocker)
    }

    /// Takes the sessions that are waiting for `blocker`, so that they can be retried.
    pub(crate) fn unblock(&mut self, blocker: Blocker) -> Vec<SessionId> {
        self.blocked.extract_if(.., |(by, _)| *by == blocker).map(|(_, id)| id).collect()
    }

    pub(crate) fn pending_requests(&self) -> usize {
        self.by_id
            .values()
            .map(|session| session.requests.len() + session.requests_awaiting_claims.len())
            .sum()
    }

    /// Whether so many frames are blocked behind a publish that the leader should stop reading more.
    pub(crate) fn has_too_many_waiting(&self) -> bool {
        self.blocked.iter().filter_map(|(_, id)| self.get(id)).any(|session| session.waiting.len() > 64)
    }

    pub(crate) fn session_for_stream(&self, key: SessionKey) -> Option<SessionId> {
        self.streams.get(&key).copied()
    }

    /// Binds the session to this stream, and returns its previous stream.
    pub(crate) fn bind(&mut self, id: SessionId, key: SessionKey) -> Option<SessionKey> {
        let session = self.by_id.get_mut(&id)?;
        let old = session.key.replace(key);
        if let Some(old) = old {
            self.streams.remove(&old);
        }
        self.streams.insert(key, id);
        old
    }

    /// Records that the session has lost its stream.
    pub(crate) fn unbind(&mut self, id: SessionId, now: UnixMillis) -> Option<SessionKey> {
        let session = self.by_id.get_mut(&id)?;
        let key = session.key.take()?;
        session.lost_at = now;
        session.requests.clear();
        session.requests_awaiting_claims.clear();
        // The home node resends these frames when it reattaches.
        session.waiting.clear();
        session.subscribes_after = None;
        self.streams.remove(&key);
        Some(key)
    }

    /// Sends a frame to the session if it has a stream. Otherwise the frame is dropped, and the home node
    /// gets the current state when it reattaches.
    pub(crate) fn send(&self, id: SessionId, frame: LeaderFrame, outputs: &mut Vec<Output>) {
        if let Some(key) = self.by_id.get(&id).and_then(|session| session.key) {
            outputs.push(Output::Send(key, frame));
        }
    }

    /// Reports to the session that this publish was dropped because its queues were deleted.
    pub(crate) fn report_gone(&mut self, id: SessionId, seq: u64, outputs: &mut Vec<Output>) {
        let Some(session) = self.by_id.get_mut(&id) else { return };
        if session.gone.len() >= MAX_GONE_SEQS {
            session.gone.pop_front();
        }
        session.gone.push_back(seq);
        let Some(key) = session.key else { return };
        match outputs.last_mut() {
            Some(Output::Send(to, LeaderFrame::Gone { seqs }))
                if *to == key && seqs.len() < MAX_GONE_SEQS =>
            {
                seqs.push(seq);
            }
            Some(_) | None => outputs.push(Output::Send(key, LeaderFrame::Gone { seqs: vec![seq] })),
        }
    }

    /// Records that the session's publishes up to this sequence number are applied.
    pub(crate) fn applied(&mut self, id: SessionId, last_seq: u64) {
        if let Some(session) = self.by_id.get_mut(&id) {
            session.applied_seq = session.applied_seq.max(Some(last_seq));
            session.admitted_seq = session.admitted_seq.max(session.applied_seq);
            session.confirm_due = true;
            self.due.push(id);
        }
    }

    /// Records that the session's settlements up to this sequence number are in the log.
    pub(crate) fn settled(&mut self, id: SessionId, seq: u64) {
        if let Some(session) = self.by_id.get_mut(&id) {
            session.settled_seq = session.settled_seq.max(seq);
            session.settled_due = true;
            self.due.push(id);
        }
    }

    /// Sends at most one `Confirmed` and one `Settled` frame to each session whose publishes or settlements
    /// have been applied since the last call.
    pub(crate) fn send_progress(&mut self, outputs: &mut Vec<Output>) {
        for id in std::mem::take(&mut self.due) {
            let Some(session) = self.by_id.get_mut(&id) else { continue };
            let confirm = std::mem::take(&mut session.confirm_due);
            let settled = std::mem::take(&mut session.settled_due);
            let Some(key) = session.key else { continue };
            if confirm && let Some(up_to_seq) = session.applied_seq {
                let rejected = session.take_unreported_rejections(up_to_seq);
                outputs.push(Output::Send(key, LeaderFrame::Confirmed { up_to_seq, rejected }));
            }
            if settled {
                let up_to_seq = session.settled_seq;
                outputs.push(Output::Send(key, LeaderFrame::Settled { up_to_seq }));
            }
        }
    }
}
