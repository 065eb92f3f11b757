//! Reads a stream on the old broker, with the stream protocol or with AMQP 0-9-1.
//!
//! Neither protocol reports the offset of the last message: RabbitMQ's statistics also count stored offsets, which take
//! offsets but are never delivered. A *probe*, a short subscription to the last chunk, finds it instead.

use std::collections::BTreeMap;

use bytes::Buf as _;
use warren_broker::LinkLimits;
use warren_message::chunk::encode_entry;
use warren_message::{Properties, with_header};
use warren_types::chunk::Entry;
use warren_types::{AMQPValue, FieldTable, Message};

use super::{StreamOptions, Tracking};
use crate::client::{self, ClientError, Consume, Login};
use crate::migration::dial_listener;
use crate::stream_client::{self, Chunk, NOT_AVAILABLE, OK, check};
use crate::uri::AmqpUri;

/// The subscription ids of the stream protocol.
const COPY: u8 = 0;
const PROBE: u8 = 1;
/// The maximum number of chunks or messages in flight. The socket's buffers limit their size.
pub(super) const CREDIT: u16 = 256;
const OFFSET_HEADER: &str = "x-stream-offset";

/// A stream on the old broker.
#[derive(Clone, Copy)]
pub(crate) struct StreamLocation<'a> {
    /// The old broker's URI.
    pub(crate) uri: &'a str,
    /// Its stream protocol listener, as in [`StreamOptions::address`].
    pub(crate) address: &'a str,
    /// The virtual host.
    pub(crate) vhost: &'a str,
    /// The stream's name.
    pub(crate) stream: &'a str,
}

impl StreamLocation<'_> {
    pub(super) fn login(self) -> Result<(AmqpUri, Login), ClientError> {
        let mut uri = crate::migration::parse_migration_source(self.uri).map_err(ClientError::Protocol)?;
        uri.vhost = Some(self.vhost.to_owned());
        let login = Login::from_uri(&uri, self.vhost, &format!("Migration of {}", self.stream));
        Ok((uri, login))
    }
}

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
    /// Whether the broker has responded to a probe. RabbitMQ does that only after it has sent the first chunks, so a slow
    /// transfer is not mistaken for an empty stream.
    pub(super) has_responded: bool,
}

#[expect(clippy::large_enum_variant, reason = "there is one for each link")]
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
    pub(super) async fn open(
        location: StreamLocation<'_>,
        limits: &LinkLimits,
        offset: u64,
    ) -> Result<Self, ClientError> {
        let ((uri, login), stream) = (location.login()?, location.stream.to_owned());
        let options = StreamOptions { address: location.address.to_owned(), ..StreamOptions::default() };
        let reader = match options.listener().map_err(ClientError::Protocol)? {
            Some((host, port)) => {
                let connect = async |host: &str, port| {
                    let transport = dial_listener(&uri, (host, port), limits).await?;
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
                let login = Login { keeps_amqp10: true, ..login };
                let mut connection = client::Connection::connect_as(&uri, &login, limits).await?;
                let offset = AMQPValue::LongLongInt(offset.try_into().unwrap_or(i64::MAX));
                let copy_channel = consume(&mut connection, &stream, offset, CREDIT).await?;
                Reader::Amqp { connection, copy_channel, finished_probe: None }
            }
        };
        Ok(Self { stream, reader, is_probing: false, has_responded: false })
    }

    /// The name of the protocol, for the link's report.
    pub(super) fn protocol(&self) -> &'static str {
        match self.reader {
            Reader::Stream { .. } => "stream",
            Reader::Amqp { .. } => "amqp091",
        }
    }

    /// Whether the broker is read with the stream protocol.
    pub(super) fn sends_chunks(&self) -> bool {
        matches!(self.reader, Reader::Stream { .. })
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
                self.has_responded = true;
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
                                self.has_responded = true;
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
pub(super) async fn consume(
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

pub(super) fn offset_of(message: &Message) -> Result<u64, ClientError> {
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
