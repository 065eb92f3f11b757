//! Moves the shared transient queues of a stopping node to another node, with their messages.
//!
//! 1. Deliveries stop, and consumers get a moment to acknowledge theirs.
//! 2. The new host pauses, and the catalogue moves the queues. Consumers and new publishes now wait at the new host.
//! 3. The old host stores the publishes that were routed before the move, and then sends the queues that fit into the pause.
//! 4. It saves the messages of the other queues, and publishes them to the new host while it has time. Its next start
//!    continues with the rest (`saved_messages`).

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use warren_proto::catalogue::{Command, Duty, Precondition};
use warren_proto::operate::{OperatorRequest, Reply};
use warren_queue::ExportedLane;
use warren_raft::blocking;
use warren_store::SavedAt;
use warren_types::{NodeId, QueueId};

use super::Broker;
use super::saved_messages::{Returned, file_operation};
use crate::limits::troubles;
use crate::queues::outgoing::{Outgoing, OutgoingQueue};
use crate::queues::relocation::{ADOPTION_TIMEOUT, Relocation};
use crate::queues::saved_files;

/// Timeout for each step before the messages are sent.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long the new host's pause may last. The maximum is below the host's own limit.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(8);
/// How long the throughput is measured before it decides whether a queue fits into the pause.
const MEASURING_TIME: Duration = Duration::from_secs(1);
/// The interval between attempts to publish saved messages.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a stopping node waits for a quorum. This is longer than an election takes.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a node gives up its transient queues.
#[derive(Clone, Copy)]
pub(crate) enum Departure {
    /// The node stops, and should have exited by this time.
    Stop(Instant),
    /// The node is being removed, which waits for the move.
    Removal,
}

/// The queues that the new host has not adopted.
struct Remainder {
    queues: Vec<Outgoing>,
    /// The revision from which they were no longer served here.
    revision: u64,
}

impl Broker {
    /// Ends the hosts of transient queues, and moves or saves their messages. This node's clients must be gone.
    pub(crate) async fn relocate_transient_queues(&self, departure: Departure) {
        let unsaved = {
            // A node can be stopped during its removal.
            let _exclusive = self.relocation.lock().await;
            self.begin_departure();
            let remainder = self.hand_over(departure).await;
            self.save(remainder).await
        };
        let forward = async {
            (unsaved.is_none() || self.discard_partial_save(departure).await)
                && self.forward_saved(departure).await
                && self.forward_unsaved(departure, unsaved.as_ref()).await
        };
        let is_complete = tokio::select! {
            biased;
            is_complete = forward => is_complete,
            () = self.out_of_time(departure) => false,
        };
        if is_complete {
            self.raft().set_saved_messages(false);
            // Otherwise the next start clears them.
            if self.has_majority() {
                let _late = tokio::time::timeout(STEP_TIMEOUT, self.raft().clear_saved_queues()).await;
            }
        } else if unsaved.is_some() {
            warn!(
                "discarding messages of transient queues, because they could be neither saved nor moved in time"
            );
        } else {
            info!("keeping the saved messages of transient queues until this node serves again");
        }
    }

