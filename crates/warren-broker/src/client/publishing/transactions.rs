//! AMQP transactions. Publishes are routed immediately but only sent on commit. Once every host has stored
//! them, the settlements are applied and the client gets `commit-ok`. A commit is atomic per host, whereas in
//! RabbitMQ it is atomic per queue.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tokio::sync::oneshot;
use warren_types::connection::Event;
use warren_types::request::{Publish, Settlement, TxCommit, TxPublish};
use warren_types::{AmqpError, ChannelNumber, DeliveryRef, Message, PublishToken, ReplyCode};

use crate::client::Client;

use super::publisher::{COMMIT_FLAG, HostBatch, Publisher, View, distribute, is_miss};
use super::router::Route;

/// A message with its route.
type Routed = (Message, Arc<Route>);

/// The commits in flight, and the routes of publishes in open transactions. A route is fixed when its message
/// is published; later binding changes do not affect it, unless all its queues are deleted.
#[derive(Default)]
pub(in crate::client) struct Transactions {
    routed: HashMap<ChannelNumber, (u32, Vec<Option<Routed>>)>,
    /// The commits by the confirm number of their first message. Their other messages have the next numbers.
    commits: BTreeMap<u64, Commit>,
    messages_sent: u64,
}

impl Transactions {
    /// Stores the route of a transactional publish at the 1-based index `place`. If `publish` is `None`, the
    /// message is routed on commit.
    fn store_route(&mut self, (channel, opening, place): (ChannelNumber, u32, u64), publish: Option<Routed>) {
        let (of, routed) = self.routed.entry(channel).or_default();
        if *of != opening || place <= 1 {
            *of = opening;
            routed.clear();
        }
        // Keep each publish at its own index, even if earlier ones are missing.
        routed.resize_with(usize::try_from(place.saturating_sub(1)).unwrap_or_default(), || None);
        routed.push(publish);
    }

    fn take(&mut self, channel: ChannelNumber, opening: u32) -> Vec<Option<Routed>> {
        let found = self.routed.remove(&channel).filter(|(of, _)| *of == opening);
        found.map(|(_, routed)| routed).unwrap_or_default()
    }

    fn restore_routes(&mut self, channel: ChannelNumber, opening: u32, routed: Vec<Option<Routed>>) {
        self.routed.insert(channel, (opening, routed));
    }
}

/// A commit in flight.
struct Commit {
    channel: ChannelNumber,
    opening: u32,
    outstanding: usize,
    rejected: bool,
    settlements: Vec<(Settlement, Vec<DeliveryRef>)>,
    done: oneshot::Sender<Result<(), AmqpError>>,
}

/// The state of a commit.
#[derive(Debug)]
pub(in crate::client) enum CommitStatus {
    /// This node's catalogue cannot route one of the publishes. The caller must refresh the catalogue and
    /// commit again.
    NeedsRefresh(TxCommit),
    /// The commit is finished.
    Done(Result<(), AmqpError>),
    /// The publishes have been sent. [`CommitHandle::outcome`] completes once every host has responded.
    Sent(CommitHandle),
}

/// A handle to a commit in flight.
#[derive(Debug)]
pub(in crate::client) struct CommitHandle(oneshot::Receiver<Result<(), AmqpError>>);

impl CommitHandle {
    /// Waits for the outcome of the commit.
    ///
    /// # Errors
    /// Returns 406 if a queue rejected a message, or 541 if the connection has closed.
    pub(in crate::client) async fn outcome(self) -> Result<(), AmqpError> {
        let deleted = |_| AmqpError::new(ReplyCode::InternalError, "the transaction was abandoned");
        self.0.await.map_err(deleted)?
    }
}

