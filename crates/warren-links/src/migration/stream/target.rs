//! Writes to the local stream through an in-process client, and reads the stream's state.

use std::sync::Arc;

use bytes::Bytes;
use warren_broker::audit::Protocol;
use warren_broker::auth::ClientAddress;
use warren_broker::client::{Mode, Peer};
use warren_broker::{Broker, StreamClient};
use warren_types::chunk::chunk_message;
use warren_types::connection::{Command, ConnectionDetails, Credentials, Event};
use warren_types::request::Publish;
use warren_types::stream::{StreamCommand, StreamEvent, StreamRequest};
use warren_types::{AMQPValue, FieldTable, QueueSpec, ShortStr};

use super::{COPY_REFERENCE, References, StreamLink};
use crate::cluster::Cluster;
use crate::login;
use crate::status::{Flow, Status};

/// The committed state of the local stream.
#[derive(Clone, Debug, Default)]
pub(super) struct TargetState {
    /// The offset of the first message, and the one that the next message gets.
    pub(super) first: u64,
    pub(super) next: u64,
    pub(super) bytes: u64,
    /// The old offset that follows the last copied message, or 0 if there is none.
    pub(super) copied: u64,
    pub(super) stored_offsets: References,
    pub(super) sequences: References,
}

/// An in-process connection for one stream. Errors are messages for the link's status.
pub(super) struct Target<'a> {
    client: StreamClient,
    broker: &'a Broker,
    status: &'a Status,
    spec: Arc<QueueSpec>,
    events: Vec<StreamEvent>,
    /// The number of the last publish.
    published: u64,
    /// The error of the last publish that failed.
    failure: Option<String>,
}

impl<'a> Target<'a> {
    /// Logs in, and declares the publisher of the copy.
    pub(super) async fn open(
        link: &StreamLink,
        spec: Arc<QueueSpec>,
        cluster: &'a Cluster,
        status: &'a Status,
    ) -> Result<Self, String> {
        let (broker, user) = (cluster.local.broker(), login::operator(&link.vhost));
        let peer = Peer {
            protocol: Protocol::Stream,
            mode: Mode::Multiplexed,
            name: link.name(),
            origin: ClientAddress::LOCAL,
            tls: None,
            certified_user: Ok(user.name().to_owned()),
            local_user: Some(user),
            link_vhost: Some(link.vhost.to_string()),
            exceeds_limit: false,
        };
        let client = StreamClient::connect(broker, peer);
        let mut target =
            Self { client, broker, status, spec, events: Vec::new(), published: 0, failure: None };
        let mut client_properties = FieldTable::default();
        client_properties.insert("connection_name".into(), AMQPValue::LongString(link.name().into()));
        let protocol = Some(("stream".to_owned(), "stream"));
        let details = ConnectionDetails { protocol, client_properties, ..ConnectionDetails::default() };
        target.submit(Command::SetDetails(Box::new(details)));
        target.submit(Command::Authenticate(Credentials::Certificate, None));
        target.await_reply().await?;
        target.submit(Command::OpenVhost(link.vhost.clone()));
        target.await_reply().await?;
        let (reference, stream) = (COPY_REFERENCE.to_owned(), link.stream.clone());
        target.request(StreamRequest::DeclarePublisher { id: 0, reference, stream }).await?;
        Ok(target)
    }

    pub(super) async fn state(&mut self) -> Result<TargetState, String> {
        self.flush().await?;
        let status =
            self.broker.streams().stream_status(&self.spec).await.map_err(|error| error.text.to_string())?;
        let [stored_offsets, sequences] = [status.stored_offsets, status.producers].map(|all| {
            all.iter()
                .map(|one| (String::from_utf8_lossy(&one.name).into_owned(), one.value))
                .collect::<References>()
        });
        let copied = sequences.get(COPY_REFERENCE).map_or(0, |last| last.saturating_add(1));
        Ok(TargetState {
            first: status.first,
            next: status.next,
            bytes: status.bytes,
            copied,
            stored_offsets,
            sequences,
        })
    }

    /// Publishes chunks in order, and returns whether each was confirmed.
    pub(super) async fn publish(&mut self, chunks: &[Bytes]) -> Result<Vec<bool>, String> {
        let stream = ShortStr::try_from(&*self.spec.name).map_err(|error| error.to_string())?;
        let (first, mut unsent) = (self.published + 1, chunks.iter());
        let (mut confirmed, mut pending) = (vec![false; chunks.len()], chunks.len());
        while pending > 0 {
            while self.client.has_capacity()
                && let Some(body) = unsent.next()
            {
                self.published += 1;
                let message = chunk_message(stream.clone(), body.clone());
                self.submit(Command::Publish(Publish::independent(self.published, message)));
            }
            for event in self.wait().await? {
                let (numbers, is_confirmed): (Vec<u64>, _) = match event {
                    StreamEvent::Connection(Event::Confirmed(tokens)) => {
                        (tokens.iter().map(|one| one.number).collect(), true)
                    }
                    StreamEvent::Connection(Event::Rejected(tokens)) => {
                        (tokens.iter().map(|one| one.number).collect(), false)
                    }
                    StreamEvent::Connection(Event::Unroutable(publish)) => (vec![publish.number], false),
                    StreamEvent::Connection(Event::PublishFailed(token, error)) => {
                        self.failure = Some(error.text.to_string());
                        (vec![token.number], false)
                    }
                    _ => continue,
                };
                let indexes =
                    numbers.iter().filter_map(|number| usize::try_from(number.checked_sub(first)?).ok());
                for index in indexes {
                    confirmed.get_mut(index).into_iter().for_each(|outcome| *outcome = is_confirmed);
                    pending = pending.saturating_sub(1);
                }
            }
        }
        Ok(confirmed)
    }