    /// Ends the hosts, and lets another node adopt as many queues as it can.
    async fn hand_over(&self, departure: Departure) -> Remainder {
        self.poll_slots(Relocation::StopDeliveries).await;
        self.poll_slots(Relocation::StopDeadLetters).await;
        let me = self.node();
        let own =
            BTreeSet::<QueueId>::from_iter(self.catalogue().read().queues_of_node(me).map(|spec| spec.id));
        let successor = if own.is_empty() { None } else { self.move_to_successor().await };
        let exported = self.ask_slots(Relocation::Export).await;
        let (mut moved, mut others) = (Vec::new(), Vec::new());
        let is_isolated = self.is_last_running() || !self.has_majority();
        for (id, (messages, lanes)) in exported.into_iter().flatten().flatten() {
            let Some(spec) = self.catalogue().read().queue_by_id(id).cloned() else { continue };
            if spec.exclusive.is_some_and(|owner| owner.node == me) {
                continue;
            }
            // Its consumers end with this node. The next start deletes it, unless it has saved messages.
            let is_abandoned = is_isolated && spec.auto_delete && lanes.iter().any(ExportedLane::is_used);
            if successor.is_some_and(|(to, _)| spec.host.is_on(to)) {
                moved.push(OutgoingQueue { spec, messages, lanes });
            } else if !is_abandoned && (own.contains(&id) || spec.host.is_on(me)) {
                // Any other queue has moved elsewhere during a partition, and left stale state here.
                others.push(OutgoingQueue { spec, messages, lanes });
            }
        }
        let [mut moved, others] = [moved, others].map(|queues| Outgoing::new(self.host_memory(), queues));
        let mut revision = self.catalogue().current_revision();
        if let Some((to, moved_at)) = successor {
            let total = moved.remaining_messages();
            self.send_queues(to, &mut moved, departure).await;
            self.send_part(to, Bytes::new()).await;
            info!(to = %self.peers().name_of(to), messages = total - moved.remaining_messages(), "moved the transient queues");
            revision = moved_at;
        }
        Remainder { queues: vec![moved, others], revision }
    }

    /// Moves the queues to the first node that pauses for them. Returns that node, and the revision of the move.
    async fn move_to_successor(&self) -> Option<(NodeId, u64)> {
        let request = OperatorRequest::BeginAdoption { from: self.node().0 }.encode();
        for node in self.successors() {
            if let Some(Reply::Revision(_)) = self.request_node(node, request.clone(), STEP_TIMEOUT).await {
                if let Some(revision) = self.move_in_catalogue(node).await {
                    return Some((node, revision));
                }
                self.send_part(node, Bytes::new()).await;
            }
        }
        None
    }

    /// Returns the nodes that can take transient queues, best first.
    fn successors(&self) -> Vec<NodeId> {
        let mut nodes = self.remaining_nodes();
        nodes.retain(|node| {
            !self.raft().is_peer_stopping(*node)
                && troubles::conditions_of(self, &self.alarms, *node).is_healthy()
        });
        nodes
    }

    /// Returns the reachable nodes that are not leaving, healthy or not, best first.
    fn remaining_nodes(&self) -> Vec<NodeId> {
        let mut candidates = {
            let catalogue = self.catalogue().read();
            let others =
                catalogue.nodes().filter(|node| node.id != self.node() && node.duty != Duty::Leaving);
            Vec::from_iter(others.map(|node| {
                let is_drained = node.duty != Duty::Full || self.raft().is_in_maintenance(node.id);
                (is_drained, catalogue.queue_count_of_node(node.id), node.id)
            }))
        };
        candidates.sort_unstable();
        candidates.into_iter().map(|(.., node)| node).filter(|node| self.is_reachable(*node)).collect()
    }

    /// Whether all other nodes are unreachable or stopping.
    fn is_last_running(&self) -> bool {
        self.peers()
            .table()
            .keys()
            .all(|node| !self.is_reachable(*node) || self.raft().is_peer_stopping(*node))
    }

    /// Moves the queues, and waits for the publishes that were routed to this node before that. Returns the revision.
    async fn move_in_catalogue(&self, to: NodeId) -> Option<u64> {
        // The quorum may be gone by the time that this node knows whether it saves messages.
        if !self.raft().record_saved_queues().await {
            return None;
        }
        let from = self.node();
        // A late command must not take the queues of this node's next run.
        let this_run = Precondition::Incarnation { node: from, incarnation: self.incarnation() };
        let command =
            self.catalogue().read().conditional(vec![this_run], Command::MoveTransient { from, to }).ok()?;
        let applied = self.raft().propose(command, 2 * STEP_TIMEOUT).await.ok()?.ok()?;
        let barrier = OperatorRequest::TransientBarrier { revision: applied.revision, node: from.0 };
        let connected = self.peers().table().values().filter(|peer| peer.is_connected()).count();
        if self.broadcast_request(&barrier, STEP_TIMEOUT).await.len() < connected {
            warn!(
                "a node did not confirm the move of the transient queues; its publishes in flight may be lost"
            );
        }
        Some(applied.revision)
    }