impl Client {
    /// Authorizes and routes a transactional publish. Returns the publish for a retry if the catalogue must
    /// be refreshed first.
    pub(in crate::client) fn check_publish(
        &mut self,
        mut publish: Publish,
        view: View,
        events: &mut Vec<Event>,
    ) -> Option<Publish> {
        if !matches!(view, View::Current) && !self.caller.broker.may_route() {
            return Some(publish);
        }
        self.interception.apply(&self.caller.broker, &mut publish.message);
        let publisher = self.publisher.as_mut()?;
        publisher.refresh(&self.caller);
        let asked = (publish.channel, publish.opening, publish.number);
        // Routing modifies the properties. Keep the originals in case routing has to be retried.
        let properties = publish.message.properties.clone();
        let route = publisher.route_one(&self.caller, &mut publish);
        if publisher.gate().is_undecided() {
            publish.message.properties = properties;
            return Some(publish);
        }
        publisher.gate().finish();
        let error = match (view, route) {
            (View::MaybeStale, route) if is_miss(&route) => {
                publish.message.properties = properties;
                return Some(publish);
            }
            // Try again at the commit.
            (View::Unknown(_), Ok(route)) if route.unroutable => {
                self.transactions.store_route(asked, None);
                return None;
            }
            // The default exchange routes by queue name, which is resolved at the commit.
            (_, Ok(_)) if publish.message.exchange.is_empty() => {
                self.transactions.store_route(asked, None);
                return None;
            }
            (_, Ok(route)) => {
                self.transactions.store_route(asked, Some((publish.message, route)));
                return None;
            }
            (View::Unknown(error), Err(missing)) if missing.code == ReplyCode::NotFound => error,
            (View::MaybeStale | View::Current | View::Unknown(_), Err(missing)) => missing,
        };
        self.audit_access_error("publish", Some(&error));
        let Publish { channel, opening, number, .. } = publish;
        let token = PublishToken { connection: self.caller.connection, channel, opening, number };
        events.push(Event::PublishFailed(token, error));
        None
    }

    /// Discards the stored routes of a channel's transaction after a rollback or after the channel has
    /// closed.
    pub(in crate::client) fn discard_transaction(&mut self, channel: ChannelNumber) {
        self.transactions.routed.remove(&channel);
    }

    /// Discards the settlements of a closed channel's commit. The affected deliveries are requeued along with
    /// the channel's other deliveries.
    pub(in crate::client) fn close_transaction(&mut self, channel: ChannelNumber, opening: u32) {
        self.transactions.take(channel, opening);
        let commits = self.transactions.commits.values_mut();
        commits
            .filter(|commit| (commit.channel, commit.opening) == (channel, opening))
            .for_each(|commit| commit.settlements.clear());
    }

    /// Commits a transaction by sending its publishes to the hosts.
    pub(in crate::client) fn commit(
        &mut self,
        channel: ChannelNumber,
        opening: u32,
        mut commit: TxCommit,
        view: View,
        events: &mut Vec<Event>,
    ) -> CommitStatus {
        // These copies are sent if their routes were not stored.
        for publish in &mut commit.publishes {
            self.interception.apply(&self.caller.broker, &mut publish.message);
        }
        let mut routed = self.transactions.take(channel, opening);
        if self.needs_backend(channel, opening, &commit, &routed) {
            self.transactions.restore_routes(channel, opening, routed);
            return CommitStatus::NeedsRefresh(commit);
        }
        match view {
            View::MaybeStale if self.has_routing_miss(channel, opening, &commit, &routed) => {
                self.transactions.restore_routes(channel, opening, routed);
                return CommitStatus::NeedsRefresh(commit);
            }
            // Do not acknowledge deliveries unless the publishes are certain to be stored.
            View::Unknown(error) if self.has_routing_miss(channel, opening, &commit, &routed) => {
                return CommitStatus::Done(Err(error));
            }
            View::MaybeStale | View::Current | View::Unknown(_) => {}
        }
        let first = COMMIT_FLAG | self.transactions.messages_sent;
        let mut hosts: Vec<HostBatch> = Vec::new();
        let mut expected = Vec::new();
        routed.resize_with(commit.publishes.len(), || None);
        for (TxPublish { mandatory, message }, routed) in commit.publishes.into_iter().zip(routed) {
            let Some(publisher) = &mut self.publisher else { return CommitStatus::Done(Ok(())) };
            publisher.refresh(&self.caller);
            let original = message.properties.clone();
            let mut publish =
                Publish { channel, opening, number: 0, mandatory, is_transactional: true, message };
            let route = match routed {
                Some((message, route)) => {
                    publish.message = message;
                    Ok(route)
                }
                None => publisher.route_one(&self.caller, &mut publish),
            };
            let route = match route {
                Ok(route) => route,
                Err(error) => {
                    publisher.gate().finish();
                    self.audit_access_error("commit", Some(&error));
                    return CommitStatus::Done(Err(error));
                }
            };
            if route.unroutable && publish.mandatory {
                events.push(Event::Returned(publish.clone()));
            }
            publisher.trace(channel, &publish.message, &route);
            publisher.count(&route, &publish);
            self.barrier.published(&route);
            if !route.targets.is_empty() {
                let number = first + expected.len() as u64;
                let token = PublishToken { connection: self.caller.connection, channel, opening, number };
                expected.push((token, route.targets.len(), route.changes_message().then_some(original)));
                distribute(&route, token, publish, false, None, &mut hosts);
            }
        }
        if let Some(publisher) = &mut self.publisher {
            publisher.gate().finish();
            publisher.add_to_totals(&self.caller, self.protocol_traffic.as_deref());
        }
        self.trace_published();
        let outstanding = expected.len();
        if outstanding == 0 {
            self.settle_all(channel, &commit.settlements);
            return CommitStatus::Done(Ok(()));
        }
        self.transactions.messages_sent += outstanding as u64;
        for (token, host_count, original) in expected {
            self.confirms.expect(token, host_count, original);
        }
        self.send_publishes(hosts);
        let (done, committed) = oneshot::channel();
        let settlements = commit.settlements;
        let commit = Commit { channel, opening, outstanding, rejected: false, settlements, done };
        self.transactions.commits.insert(first, commit);
        CommitStatus::Sent(CommitHandle(committed))
    }

