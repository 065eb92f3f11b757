//! Collects the responses that clients receive, and the state that the API shows.

use std::collections::BTreeMap;

use warren_message::Properties;
use warren_message::scheduling::delivery_time;
use warren_proto::session::{DeleteOutcome, Delivery, SessionResponse, SubscribeOutcome};
use warren_proto::shard::StoredMessage;
use warren_queue::{DeadLetter, HomeOutput, MessageStatus};
use warren_types::groups::{GroupQuery, GroupState};
use warren_types::{Message, Position};

use super::Cluster;
use crate::case::{Delivered, Listed, Observation, Response, START_MS};
use crate::kit::Q;

impl Cluster<'_> {
    pub(super) fn receive(&mut self, node: u8, output: HomeOutput) {
        let response = match output {
            HomeOutput::Confirmed(_)
            | HomeOutput::Subscribed { outcome: SubscribeOutcome::Subscribed, .. } => Response::Accepted,
            HomeOutput::Rejected(_) | HomeOutput::Subscribed { .. } => Response::Refused,
            HomeOutput::Cancelled { .. } => Response::Cancelled,
            HomeOutput::Drained { .. } => Response::Drained,
            HomeOutput::Deliver { subscription, deliveries, .. } => {
                for delivery in deliveries {
                    self.homes[usize::from(node)].session.credit(
                        subscription,
                        1,
                        delivery.message.size() as u64,
                    );
                    self.receive_delivery(node, Some(subscription.0 as usize - 1), &delivery);
                }
                return;
            }
            HomeOutput::Response { response, .. } => match response {
                SessionResponse::Got { delivery: Some(delivery), .. } => {
                    if self.is_no_ack_get {
                        self.homes[usize::from(node)].session.settle(Q, [delivery.position], false);
                    }
                    return self.receive_delivery(node, None, &delivery);
                }
                SessionResponse::Got { delivery: None, .. } => Response::Empty,
                SessionResponse::Info(counts) => Response::Count(counts.ready),
                SessionResponse::Purged(count) => Response::Count(count),
                SessionResponse::CheckDelete(outcome) => Response::Delete(outcome),
                _ => Response::Refused,
            },
            _ => return,
        };
        self.actual.responses.push(response);
    }

    fn receive_delivery(&mut self, node: u8, consumer: Option<usize>, delivery: &Delivery) {
        let message = number(&delivery.message);
        self.held.insert(message, (node, delivery.position));
        self.actual.deliveries.entry(consumer).or_default().push(Delivered {
            message,
            redelivered: delivery.redelivered,
            failures: delivery.delivery_count,
            acquired: delivery.acquired_count,
            is_annotated: is_annotated(&delivery.message),
        });
    }

    pub(super) fn receive_dead_letter(&mut self, letter: &DeadLetter) {
        let is_scheduled = delivery_time(&letter.message).is_some_and(|due| due > self.now);
        assert!(!is_scheduled || letter.position == Position(0), "a dead letter would be scheduled again");
        let details = (letter.reason, letter.failures, is_annotated(&letter.message));
        let earlier = self.actual.dead_letters.insert(number(&letter.message), details);
        assert!(earlier.is_none() || self.change.is_some(), "a dead letter was published twice");
    }

    /// Reads all of the queue's messages from the store.
    pub(super) fn stored(&self) -> BTreeMap<usize, StoredMessage> {
        let mut all = BTreeMap::new();
        for lane in self.leader.parts(Q) {
            for mut stored in self.store.load(lane.stored, Position(0), u32::MAX, u64::MAX).0 {
                stored.position = lane.position(stored.position);
                assert!(all.insert(number(&stored.message), stored).is_none(), "a message is stored twice");
            }
        }
        all
    }

    pub(super) fn observe(&mut self) -> Observation {
        let mut seen = std::mem::take(&mut self.actual);
        // A new leader cancels the consumers that attach after it has allowed the deletion.
        seen.is_deleted |=
            matches!(seen.responses[..], [Response::Delete(DeleteOutcome::Allowed { .. }), ..]);
        for (id, stored) in self.stored() {
            let listed = match self.leader.statuses(Q, &[stored.position])[0] {
                Some(MessageStatus::Ready { .. }) => Listed::Ready,
                Some(MessageStatus::Unacked { .. }) => Listed::Unacked,
                Some(MessageStatus::Delayed) => {
                    Listed::DelayedUntil(self.leader.due_time(Q, &stored).map_or(0, |due| due.0 - START_MS))
                }
                None => Listed::Hidden,
            };
            seen.messages.insert(id, listed);
        }
        seen.history = self.history().into_iter().map(|(id, archived)| (id, archived.entry)).collect();
        let (counts, totals) =
            (self.leader.counts(Q).unwrap_or_default(), self.leader.totals(self.now).all());
        seen.counts = [counts.ready, counts.unacked, counts.delayed];
        seen.bytes = [totals.ready_bytes, totals.unacked_bytes];
        seen.consumers = (counts.consumers as usize, counts.active.map(|(_, id)| id.0 as usize - 1));
        let deaths = [totals.deaths.disabled, totals.deaths.at_most_once, totals.deaths.at_least_once]
            .map(|deaths| [deaths.rejected, deaths.expired, deaths.max_length, deaths.delivery_limit]);
        for (reason, before) in self.deaths.iter_mut().enumerate() {
            let total = deaths.iter().map(|deaths| deaths[reason]).sum();
            seen.deaths[reason] = total - std::mem::replace(before, total);
        }
        let groups = self.leader.groups(Q, &GroupQuery { count: 10, ..GroupQuery::default() });
        for group in groups.into_iter().flat_map(|(list, _)| list.groups) {
            let details = (group.state, [group.ready, group.unacked, group.delayed]);
            if details != (GroupState::Running, [0; 3]) {
                seen.groups.insert(String::from_utf8(group.key.to_vec()).unwrap(), details);
            }
        }
        seen
    }
}

pub(super) fn number(message: &Message) -> usize {
    message.body[0].into()
}

fn is_annotated(message: &Message) -> bool {
    Properties::new(&message.properties).header("x-opt-note").is_some()
}
