//! A client of the stream protocol that can read streams, stored offsets and sequences. Like the AMQP client, it has no
//! background task, so its owner must keep polling it.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::time::{Instant, sleep_until, timeout};
use warren_types::UnixMillis;

use crate::client::{CLOSE_TIMEOUT, ClientError, Login, READ_BUFFER_BYTES, Stream, send};

const QUERY_PUBLISHER_SEQUENCE: u16 = 5;
const SUBSCRIBE: u16 = 7;
const DELIVER: u16 = 8;
const CREDIT: u16 = 9;
const QUERY_OFFSET: u16 = 11;
const UNSUBSCRIBE: u16 = 12;
const METADATA: u16 = 15;
const METADATA_UPDATE: u16 = 16;
const PEER_PROPERTIES: u16 = 17;
const SASL_HANDSHAKE: u16 = 18;
const SASL_AUTHENTICATE: u16 = 19;
const TUNE: u16 = 20;
const OPEN: u16 = 21;
const CLOSE: u16 = 22;
const HEARTBEAT: u16 = 23;
/// The bit of a key that marks a response.
const RESPONSE: u16 = 0x8000;

pub(crate) const OK: u16 = 1;
/// The response to Subscribe from a RabbitMQ node that has no replica of the stream.
pub(crate) const NOT_AVAILABLE: u16 = 6;

/// RabbitMQ ignores the negotiated frame size when it delivers a chunk, and a message can have 512 MiB.
const FRAME_MAX_BYTES: usize = 1 << 30;
/// The limit until the connection is open. It detects a port that speaks another protocol.
const HANDSHAKE_FRAME_MAX_BYTES: usize = 64 * 1024;
const HEARTBEAT_S: u32 = 20;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(HEARTBEAT_S as u64 / 2);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(HEARTBEAT_S as u64 * 3);

/// A chunk whose checksum has been verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) offset: u64,
    pub(crate) records: u32,
    /// The timestamp, or 0 if it is unknown.
    pub(crate) time: UnixMillis,
    /// Whether RabbitMQ has filter values for the chunk. It keeps only a Bloom filter of them, and never sends it.
    pub(crate) has_filter: bool,
    /// The encoded entries.
    pub(crate) data: Bytes,
}

/// A frame from the server.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A chunk for the subscription with this id.
    Deliver(u8, Chunk),
    /// A response, with its correlation id and the fields that follow it.
    Response(u32, Bytes),
    Tune,
}

/// A connection to a broker. It is unusable after an error.
pub(crate) struct Connection {
    reader: ReadHalf<Box<dyn Stream>>,
    writer: WriteHalf<Box<dyn Stream>>,
    input: BytesMut,
    output: BytesMut,
    unflushed: bool,
    frame_max: usize,
    last_correlation_id: u32,
    last_read: Instant,
    next_heartbeat: Instant,
}

impl Connection {
    /// Logs in over a connected transport.
    pub(crate) async fn open(transport: Box<dyn Stream>, login: &Login) -> Result<Self, ClientError> {
        let (reader, writer) = tokio::io::split(transport);
        let mut connection = Self {
            reader,
            writer,
            input: BytesMut::new(),
            output: BytesMut::new(),
            unflushed: false,
            frame_max: HANDSHAKE_FRAME_MAX_BYTES,
            last_correlation_id: 0,
            last_read: Instant::now(),
            // A heartbeat during the handshake would close the connection.
            next_heartbeat: Instant::now() + SILENCE_TIMEOUT,
        };
        let timed_out = |_| ClientError::TimedOut(login.timeout.as_secs());
        timeout(login.timeout, connection.handshake(login)).await.map_err(timed_out)??;
        (connection.frame_max, connection.next_heartbeat) = (FRAME_MAX_BYTES, Instant::now());
        Ok(connection)
    }

    async fn handshake(&mut self, login: &Login) -> Result<(), ClientError> {
        let properties =
            [("product", "Warren"), ("version", env!("CARGO_PKG_VERSION")), ("connection_name", &login.name)];
        let id = self.request(PEER_PROPERTIES, |out| {
            out.put_u32(3);
            properties.iter().flat_map(|(key, value)| [key, value]).for_each(|text| put_string(text, out));
        });
        check(self.response(id).await?.try_get_u16()?)?;
        let id = self.request(SASL_HANDSHAKE, |_| {});
        let mut fields = self.response(id).await?;
        check(fields.try_get_u16()?)?;
        let offered: Vec<_> =
            (0..fields.try_get_u32()?).map_while(|_| take_string(&mut fields).ok()).collect();
        let mechanism = login.mechanisms.iter().find(|one| offered.iter().any(|name| name == one.name()));
        let mechanism = *mechanism.ok_or_else(|| ClientError::Mechanism(offered.join(" ")))?;
        let id = self.request(SASL_AUTHENTICATE, |out| {
            put_string(mechanism.name(), out);
            put_sized(out, |out| out.put_slice(&login.response(mechanism)));
        });
        let refused = |error: ClientError| ClientError::Login(error.to_string());
        check(self.response(id).await?.try_get_u16()?).map_err(refused)?;
        while self.next().await? != Event::Tune {}
        self.command(TUNE, |out| {
            out.put_u32(1 << 20);
            out.put_u32(HEARTBEAT_S);
        });
        let id = self.request(OPEN, |out| put_string(&login.vhost, out));
        check(self.response(id).await?.try_get_u16()?).map_err(refused)
    }

