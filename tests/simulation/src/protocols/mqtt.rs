//! A small MQTT 3.1.1 and 5.0 client.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout_at};
use warren_rpc::network::Wire;

use super::invalid;

const KEEP_ALIVE_S: u16 = 4;
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// The client closes a connection on which it has received nothing for this long.
const READ_TIMEOUT: Duration = Duration::from_secs(6);
/// The Receive Maximum of MQTT 5.0 clients.
pub(super) const RECEIVE_MAXIMUM: u8 = 4;

/// The first byte of a PUBACK packet. The constants below are those of the other acknowledgements.
pub(super) const PUBACK: u8 = 0x40;
pub(super) const PUBREC: u8 = 0x50;
pub(super) const PUBREL: u8 = 0x62;
pub(super) const PUBCOMP: u8 = 0x70;
pub(super) const SUBACK: u8 = 0x90;

pub(super) struct Connect<'a> {
    pub(super) id: &'a str,
    /// The user name, which is also used as the password.
    pub(super) user: &'a str,
    pub(super) is_v5: bool,
    pub(super) is_persistent: bool,
    pub(super) will: Option<Will>,
}

impl<'a> Connect<'a> {
    pub(super) fn persistent(id: &'a str, is_v5: bool) -> Self {
        Self { id, user: "guest", is_v5, is_persistent: true, will: None }
    }
}

/// A retained QoS 1 will.
pub(super) struct Will {
    pub(super) topic: String,
    pub(super) payload: String,
    pub(super) delay_s: u8,
}

#[derive(Debug)]
pub(super) struct ConnAck {
    pub(super) session_present: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Publish {
    pub(super) topic: String,
    pub(super) payload: String,
    pub(super) qos: u8,
    pub(super) id: u16,
    pub(super) retain: bool,
    pub(super) dup: bool,
}

/// A packet from the broker.
#[derive(Debug)]
pub(super) enum Packet {
    Publish(Publish),
    /// An acknowledgement, whose `kind` is the packet's first byte. For a SUBACK, `reason` is the highest of
    /// its reason codes.
    Ack {
        kind: u8,
        id: u16,
        reason: u8,
    },
}

pub(super) struct Client {
    stream: Box<dyn Wire>,
    input: Vec<u8>,
    is_v5: bool,
    last_read: Instant,
    last_ping: Instant,
}

impl Client {
    /// Sends CONNECT and waits for CONNACK. Returns an error if the broker refuses the connection.
    pub(super) async fn open(stream: Box<dyn Wire>, connect: &Connect<'_>) -> io::Result<(Self, ConnAck)> {
        let Connect { id, user, is_v5, is_persistent, will } = connect;
        let flags = 0xc0 | if *is_persistent { 0 } else { 0x02 } | if will.is_some() { 0x2c } else { 0 };
        let mut body = text("MQTT");
        body.extend([if *is_v5 { 5 } else { 4 }, flags]);
        body.extend(KEEP_ALIVE_S.to_be_bytes());
        if *is_v5 {
            // A session expiry interval of about an hour, or none.
            body.extend([8, 0x11, 0, 0, u8::from(*is_persistent) * 14, 0, 0x21, 0, RECEIVE_MAXIMUM]);
        }
        body.extend(text(id));
        if let Some(Will { topic, payload, delay_s }) = will {
            if *is_v5 {
                body.extend([5, 0x18, 0, 0, 0, *delay_s]);
            }
            body.extend([text(topic), text(payload)].concat());
        }
        body.extend([text(user), text(user)].concat());
        let now = Instant::now();
        let mut client = Self { stream, input: Vec::new(), is_v5: *is_v5, last_read: now, last_ping: now };
        client.send(0x10, &body).await?;
        loop {
            let Some((first, body)) = client.take_packet() else {
                client.read().await?;
                continue;
            };
            return match (first, body.as_slice()) {
                (0x20, [flags, 0, ..]) => Ok((client, ConnAck { session_present: *flags == 1 })),
                (0x20, [0, reason, rest @ ..]) => {
                    Err(io::Error::other(format!("refused: {}", describe(*reason, rest))))
                }
                _ => Err(invalid(format!("packet {first:#x} instead of CONNACK"))),
            };
        }
    }

    pub(super) async fn publish(&mut self, publish: &Publish) -> io::Result<()> {
        let Publish { topic, payload, qos, id, retain, dup } = publish;
        let mut body = text(topic);
        if *qos > 0 {
            body.extend(id.to_be_bytes());
        }
        body.extend(self.is_v5.then_some(0));
        body.extend(payload.bytes());
        self.send(0x30 | u8::from(*dup) << 3 | qos << 1 | u8::from(*retain), &body).await
    }

