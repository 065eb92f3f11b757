//! An AMQP 1.0 connection of a shovel or a migration. The protocol is in [`warren_amqp10::client`]; this module adds
//! the socket and the timers. Like the AMQP 0-9-1 client, it has no background task.

mod end;
pub(crate) mod message;
mod requests;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use warren_amqp10::Value;
use warren_amqp10::client::{Client, Credentials, Event, Failure, Options};

pub(crate) use self::end::Amqp10End;
use crate::client::{CLOSE_TIMEOUT, ClientError, READ_BUFFER_BYTES, Stream, send};
use crate::uri::{AmqpUri, Endpoint, Sasl, Secret};

/// The bounds of the interval between heartbeats. The lower one keeps a peer from causing a busy loop.
const TICK_MIN: Duration = Duration::from_millis(100);
const TICK_MAX: Duration = Duration::from_secs(30);

/// A connection with an open session.
pub(crate) struct Connection {
    pub(crate) client: Client,
    reader: ReadHalf<Box<dyn Stream>>,
    writer: WriteHalf<Box<dyn Stream>>,
    input: BytesMut,
    /// Whether the underlying stream may still hold unsent bytes and needs a flush.
    unflushed: bool,
    ticks: Interval,
    /// How long the peer may be silent.
    silence_max: Duration,
    last_read: Instant,
}

/// Returns the URI's user name and password.
pub(crate) fn plain_credentials(uri: &AmqpUri) -> Credentials {
    Credentials::Plain {
        user: uri.user.clone().unwrap_or_default(),
        password: uri.password.as_ref().map(Secret::reveal).unwrap_or_default().to_owned(),
    }
}

/// Returns the options for a connection that listings show as `name`. `vhost` is used for this cluster if the URI
/// has no virtual host.
pub(crate) fn options(uri: &AmqpUri, vhost: &str, name: &str) -> Options {
    let query = &uri.amqp10;
    let (credentials, hostname, idle_timeout_ms) = match &uri.endpoint {
        // The virtual host must be the one for which the owner's permissions were checked. An in-process
        // connection needs no heartbeats.
        Endpoint::Local => {
            (Credentials::External, format!("vhost:{}", uri.vhost.as_deref().unwrap_or(vhost)), 0)
        }
        Endpoint::Remote { host, .. } => {
            let credentials = match query.sasl {
                Sasl::Anonymous => Credentials::Anonymous,
                Sasl::External => Credentials::External,
                Sasl::Plain => plain_credentials(uri),
            };
            let vhost = uri.vhost.as_ref().map(|vhost| format!("vhost:{vhost}"));
            (
                credentials,
                query.hostname.clone().or(vhost).unwrap_or_else(|| host.clone()),
                query.idle_timeout_ms,
            )
        }
    };
    let properties =
        [("connection_name", name), ("product", "Warren"), ("version", env!("CARGO_PKG_VERSION"))];
    Options {
        credentials,
        container_id: query.container_id.clone().unwrap_or_else(|| name.to_owned()),
        hostname,
        max_frame_size: query.max_frame_size,
        idle_timeout_ms,
        properties: Value::Map(
            properties.map(|(key, text)| (Value::symbol(key), Value::string(text))).into(),
        ),
    }
}

fn ticks(period: Duration) -> Interval {
    let period = period.clamp(TICK_MIN, TICK_MAX);
    let mut ticks = tokio::time::interval_at(Instant::now() + period, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

impl Connection {
    /// Logs in over a connected stream, and begins a session.
    pub(crate) async fn open(
        stream: Box<dyn Stream>,
        options: Options,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let idle_timeout = Some(options.idle_timeout_ms).filter(|ms| *ms > 0);
        let (reader, writer) = tokio::io::split(stream);
        let mut connection = Self {
            client: Client::new(options),
            reader,
            writer,
            input: BytesMut::new(),
            unflushed: false,
            ticks: ticks(TICK_MAX),
            silence_max: Duration::MAX,
            last_read: Instant::now(),
        };
        connection.wait_for(timeout, |event| (event == Event::Opened).then_some(())).await?;
        let duration = |ms: Option<u32>| ms.map_or(Duration::MAX, |ms| Duration::from_millis(ms.into()));
        let (ours, theirs) = (duration(idle_timeout), duration(connection.client.peer_idle_timeout_ms()));
        connection.ticks = ticks(ours.min(theirs) / 2);
        // A peer advertises half of its actual limit (§2.4.5).
        connection.silence_max = ours.saturating_mul(2);
        Ok(connection)
    }

    /// Returns an event that has already arrived.
    pub(crate) fn take(&mut self) -> Result<Option<Event>, ClientError> {
        Ok(self.client.next_event(&mut self.input)?)
    }

    /// Discards events until `select` returns a value.
    pub(crate) async fn wait_for<T>(
        &mut self,
        timeout: Duration,
        select: impl Fn(Event) -> Option<T>,
    ) -> Result<T, ClientError> {
        let waiting = async {
            loop {
                match self.take()?.map(&select) {
                    Some(Some(selected)) => return Ok(selected),
                    Some(None) => {}
                    None => self.drive_io(true).await?,
                }
            }
        };
        tokio::time::timeout(timeout, waiting).await.unwrap_or(Err(ClientError::TimedOut(timeout.as_secs())))
    }

    /// Returns after a read, after everything is written, or at a heartbeat. This method is cancel safe.
    pub(crate) async fn drive_io(&mut self, reads: bool) -> Result<(), ClientError> {
        if reads {
            self.input.reserve(READ_BUFFER_BYTES);
        } else {
            self.last_read = Instant::now();
        }
        let sending = !self.client.output().is_empty() || self.unflushed;
        tokio::select! {
            biased;
            sent = send(&mut self.writer, self.client.output(), &mut self.unflushed), if sending => sent?,
            // Ticks precede reads. Otherwise a peer that sends continuously would get no heartbeats.
            _ = self.ticks.tick() => self.client.heartbeat(),
            read = self.reader.read_buf(&mut self.input), if reads => {
                if read? == 0 {
                    return Err(ClientError::ConnectionLost("closed by the peer".to_owned()));
                }
                self.last_read = Instant::now();
            }
            () = tokio::time::sleep(self.silence_max.saturating_sub(self.last_read.elapsed())), if reads => {
                return Err(ClientError::ConnectionLost("missed heartbeats".to_owned()));
            }
        }
        Ok(())
    }

    /// Releases all unsettled deliveries and closes the connection, waiting at most two seconds for the broker.
    pub(crate) async fn close(mut self) {
        // The socket is closed even if the close handshake fails or times out.
        if self.client.close() {
            drop(self.wait_for(CLOSE_TIMEOUT, |event| (event == Event::Closed).then_some(())).await);
        }
        let closing = async {
            send(&mut self.writer, self.client.output(), &mut self.unflushed).await?;
            self.writer.shutdown().await
        };
        drop(tokio::time::timeout(CLOSE_TIMEOUT, closing).await);
    }
}

impl From<Failure> for ClientError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Mechanism(offered) => Self::Mechanism(offered),
            Failure::Login(_) => Self::Login(failure.to_string()),
            Failure::Detached(Some(ref error)) if error.condition.0 == warren_amqp10::error::NOT_FOUND => {
                Self::AddressNotFound(failure.to_string())
            }
            Failure::Header
            | Failure::Frame(_)
            | Failure::Violation(_)
            | Failure::FilterIgnored(_)
            | Failure::TooLarge(_)
            | Failure::Detached(_)
            | Failure::Ended(_)
            | Failure::Closed(_) => Self::Protocol(failure.to_string()),
        }
    }
}