    /// Requests the chunks from the one that holds `offset`, or from the last one. Returns the correlation id.
    pub(crate) fn subscribe(&mut self, id: u8, stream: &str, offset: Option<u64>, credit: u16) -> u32 {
        const LAST: u16 = 2;
        const OFFSET: u16 = 4;
        self.request(SUBSCRIBE, |out| {
            out.put_u8(id);
            put_string(stream, out);
            out.put_u16(if offset.is_some() { OFFSET } else { LAST });
            offset.into_iter().for_each(|offset| out.put_u64(offset));
            out.put_u16(credit);
            out.put_u32(0);
        })
    }

    pub(crate) fn unsubscribe(&mut self, id: u8) {
        self.request(UNSUBSCRIBE, |out| out.put_u8(id));
    }

    /// Allows a subscription to receive one more chunk.
    pub(crate) fn credit(&mut self, id: u8) {
        self.command(CREDIT, |out| out.put_slice(&[id, 0, 1]));
    }

    /// Requests a stored offset. Returns the correlation id.
    pub(crate) fn query_offset(&mut self, reference: &str, stream: &str) -> u32 {
        self.request(QUERY_OFFSET, |out| [reference, stream].iter().for_each(|text| put_string(text, out)))
    }

    /// Requests a producer's last publishing id, which is 0 if there is none. Returns the correlation id.
    pub(crate) fn query_sequence(&mut self, reference: &str, stream: &str) -> u32 {
        self.request(QUERY_PUBLISHER_SEQUENCE, |out| {
            [reference, stream].iter().for_each(|text| put_string(text, out))
        })
    }

    /// Returns the advertised address of the stream's leader, if it has one.
    pub(crate) async fn leader(&mut self, stream: &str) -> Result<Option<(String, u16)>, ClientError> {
        let id = self.request(METADATA, |out| {
            out.put_u32(1);
            put_string(stream, out);
        });
        let (mut fields, mut nodes) = (self.response(id).await?, Vec::new());
        for _ in 0..fields.try_get_u32()? {
            nodes.push((fields.try_get_u16()?, take_string(&mut fields)?, fields.try_get_u32()?));
        }
        let (_count, _name, _code) =
            (fields.try_get_u32()?, take_string(&mut fields)?, fields.try_get_u16()?);
        let leader = fields.try_get_u16()?;
        let node = nodes.into_iter().find(|(reference, ..)| *reference == leader);
        Ok(node.and_then(|(_, host, port)| Some((host, port.try_into().ok()?))))
    }

    /// Waits for a response and returns its fields. Earlier events are discarded, which is safe before the first
    /// subscription has started.
    pub(crate) async fn response(&mut self, correlation_id: u32) -> Result<Bytes, ClientError> {
        loop {
            if let Event::Response(id, fields) = self.next().await?
                && id == correlation_id
            {
                return Ok(fields);
            }
        }
    }

    /// Sends pending output and waits for the next event. This method is cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Event, ClientError> {
        loop {
            while let Some(frame) = self.take_frame()? {
                if let Some(event) = decode(frame)? {
                    return Ok(event);
                }
            }
            self.input.reserve(READ_BUFFER_BYTES);
            let is_sending = !self.output.is_empty() || self.unflushed;
            tokio::select! {
                biased;
                sent = send(&mut self.writer, &mut self.output, &mut self.unflushed), if is_sending => {
                    sent?;
                    self.next_heartbeat = self.next_heartbeat.max(Instant::now() + HEARTBEAT_INTERVAL);
                }
                read = self.reader.read_buf(&mut self.input) => {
                    if read? == 0 {
                        return Err(ClientError::ConnectionLost("closed by the peer".to_owned()));
                    }
                    self.last_read = Instant::now();
                }
                () = sleep_until(self.last_read + SILENCE_TIMEOUT) => {
                    return Err(ClientError::ConnectionLost("missed heartbeats".to_owned()));
                }
                () = sleep_until(self.next_heartbeat), if !is_sending => self.command(HEARTBEAT, |_| {}),
            }
        }
    }

    /// Closes the connection gracefully, unless the broker is slow to respond.
    pub(crate) async fn close(mut self) {
        let id = self.request(CLOSE, |out| {
            out.put_u16(OK);
            put_string("OK", out);
        });
        drop(timeout(CLOSE_TIMEOUT, self.response(id)).await);
        drop(timeout(CLOSE_TIMEOUT, self.writer.shutdown()).await);
    }

    fn take_frame(&mut self) -> Result<Option<Bytes>, ClientError> {
        let Some(size) = self.input.first_chunk().map(|size| u32::from_be_bytes(*size) as usize) else {
            return Ok(None);
        };
        if size > self.frame_max {
            return Err(ClientError::Protocol("the server does not speak the stream protocol".to_owned()));
        }
        Ok((self.input.len() >= 4 + size).then(|| self.input.split_to(4 + size).freeze().slice(4..)))
    }

    fn request(&mut self, key: u16, fields: impl FnOnce(&mut BytesMut)) -> u32 {
        let id = self.last_correlation_id.wrapping_add(1);
        self.last_correlation_id = id;
        self.command(key, |out| {
            out.put_u32(id);
            fields(out);
        });
        id
    }

    fn command(&mut self, key: u16, fields: impl FnOnce(&mut BytesMut)) {
        put_sized(&mut self.output, |out| {
            out.put_u16(key);
            out.put_u16(1);
            fields(out);
        });
    }
}

