//! A small AMQP 0-9-1 client for the simulation, which shares no code with the broker.

mod connection;

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use warren_rpc::network::Wire;

pub(crate) use self::connection::{Connection, SEND_INTERVAL};

/// The heartbeat interval in seconds. A connection that is silent for twice as long is abandoned.
pub(crate) const HEARTBEAT_S: u16 = 4;
/// How long the client waits for a response.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// A method from the broker, with its content.
#[derive(Debug)]
pub(crate) enum Event {
    Method {
        class: u16,
        method: u16,
        arguments: Arguments,
    },
    /// `basic.deliver` or `basic.get-ok`, with its body.
    Message {
        tag: u64,
        redelivered: bool,
        /// The message's offset, if the queue is a stream.
        offset: Option<u64>,
        properties: Arguments,
        body: Vec<u8>,
    },
    /// `basic.return`.
    Returned {
        body: Vec<u8>,
    },
    Heartbeat,
}

/// A reader for a method's arguments. Missing arguments read as zero or empty.
#[derive(Debug, Default)]
pub(crate) struct Arguments {
    bytes: Vec<u8>,
    at: usize,
}

impl Arguments {
    fn take(&mut self, count: usize) -> &[u8] {
        let from = self.at.min(self.bytes.len());
        self.at = from.saturating_add(count).min(self.bytes.len());
        self.bytes.get(from..self.at).unwrap_or_default()
    }

    fn number(&mut self, count: usize) -> u64 {
        self.take(count).iter().fold(0, |number, octet| number << 8 | u64::from(*octet))
    }

    pub(crate) fn octet(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or_default()
    }

    pub(crate) fn short(&mut self) -> u16 {
        u16::try_from(self.number(2)).unwrap_or_default()
    }

    pub(crate) fn long(&mut self) -> u32 {
        u32::try_from(self.number(4)).unwrap_or_default()
    }

    pub(crate) fn longlong(&mut self) -> u64 {
        self.number(8)
    }

    pub(crate) fn shortstr(&mut self) -> String {
        let length = usize::from(self.octet());
        String::from_utf8_lossy(self.take(length)).into_owned()
    }
}

impl Arguments {
    /// Returns the value of a message's 64-bit header.
    pub(crate) fn number_header(&self, name: &str) -> Option<u64> {
        self.find_header(name)?.strip_prefix(b"l")?.first_chunk().copied().map(u64::from_be_bytes)
    }

    pub(crate) fn has_header(&self, name: &str) -> bool {
        self.find_header(name).is_some()
    }

    /// Searches a message's properties for the header's name, and returns the bytes that follow it.
    fn find_header(&self, name: &str) -> Option<&[u8]> {
        let (rest, name) = (self.bytes.get(self.at..)?, Method(Vec::new()).shortstr(name).0);
        rest.get(rest.windows(name.len()).position(|window| window == name)? + name.len()..)
    }
}

/// A value in an arguments table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value {
    True,
    Number(u64),
    Double(f64),
    Text(&'static str),
    /// A text that consists of `k` and this number.
    Key(u64),
}

/// A builder for a method frame's payload.
pub(crate) struct Method(Vec<u8>);

impl Method {
    pub(crate) fn new(class: u16, method: u16) -> Self {
        Self([class.to_be_bytes(), method.to_be_bytes()].concat())
    }

    pub(crate) fn octet(mut self, value: u8) -> Self {
        self.0.push(value);
        self
    }

    pub(crate) fn short(mut self, value: u16) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(crate) fn long(mut self, value: u32) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(crate) fn longlong(mut self, value: u64) -> Self {
        self.0.extend(value.to_be_bytes());
        self
    }

    pub(crate) fn shortstr(mut self, value: &str) -> Self {
        self.0.push(u8::try_from(value.len()).unwrap_or_default());
        self.0.extend(value.as_bytes());
        self
    }

    fn longstr(mut self, value: &str) -> Self {
        self = self.long(value.len() as u32);
        self.0.extend(value.as_bytes());
        self
    }

    /// Appends an empty table.
    pub(crate) fn table(self) -> Self {
        self.long(0)
    }

    /// Appends a table.
    pub(crate) fn arguments(mut self, arguments: &[(&str, Value)]) -> Self {
        self.0.extend(table(arguments));
        self
    }
}

