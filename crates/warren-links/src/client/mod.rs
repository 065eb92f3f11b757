//! An AMQP 0-9-1 client over any stream. A [`Connection`] has no background task. Its owner drives it by
//! polling for the next event or by making a request. This bounds its memory use, and applies backpressure to
//! the broker when the owner stops reading.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use warren_config::uri::AmqpUri;
//! use warren_links::client::{Connection, Consume, Event, Outcome};
//!
//! let uri = AmqpUri::parse("amqp://guest:guest@localhost")?;
//! let mut broker = Connection::connect(&uri, "example").await?;
//! let channel = broker.open_channel().await?;
//! let channel = match broker.declare_passive(channel, "work").await {
//!     Ok(queue) => {
//!         println!("{} messages", queue.messages);
//!         channel
//!     }
//!     // The server closes a channel whose request failed, but the connection stays open.
//!     Err(error) if error.is_channel_error(404) => broker.open_channel().await?,
//!     Err(error) => return Err(error.into()),
//! };
//! if let Some((delivery, _left)) = broker.get(channel, "work").await? {
//!     broker.select_confirms(channel).await?;
//!     if broker.publish_confirmed(channel, &delivery.message).await? == Outcome::Stored {
//!         broker.ack(channel, delivery.tag, false);
//!     }
//! }
//! broker.prefetch(channel, 100).await?;
//! broker.consume(channel, "work", Consume::default()).await?;
//! while let Event::Delivered(delivery) = broker.next().await? {
//!     broker.ack(channel, delivery.tag, false); // sent with the next call
//! }
//! broker.close().await;
//! # Ok(())
//! # }
//! ```

mod calls;
mod consumer;
pub(crate) mod error;
mod event;
mod handshake;
#[cfg(test)]
pub(crate) mod tests;
mod tls;
mod topology;
mod transport;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use warren_amqp::client::{Decoder, ServerFrame, encode_heartbeat, encode_method};
use warren_amqp::methods::{AMQPClass, basic, channel, connection};
use warren_message::{Properties, without_header};
use warren_types::{ChannelNumber, MessageFormat};

pub use self::calls::Outcome;
pub use self::consumer::Consume;
use self::consumer::Consumer;
pub use self::error::ClientError;
pub(crate) use self::error::{NOT_FOUND, NOT_IMPLEMENTED, PRECONDITION_FAILED, RESOURCE_LOCKED};
pub use self::event::{Delivery, Event};
pub use self::handshake::Login;
pub use self::topology::{ExchangeDeclare, QueueDeclare, QueueInfo};
pub use self::transport::Stream;
pub(crate) use self::transport::dial;

/// The buffer space reserved for each socket read.
pub(crate) const READ_BUFFER_BYTES: usize = 128 * 1024;
/// Maximum total size of incomplete messages and unread events. A single message may use up to half of it.
const BUFFERED_MAX_BYTES: u64 = 1 << 30;
/// The timeout of a request. Changing a cluster's metadata can take half a minute.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for closing the connection.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// An open channel.
#[derive(Debug, Default)]
struct Channel {
    /// Whether publishes are confirmed.
    confirms: bool,
    /// The sequence number of the last publish.
    published: u64,
    consumers: Vec<Consumer>,
    /// The class and method IDs of the responses to discard. Their number would not do, because RabbitMQ may send
    /// `basic.cancel-ok` after the response to a later request.
    unawaited: Vec<(u16, u16)>,
    /// Whether this is the channel that [`Connection::spare_channel`] returns.
    is_spare: bool,
}