/// Converts a response code to a result.
pub(crate) fn check(code: u16) -> Result<(), ClientError> {
    let meaning = match code {
        OK => return Ok(()),
        2 => "the stream does not exist",
        NOT_AVAILABLE => "the stream is not available",
        8 => "authentication failed",
        11 => "the user may only connect from localhost",
        12 => "access to the virtual host was refused",
        16 => "access refused",
        _ => "the request failed",
    };
    Err(ClientError::Protocol(format!("{meaning} (stream protocol code {code})")))
}

impl From<bytes::TryGetError> for ClientError {
    fn from(_: bytes::TryGetError) -> Self {
        truncated()
    }
}

fn truncated() -> ClientError {
    ClientError::Protocol("the broker sent a truncated frame".to_owned())
}

fn decode(mut frame: Bytes) -> Result<Option<Event>, ClientError> {
    let (key, _version) = (frame.try_get_u16()?, frame.try_get_u16()?);
    Ok(match key {
        DELIVER => Some(Event::Deliver(frame.try_get_u8()?, decode_chunk(frame)?)),
        TUNE => Some(Event::Tune),
        METADATA_UPDATE => return Err(ClientError::Cancelled),
        CLOSE => {
            let (_id, code) = (frame.try_get_u32()?, frame.try_get_u16()?);
            return Err(ClientError::Closed { code, text: take_string(&mut frame)? });
        }
        // Only a failed Credit has a response, and it has no correlation id.
        _ if key == RESPONSE | CREDIT => return Err(ClientError::Cancelled),
        _ if key & RESPONSE != 0 => Some(Event::Response(frame.try_get_u32()?, frame)),
        _ => None,
    })
}

fn decode_chunk(mut frame: Bytes) -> Result<Chunk, ClientError> {
    let (_magic_type_and_entries, records) = (frame.try_get_u32()?, frame.try_get_u32()?);
    let time = UnixMillis(frame.try_get_i64()?.try_into().unwrap_or_default());
    let (_epoch, offset, crc) = (frame.try_get_u64()?, frame.try_get_u64()?, frame.try_get_u32()?);
    let (length, _trailer_length) = (frame.try_get_u32()? as usize, frame.try_get_u32()?);
    let has_filter = frame.try_get_u32()? >> 24 != 0;
    let data = frame.slice_ref(frame.get(..length).ok_or_else(truncated)?);
    if crc32fast::hash(&data) != crc {
        return Err(ClientError::Protocol(format!("the chunk at offset {offset} has an invalid checksum")));
    }
    Ok(Chunk { offset, records, time, has_filter, data })
}

fn take_string(fields: &mut Bytes) -> Result<String, ClientError> {
    let length = usize::from(fields.try_get_u16()?);
    let text = String::from_utf8_lossy(fields.get(..length).ok_or_else(truncated)?).into_owned();
    fields.advance(length);
    Ok(text)
}

fn put_string(text: &str, out: &mut BytesMut) {
    let length = i16::try_from(text.len()).unwrap_or(i16::MAX).unsigned_abs();
    out.put_u16(length);
    out.put_slice(text.as_bytes().get(..length.into()).unwrap_or_default());
}

/// Appends a 32-bit length and the content that it counts.
fn put_sized(out: &mut BytesMut, content: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    out.put_u32(0);
    content(out);
    let size = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
    out.get_mut(start..).into_iter().for_each(|mut prefix| prefix.put_u32(size));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_is_accepted_only_if_it_is_complete_and_intact() {
        let data = b"\0\0\0\x01a";
        let mut frame = b"\0\x08\0\x01\x03\x50\0\0\x01\0\0\0\x01".to_vec();
        [1234, 1, 77].into_iter().for_each(|number| frame.put_u64(number));
        [crc32fast::hash(data), 5, 9, 16 << 24].into_iter().for_each(|number| frame.put_u32(number));
        frame.put_slice(data);
        let chunk =
            Chunk { offset: 77, records: 1, time: UnixMillis(1234), has_filter: true, data: data[..].into() };
        assert_eq!(decode(frame.clone().into()), Ok(Some(Event::Deliver(3, chunk))));
        for length in 0..frame.len() {
            assert_eq!(decode(frame[..length].to_vec().into()), Err(truncated()), "{length}");
        }
        *frame.last_mut().unwrap() = b'b';
        assert!(decode(frame.into()).unwrap_err().to_string().contains("offset 77 has an invalid checksum"));
    }
}
