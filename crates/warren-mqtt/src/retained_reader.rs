//! A client that subscribes to another broker in order to read its retained messages. MQTT does not mark the last one,
//! so the caller decides when to stop.

use bytes::{BufMut as _, BytesMut};

use crate::wire::{put_binary, put_varint, read_varint};
use crate::{DecodeError, Packet, Publish, Qos, Version, decode};

const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBCOMP: u8 = 0x70;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const DISCONNECT: u8 = 0xe0;
/// A user name, a password and a clean session.
const CONNECT_FLAGS: u8 = 0xc2;
/// The lowest reason code that reports a failure.
const FAILURE: u8 = 0x80;

/// Why the retained messages cannot be read.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain each variant")]
pub enum ReadError {
    #[error("the broker refused the MQTT connection with code {0}")]
    Connect(u8),
    #[error("the broker refused an MQTT subscription with code {0}")]
    Subscribe(u8),
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// The state of the client's connection.
#[derive(Debug)]
pub struct RetainedReader<'a> {
    version: Version,
    filters: &'a [String],
    /// The number of subscriptions that the broker has acknowledged.
    subscribed: usize,
    /// The bytes to send. The caller removes those that it has sent.
    pub output: BytesMut,
}

impl<'a> RetainedReader<'a> {
    /// Starts a connection. `login` has the client identifier, the user name and the password.
    #[must_use]
    pub fn new(version: Version, login: [&str; 3], filters: &'a [String]) -> Self {
        let mut reader = Self { version, filters, subscribed: 0, output: BytesMut::new() };
        let mut body = BytesMut::new();
        put_binary(&mut body, b"MQTT");
        body.put_slice(&[if version == Version::V5 { 5 } else { 4 }, CONNECT_FLAGS, 0, 0]);
        body.put_slice(reader.no_properties());
        login.iter().for_each(|field| put_binary(&mut body, field.as_bytes()));
        reader.send(CONNECT, &body);
        reader
    }

    /// The number of filters that the broker has yet to acknowledge.
    #[must_use]
    pub fn pending_filters(&self) -> usize {
        self.filters.len().saturating_sub(self.subscribed)
    }

    /// Processes `input` up to the next retained message. Returns `None` if more input is needed.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the broker refuses a request or sends an invalid packet.
    pub fn next_message(&mut self, input: &mut BytesMut) -> Result<Option<Publish>, ReadError> {
        while let Some((&kind, rest)) = input.split_first()
            && let Some((length, prefix)) = read_varint(rest)?
            && let Some(body) = rest.get(prefix..prefix + length as usize)
        {
            let size = 1 + prefix + body.len();
            match (kind, body) {
                (CONNACK, [_, 0, ..]) => self.subscribe(),
                (CONNACK, [_, code, ..]) => return Err(ReadError::Connect(*code)),
                (SUBACK, [.., code @ FAILURE..=u8::MAX]) => return Err(ReadError::Subscribe(*code)),
                (SUBACK, _) => {
                    self.subscribed += 1;
                    self.subscribe();
                }
                // The other packets have the same format in both directions.
                _ => match decode(input, Some(self.version), size)?.and_then(|packet| self.on_packet(packet))
                {
                    Some(publish) => return Ok(Some(publish)),
                    None => continue,
                },
            }
            drop(input.split_to(size));
        }
        Ok(None)
    }

    /// Ends the connection.
    pub fn disconnect(&mut self) {
        self.send(DISCONNECT, &[]);
    }

    fn on_packet(&mut self, packet: Packet) -> Option<Publish> {
        if let Packet::PubRel(release) = &packet {
            self.send(PUBCOMP, &release.id.to_be_bytes());
        }
        let Packet::Publish(publish) = packet else { return None };
        match publish.qos {
            Qos::AtMostOnce => {}
            Qos::AtLeastOnce => self.send(PUBACK, &publish.id.to_be_bytes()),
            Qos::ExactlyOnce => self.send(PUBREC, &publish.id.to_be_bytes()),
        }
        publish.retain.then_some(publish)
    }

    /// Subscribes to the next filter with the highest QoS, so that each message arrives with its own.
    fn subscribe(&mut self) {
        let Some(filter) = self.filters.get(self.subscribed) else { return };
        let mut body = BytesMut::new();
        body.put_u16(1);
        body.put_slice(self.no_properties());
        put_binary(&mut body, filter.as_bytes());
        body.put_u8(2);
        self.send(SUBSCRIBE, &body);
    }

    fn no_properties(&self) -> &'static [u8] {
        if self.version == Version::V5 { &[0] } else { &[] }
    }

    fn send(&mut self, kind: u8, body: &[u8]) {
        self.output.put_u8(kind);
        put_varint(&mut self.output, body.len());
        self.output.put_slice(body);
    }
}