/// A connection to a broker. It is unusable after any error except [`ClientError::Channel`].
pub struct Connection {
    reader: ReadHalf<Box<dyn Stream>>,
    writer: WriteHalf<Box<dyn Stream>>,
    decoder: Decoder,
    input: BytesMut,
    output: BytesMut,
    /// Whether the underlying stream may still hold unsent bytes and needs a flush.
    unflushed: bool,
    events: VecDeque<Event>,
    /// The approximate memory use of `events`, in bytes.
    events_bytes: u64,
    channels: BTreeMap<u16, Channel>,
    channel_max: u16,
    frame_max: u32,
    heartbeat: Option<Interval>,
    heartbeat_timeout: Duration,
    last_read: Instant,
    has_written: bool,
    capabilities: Vec<String>,
    cluster_name: Option<String>,
    /// The RabbitMQ version that the broker announces.
    pub(crate) version: String,
    pub(crate) is_warren: bool,
    /// The header that marks an unconverted AMQP 1.0 message.
    native_marker: Option<String>,
    stops_at_refusal: bool,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("channels", &self.channels).finish_non_exhaustive()
    }
}

/// Whether to read from the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reading {
    Yes,
    No,
}

impl Connection {
    fn new(stream: Box<dyn Stream>) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self {
            reader,
            writer,
            decoder: Decoder::new(),
            input: BytesMut::new(),
            output: BytesMut::new(),
            unflushed: false,
            events: VecDeque::new(),
            events_bytes: 0,
            channels: BTreeMap::new(),
            channel_max: u16::MAX,
            frame_max: 4096,
            heartbeat: None,
            heartbeat_timeout: Duration::MAX,
            last_read: Instant::now(),
            has_written: false,
            capabilities: Vec::new(),
            cluster_name: None,
            version: String::new(),
            is_warren: false,
            native_marker: None,
            stops_at_refusal: false,
        }
    }

    /// Enables heartbeats in both directions.
    fn set_heartbeat(&mut self, heartbeat_s: u16) {
        if heartbeat_s == 0 {
            return;
        }
        let period = Duration::from_secs(heartbeat_s.into());
        let mut heartbeat = tokio::time::interval(period / 2);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.heartbeat = Some(heartbeat);
        self.heartbeat_timeout = period * 2;
    }

    /// Whether the server announced this capability, such as `consumer_priorities`.
    #[must_use]
    pub fn has_capability(&self, name: &str) -> bool {
        self.capabilities.iter().any(|known| known == name)
    }

    /// Whether the broker has agreed to [`Login::stops_at_refusal`].
    #[must_use]
    pub fn stops_at_refusal(&self) -> bool {
        self.stops_at_refusal
    }

    /// The name of the broker's cluster, if it announced one.
    #[must_use]
    pub fn cluster_name(&self) -> Option<&str> {
        self.cluster_name.as_deref()
    }

    /// The number of unsent bytes. A publisher without confirms should pause while it is high.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.output.len()
    }

    /// Returns an event that has already arrived, without waiting.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the broker has closed the connection or violated the protocol.
    pub fn take(&mut self) -> Result<Option<Event>, ClientError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                self.events_bytes = self.events_bytes.saturating_sub(event.held_bytes());
                return Ok(Some(event));
            }
            match self.decoder.next(&mut self.input).map_err(protocol_error)? {
                None => return Ok(None),
                Some(frame) => {
                    if let Some((_, method)) = self.dispatch(frame)? {
                        return Err(unexpected_response(&method));
                    }
                }
            }
        }
    }

    /// Sends pending output and waits for the next event. This method is cancel safe.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the connection is lost or closed.
    pub async fn next(&mut self) -> Result<Event, ClientError> {
        loop {
            if let Some(event) = self.take()? {
                return Ok(event);
            }
            self.drive_io(Reading::Yes).await?;
        }
    }

    /// Sends pending output and heartbeats without reading. Returns when everything is sent, or after a
    /// heartbeat. This method is cancel safe.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the connection is lost.
    pub async fn send_pending(&mut self) -> Result<(), ClientError> {
        self.drive_io(Reading::No).await
    }

    /// Sends pending output, and reads if `reads` is true. Returns after any progress, and [`Self::take`] may
    /// then return an event. This method is cancel safe.
    pub(crate) async fn wait(&mut self, reads: bool) -> Result<(), ClientError> {
        self.drive_io(if reads { Reading::Yes } else { Reading::No }).await
    }

    /// Performs one I/O step. Returns after a read, after everything is written, or at a heartbeat.
    async fn drive_io(&mut self, reading: Reading) -> Result<(), ClientError> {
        if reading == Reading::Yes {
            self.input.reserve(READ_BUFFER_BYTES);
        }
        let heartbeat = async {
            match &mut self.heartbeat {
                Some(heartbeat) => drop(heartbeat.tick().await),
                None => std::future::pending().await,
            }
        };
        // Write first. Otherwise a message that spans many frames would stall between reads.
        let sending = !self.output.is_empty() || self.unflushed;
        tokio::select! {
            biased;
            sent = send(&mut self.writer, &mut self.output, &mut self.unflushed), if sending => {
                sent?;
                self.has_written = true;
            }
            read = self.reader.read_buf(&mut self.input), if reading == Reading::Yes => {
                if read? == 0 {
                    return Err(ClientError::ConnectionLost("closed by the peer".to_owned()));
                }
                self.last_read = Instant::now();
                if self.decoder.held_bytes() + self.events_bytes > BUFFERED_MAX_BYTES {
                    return Err(ClientError::Protocol("the broker sent more than 1 GiB of unprocessed data".to_owned()));
                }
            }
            () = heartbeat => {
                match reading {
                    Reading::No => self.last_read = Instant::now(),
                    Reading::Yes if self.last_read.elapsed() > self.heartbeat_timeout => {
                        return Err(ClientError::ConnectionLost("missed heartbeats".to_owned()));
                    }
                    Reading::Yes => {}
                }
                if !std::mem::take(&mut self.has_written) && self.output.is_empty() {
                    encode_heartbeat(&mut self.output);
                }
            }
        }
        Ok(())
    }

    /// Whether the broker delivers AMQP 1.0 messages unconverted on this connection.
    pub(crate) fn keeps_amqp10(&self) -> bool {
        self.native_marker.is_some()
    }

    /// Queues a frame as an event, or returns it if it is the response to a request.
    fn dispatch(&mut self, mut frame: ServerFrame) -> Result<Option<(u16, Response)>, ClientError> {
        if let Some(marker) = &self.native_marker
            && let ServerFrame::Deliver { message, .. } | ServerFrame::GetOk { message, .. } = &mut frame
            && Properties::new(&message.properties).has_any_header(&[marker.as_str()])
        {
            (message.properties, message.format) =
                (without_header(&message.properties, marker), MessageFormat::AMQP_10);
        }
        let event = match frame {
            ServerFrame::Heartbeat => return Ok(None),
            ServerFrame::ProtocolHeader(_) => {
                return Err(ClientError::Protocol("the server does not speak AMQP 0-9-1".to_owned()));
            }
            ServerFrame::Deliver { channel, consumer_tag, tag, redelivered, message } => {
                Event::Delivered(Delivery { channel: channel.0, consumer_tag, tag, redelivered, message })
            }
            ServerFrame::Return { channel, code, text, message } => Event::Returned {
                channel: channel.0,
                code,
                text: text.to_string_lossy().into_owned(),
                message,
            },
            ServerFrame::Ack { channel, tag, multiple } => {
                Event::Confirmed { channel: channel.0, number: tag, multiple }
            }
            ServerFrame::Nack { channel, tag, multiple } => {
                Event::Refused { channel: channel.0, number: tag, multiple }
            }
            ServerFrame::GetOk { channel, tag, redelivered, remaining, message } => {
                let consumer_tag = Default::default();
                let delivery = Delivery { channel: channel.0, consumer_tag, tag, redelivered, message };
                return Ok(Some((channel.0, Response::GetOk(Box::new(delivery), remaining))));
            }
            ServerFrame::Method(ChannelNumber(number), method) => match method {
                AMQPClass::Connection(connection::AMQPMethod::Close(close)) => {
                    let response = connection::AMQPMethod::CloseOk(connection::CloseOk {});
                    self.send(0, AMQPClass::Connection(response));
                    let (code, text) = (close.reply_code, close.reply_text.to_string());
                    return Err(ClientError::Closed { code, text });
                }
                AMQPClass::Connection(connection::AMQPMethod::Blocked(blocked)) => {
                    Event::Blocked(blocked.reason.to_string())
                }
                AMQPClass::Connection(connection::AMQPMethod::Unblocked(_)) => Event::Unblocked,
                AMQPClass::Channel(channel::AMQPMethod::Close(close)) => {
                    self.send(number, AMQPClass::Channel(channel::AMQPMethod::CloseOk(channel::CloseOk {})));
                    self.channels.remove(&number);
                    let (code, text) = (close.reply_code, close.reply_text.to_string());
                    let error = ClientError::Channel { code, text };
                    Event::ChannelClosed { channel: number, error }
                }
                AMQPClass::Channel(channel::AMQPMethod::Flow(flow)) => {
                    let response = channel::FlowOk { active: flow.active };
                    self.send(number, AMQPClass::Channel(channel::AMQPMethod::FlowOk(response)));
                    return Ok(None);
                }
                AMQPClass::Basic(basic::AMQPMethod::Cancel(cancel)) => {
                    self.remove_consumer(number, cancel.consumer_tag.as_str());
                    Event::Cancelled { channel: number, consumer_tag: cancel.consumer_tag.to_string() }
                }
                response => {
                    let id = (response.get_amqp_class_id(), response.get_amqp_method_id());
                    if let Some(channel) = self.channels.get_mut(&number)
                        && let Some(place) = channel.unawaited.iter().position(|unawaited| *unawaited == id)
                    {
                        channel.unawaited.remove(place);
                        return Ok(None);
                    }
                    return Ok(Some((number, Response::Method(Box::new(response)))));
                }
            },
        };
        self.events_bytes += event.held_bytes();
        self.events.push_back(event);
        Ok(None)
    }

    /// Buffers a method until the connection next performs I/O.
    fn send(&mut self, channel: u16, method: AMQPClass) {
        encode_method(ChannelNumber(channel), method, &mut self.output);
    }

    /// Closes the connection gracefully, waiting at most two seconds for the broker.
    pub async fn close(mut self) {
        self.send(0, warren_amqp::client::calls::close());
        let closing = async {
            loop {
                self.drive_io(Reading::Yes).await?;
                while let Some(frame) = self.decoder.next(&mut self.input).map_err(protocol_error)? {
                    if let Some((0, _)) = self.dispatch(frame)? {
                        return Ok::<(), ClientError>(());
                    }
                    self.events.clear();
                    self.events_bytes = 0;
                }
            }
        };
        // The socket is closed even if the close handshake fails or times out.
        drop(tokio::time::timeout(CLOSE_TIMEOUT, closing).await);
        drop(tokio::time::timeout(CLOSE_TIMEOUT, self.writer.shutdown()).await);
    }
}

/// The response to a request.
#[derive(Debug)]
enum Response {
    /// A `basic.get-ok`, with the number of messages left in the queue.
    GetOk(Box<Delivery>, u32),
    /// Any other method.
    Method(Box<AMQPClass>),
}

fn protocol_error(error: impl std::fmt::Display) -> ClientError {
    ClientError::Protocol(error.to_string())
}

fn unexpected_response(response: &Response) -> ClientError {
    let method = match response {
        Response::GetOk(..) => "basic.get-ok".to_owned(),
        Response::Method(method) => {
            format!("class {}, method {}", method.get_amqp_class_id(), method.get_amqp_method_id())
        }
    };
    ClientError::Protocol(format!("unexpected response from the broker: {method}"))
}

/// Writes and flushes `output`. Cancel safe, because written bytes are removed from it.
pub(crate) async fn send(
    writer: &mut WriteHalf<Box<dyn Stream>>,
    output: &mut BytesMut,
    unflushed: &mut bool,
) -> std::io::Result<()> {
    while output.has_remaining() {
        *unflushed = true;
        if writer.write_buf(output).await? == 0 {
            return Err(std::io::ErrorKind::WriteZero.into());
        }
    }
    writer.flush().await?;
    *unflushed = false;
    Ok(())
}
