//! The requests that a connection has in flight. Each channel waits for its own request while the others
//! continue.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use warren_types::connection::Event;
use warren_types::request::{Reply, Request, ReturnReason, TxCommit};
use warren_types::spare::Fifo;
use warren_types::{AmqpError, ChannelNumber, ReplyCode, SubscriptionId};

use super::performed::{Effect, RequestResult};
use crate::client::publishing::publisher::View;
use crate::client::publishing::transactions::CommitStatus;
use crate::client::{Client, Undo};

/// The result of a request, or of one of its stages.
enum Outcome {
    RequestResult(Box<RequestResult>),
    /// The result of a request that has no effect on the connection's state.
    Done(Result<(), AmqpError>),
    /// The last deliveries of a consumer that is being cancelled are in the mailbox.
    LastDelivery(SubscriptionId),
}

pub(in crate::client) struct FinishedRequest {
    channel: ChannelNumber,
    tag: u64,
    outcome: Outcome,
}

#[derive(Default)]
pub(in crate::client) struct Requests {
    /// The channels with a request in flight, and the consumer that each request may start.
    channels: Vec<(ChannelNumber, Option<SubscriptionId>)>,
    running: FuturesUnordered<std::pin::Pin<Box<dyn Future<Output = FinishedRequest> + Send>>>,
    /// Results that are held back until the client reads its earlier responses.
    finished: Fifo<FinishedRequest>,
    /// Whether a request in flight may have been authorized with a token that has since been replaced.
    overlaps_renewal: bool,
}

impl Requests {
    fn start(
        &mut self,
        (channel, tag): (ChannelNumber, u64),
        consumer: Option<SubscriptionId>,
        outcome: impl Future<Output = Outcome> + Send + 'static,
    ) {
        self.channels.push((channel, consumer));
        self.running.push(Box::pin(async move { FinishedRequest { channel, tag, outcome: outcome.await } }));
    }

    pub(in crate::client) fn is_empty(&self) -> bool {
        self.channels.is_empty()
    }

    pub(in crate::client) fn has_channel(&self, channel: ChannelNumber) -> bool {
        self.channels.iter().any(|(known, _)| *known == channel)
    }

    /// Returns whether an in-flight request may start the consumer with this subscription ID.
    pub(in crate::client) fn is_starting_consumer(&self, subscription: SubscriptionId) -> bool {
        self.channels.iter().any(|(_, consumer)| *consumer == Some(subscription))
    }

    /// Waits for the next result. If `takes_responses` is false, results are buffered and the future never
    /// completes. All requests are still polled, since a stalled request could hold a permit that others
    /// need. Cancel safe.
    pub(in crate::client) async fn next(&mut self, takes_responses: bool) -> FinishedRequest {
        loop {
            if takes_responses && let Some(finished) = self.finished.pop_front() {
                self.channels.retain(|(channel, _)| *channel != finished.channel);
                return finished;
            }
            match self.running.next().await {
                Some(finished) => self.finished.push_back(finished),
                None => std::future::pending().await,
            }
        }
    }
}

