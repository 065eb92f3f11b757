//! The broker's session for a connection of the stream protocol. It wraps a [`Client`], which logs in, publishes and
//! applies the node's limits as for any other protocol, and adds publishers, subscriptions and the protocol's requests.

mod access;
mod offsets;
mod outcome;
mod producers;
mod requests;
mod sequence_reads;
mod subscriptions;
pub(crate) mod super_streams;
mod topology;
mod used_ids;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use warren_proto::stream::{Owner, Publisher};
use warren_types::PublishToken;
use warren_types::connection::{Command, Event};
use warren_types::request::Publish;
use warren_types::stream::{StreamCommand, StreamError, StreamEvent, StreamReply, StreamRequest};

use self::offsets::{HeldOffset, HeldOffsets};
use self::outcome::{Outcome, Refusal};
pub(crate) use self::producers::fence_publishers;
use self::producers::{Producer, Sequence};
use self::subscriptions::Subscriptions;
use super::commands::Task;
use super::events::await_task;
use super::{AccessWatch, Client, ClientEntry, Peer};
use crate::context::Broker;
use crate::streams::state::Listing;

/// The minimum interval between checks that the connection's streams still exist. Without it, every change of the
/// catalogue would wake every connection.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The broker's session for one connection of the stream protocol. Its methods correspond to those of [`Client`].
pub struct StreamClient {
    client: Client,
    request: Option<Task<Result<Outcome, Refusal>>>,
    is_sequence_query: bool,
    /// Whether the latest request can fence publishers, so that it must not outlive the connection.
    may_fence: bool,
    /// The sequence that the latest request has read.
    sequence: Option<Sequence>,
    /// Whether the latest request deletes a stream.
    is_delete: bool,
    publishers: BTreeMap<u8, Producer>,
    subscriptions: Subscriptions,
    listing: Arc<Mutex<Listing>>,
    /// Completes when the connection's streams must be checked again.
    next_check: Option<Task<()>>,
    access: AccessWatch<access::Use>,
    held_offsets: HeldOffsets,
    /// The events of `client` that have not been passed on yet.
    client_events: Vec<Event>,
}

impl StreamClient {
    /// Registers a new connection.
    #[must_use]
    pub fn connect(broker: &Arc<Broker>, peer: Peer) -> Self {
        let (client, listing) = (Client::connect(broker, peer), Arc::<Mutex<Listing>>::default());
        broker.streams.connections.lock().insert(client.caller.connection, Arc::clone(&listing));
        Self {
            subscriptions: Subscriptions::new(Arc::clone(&broker.streams), Arc::clone(&listing)),
            client,
            request: None,
            is_sequence_query: false,
            may_fence: false,
            sequence: None,
            is_delete: false,
            publishers: BTreeMap::new(),
            listing,
            next_check: None,
            access: AccessWatch::default(),
            held_offsets: HeldOffsets::default(),
            client_events: Vec::new(),
        }
    }

    /// Allows deliveries whose data is still in a file, for a connection whose socket can send from there.
    pub fn accept_file_ranges(&mut self) {
        self.subscriptions.accepts_files = true;
    }

    /// Runs a command. Results that are available immediately are pushed to `events`.
    pub fn submit(&mut self, command: StreamCommand, events: &mut Vec<StreamEvent>) {
        match command {
            StreamCommand::Connection(mut command) => {
                if let Command::Publish(Publish { channel, opening, number, message, .. }) = &mut command
                    && let Err(error) =
                        producers::admit(self.client.broker(), self.publishers.values_mut(), message)
                {
                    let connection = self.client.caller.connection;
                    let token =
                        PublishToken { connection, channel: *channel, opening: *opening, number: *number };
                    self.client_events.push(Event::PublishFailed(token, error));
                } else {
                    self.client.submit(command, &mut self.client_events);
                }
            }
            StreamCommand::Request(request) => self.start_request(*request),
            StreamCommand::StoreOffset { stream, reference, offset } => {
                self.submit_offset(HeldOffset { stream, reference, offset });
            }
            StreamCommand::CountPublishes(id, counts) => {
                self.client.count_confirms(counts.confirmed);
                if let Some(producer) = self.publishers.get_mut(&id).filter(|_| counts.confirmed > 0) {
                    producer.on_confirm(self.client.broker());
                }
                if let Some(publisher) = self.listing.lock().publishers.get_mut(&id) {
                    publisher.published += counts.published;
                    publisher.confirmed += counts.confirmed;
                    publisher.errored += counts.errored;
                }
                if counts.errored > 0 {
                    self.end_if_forbidden(id, events);
                }
            }
            StreamCommand::DeletePublisher(id) => self.delete_publisher(id),
            StreamCommand::Credit(id, credit) => self.subscriptions.add_credit(id, credit),
            StreamCommand::Unsubscribe(id) => self.subscriptions.remove(id),
            StreamCommand::ConsumerUpdated(id, offset) => self.subscriptions.on_updated(id, offset, events),
        }
        self.forward_events(events);
    }