fn table(arguments: &[(&str, Value)]) -> Vec<u8> {
    let mut table = Method(Vec::new());
    for (key, value) in arguments {
        table = table.shortstr(key);
        table = match value {
            Value::True => table.octet(b't').octet(1),
            Value::Number(number) => table.octet(b'l').longlong(*number),
            Value::Double(number) => table.octet(b'd').longlong(number.to_bits()),
            Value::Text(text) => table.octet(b'S').longstr(text),
            Value::Key(number) => table.octet(b'S').longstr(&format!("k{number}")),
        };
    }
    Method(Vec::new()).long(table.0.len() as u32).0.into_iter().chain(table.0).collect()
}

/// The routing information and properties of a published message.
pub(crate) struct Publish<'a> {
    pub(crate) exchange: &'a str,
    pub(crate) key: &'a str,
    pub(crate) priority: u8,
    pub(crate) headers: &'a [(&'a str, Value)],
    /// The message's time to live.
    pub(crate) expires_in_ms: Option<u64>,
}

/// A connection with one channel.
pub(crate) struct Client {
    stream: Box<dyn Wire>,
    input: Vec<u8>,
    /// A method that is still waiting for its content header and body.
    content: Option<(Event, u64)>,
    was_shut_down: bool,
}

fn protocol_error(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_owned())
}

impl Client {
    /// Logs in and opens channel 1.
    ///
    /// # Errors
    /// Returns an error if the connection is closed or the broker sends an unexpected method.
    pub(crate) async fn open(mut stream: Box<dyn Wire>) -> io::Result<Self> {
        stream.write_all(b"AMQP\x00\x00\x09\x01").await?;
        let mut client = Self { stream, input: Vec::new(), content: None, was_shut_down: false };
        client.wait_for(10, 10).await?;
        let response = b"\0guest\0guest";
        let mut start_ok = Method::new(10, 11).table().shortstr("PLAIN").long(response.len() as u32);
        start_ok.0.extend(response);
        client.send(0, start_ok.shortstr("en_US")).await?;
        client.wait_for(10, 30).await?;
        client.send(0, Method::new(10, 31).short(16).long(131_072).short(HEARTBEAT_S)).await?;
        client.send(0, Method::new(10, 40).shortstr("/").shortstr("").octet(0)).await?;
        client.wait_for(10, 41).await?;
        client.call(Method::new(20, 10).shortstr(""), 20, 11).await?;
        Ok(client)
    }

    /// Sends a method on channel 1 and waits for its reply.
    ///
    /// # Errors
    /// Returns an error if the connection or channel is closed, or if any other method arrives.
    pub(crate) async fn call(&mut self, method: Method, class: u16, answer: u16) -> io::Result<Arguments> {
        self.send(1, method).await?;
        self.wait_for(class, answer).await
    }

    pub(crate) async fn wait_for(&mut self, class: u16, method: u16) -> io::Result<Arguments> {
        let waiting = async {
            loop {
                match self.next().await? {
                    Event::Method { class: c, method: m, arguments } if (c, m) == (class, method) => {
                        return Ok(arguments);
                    }
                    Event::Heartbeat => {}
                    Event::Method { class, method, mut arguments }
                        if matches!((class, method), (10, 50) | (20, 40)) =>
                    {
                        let (code, text) = (arguments.short(), arguments.shortstr());
                        return Err(io::Error::other(format!("closed: {code} {text}")));
                    }
                    other => return Err(protocol_error(&format!("{other:?} instead of {class}.{method}"))),
                }
            }
        };
        tokio::time::timeout(REPLY_TIMEOUT, waiting)
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Whether the broker has closed the connection because it is shutting down.
    pub(crate) fn was_shut_down(&self) -> bool {
        self.was_shut_down
    }

    /// Sends a method.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    pub(crate) async fn send(&mut self, channel: u16, method: Method) -> io::Result<()> {
        let mut out = Vec::new();
        frame(&mut out, 1, channel, &method.0);
        self.stream.write_all(&out).await
    }