    /// Returns whether a backend must be asked about any publish that has not been routed yet.
    fn needs_backend(
        &mut self,
        channel: ChannelNumber,
        opening: u32,
        commit: &TxCommit,
        routed: &[Option<Routed>],
    ) -> bool {
        self.caller.principal.has_remote_rules()
            && self.any_unrouted(channel, opening, commit, routed, |publisher, _| {
                publisher.gate().is_undecided()
            })
    }

    /// Returns whether this node's catalogue lacks an exchange or a queue for any publish that has not been
    /// routed yet.
    fn has_routing_miss(
        &mut self,
        channel: ChannelNumber,
        opening: u32,
        commit: &TxCommit,
        routed: &[Option<Routed>],
    ) -> bool {
        self.any_unrouted(channel, opening, commit, routed, |_, route| is_miss(route))
    }

    /// Routes the publishes that have not been routed yet, without effect, until `test` returns true.
    fn any_unrouted(
        &mut self,
        channel: ChannelNumber,
        opening: u32,
        commit: &TxCommit,
        routed: &[Option<Routed>],
        test: fn(&mut Publisher, &Result<Arc<Route>, AmqpError>) -> bool,
    ) -> bool {
        let Some(publisher) = &mut self.publisher else { return false };
        publisher.refresh(&self.caller);
        let is_routed = |place: usize| routed.get(place).is_some_and(Option::is_some);
        commit.publishes.iter().enumerate().filter(|(place, _)| !is_routed(*place)).any(|(_, kept)| {
            let TxPublish { mandatory, message } = kept;
            let message = message.clone();
            let mut publish = Publish {
                channel,
                opening,
                number: 0,
                mandatory: *mandatory,
                is_transactional: true,
                message,
            };
            let route = publisher.route_one(&self.caller, &mut publish);
            test(publisher, &route)
        })
    }

    /// Handles the outcome of one of a commit's messages.
    pub(in crate::client) fn on_commit_confirm(&mut self, number: u64, rejected: bool) {
        let Some((&first, commit)) = self.transactions.commits.range_mut(..=number).next_back() else {
            return;
        };
        commit.outstanding -= 1;
        commit.rejected |= rejected;
        if commit.outstanding > 0 {
            return;
        }
        let Some(commit) = self.transactions.commits.remove(&first) else { return };
        let result = if commit.rejected {
            Err(AmqpError::new(ReplyCode::PreconditionFailed, "partial tx completion"))
        } else {
            self.settle_all(commit.channel, &commit.settlements);
            Ok(())
        };
        // The receiver has been dropped if the connection is closing.
        let _closing = commit.done.send(result);
    }

    fn settle_all(&mut self, channel: ChannelNumber, settlements: &[(Settlement, Vec<DeliveryRef>)]) {
        for (outcome, deliveries) in settlements {
            self.count_settled(channel, *outcome, deliveries);
            self.settle(*outcome, deliveries);
        }
    }
}