    /// Waits for events or a change of [`Self::has_capacity`]. Chunks and confirms stay queued unless
    /// `accepts_deliveries` is true. This method is cancel safe.
    pub async fn wait(&mut self, events: &mut Vec<StreamEvent>, accepts_deliveries: bool) {
        let had_capacity = self.has_capacity();
        loop {
            // A request or a handover must not overtake the chunks and offsets that came before it.
            let is_routed =
                self.client.flush(&mut self.client_events) && self.client.scheduler.backlog.is_empty();
            // Only a producer's sequence depends on the chunks that an alarm holds back.
            let may_overtake =
                self.client.is_blocked() && self.client.outbox.is_empty() && !self.is_sequence_query;
            let is_sent = (is_routed || may_overtake) && self.held_offsets.is_empty();
            let is_held_back = !self.client.outbox.is_empty() && self.client.is_blocked();
            if (is_routed || self.client.is_blocked())
                && self.client.outbox.is_empty()
                && self.held_offsets.is_empty()
            {
                self.subscriptions.hand_over();
            }
            // The response to a delete must precede the update that the deletion causes.
            let is_deleting = is_sent && self.is_delete && self.request.is_some();
            let has_chunks = accepts_deliveries && self.subscriptions.has_deliverable();
            tokio::select! {
                biased;
                revoked = self.access.revoked(), if !is_deleting => self.end_revoked(revoked, events),
                () = self.client.wait(&mut self.client_events, accepts_deliveries) => {}
                result = await_task(&mut self.request), if is_sent => self.finish_request(result, events),
                decision = await_task(&mut self.held_offsets.request) => self.release_offsets(decision),
                () = await_task(&mut self.next_check), if !is_deleting => self.end_deleted(events),
                update = self.subscriptions.next_update() => self.subscriptions.on_update(update, events),
                () = std::future::ready(()), if has_chunks => {}
                // A blocked client does not report when its outbox has drained.
                () = async { tokio::time::sleep(CHECK_INTERVAL).await }, if is_held_back => {}
            }
            self.forward_events(events);
            if accepts_deliveries {
                self.subscriptions.deliver(events);
            }
            if !events.is_empty() || self.has_capacity() != had_capacity {
                return;
            }
        }
    }

    /// Returns whether the connection may submit publishes, offsets and requests.
    #[must_use]
    pub fn has_capacity(&self) -> bool {
        self.client.has_capacity() && self.held_offsets.is_empty()
    }

    /// See [`Client::is_blocked_publisher`].
    #[must_use]
    pub fn is_blocked_publisher(&self) -> bool {
        self.client.is_blocked_publisher()
    }

    /// See [`Client::release_blocked`]. The protocol has no frame that tells a client about it.
    pub fn release_blocked(&mut self, unread_bytes: usize) -> bool {
        self.client.release_blocked(unread_bytes, &mut Vec::new())
    }

    /// Records how many bytes of received messages the protocol layer is buffering.
    pub fn set_buffered_bytes(&mut self, bytes: usize) {
        self.client.set_buffered_bytes(bytes);
    }