impl Client {
    /// Returns the total size of the fetched messages that are held back until the client reads its earlier
    /// responses.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        let size = |finished: &FinishedRequest| match &finished.outcome {
            Outcome::RequestResult(performed) => match &performed.reply {
                Ok(Reply::Got(Some(got))) => got.message.size(),
                _ => 0,
            },
            Outcome::Done(_) | Outcome::LastDelivery(_) => 0,
        };
        self.requests.finished.iter().map(size).sum()
    }

    /// Starts any request other than a commit.
    pub(in crate::client) fn start_request(
        &mut self,
        channel: ChannelNumber,
        tag: u64,
        request: Request,
        events: &mut Vec<Event>,
    ) {
        match request {
            Request::Recover(recover) => {
                self.unacked.remove(&recover.deliveries);
                self.return_deliveries(&recover.deliveries, ReturnReason::Requeued);
                events.push(Event::Response { channel, tag, reply: Ok(Reply::Done) });
            }
            // Messages that were published before the cancellation are still delivered, ahead of the
            // response.
            Request::Cancel(cancel) => match self.consumer(cancel.subscription) {
                Some(consumer) => {
                    let sent = self.await_deliveries(&consumer);
                    self.requests.start((channel, tag), None, async move {
                        sent.await;
                        Outcome::LastDelivery(cancel.subscription)
                    });
                }
                None => self.end_consumer(channel, tag, cancel.subscription, events),
            },
            request => {
                let (subscription, performed) = self.perform(channel, request);
                let outcome = async move { Outcome::RequestResult(Box::new(performed.await)) };
                self.requests.start((channel, tag), Some(subscription), outcome);
            }
        }
    }

    /// Starts a commit. Returns the commit for a retry if the catalogue must be refreshed first.
    pub(in crate::client) fn start_commit(
        &mut self,
        (channel, opening, tag): (ChannelNumber, u32, u64),
        commit: TxCommit,
        view: View,
        events: &mut Vec<Event>,
    ) -> Option<TxCommit> {
        match self.commit(channel, opening, commit, view, events) {
            CommitStatus::NeedsRefresh(commit) => return Some(commit),
            CommitStatus::Done(result) => {
                events.push(Event::Response { channel, tag, reply: result.map(|()| Reply::Done) });
            }
            CommitStatus::Sent(committed) => {
                self.check_alarms(events);
                self.requests.start(
                    (channel, tag),
                    None,
                    async move { Outcome::Done(committed.outcome().await) },
                );
            }
        }
        None
    }

    pub(in crate::client) fn on_request_finished(
        &mut self,
        FinishedRequest { channel, tag, outcome }: FinishedRequest,
        events: &mut Vec<Event>,
    ) {
        match outcome {
            Outcome::RequestResult(mut performed) => {
                if let (Effect::Rechecked, Err(refused), true) =
                    (&performed.effect, &performed.reply, self.entry.uses_links())
                {
                    // In AMQP 1.0, the response could only end the session that made the request.
                    let error = AmqpError::new(ReplyCode::AccessRefused, refused.text.clone());
                    return events.push(Event::Close { error, grace: None, is_shutdown: false });
                }
                let rechecks_access = performed.rechecks_access();
                self.apply_result(channel, &mut performed);
                events.push(Event::Response { channel, tag, reply: performed.reply });
                if rechecks_access {
                    self.watch_expiry();
                }
                if rechecks_access || self.requests.overlaps_renewal {
                    self.requests.overlaps_renewal = !self.requests.is_empty();
                    self.cancel_forbidden_consumers(events);
                }
            }
            Outcome::Done(result) => {
                events.push(Event::Response { channel, tag, reply: result.map(|()| Reply::Done) })
            }
            Outcome::LastDelivery(subscription) => self.end_consumer(channel, tag, subscription, events),
        }
        self.release_deferred(events);
    }

    fn end_consumer(
        &mut self,
        channel: ChannelNumber,
        tag: u64,
        subscription: SubscriptionId,
        events: &mut Vec<Event>,
    ) {
        self.caller.mailbox.try_recv_many(&mut self.inbox.received, usize::MAX);
        self.handle_received(events);
        events.push(Event::ConsumerEnded(channel, subscription));
        match self.unsubscribe(subscription) {
            Some(consumer) => {
                let deleted = self.await_auto_delete(&consumer);
                self.requests.start((channel, tag), None, async move {
                    deleted.await;
                    Outcome::Done(Ok(()))
                });
            }
            None => events.push(Event::Response { channel, tag, reply: Ok(Reply::Done) }),
        }
    }

    /// Abandons all requests. Those that succeed anyway are undone.
    pub(in crate::client) fn abandon_requests(&mut self) {
        let gets = std::mem::take(&mut self.gets);
        gets.values().for_each(|permits| permits.close());
        let mut requests = std::mem::take(&mut self.requests);
        if requests.is_empty() {
            return;
        }
        let undo = Undo { caller: self.caller.clone() };
        let tracked = (!gets.is_empty()).then(|| self.caller.broker.sessions.abandoned_gets.token());
        self.caller.broker.spawn_serving(async move {
            while !requests.is_empty() {
                if let Outcome::RequestResult(performed) = requests.next(true).await.outcome {
                    undo.undo(*performed).await;
                }
            }
            drop(tracked);
        });
    }
}