    /// Sends queues until one does not fit into the pause, and leaves `queues` at the first that `to` has not taken.
    async fn send_queues(&self, to: NodeId, queues: &mut Outgoing, departure: Departure) {
        let (started, mut sent_bytes) = (Instant::now(), 0);
        let pause = match departure {
            Departure::Stop(deadline) => (deadline.duration_since(started) / 2).clamp(PAUSE_MIN, PAUSE_MAX),
            Departure::Removal => PAUSE_MAX,
        };
        while fits(queues.remaining_bytes_of_queue(), sent_bytes, started.elapsed(), pause) {
            let mut next = queues.clone();
            let Ok((Some(record), next)) = blocking(move || (next.next_part(), next)).await else { break };
            let record = record.encode();
            sent_bytes += record.len() as u64;
            if !self.send_part(to, record).await {
                break;
            }
            *queues = next;
        }
        // The new host drops an incomplete queue.
        queues.rewind_queue();
    }

    async fn send_part(&self, to: NodeId, record: Bytes) -> bool {
        let request = OperatorRequest::Adopt { from: self.node().0, record }.encode();
        matches!(self.request_node(to, request, ADOPTION_TIMEOUT).await, Some(Reply::Revision(_)))
    }

    /// Saves the messages. Returns them if that fails, but another node may still take them.
    async fn save(&self, remainder: Remainder) -> Option<Remainder> {
        let messages: u64 = remainder.queues.iter().map(Outgoing::remaining_messages).sum();
        if messages == 0 {
            return None;
        }
        let (cluster, is_alone) = {
            let catalogue = self.catalogue().read();
            (catalogue.cluster()?.id, catalogue.nodes().count() == 1)
        };
        if is_alone {
            // As on RabbitMQ, the restart of a single node deletes its transient queues.
            warn!(
                messages,
                "discarding the messages of transient queues, because no other node took them in time"
            );
            return None;
        }
        let (data_dir, incarnation) = (self.config().data_dir.clone(), self.incarnation());
        let (at, queues) = (SavedAt { cluster, revision: remainder.revision }, remainder.queues.clone());
        let error = match file_operation(move || saved_files::save(&data_dir, incarnation, at, queues)).await
        {
            Ok(path) => {
                info!(messages, path = %path.display(), "saved the messages of transient queues");
                return None;
            }
            Err(error) => error,
        };
        warn!(messages, %error, "failed to save the messages of transient queues");
        Some(remainder)
    }

    /// Deletes what a failed save has written, once a node can take the messages. The next start would return them again,
    /// even after a purge. Returns false if no node can, in which case the file stays.
    async fn discard_partial_save(&self, departure: Departure) -> bool {
        while self.successors().is_empty() {
            if !self.prepare_retry(departure).await {
                return false;
            }
        }
        let data_dir = self.config().data_dir.clone();
        match file_operation(move || saved_files::discard_incomplete(&data_dir)).await {
            Ok(()) => info!("deleted the incomplete save; sending its messages from memory"),
            Err(error) => warn!(%error, "failed to delete an incomplete save"),
        }
        true
    }

    /// Publishes the saved messages to their queues' new hosts, and returns whether none is left.
    async fn forward_saved(&self, departure: Departure) -> bool {
        let may_continue = || self.has_time(departure);
        while !self.return_saved(&|| self.is_rid_of_queues() && may_continue()).await {
            if !self.prepare_retry(departure).await {
                return false;
            }
        }
        true
    }