    pub(super) async fn subscribe(&mut self, filters: &[(&str, u8)]) -> io::Result<()> {
        let mut body = vec![0xff, 0xff];
        body.extend(self.is_v5.then_some(0));
        for (filter, qos) in filters {
            body.extend(text(filter));
            body.push(*qos);
        }
        self.send(0x82, &body).await
    }

    pub(super) async fn ack(&mut self, kind: u8, id: u16) -> io::Result<()> {
        self.send(kind, &id.to_be_bytes()).await
    }

    pub(super) async fn disconnect(mut self) {
        drop(self.send(0xe0, &[]).await);
    }

    /// Returns the next packet, or `None` if the deadline passes first. Sends pings while waiting.
    pub(super) async fn next(&mut self, deadline: Instant) -> io::Result<Option<Packet>> {
        loop {
            while let Some((first, body)) = self.take_packet() {
                match (first, body.as_slice()) {
                    (0xd0, []) => {}
                    (0xe0, [reason, rest @ ..]) => {
                        return Err(io::Error::other(format!("disconnected: {}", describe(*reason, rest))));
                    }
                    _ => {
                        let packet = self.decode(first, &body);
                        return packet
                            .map(Some)
                            .ok_or_else(|| invalid(format!("packet {first:#x} {body:x?}")));
                    }
                }
            }
            let now = Instant::now();
            if now >= self.last_read + READ_TIMEOUT {
                return Err(io::ErrorKind::TimedOut.into());
            } else if now >= self.last_ping + PING_INTERVAL {
                self.last_ping = now;
                self.send(0xc0, &[]).await?;
            } else if now >= deadline {
                return Ok(None);
            } else if let Ok(read) =
                timeout_at(deadline.min(self.last_ping + PING_INTERVAL), self.read()).await
            {
                read?;
            }
        }
    }

    fn decode(&self, first: u8, body: &[u8]) -> Option<Packet> {
        let (number, rest) = body.split_first_chunk()?;
        let number = u16::from_be_bytes(*number);
        match first {
            PUBACK | PUBREC | PUBREL | PUBCOMP => {
                Some(Packet::Ack { kind: first, id: number, reason: rest.first().copied().unwrap_or(0) })
            }
            SUBACK => {
                let reason = self.skip_properties(rest)?.iter().copied().max()?;
                Some(Packet::Ack { kind: first, id: number, reason })
            }
            0x30..0x40 => {
                let (topic, mut rest) = rest.split_at_checked(number.into())?;
                let (qos, mut id) = (first >> 1 & 3, 0);
                if qos > 0 {
                    let (bytes, after) = rest.split_first_chunk()?;
                    (id, rest) = (Some(u16::from_be_bytes(*bytes)).filter(|id| *id != 0)?, after);
                }
                let [topic, payload] = [topic, self.skip_properties(rest)?]
                    .map(|bytes| String::from_utf8_lossy(bytes).into_owned());
                Some(Packet::Publish(Publish {
                    topic,
                    payload,
                    qos,
                    id,
                    retain: first & 1 != 0,
                    dup: first & 8 != 0,
                }))
            }
            _ => None,
        }
    }

    fn skip_properties<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        if !self.is_v5 {
            return Some(bytes);
        }
        let (length, rest) = variable_integer(bytes)?;
        rest.get(length..)
    }

    fn take_packet(&mut self) -> Option<(u8, Vec<u8>)> {
        let (&first, rest) = self.input.split_first()?;
        let (length, rest) = variable_integer(rest)?;
        let (body, rest) = rest.split_at_checked(length)?;
        let (body, used) = (body.to_vec(), self.input.len() - rest.len());
        self.input.drain(..used);
        Some((first, body))
    }

    async fn read(&mut self) -> io::Result<()> {
        if self.stream.read_buf(&mut self.input).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.last_read = Instant::now();
        Ok(())
    }

    async fn send(&mut self, first: u8, body: &[u8]) -> io::Result<()> {
        debug_assert!(body.len() < 128, "the length takes one byte");
        self.stream.write_all(&[&[first, body.len() as u8], body].concat()).await
    }
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn variable_integer(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (digits, rest) = bytes.split_at(bytes.iter().position(|byte| *byte < 0x80)? + 1);
    Some((digits.iter().rev().fold(0, |value, digit| value << 7 | usize::from(digit & 0x7f)), rest))
}

/// Formats a reason code together with the reason string from the packet's properties.
fn describe(reason: u8, properties: &[u8]) -> String {
    format!("{reason:#x} {}", properties.get(4..).unwrap_or_default().escape_ascii())
}
