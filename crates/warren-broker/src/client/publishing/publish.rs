//! Batches a connection's publishes, routes them and sends them to the hosts. The results are reported as
//! [`Event`]s.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use warren_api::calls::Traffic;
use warren_types::connection::Event;
use warren_types::request::{Publish, ReturnReason, Settlement};
use warren_types::{
    AmqpError, ChannelNumber, DeliveryRef, PublishToken, QueueHost, QueueId, ReplyCode, SessionPublish,
};

use super::confirms;
use super::publisher::{COMMIT_FLAG, Routing, Verdict, View};
use super::reroute::RerouteOrder;
use super::router::Route;
use crate::audit::Protocol;
use crate::client::Client;

/// The result of routing a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::client) enum Routed {
    /// All publishes were routed and sent.
    All,
    /// All publishes were sent, but a queue's consumers cannot keep up, so the publisher must pause for the
    /// given duration.
    Pause(Duration),
    /// The next publish's exchange or queue is missing from this node's catalogue, or a backend must be asked
    /// about its permissions. The caller must see to that and route again.
    NeedsRefresh,
    /// The caller must wait for the replays of this history, until the deadline at most, and route again.
    Held(QueueId, Instant),
    /// The caller must wait for the outcome of the last publish that was sent, and route again.
    Sequenced,
}

impl Client {
    /// Adds a publish to the batch. Returns whether the batch is full.
    pub(in crate::client) fn push(&mut self, mut publish: Publish) -> bool {
        self.interception.apply(&self.caller.broker, &mut publish.message);
        self.publisher.as_mut().is_some_and(|publisher| publisher.push(publish))
    }

    /// Whether the batch has unrouted publishes.
    #[must_use]
    pub(in crate::client) fn has_publishes(&self) -> bool {
        self.publisher.as_ref().is_some_and(|publisher| !publisher.is_empty())
    }

    /// Settles deliveries after the batched publishes have been routed, because any of those publishes may
    /// still close the channel.
    pub(in crate::client) fn settle_in_order(
        &mut self,
        channel: ChannelNumber,
        outcome: Settlement,
        deliveries: Vec<DeliveryRef>,
    ) {
        self.count_settled(channel, outcome, &deliveries);
        let at_once = match &mut self.publisher {
            Some(publisher) => publisher.queue_settlement(channel, outcome, deliveries),
            None => Some(deliveries),
        };
        if let Some(deliveries) = at_once {
            self.settle_after_publishes(outcome, deliveries);
        }
    }

    pub(in crate::client) fn count_settled(
        &mut self,
        channel: ChannelNumber,
        outcome: Settlement,
        deliveries: &[DeliveryRef],
    ) {
        for same in deliveries.chunk_by(|a, b| a.queue == b.queue) {
            if let (Settlement::Ack, Some(first)) = (outcome, same.first()) {
                self.count_consumed(channel, first.queue, |counts| counts.ack += same.len() as u64);
            }
        }
    }

    /// Routes the batch in order and sends it to the hosts. `view` determines how an object that is missing
    /// from this node's catalogue is treated.
    pub(in crate::client) fn route(&mut self, view: &View, events: &mut Vec<Event>) -> Routed {
        let Some(publisher) = &mut self.publisher else { return Routed::All };
        if !publisher.is_empty() && !matches!(view, View::Current) && !self.caller.broker.may_route() {
            return Routed::NeedsRefresh;
        }
        let (mut hosts, mut verdicts) = (Vec::new(), Vec::new());
        let clients = Arc::clone(&self.caller.broker.clients);
        let routing_guard = clients.begin_routing();
        let routing = publisher.route(
            &self.caller,
            &mut self.confirms,
            &mut self.barrier,
            view,
            &mut hosts,
            &mut verdicts,
        );
        publisher.add_to_totals(&self.caller, self.protocol_traffic.as_deref());
        self.entry.set_publishing_channels(publisher.publishing(self.user_channels.open_count()));
        let mut pause = None;
        for (host, batch) in &hosts {
            if let QueueHost::Node(..) = host {
                pause = pause.max(self.pause_after(batch));
            }
        }
        self.send_publishes(hosts);
        drop(routing_guard);
        self.trace_published();
        let confirm = verdicts.into_iter().map(|verdict| self.report(verdict, events)).sum();
        self.count_confirms(confirm);
        match (routing, pause) {
            (Routing::NeedsRefresh, _) => Routed::NeedsRefresh,
            (Routing::Held(history, deadline), _) => Routed::Held(history, deadline),
            (Routing::Sequenced, _) => Routed::Sequenced,
            (Routing::Done, Some(pause)) => Routed::Pause(pause),
            (Routing::Done, None) => Routed::All,
        }
    }

    pub(in crate::client) fn count_confirms(&self, confirm: u64) {
        let traffic = self.caller.broker.clients.traffic();
        for counters in std::iter::once(traffic).chain(&self.protocol_traffic) {
            counters.add(Traffic { confirm, ..Traffic::default() });
        }
    }

