//! Reads a stream on the old broker, with the stream protocol or with AMQP 0-9-1.
//!
//! Neither protocol reports the offset of the last message: RabbitMQ's statistics also count stored offsets, which take
//! offsets but are never delivered. A *probe*, a short subscription to the last chunk, finds it instead.

use std::collections::BTreeMap;

use bytes::Buf as _;
use warren_message::chunk::encode_entry;
use warren_message::{Properties, with_header};
use warren_types::chunk::Entry;
use warren_types::{AMQPValue, FieldTable, Message};

use super::{StreamLink, Tracking};
use crate::client::{self, ClientError, Consume, Login, dial};
use crate::cluster::Cluster;
use crate::stream_client::{self, Chunk, NOT_AVAILABLE, OK, check};
use crate::uri::{AmqpUri, Endpoint};

/// The subscription ids of the stream protocol.
const COPY: u8 = 0;
const PROBE: u8 = 1;
/// The maximum number of chunks or messages in flight. The socket's buffers limit their size.
const CREDIT: u16 = 256;
const OFFSET_HEADER: &str = "x-stream-offset";

/// Something that was read from the old broker.
pub(super) enum Item {
    Chunk(Chunk),
    /// The result of a probe: the stream has messages up to this offset, exclusive. With AMQP it may be too low by part
    /// of a chunk.
    End(u64),
    Reference(Reference, u64),
}

/// The name of a stored offset or of a producer.
pub(super) enum Reference {
    Offset(String),
    Sequence(String),
}

/// A subscription to the old broker's stream.
pub(super) struct Source {
    stream: String,
    reader: Reader,
    /// Whether a probe is waiting for its chunk. The probe of an empty stream waits until there is one.
    is_probing: bool,
}

enum Reader {
    Stream {
        connection: stream_client::Connection,
        /// The references that are being queried, by correlation id.
        queries: BTreeMap<u32, Reference>,
    },
    Amqp {
        connection: client::Connection,
        copy_channel: u16,
        /// The channel of a probe that has its result, until the next probe closes it.
        finished_probe: Option<u16>,
    },
}

impl Source {
    /// Subscribes at `offset`. With the stream protocol, the first chunk may start before it.
    pub(super) async fn open(link: &StreamLink, cluster: &Cluster, offset: u64) -> Result<Self, ClientError> {
        let mut uri = AmqpUri::parse(&link.uri).map_err(|error| ClientError::Protocol(error.to_string()))?;
        uri.vhost = Some(link.vhost.clone());
        let (login, stream) = (Login::from_uri(&uri, &link.vhost, &link.name()), link.stream.clone());
        let reader = match link.options.listener().map_err(ClientError::Protocol)? {
            Some((host, port)) => {
                let connect = async |host: &str, port| {
                    let tls = match &uri.endpoint {
                        Endpoint::Remote { tls, .. } => tls.as_ref(),
                        Endpoint::Local => None,
                    };
                    let transport =
                        dial(host, port, tls, login.timeout, &cluster.admin.link_limits()).await?;
                    let mut connection = stream_client::Connection::open(transport, &login).await?;
                    let id = connection.subscribe(COPY, &stream, Some(offset), CREDIT);
                    let code = connection.response(id).await?.try_get_u16()?;
                    Ok::<_, ClientError>((connection, code))
                };
                let (mut connection, mut code) = connect(host, port).await?;
                if code == NOT_AVAILABLE
                    && let Some((host, port)) = connection.leader(&stream).await?
                {
                    connection.close().await;
                    (connection, code) = connect(&host, port).await?;
                }
                if let Err(error) = check(code) {
                    connection.close().await;
                    return Err(error);
                }
                Reader::Stream { connection, queries: BTreeMap::new() }
            }
            None => {
                let mut connection = cluster.dial(&uri, &login).await?;
                let offset = AMQPValue::LongLongInt(offset.try_into().unwrap_or(i64::MAX));
                let copy_channel = consume(&mut connection, &stream, offset, CREDIT).await?;
                Reader::Amqp { connection, copy_channel, finished_probe: None }
            }
        };
        Ok(Self { stream, reader, is_probing: false })
    }