    /// Returns the size of the chunks that wait for the client to read from its socket.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.subscriptions.queued_bytes()
    }

    /// Returns this connection's entry in the node's connection registry.
    #[must_use]
    pub fn entry(&self) -> &Arc<ClientEntry> {
        self.client.entry()
    }

    /// Closes the connection. Its last chunks and offsets are still sent to their streams.
    pub async fn close(&mut self) {
        if let Some(request) = self.request.take().filter(|_| !self.may_fence) {
            // A super stream must not be left half created or half deleted. A membership that results will expire.
            self.client.broker().spawn_serving(async move { drop(request.await) });
        }
        self.drain_offsets().await;
        self.subscriptions.remove_all();
        self.client.close().await;
        self.subscriptions.hand_over();
        // The socket may linger, but a client that has seen its close confirmed must no longer be listed.
        self.client.caller.broker.clients.remove(self.client.caller.connection);
    }

    fn start_request(&mut self, request: StreamRequest) {
        let caller = self.client.caller.clone();
        self.is_sequence_query = matches!(request, StreamRequest::QueryPublisherSequence { .. });
        self.may_fence = self.is_sequence_query || matches!(request, StreamRequest::DeclarePublisher { .. });
        self.is_delete =
            matches!(request, StreamRequest::Delete { .. } | StreamRequest::DeleteSuperStream { .. });
        let producer = match &request {
            StreamRequest::QueryPublisherSequence { reference, stream } => self
                .publishers
                .values()
                .find(|one| one.is_named(stream, reference.as_bytes()))
                .map(Producer::for_query),
            _ => None,
        };
        let read = self.sequence.take();
        self.request = Some(match request {
            StreamRequest::UpdateSecret(credentials) => {
                let attempt = self.client.authenticate(credentials, None);
                Box::pin(async move {
                    let attempt = attempt.await;
                    if let Ok(new) = &attempt.result {
                        if !caller.principal.is_same_user(new) {
                            return Err(Refusal::invalid("the new credentials belong to another user"));
                        }
                        let replaced =
                            caller.principal.replace(&caller.broker.authenticator, new, &caller.vhost).await;
                        replaced.map_err(|error| Refusal {
                            code: StreamError::AccessRefused,
                            cause: Some(error),
                        })?;
                    }
                    Ok(Outcome::Login(attempt))
                })
            }
            request => {
                Box::pin(self.client.actor().perform(requests::perform(caller, request, producer, read)))
            }
        });
    }

    fn finish_request(&mut self, result: Result<Outcome, Refusal>, events: &mut Vec<StreamEvent>) {
        self.request = None;
        let is_renewal = matches!(result, Ok(Outcome::Login(_)));
        if matches!(result, Ok(Outcome::Publisher(..) | Outcome::Subscription(_))) {
            self.access.on_started(&self.client.authorizer());
        }
        let reply = match result {
            Ok(outcome) => self.apply(outcome),
            Err(Refusal { code, cause }) => {
                self.client.audit_access_error("stream request", cause.as_ref());
                if let Some(cause) = cause {
                    self.client.log_error(&format!("stream request refused: {cause}"));
                }
                Err(code)
            }
        };
        events.push(StreamEvent::Reply(reply));
        if is_renewal {
            self.end_forbidden(events);
        }
        self.end_deleted(events);
    }

    fn forward_events(&mut self, events: &mut Vec<StreamEvent>) {
        let mut checks_access = false;
        for event in self.client_events.drain(..) {
            checks_access |= matches!(event, Event::CheckAccess);
            events.push(StreamEvent::Connection(event));
        }
        if checks_access {
            self.access.check(self.client.authorizer(), self.needs());
        }
    }

    fn apply(&mut self, outcome: Outcome) -> Result<StreamReply, StreamError> {
        let caller = &self.client.caller;
        let user_provided_name = self.client.entry.info.lock().user_provided_name.clone();
        self.listing.lock().owner = Owner {
            user_provided_name,
            connection: self.client.name.clone(),
            node: caller.broker.config().node_name.clone(),
            user: caller.user.to_string(),
            vhost: caller.vhost.to_string(),
        };
        match outcome {
            Outcome::Reply(reply) => return Ok(reply),
            Outcome::Sequence(mut read) => {
                self.publishers.values_mut().for_each(|publisher| publisher.on_read(&mut read));
                return Ok(StreamReply::Number(self.sequence.insert(read).value));
            }
            Outcome::Login(attempt) => {
                attempt.result.as_ref().map_err(|_| StreamError::AccessRefused)?;
                self.client.record_password(&attempt);
                self.client.watch_expiry();
            }
            Outcome::Publisher(id, producer) => {
                let listed = Publisher {
                    id: id.into(),
                    stream: producer.spec.name.to_string(),
                    reference: producer.reference.clone(),
                    ..Publisher::default()
                };
                self.listing.lock().publishers.insert(id, listed);
                self.publishers.insert(id, producer);
            }
            Outcome::Subscription(subscription) => {
                let source = self.client.event_source.as_ref();
                let events =
                    source.map(|source| source.connection.add_consumer(0, &subscription.as_consumer()));
                let generation =
                    access::generation(&self.client.caller.broker.catalogue().read(), &subscription.spec);
                self.subscriptions.add(*subscription, generation, events);
            }
        }
        Ok(StreamReply::Done)
    }

    fn delete_publisher(&mut self, id: u8) {
        self.publishers.remove(&id);
        self.listing.lock().publishers.remove(&id);
    }
}

impl Drop for StreamClient {
    fn drop(&mut self) {
        self.client.caller.broker.streams.connections.lock().remove(&self.client.caller.connection);
    }
}