    /// Stores an offset. The next call of [`Self::state`] reflects it.
    pub(super) async fn store_offset(&mut self, reference: &str, offset: u64) -> Result<(), String> {
        self.await_capacity().await?;
        let (stream, reference) = (self.spec.name.to_string(), reference.to_owned());
        self.client.submit(StreamCommand::StoreOffset { stream, reference, offset }, &mut self.events);
        Ok(())
    }

    /// Raises the sequences of producers, except those that are connected to this cluster. Such a producer may have read
    /// its sequence already, and the stream would drop its next messages.
    pub(super) async fn raise_sequences(&mut self, mut sequences: References) -> Result<(), String> {
        if sequences.is_empty() {
            return Ok(());
        }
        for publisher in self.broker.streams().stream_activity().await.publishers {
            if *publisher.stream == *self.spec.name
                && publisher.owner.is_some_and(|owner| *owner.vhost == *self.spec.vhost)
            {
                sequences.remove(&publisher.reference);
            }
        }
        for (name, id) in sequences {
            self.await_capacity().await?;
            self.client.raise_sequence(&self.spec.name, &name, id).map_err(|error| error.text.to_string())?;
        }
        Ok(())
    }

    /// Waits until the client has sent the stored offsets to the stream, which it does before it runs a request.
    pub(super) async fn flush(&mut self) -> Result<(), String> {
        self.request(StreamRequest::Metadata { streams: Vec::new() }).await
    }

    /// Returns the reason why a chunk was not confirmed.
    pub(super) fn rejection(&self) -> String {
        self.failure.clone().unwrap_or_else(|| "the stream rejected a chunk".to_owned())
    }

    pub(super) async fn close(mut self) {
        self.client.close().await;
    }

    async fn request(&mut self, request: StreamRequest) -> Result<(), String> {
        self.await_capacity().await?;
        self.client.submit(StreamCommand::Request(Box::new(request)), &mut self.events);
        self.await_reply().await
    }

    async fn await_capacity(&mut self) -> Result<(), String> {
        while !self.client.has_capacity() {
            self.wait().await?;
        }
        Ok(())
    }

    async fn await_reply(&mut self) -> Result<(), String> {
        loop {
            let reply = self.wait().await?.into_iter().find_map(|event| match event {
                StreamEvent::Connection(Event::Authenticated { user, result }) => {
                    Some(result.map_err(|_| format!("the login of user '{user}' was refused")))
                }
                StreamEvent::Connection(Event::VhostOpened(result)) => {
                    Some(result.map_err(|error| error.text.to_string()))
                }
                StreamEvent::Reply(result) => Some(
                    result
                        .map(drop)
                        .map_err(|error| format!("the stream is unavailable (code {})", error as u16)),
                ),
                _ => None,
            });
            if let Some(result) = reply {
                return result;
            }
        }
    }

    fn submit(&mut self, command: Command) {
        self.client.submit(StreamCommand::Connection(command), &mut self.events);
    }

    /// Waits for events or a change of capacity, and handles the events that concern the whole connection.
    async fn wait(&mut self) -> Result<Vec<StreamEvent>, String> {
        if self.events.is_empty() {
            self.client.wait(&mut self.events, true).await;
        }
        let events = std::mem::take(&mut self.events);
        for event in &events {
            match event {
                StreamEvent::Unavailable { .. } => {
                    return Err("the stream was deleted, or access to it was lost".to_owned());
                }
                StreamEvent::Connection(Event::Close { error, .. }) => return Err(error.text.to_string()),
                StreamEvent::Connection(Event::Disconnect) => {
                    return Err("the connection was closed".to_owned());
                }
                StreamEvent::Connection(Event::DescribeChannels) => {
                    self.submit(Command::Channels(Vec::new()))
                }
                StreamEvent::Connection(Event::Blocked(_)) => {
                    self.status.set_flow(
                        Flow::Blocked,
                        0,
                        None,
                        Some("a resource alarm on this cluster blocks the link"),
                    );
                }
                _ => {}
            }
        }
        Ok(events)
    }
}