    /// The name of the protocol, for the link's report.
    pub(super) fn protocol(&self) -> &'static str {
        match self.reader {
            Reader::Stream { .. } => "stream",
            Reader::Amqp { .. } => "amqp091",
        }
    }

    /// Starts a probe, unless one is in flight.
    pub(super) async fn probe(&mut self) -> Result<(), ClientError> {
        if std::mem::replace(&mut self.is_probing, true) {
            return Ok(());
        }
        match &mut self.reader {
            Reader::Stream { connection, .. } => drop(connection.subscribe(PROBE, &self.stream, None, 1)),
            Reader::Amqp { connection, finished_probe, .. } => {
                if let Some(channel) = finished_probe.take() {
                    connection.close_channel(channel).await?;
                }
                consume(connection, &self.stream, AMQPValue::LongString("last".into()), 1).await?;
            }
        }
        Ok(())
    }

    /// Queries the current values of these references, unless earlier queries are in flight. AMQP has no such request.
    pub(super) fn query(&mut self, tracking: &Tracking) {
        if let Reader::Stream { connection, queries } = &mut self.reader
            && queries.is_empty()
        {
            for name in tracking.offsets.keys() {
                queries.insert(connection.query_offset(name, &self.stream), Reference::Offset(name.clone()));
            }
            for name in tracking.sequences.keys() {
                queries
                    .insert(connection.query_sequence(name, &self.stream), Reference::Sequence(name.clone()));
            }
        }
    }

    /// Waits for the next item. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Result<Item, ClientError> {
        loop {
            let item = match &mut self.reader {
                Reader::Stream { connection, queries } => match connection.next().await? {
                    stream_client::Event::Deliver(COPY, chunk) => {
                        connection.credit(COPY);
                        Item::Chunk(chunk)
                    }
                    stream_client::Event::Deliver(id, chunk) => {
                        connection.unsubscribe(id);
                        Item::End(chunk.offset.saturating_add(chunk.records.into()))
                    }
                    stream_client::Event::Response(id, mut fields) => {
                        match (queries.remove(&id), fields.try_get_u16()?) {
                            (Some(reference), OK) => Item::Reference(reference, fields.try_get_u64()?),
                            (Some(_), _) => continue,
                            (None, code) => {
                                check(code)?;
                                continue;
                            }
                        }
                    }
                    stream_client::Event::Tune => continue,
                },
                Reader::Amqp { connection, copy_channel, finished_probe } => match connection.next().await? {
                    client::Event::Delivered(delivery) if delivery.channel == *copy_channel => {
                        connection.ack(delivery.channel, delivery.tag, false);
                        Item::Chunk(to_chunk(delivery.message)?)
                    }
                    client::Event::Delivered(delivery) => {
                        *finished_probe = Some(delivery.channel);
                        Item::End(offset_of(&delivery.message)? + 1)
                    }
                    client::Event::Cancelled { .. } => return Err(ClientError::Cancelled),
                    client::Event::ChannelClosed { error, .. } => return Err(error),
                    client::Event::Confirmed { .. }
                    | client::Event::Refused { .. }
                    | client::Event::Returned { .. }
                    | client::Event::Blocked(_)
                    | client::Event::Unblocked => continue,
                },
            };
            self.is_probing &= !matches!(item, Item::End(_));
            return Ok(item);
        }
    }

    pub(super) async fn close(self) {
        match self.reader {
            Reader::Stream { connection, .. } => connection.close().await,
            Reader::Amqp { connection, .. } => connection.close().await,
        }
    }
}

/// Starts a consumer on a new channel, and returns the channel.
async fn consume(
    connection: &mut client::Connection,
    stream: &str,
    offset: AMQPValue,
    prefetch: u16,
) -> Result<u16, ClientError> {
    let channel = connection.open_channel().await?;
    connection.prefetch(channel, prefetch).await?;
    let mut arguments = FieldTable::default();
    arguments.insert(OFFSET_HEADER.into(), offset);
    connection.consume(channel, stream, Consume { arguments, ..Consume::default() }).await?;
    Ok(channel)
}

fn offset_of(message: &Message) -> Result<u64, ClientError> {
    let offset = Properties::new(&message.properties).integer_header(OFFSET_HEADER);
    let missing = || ClientError::Protocol(format!("a message has no {OFFSET_HEADER} header"));
    offset.and_then(|offset| offset.try_into().ok()).ok_or_else(missing)
}

fn to_chunk(mut message: Message) -> Result<Chunk, ClientError> {
    let (offset, mut entry, mut data) = (offset_of(&message)?, Vec::new(), Vec::new());
    message.properties = with_header(&message.properties, OFFSET_HEADER, None);
    encode_entry(&message, &mut entry);
    Entry::Single(&entry).encode(&mut data);
    Ok(Chunk { offset, records: 1, data: data.into(), ..Chunk::default() })
}