    /// Like [`Self::forward_saved`], for the messages that could not be saved.
    async fn forward_unsaved(&self, departure: Departure, unsaved: Option<&Remainder>) -> bool {
        let Some(Remainder { queues, revision }) = unsaved else { return true };
        for mut queues in queues.iter().cloned() {
            while let Ok((Some((_, lane, messages)), next)) =
                blocking(move || (queues.next_batch(), queues)).await
            {
                while !self.is_rid_of_queues()
                    || self.return_batch((lane, *revision), |_| true, messages.clone()).await
                        == Returned::Postponed
                {
                    if !self.prepare_retry(departure).await {
                        return false;
                    }
                }
                queues = next;
            }
        }
        true
    }

    /// Moves the queues if no node has adopted them, or else waits. Returns false if the node should give up.
    async fn prepare_retry(&self, departure: Departure) -> bool {
        let successor = self.successors().first().copied();
        let is_stop = matches!(departure, Departure::Stop(_));
        if !self.has_time(departure) || (is_stop && self.is_last_running()) {
            // Queues that remain on a stopped node are unavailable for a while, so even an unhealthy host is better.
            if is_stop
                && !self.is_rid_of_queues()
                && let Some(to) =
                    self.remaining_nodes().into_iter().find(|node| !self.raft().is_peer_stopping(*node))
            {
                self.move_in_catalogue(to).await;
            }
            return false;
        }
        if let Some(to) = successor.filter(|_| !self.is_rid_of_queues())
            && self.move_in_catalogue(to).await.is_some()
        {
            return true;
        }
        sleep(RETRY_INTERVAL).await;
        true
    }

    fn is_rid_of_queues(&self) -> bool {
        self.catalogue().read().queue_count_of_node(self.node()) == 0
    }

    /// Whether another batch may be sent. The end of a stop is left for the batch in flight, and for closing the store.
    fn has_time(&self, departure: Departure) -> bool {
        match departure {
            Departure::Stop(deadline) => Instant::now() + 3 * self.stop_margin() < deadline,
            Departure::Removal => self.is_leaving(),
        }
    }

    /// Completes when a stopping node must stop waiting even for the batch in flight.
    async fn out_of_time(&self, departure: Departure) {
        let Departure::Stop(deadline) = departure else { return std::future::pending().await };
        let mut had_quorum = Instant::now();
        // A node that has nothing to send finishes within the first interval.
        loop {
            sleep(RETRY_INTERVAL).await;
            if self.has_majority() {
                had_quorum = Instant::now();
            }
            if Instant::now() + self.stop_margin() >= deadline || had_quorum.elapsed() >= QUORUM_TIMEOUT {
                return;
            }
        }
    }

    fn stop_margin(&self) -> Duration {
        Duration::from_millis(self.config().shutdown_timeout_ms / 20)
    }

    /// Whether this node is being removed, or has been.
    pub(super) fn is_leaving(&self) -> bool {
        self.catalogue().read().node(self.node()).is_none_or(|node| node.duty == Duty::Leaving)
    }

    /// Repeats a request until all slots report that they are done, or the step times out.
    async fn poll_slots(&self, request: fn(oneshot::Sender<bool>) -> Relocation) {
        let deadline = Instant::now() + STEP_TIMEOUT;
        while self.ask_slots(request).await.contains(&Some(false)) && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Whether `bytes` more can be sent within `pause`, at the throughput so far.
fn fits(bytes: u64, sent_bytes: u64, elapsed: Duration, pause: Duration) -> bool {
    let total_ms =
        elapsed.as_millis() * u128::from(sent_bytes.saturating_add(bytes)) / u128::from(sent_bytes.max(1));
    elapsed < MEASURING_TIME || (elapsed < pause && total_ms <= pause.as_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_ends_as_soon_as_a_queue_cannot_finish_in_it() {
        let fits = |bytes, elapsed_ms| fits(bytes, 1000, Duration::from_millis(elapsed_ms), PAUSE_MAX);
        assert!(fits(1 << 40, 500), "the throughput is not known yet");
        assert!(fits(3000, 2000) && !fits(3100, 2000));
        assert!(!fits(0, 8000));
    }
}
