//! Decodes the frames that a client sends. Bytes after a frame's last field are ignored.

use warren_types::UnixMillis;
use warren_types::stream::{StreamOffset, StreamRequest};

use super::{Reader, ReplyTo, key};
use crate::properties::Properties;

/// A frame from a client.
#[derive(Debug)]
pub(crate) enum Frame<'a> {
    /// Messages, which are left encoded so that they are visited only once.
    Publish {
        publisher: u8,
        has_filters: bool,
        count: u32,
        entries: Reader<'a>,
    },
    Credit {
        subscription: u8,
        credit: u16,
    },
    StoreOffset {
        reference: &'a str,
        stream: &'a str,
        offset: u64,
    },
    Tune {
        frame_max: u32,
        heartbeat_s: u32,
    },
    Heartbeat,
    /// The response to ConsumerUpdate. Its code is ignored, as in RabbitMQ.
    ConsumerUpdated {
        correlation_id: u32,
        offset: Option<StreamOffset>,
    },
    /// The response to Close.
    Closed,
    Request(ReplyTo, Request<'a>),
}

/// A command that the server responds to.
#[derive(Debug)]
pub(crate) enum Request<'a> {
    PeerProperties(Properties<'a>),
    SaslHandshake,
    SaslAuthenticate {
        mechanism: &'a str,
        response: &'a [u8],
    },
    Open {
        vhost: &'a str,
    },
    Close,
    ExchangeCommandVersions {
        accepts_deliver_v2: bool,
    },
    DeclarePublisher {
        id: u8,
        reference: &'a str,
        stream: &'a str,
    },
    DeletePublisher(u8),
    Subscribe {
        id: u8,
        stream: &'a str,
        offset: StreamOffset,
        credit: u16,
        properties: Properties<'a>,
    },
    Unsubscribe(u8),
    Create {
        stream: &'a str,
        arguments: Properties<'a>,
    },
    CreateSuperStream {
        name: &'a str,
        partitions: Vec<String>,
        keys: Vec<String>,
        arguments: Properties<'a>,
    },
    /// A request that goes to the broker unchanged.
    Broker(StreamRequest),
}

impl<'a> Frame<'a> {
    /// Decodes a frame without its size. Returns `None` if it is unknown or malformed.
    pub(crate) fn decode(frame: &'a [u8]) -> Option<Self> {
        let mut fields = Reader(frame);
        Some(match (fields.u16()?, fields.u16()?) {
            (key::PUBLISH, version @ (1 | 2)) => {
                let (publisher, count) = (fields.u8()?, fields.u32()?);
                Self::Publish { publisher, has_filters: version == 2, count, entries: fields }
            }
            (key::CREDIT, 1) => Self::Credit { subscription: fields.u8()?, credit: fields.u16()? },
            (key::STORE_OFFSET, 1) => Self::StoreOffset {
                reference: fields.string()?,
                stream: fields.string()?,
                offset: fields.u64()?,
            },
            (key::TUNE | key::TUNE_RESPONSE, 1) => {
                Self::Tune { frame_max: fields.u32()?, heartbeat_s: fields.u32()? }
            }
            (key::HEARTBEAT, 1) => Self::Heartbeat,
            (key::CONSUMER_UPDATE_RESPONSE, 1) => {
                let (correlation_id, _code) = (fields.u32()?, fields.u16()?);
                Self::ConsumerUpdated { correlation_id, offset: optional_offset(&mut fields)? }
            }
            (key::CLOSE_RESPONSE, 1) => Self::Closed,
            (key, 1) => {
                Self::Request(ReplyTo { key, correlation_id: fields.u32()? }, request(key, &mut fields)?)
            }
            _ => return None,
        })
    }
}

fn request<'a>(key: u16, fields: &mut Reader<'a>) -> Option<Request<'a>> {
    Some(match key {
        key::PEER_PROPERTIES => Request::PeerProperties(fields.properties()?),
        key::SASL_HANDSHAKE => Request::SaslHandshake,
        key::SASL_AUTHENTICATE => {
            Request::SaslAuthenticate { mechanism: fields.string()?, response: fields.bytes()? }
        }
        key::OPEN => Request::Open { vhost: fields.string()? },
        key::CLOSE => Request::Close,
        key::EXCHANGE_COMMAND_VERSIONS => {
            let versions = fields.last_list(|item| Some((item.u16()?, item.u16()?, item.u16()?)))?;
            let accepts_deliver_v2 = versions.iter().any(|(key, _, max)| *key == key::DELIVER && *max >= 2);
            Request::ExchangeCommandVersions { accepts_deliver_v2 }
        }
        key::DECLARE_PUBLISHER => Request::DeclarePublisher {
            id: fields.u8()?,
            reference: fields.string()?,
            stream: fields.string()?,
        },
        key::DELETE_PUBLISHER => Request::DeletePublisher(fields.u8()?),
        key::SUBSCRIBE => Request::Subscribe {
            id: fields.u8()?,
            stream: fields.string()?,
            offset: optional_offset(fields)??,
            credit: fields.u16()?,
            properties: fields.optional_properties()?,
        },
        key::UNSUBSCRIBE => Request::Unsubscribe(fields.u8()?),
        key::CREATE => Request::Create { stream: fields.string()?, arguments: fields.properties()? },
        key::CREATE_SUPER_STREAM => Request::CreateSuperStream {
            name: fields.string()?,
            partitions: fields.list(Reader::owned_string)?,
            keys: fields.list(Reader::owned_string)?,
            arguments: fields.properties()?,
        },
        _ => Request::Broker(broker_request(key, fields)?),
    })
}

fn broker_request(key: u16, fields: &mut Reader<'_>) -> Option<StreamRequest> {
    if key == key::METADATA {
        return Some(StreamRequest::Metadata { streams: fields.last_list(Reader::owned_string)? });
    }
    let name = fields.owned_string()?;
    Some(match key {
        key::QUERY_PUBLISHER_SEQUENCE => {
            StreamRequest::QueryPublisherSequence { reference: name, stream: fields.owned_string()? }
        }
        key::QUERY_OFFSET => StreamRequest::QueryOffset { reference: name, stream: fields.owned_string()? },
        key::DELETE => StreamRequest::Delete { stream: name },
        key::ROUTE => StreamRequest::Route { routing_key: name, super_stream: fields.owned_string()? },
        key::PARTITIONS => StreamRequest::Partitions { super_stream: name },
        key::STREAM_STATS => StreamRequest::Stats { stream: name },
        key::DELETE_SUPER_STREAM => StreamRequest::DeleteSuperStream { name },
        key::RESOLVE_OFFSET_SPEC => {
            StreamRequest::ResolveOffset { stream: name, offset: optional_offset(fields)?? }
        }
        _ => return None,
    })
}

/// Reads an offset specification. The inner `None` is type 0, which is valid only in the response to ConsumerUpdate.
fn optional_offset(fields: &mut Reader<'_>) -> Option<Option<StreamOffset>> {
    Some(match fields.u16()? {
        0 => None,
        1 => Some(StreamOffset::First),
        2 => Some(StreamOffset::Last),
        3 => Some(StreamOffset::Next),
        4 => Some(StreamOffset::Offset(fields.u64()?)),
        5 => Some(StreamOffset::Since(UnixMillis(fields.u64()?.cast_signed().max(0).cast_unsigned()))),
        _ => return None,
    })
}
