//! A connection's publishes are gathered, routed in one go and sent to the hosts; the
//! results go to the connection's protocol through [`Channels`].

use std::sync::Arc;
use std::time::Duration;

use warren_proto::operate::Traffic;
use warren_types::request::{Publish, ReturnReason, Settlement};
use warren_types::{AmqpError, ChannelNumber, DeliveryRef, Message, PublishToken, QueueHost, SessionPublish};

use super::Client;
use super::confirms;
use super::publisher::{Routing, Verdict, View};
use super::transactions::COMMIT;
use crate::session::handle::SessionInput;

/// The protocol's side of a connection's channels. `opening` distinguishes the channels that have had the
/// same number: calls for one that is closed must be ignored.
pub trait Channels {
    /// Whether that opening of the channel is still open.
    fn is_open(&self, channel: ChannelNumber, opening: u32) -> bool;
    /// Confirms publishes of these numbers: every queue that they were routed to has stored them.
    fn confirm(&mut self, channel: ChannelNumber, opening: u32, numbers: &[u64]);
    /// Refuses publishes of these numbers, or reports that their fate is unknown.
    fn refuse(&mut self, channel: ChannelNumber, opening: u32, numbers: &[u64]);
    /// Returns a mandatory message that no queue took; if it has a number, its confirm follows.
    fn give_back(&mut self, channel: ChannelNumber, opening: u32, number: u64, message: &Message);
    /// Closes a channel because of a faulty publish; everything that the channel sent after it is void.
    fn fail(&mut self, channel: ChannelNumber, opening: u32, error: AmqpError);
}

/// How far routing came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routed {
    /// Every publish is routed and sent.
    All,
    /// Every publish is sent, but the consumers of a queue cannot keep up: its publishers must pause for this
    /// long.
    Pause(Duration),
    /// This node's catalogue lacks an exchange or a queue for the next publish; the cluster may know it.
    /// Route again with the result of [`Client::ask_cluster`].
    AskCluster,
}

impl Client {
    /// Takes a publish; true when it is time to call [`Client::route`].
    pub fn push(&mut self, publish: Publish) -> bool {
        self.publisher.as_mut().is_some_and(|publisher| publisher.push(publish))
    }

    /// Whether publishes are gathered that are not routed.
    #[must_use]
    pub fn has_publishes(&self) -> bool {
        self.publisher.as_ref().is_some_and(|publisher| !publisher.is_empty())
    }

    /// Deliveries are settled behind the publishes that are gathered: one of these may yet close the channel.
    pub fn settle_in_turn(
        &mut self,
        channel: ChannelNumber,
        outcome: Settlement,
        deliveries: Vec<DeliveryRef>,
    ) {
        if outcome == Settlement::Ack {
            self.count_on(channel, |counts| counts.ack += deliveries.len() as u64);
        }
        let at_once = match &mut self.publisher {
            Some(publisher) => publisher.settle_in_turn(channel, outcome, deliveries),
            None => Some(deliveries),
        };
        if let Some(deliveries) = at_once {
            self.settle(outcome, &deliveries);
        }
    }

    /// Routes the gathered publishes in order and sends them. `view` says what it means that this node's
    /// catalogue lacks something.
    pub fn route(&mut self, view: &View, channels: &mut dyn Channels) -> Routed {
        let Some(publisher) = &mut self.publisher else { return Routed::All };
        if matches!(view, View::MayLag)
            && !publisher.is_empty()
            && self.caller.broker.stall_detector().stood_still()
        {
            // The queues of these publishes may have been deleted.
            return Routed::AskCluster;
        }
        let (mut hosts, mut verdicts) = (Vec::new(), Vec::new());
        let routing = publisher.route(
            &self.caller,
            &mut self.confirms,
            &mut self.barrier,
            view,
            &mut hosts,
            &mut verdicts,
        );
        publisher.add_up(self.caller.broker.clients().traffic(), self.own_traffic.as_deref());
        self.entry.note_publishing(publisher.publishing(self.user_channels.here()));
        let mut pause = None;
        for (host, batch) in hosts {
            if let QueueHost::Node(_) = host {
                pause = pause.max(self.pause_after(&batch));
            }
            self.note_publishes_to(host, &batch);
            self.send(host, SessionInput::publish(batch));
        }
        self.trace_published();
        let confirm = verdicts.into_iter().map(|verdict| self.tell(verdict, channels)).sum();
        self.count_confirms(confirm);
        match (routing, pause) {
            (Routing::AskCluster, _) => Routed::AskCluster,
            (Routing::Done, Some(pause)) => Routed::Pause(pause),
            (Routing::Done, None) => Routed::All,
        }
    }

