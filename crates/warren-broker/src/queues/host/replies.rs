//! Holds back the replies that are true only if this node is still the shard's leader, such as that a queue is empty.
//! One probe of the term releases all replies that were made before it started.

use futures_util::future::BoxFuture;
use warren_proto::session::{DeleteOutcome, LeaderFrame, SessionResponse};
use warren_queue::SessionKey;
use warren_raft::TermProbe;

pub(super) type Replies = Vec<(SessionKey, LeaderFrame)>;

pub(super) struct HeldReplies {
    /// `None` for transient queues, which have no other leader.
    probe: Option<TermProbe>,
    round: Option<(BoxFuture<'static, ()>, Replies)>,
    waiting: Replies,
}

impl HeldReplies {
    pub(super) fn new(probe: Option<TermProbe>) -> Self {
        Self { probe, round: None, waiting: Vec::new() }
    }

    /// Returns the frame if it may be sent now.
    pub(super) fn pass(&mut self, key: SessionKey, frame: LeaderFrame) -> Option<LeaderFrame> {
        if self.probe.is_some()
            && matches!(&frame, LeaderFrame::Reply { response, .. } if needs_probe(response))
        {
            self.waiting.push((key, frame));
            return None;
        }
        Some(frame)
    }

    /// Waits for replies that may be sent. Cancel safe.
    pub(super) async fn confirmed(&mut self) -> Replies {
        if self.round.is_none() && !self.waiting.is_empty() {
            self.round =
                self.probe.as_ref().map(|probe| (probe.confirm(), std::mem::take(&mut self.waiting)));
        }
        let Some((confirmed, _)) = &mut self.round else { return std::future::pending().await };
        confirmed.await;
        self.round.take().map(|(_, replies)| replies).unwrap_or_default()
    }
}

fn needs_probe(response: &SessionResponse) -> bool {
    match response {
        SessionResponse::Got { delivery: None, .. }
        | SessionResponse::Info(_)
        | SessionResponse::Browsed { .. }
        | SessionResponse::CheckDelete(DeleteOutcome::InUse | DeleteOutcome::NotEmpty) => true,
        // A committed record covers these.
        SessionResponse::Got { delivery: Some(_), .. }
        | SessionResponse::Purged(_)
        | SessionResponse::CheckDelete(DeleteOutcome::Allowed { .. }) => false,
        // Statistics may be stale, and a deletion is a fact of the catalogue.
        SessionResponse::List(_) | SessionResponse::NoQueue => false,
    }
}