    /// Publishes a persistent, mandatory message on channel 1.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    pub(crate) async fn publish(&mut self, publish: Publish<'_>, body: &[u8]) -> io::Result<()> {
        let Publish { exchange, key, priority, headers, expires_in_ms } = publish;
        let mut out = Vec::new();
        frame(&mut out, 1, 1, &Method::new(60, 40).short(0).shortstr(exchange).shortstr(key).octet(1).0);
        // Headers, delivery mode 2, the priority, and the expiration.
        let flags = if expires_in_ms.is_some() { 0x3900 } else { 0x3800 };
        let properties = Method::new(60, 0).longlong(body.len() as u64).short(flags).arguments(headers);
        let mut properties = properties.octet(2).octet(priority);
        if let Some(ms) = expires_in_ms {
            properties = properties.shortstr(&ms.to_string());
        }
        frame(&mut out, 2, 1, &properties.0);
        for part in body.chunks(131_000) {
            frame(&mut out, 3, 1, part);
        }
        self.stream.write_all(&out).await
    }

    /// Sends a heartbeat.
    ///
    /// # Errors
    /// Returns an error if the connection is closed.
    pub(crate) async fn send_heartbeat(&mut self) -> io::Result<()> {
        let mut out = Vec::new();
        frame(&mut out, 8, 0, &[]);
        self.stream.write_all(&out).await
    }

    /// Closes the connection gracefully.
    ///
    /// # Errors
    /// Returns an error if the connection is closed before `close-ok` arrives.
    pub(crate) async fn close(mut self) -> io::Result<()> {
        self.send(0, Method::new(10, 50).short(200).shortstr("").short(0).short(0)).await?;
        let closing = async {
            loop {
                if let Event::Method { class: 10, method: 51, .. } = self.next().await? {
                    return Ok(());
                }
            }
        };
        tokio::time::timeout(REPLY_TIMEOUT, closing)
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Reads the broker's next method. This function is cancel safe.
    ///
    /// # Errors
    /// Returns an error if the connection is closed or a frame is malformed.
    pub(crate) async fn next(&mut self) -> io::Result<Event> {
        loop {
            while let Some((kind, payload)) = self.frame()? {
                if let Some(event) = self.take(kind, payload)? {
                    return Ok(event);
                }
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    fn frame(&mut self) -> io::Result<Option<(u8, Vec<u8>)>> {
        let Some(&[kind, _, _, a, b, c, d]) = self.input.first_chunk::<7>() else { return Ok(None) };
        let size = u32::from_be_bytes([a, b, c, d]) as usize;
        let Some(&end) = self.input.get(7 + size) else { return Ok(None) };
        if end != 0xce {
            return Err(protocol_error("a frame without its end"));
        }
        let payload = self.input.get(7..7 + size).unwrap_or_default().to_vec();
        self.input.drain(..8 + size);
        Ok(Some((kind, payload)))
    }

    fn take(&mut self, kind: u8, payload: Vec<u8>) -> io::Result<Option<Event>> {
        match kind {
            1 => {
                let mut arguments = Arguments { bytes: payload, at: 0 };
                let (class, method) = (arguments.short(), arguments.short());
                self.was_shut_down |= (class, method) == (10, 50)
                    && arguments.bytes.windows(10).any(|text| text == b"'shutdown'");
                match (class, method) {
                    (60, 60 | 71) => {
                        if method == 60 {
                            arguments.shortstr();
                        }
                        let (tag, redelivered) = (arguments.longlong(), arguments.octet() != 0);
                        let (offset, properties, body) = Default::default();
                        let event = Event::Message { tag, redelivered, offset, properties, body };
                        self.content = Some((event, u64::MAX));
                    }
                    (60, 50) => self.content = Some((Event::Returned { body: Vec::new() }, u64::MAX)),
                    (class, method) => return Ok(Some(Event::Method { class, method, arguments })),
                }
                Ok(None)
            }
            2 => {
                let mut header = Arguments { bytes: payload, at: 4 };
                let size = header.longlong();
                let (mut event, left) =
                    self.content.take().ok_or_else(|| protocol_error("a header without a method"))?;
                debug_assert_eq!(left, u64::MAX, "two headers");
                if let Event::Message { offset, properties, .. } = &mut event {
                    *offset = header.number_header("x-stream-offset");
                    *properties = header;
                }
                if size == 0 {
                    return Ok(Some(event));
                }
                self.content = Some((event, size));
                Ok(None)
            }
            3 => {
                let (mut event, left) =
                    self.content.take().ok_or_else(|| protocol_error("a body without a header"))?;
                let left = left
                    .checked_sub(payload.len() as u64)
                    .ok_or_else(|| protocol_error("a body too long"))?;
                match &mut event {
                    Event::Message { body, .. } | Event::Returned { body } => body.extend(payload),
                    Event::Method { .. } | Event::Heartbeat => {}
                }
                if left == 0 {
                    return Ok(Some(event));
                }
                self.content = Some((event, left));
                Ok(None)
            }
            8 => Ok(Some(Event::Heartbeat)),
            _ => Err(protocol_error("a frame of no known kind")),
        }
    }
}

fn frame(out: &mut Vec<u8>, kind: u8, channel: u16, payload: &[u8]) {
    out.push(kind);
    out.extend(channel.to_be_bytes());
    out.extend((payload.len() as u32).to_be_bytes());
    out.extend(payload);
    out.push(0xce);
}