    fn count_confirms(&self, confirm: u64) {
        let traffic = self.caller.broker.clients().traffic();
        for counters in std::iter::once(traffic).chain(&self.own_traffic) {
            counters.add(Traffic { confirm, ..Traffic::default() });
        }
    }

    /// Reports the outcome of a publish that was not forwarded. Returns how many publishes were confirmed.
    fn tell(&mut self, verdict: Verdict, channels: &mut dyn Channels) -> u64 {
        match verdict {
            Verdict::Unroutable(Publish { channel, opening, number, mandatory, message }) => {
                if mandatory {
                    channels.give_back(channel, opening, number, &message);
                }
                if number != 0 {
                    channels.confirm(channel, opening, &[number]);
                    return 1;
                }
            }
            // The message is confirmed when the exchange's history has stored it.
            Verdict::Returned(Publish { channel, opening, number, message, .. }) => {
                channels.give_back(channel, opening, number, &message);
            }
            // Returning the message would claim that no queue takes it, which is not certain.
            Verdict::Unknown(Publish { channel, opening, number, .. }) if number != 0 => {
                channels.refuse(channel, opening, &[number]);
            }
            Verdict::Unknown(_) => {}
            Verdict::Settled(outcome, deliveries) => self.settle(outcome, &deliveries),
            // These deliveries are returned with the others that the channel held.
            Verdict::Unsaid(deliveries) => self.return_deliveries(&deliveries, ReturnReason::Failed),
            Verdict::Refused { channel, opening, error } => {
                self.note_refusal("publish", Some(&error));
                channels.fail(channel, opening, error);
            }
        }
        0
    }

    /// How long the publisher must pause after these publishes, because of queues in memory.
    fn pause_after(&self, batch: &[(PublishToken, SessionPublish)]) -> Option<Duration> {
        let queues = batch.iter().flat_map(|(_, publish)| &publish.queues);
        self.caller.broker.hosts().paces().pause(queues)
    }

    /// Makes the catalogue here as new as the cluster's, for a publish that found nothing.
    pub fn ask_cluster(&self) -> impl Future<Output = View> + Send + use<> {
        let broker = Arc::clone(&self.caller.broker);
        async move {
            broker.stall_detector().caught_up().await;
            View::from(broker.linearize_miss().await)
        }
    }

    /// Gathers publishes again that went to queues deleted before their arrival; returns whether there were
    /// any. Then ask the cluster: there may be a new queue of the same name that this node does not know.
    pub fn gather_queue_gone(&mut self) -> bool {
        let gone = std::mem::take(&mut self.queue_gone);
        let Some(publisher) = &mut self.publisher else { return false };
        let any = !gone.is_empty();
        for publish in gone {
            publisher.push(publish);
        }
        any
    }

    /// Takes a publish whose queue was deleted before its arrival. It is not sent again if other hosts have
    /// it.
    pub fn on_queue_gone(&mut self, token: PublishToken, message: Message, channels: &mut dyn Channels) {
        if token.number & COMMIT != 0 || self.confirms.is_shared(token) {
            self.on_confirms(&[token], Confirmation::Taken, channels);
            return;
        }
        let PublishToken { channel, opening, number, .. } = token;
        self.queue_gone.push(Publish { channel, opening, number, mandatory: false, message });
    }

    /// Takes the confirms or refusals of one host. The protocol is told of publishes for which no other host
    /// is awaited.
    pub fn on_confirms(
        &mut self,
        tokens: &[PublishToken],
        confirmation: Confirmation,
        channels: &mut dyn Channels,
    ) {
        let refused_here = confirmation == Confirmation::Refused;
        let mut confirmed: Vec<u64> = Vec::with_capacity(tokens.len());
        for same in tokens.chunk_by(|a, b| (a.channel, a.opening) == (b.channel, b.opening)) {
            let Some(first) = same.first() else { continue };
            let mut refused = Vec::new();
            confirmed.clear();
            for token in same {
                if token.number & COMMIT != 0 {
                    self.on_commit_confirm(token.number, refused_here, channels);
                    continue;
                }
                match self.confirms.on_host(*token, refused_here) {
                    confirms::Verdict::Wait => {}
                    confirms::Verdict::Confirmed => confirmed.push(token.number),
                    confirms::Verdict::Rejected => refused.push(token.number),
                }
            }
            if !confirmed.is_empty() {
                // A publish with the number 0 needs no confirm.
                let confirm = confirmed.iter().filter(|number| **number != 0).count() as u64;
                self.count_confirms(confirm);
                self.count_on(first.channel, |counts| counts.confirm += confirm);
                channels.confirm(first.channel, first.opening, &confirmed);
            }
            if !refused.is_empty() {
                channels.refuse(first.channel, first.opening, &refused);
            }
        }
    }
}

/// A host's answer to a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// The host has stored the publish.
    Taken,
    /// A queue refuses the publish.
    Refused,
}