    /// Reports the outcome of a publish that was not sent to a host. Returns the number of publishes
    /// confirmed as a result.
    fn report(&mut self, verdict: Verdict, events: &mut Vec<Event>) -> u64 {
        match verdict {
            Verdict::Unroutable(publish) if publish.number & COMMIT_FLAG != 0 => {
                self.on_commit_confirm(publish.number, false);
                events.extend(publish.mandatory.then_some(Event::Returned(publish)));
            }
            Verdict::Rejected(Publish { number, .. }) if number & COMMIT_FLAG != 0 => {
                self.on_commit_confirm(number, true);
            }
            Verdict::Unroutable(publish) if publish.mandatory || publish.number != 0 => {
                let is_confirmed = publish.number != 0;
                events.push(Event::Unroutable(publish));
                return is_confirmed.into();
            }
            // The message is confirmed when the exchange's history has stored it.
            Verdict::Returned(publish) => events.push(Event::Returned(publish)),
            // Returning the message would claim that it is unroutable, which is not certain.
            Verdict::Rejected(Publish { channel, opening, number, .. }) if number != 0 => {
                let connection = self.caller.connection;
                events.push(Event::Rejected(vec![PublishToken { connection, channel, opening, number }]));
            }
            Verdict::Unroutable(_) | Verdict::Rejected(_) => {}
            Verdict::Settled(outcome, deliveries) => self.settle_after_publishes(outcome, deliveries),
            // Requeue these deliveries along with the closed channel's other deliveries.
            Verdict::Discarded(deliveries) => self.return_deliveries(&deliveries, ReturnReason::Failed),
            Verdict::Refused(token, error) => {
                self.audit_access_error("publish", Some(&error));
                events.push(Event::PublishFailed(token, error));
            }
        }
        0
    }

    /// Returns how long the publisher must pause after this batch to let the consumers of in-memory queues
    /// catch up.
    fn pause_after(&self, batch: &[(PublishToken, SessionPublish)]) -> Option<Duration> {
        let queues = batch.iter().flat_map(|(_, publish)| &publish.queues);
        self.caller.broker.hosts.paces().pause(queues)
    }

    /// Puts publishes whose queue was deleted back into the batch, and returns whether there were any. If so,
    /// the caller must refresh the catalogue, since a new queue may have the same name.
    pub(in crate::client) fn retry_orphaned_publishes(&mut self) -> bool {
        let gone = std::mem::take(&mut self.orphaned);
        let Some(publisher) = self.publisher.as_mut().filter(|_| !gone.is_empty()) else { return false };
        publisher.reroute(gone);
        true
    }

    /// Handles a publish whose queue was deleted before the publish arrived. The publish is routed again
    /// unless another host has a queue for it.
    pub(in crate::client) fn on_queue_gone(
        &mut self,
        token: PublishToken,
        SessionPublish { mut message, is_mandatory, awaits_commit, .. }: SessionPublish,
        events: &mut Vec<Event>,
    ) {
        if self.confirms.on_queues_gone(token, &mut message) {
            self.on_confirms(vec![token], Confirmation::Stored, events);
            return;
        }
        if let Some(publisher) = &mut self.publisher {
            publisher.channels.resolve(&[token], false);
        }
        self.confirms.sequence.iter_mut().for_each(|sequence| sequence.on_finished(&[token]));
        let PublishToken { channel, opening, number, .. } = token;
        self.orphaned.push(Publish {
            channel,
            opening,
            number,
            mandatory: is_mandatory,
            is_transactional: awaits_commit,
            message,
        });
    }

    /// Handles confirms or rejections from one host, and reports the publishes for which all hosts have now
    /// responded.
    pub(in crate::client) fn on_confirms(
        &mut self,
        mut tokens: Vec<PublishToken>,
        confirmation: Confirmation,
        events: &mut Vec<Event>,
    ) {
        let is_rejected = confirmation == Confirmation::Rejected;
        let mut rejected = Vec::new();
        tokens.retain(|token| {
            let verdict = self.confirms.on_host_response(*token, is_rejected);
            if token.number & COMMIT_FLAG != 0 && verdict != confirms::Verdict::Wait {
                self.on_commit_confirm(token.number, verdict == confirms::Verdict::Rejected);
                return false;
            }
            if verdict == confirms::Verdict::Rejected {
                rejected.push(*token);
            }
            verdict == confirms::Verdict::Confirmed
        });
        if let Some(publisher) = &mut self.publisher {
            publisher.channels.resolve(&tokens, true);
            publisher.channels.resolve(&rejected, false);
        }
        if let Some(sequence) = &mut self.confirms.sequence {
            sequence.on_finished(&tokens);
            sequence.on_finished(&rejected);
            if !rejected.is_empty() {
                sequence.stop();
            }
        }
        if !tokens.is_empty() {
            // A stream client's token stands for a whole chunk, whose messages the client counts.
            if self.protocol != Protocol::Stream {
                self.count_confirms(tokens.len() as u64);
            }
            events.push(Event::Confirmed(tokens));
        }
        if !rejected.is_empty() {
            events.push(Event::Rejected(rejected));
        }
    }
}

/// Returns the verdict for a rerouted publish that must not take its new route.
pub(super) fn check_reroute(
    route: &Result<Arc<Route>, AmqpError>,
    token: PublishToken,
    order: &mut RerouteOrder,
) -> Option<fn(Publish) -> Verdict> {
    match route {
        Ok(route) if !order.admits(token, &route.queues().collect::<Vec<_>>()) => Some(Verdict::Rejected),
        // The exchange existed at the time of the publish. An auto-delete exchange goes with its last queue.
        Err(error) if error.code == ReplyCode::NotFound => Some(Verdict::Unroutable),
        Err(_) if token.number & COMMIT_FLAG != 0 => Some(Verdict::Rejected),
        Ok(_) | Err(_) => None,
    }
}

/// A host's response to a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::client) enum Confirmation {
    /// The host has stored the publish.
    Stored,
    /// A queue has rejected the publish.
    Rejected,
}
