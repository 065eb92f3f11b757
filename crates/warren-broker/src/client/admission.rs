//! Makes a bulk publisher wait for its turn ([`crate::limits::admission`]) before its batch is routed.

use std::sync::Arc;

use warren_types::QueueHost;
use warren_types::connection::{Command, Event};
use warren_types::request::Request;

use super::Client;
use super::commands::Completion;
use super::publishing::publisher::{HostBatch, View};
use crate::limits::admission::{Turn, Verdict, cost};

impl Client {
    /// Asks for a turn if the batch needs one, and returns whether the connection keeps reading until it gets it. Large
    /// batches cost much less per message, but would add to the overshoot of a virtual host's limit.
    pub(super) fn fills_batch(&mut self) -> bool {
        let may_fill =
            self.scheduler.pending.is_none() && self.outbox.is_empty() && self.quota.get().is_none();
        may_fill && self.ask_to_send() == Verdict::Fill
    }

    /// Routes the batch, or holds back all ordered commands until it has its turn.
    pub(super) fn route_in_turn(&mut self, events: &mut Vec<Event>) {
        if self.ask_to_send() == Verdict::Send {
            self.route_batch(&View::MaybeStale, events);
        } else {
            self.suspend_until_admitted(Completion::Route);
        }
    }

    /// Returns whether the command commits publishes that must wait for a turn.
    pub(super) fn commit_awaits_turn(&mut self, command: &Command) -> bool {
        let Command::Request { request: Request::TxCommit(commit), .. } = command else { return false };
        let bytes = commit.publishes.iter().map(|publish| publish.message.size()).sum();
        !commit.publishes.is_empty()
            && self.share.ask(&self.caller.broker.admission, cost(bytes, commit.publishes.len()))
                != Verdict::Send
    }

    pub(super) fn suspend_until_admitted(&mut self, then: fn(View) -> Completion) {
        let mut share = std::mem::take(&mut self.share);
        self.suspend(async move {
            share.admitted().await;
            Completion::Admitted(Box::new((share, then(View::MaybeStale))))
        });
    }

    fn ask_to_send(&mut self) -> Verdict {
        let Some(batch) = self.publisher.as_ref().filter(|batch| !batch.is_empty()) else {
            return Verdict::Send;
        };
        self.share.ask(&self.caller.broker.admission, cost(batch.bytes(), batch.len()))
    }
}

/// Uses a turn for routed batches. Transient queues share no log with other applications, so their messages are free.
pub(super) fn use_turn(turn: Turn, batches: &[HostBatch]) -> Option<Arc<Turn>> {
    let replicated = batches.iter().filter(|(host, _)| matches!(host, QueueHost::Shard(_)));
    let publishes = replicated.flat_map(|(_, batch)| batch);
    let total: usize = publishes.map(|(_, one)| cost(one.message.size(), one.queues.len())).sum();
    (total > 0).then(|| turn.send(total))
}
