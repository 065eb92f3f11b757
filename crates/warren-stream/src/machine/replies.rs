//! Turns the broker's replies into responses. A response with an error code still has its fields, as zero or empty.

use bytes::BytesMut;
use warren_types::ShortStr;
use warren_types::stream::{StreamError, StreamReply, StreamStats};

use super::Machine;
use crate::frame::{Code, ReplyTo, Writer, key};

/// The index of this node in a Metadata response, which lists no other node.
const THIS_NODE: u16 = 0;
const NO_LEADER: u16 = u16::MAX;
/// The type of an offset specification that holds an offset.
const OFFSET_TYPE: u16 = 4;

/// What the machine must remember about the request in flight.
#[derive(Debug)]
pub(super) enum Pending {
    DeclarePublisher {
        id: u8,
        reference: String,
        stream: ShortStr,
    },
    Subscribe {
        id: u8,
        is_active: bool,
    },
    /// The streams that the client asked for.
    Metadata(Vec<String>),
    UpdateSecret,
    Other,
}

impl Machine {
    pub(super) fn on_reply(&mut self, result: Result<StreamReply, StreamError>, out: &mut BytesMut) {
        let Some((to, pending)) = self.request.take() else { return };
        match (pending, &result) {
            (Pending::DeclarePublisher { id, reference, stream }, Ok(_)) => {
                self.publishers.insert(id, reference, stream)
            }
            (Pending::Subscribe { id, is_active }, Ok(_)) => self.subscriptions.insert(id, is_active),
            (Pending::Metadata(_), Ok(StreamReply::Metadata(streams))) => {
                return self.write_metadata(to, streams, out);
            }
            // The response has no code of its own.
            (Pending::Metadata(streams), _) => {
                let error = result.err().unwrap_or(StreamError::NotAvailable);
                let streams: Vec<_> = streams.into_iter().map(|stream| (stream, Err(error))).collect();
                return self.write_metadata(to, &streams, out);
            }
            (Pending::UpdateSecret, Err(StreamError::PreconditionFailed)) => {
                return self.refuse_later(to, Code::CANNOT_CHANGE_USER);
            }
            (Pending::UpdateSecret, Err(_)) => return self.refuse_later(to, Code::AUTHENTICATION_FAILED),
            (
                Pending::DeclarePublisher { .. }
                | Pending::Subscribe { .. }
                | Pending::UpdateSecret
                | Pending::Other,
                _,
            ) => {}
        }
        let mut writer = Writer::response(to, Code::of(&result), out);
        if to.key == key::RESOLVE_OFFSET_SPEC {
            writer.u16(OFFSET_TYPE);
        }
        match (result, to.key) {
            (Ok(StreamReply::Number(number)), _) => writer.u64(number),
            (Ok(StreamReply::Streams(streams)), _) => writer.strings(&streams),
            (Ok(StreamReply::Stats(stats)), _) => write_stats(stats, &mut writer),
            (_, key::QUERY_PUBLISHER_SEQUENCE | key::QUERY_OFFSET | key::RESOLVE_OFFSET_SPEC) => {
                writer.u64(0)
            }
            (_, key::ROUTE | key::PARTITIONS | key::STREAM_STATS) => writer.count(0),
            (Ok(StreamReply::Done | StreamReply::Metadata(_)) | Err(_), _) => &mut writer,
        };
    }

    /// Names this node as the leader of every stream, without replicas, because any node serves any stream.
    fn write_metadata(&self, to: ReplyTo, streams: &[(String, Result<(), StreamError>)], out: &mut BytesMut) {
        let mut writer = Writer::new(key::METADATA | key::RESPONSE, out);
        writer.u32(to.correlation_id);
        match streams.iter().any(|(_, result)| result.is_ok()) {
            true => writer.count(1).u16(THIS_NODE).string(&self.endpoint.host).u32(self.endpoint.port.into()),
            false => writer.count(0),
        };
        writer.count(streams.len());
        for (stream, result) in streams {
            let leader = if result.is_ok() { THIS_NODE } else { NO_LEADER };
            // This node stands in for the replicas too. Some clients refuse to read from a leader, or retry less often
            // behind a load balancer if there are none.
            let followers = if result.is_ok() { self.endpoint.followers } else { 0 };
            writer.string(stream).code(Code::of(result)).u16(leader).count(followers);
            for _ in 0..followers {
                writer.u16(THIS_NODE);
            }
        }
    }
}

fn write_stats<'a, 'b>(stats: Option<StreamStats>, writer: &'a mut Writer<'b>) -> &'a mut Writer<'b> {
    let none = (-1_i64).cast_unsigned();
    let StreamStats { first, last_chunk, last } =
        stats.unwrap_or(StreamStats { first: none, last_chunk: none, last: none });
    let fields = [
        ("first_chunk_id", first),
        ("last_chunk_id", last_chunk),
        ("committed_chunk_id", last_chunk),
        ("committed_offset", last),
    ];
    fields.iter().fold(writer.count(fields.len()), |writer, (name, value)| writer.string(name).u64(*value))
}
