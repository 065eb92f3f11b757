//! Leaves shared bodies out of append requests, and puts them back on the follower. The log is the same either way.
//!
//! The places of the bodies follow the request. Only a peer that has accepted shared bodies gets any.

use bytes::{Bytes, BytesMut};
use warren_proto::session::BodyId;
use warren_proto::shard::Record;
use warren_rpc::Rope;

use super::wire::{self, Malformed, Reader};
use crate::types::{AppendRequest, Kind, Payload};

/// The place of an omitted body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    /// The index among the request's entries.
    entry: u32,
    /// The offset in what is left of the entry.
    offset: u32,
    pub(crate) body: BodyId,
}

/// Encodes a request without the bodies for which `reference` returns an id.
pub(crate) fn encode(mut request: AppendRequest, mut reference: impl FnMut(&[u8]) -> Option<BodyId>) -> Rope {
    let mut gaps = Vec::new();
    for (index, entry) in
        (0..).zip(&mut request.entries).filter(|(_, entry)| entry.payload.kind() == Kind::Record)
    {
        if let Some(rest) = omit(index, entry.payload.data(), &mut reference, &mut gaps) {
            entry.payload = Payload::record(rest);
        }
    }
    let mut trailer = Vec::with_capacity(gaps.len() * size_of::<Gap>());
    for Gap { entry, offset, body } in gaps {
        trailer.extend([entry, offset].into_iter().flat_map(u32::to_le_bytes));
        trailer.extend([body.stream, body.number].into_iter().flat_map(u64::to_le_bytes));
    }
    let mut encoded = wire::encode_append(&request);
    encoded.push(trailer.into());
    encoded
}

/// Returns what is left of a record, if any body was omitted.
fn omit(
    entry: u32,
    record: &Bytes,
    reference: &mut impl FnMut(&[u8]) -> Option<BodyId>,
    gaps: &mut Vec<Gap>,
) -> Option<Bytes> {
    let (mut rest, mut copied_to) = (BytesMut::new(), 0);
    Record::visit_bodies(record, |start, body| {
        if let Some(before) = record.get(copied_to..start)
            && let Ok(offset) = u32::try_from(rest.len() + before.len())
            && let Some(id) = reference(body)
        {
            rest.extend_from_slice(before);
            gaps.push(Gap { entry, offset, body: id });
            copied_to = start + body.len();
        }
    });
    (copied_to > 0).then(|| {
        rest.extend_from_slice(record.get(copied_to..).unwrap_or_default());
        rest.freeze()
    })
}

/// Decodes a request, which is incomplete until its gaps are [filled](fill).
pub(crate) fn decode(bytes: Rope) -> Result<(AppendRequest, Vec<Gap>), Malformed> {
    let mut reader = Reader::new(bytes, "append request");
    let (request, mut gaps) = (reader.append_request()?, Vec::new());
    while !reader.is_empty() {
        let (entry, offset) = (reader.u32()?, reader.u32()?);
        gaps.push(Gap { entry, offset, body: BodyId { stream: reader.u64()?, number: reader.u64()? } });
    }
    Ok((request, gaps))
}

/// Puts one body into each gap.
pub(crate) fn fill(request: &mut AppendRequest, gaps: &[Gap], bodies: &[Bytes]) -> Result<(), Malformed> {
    const MALFORMED: Malformed = Malformed("place of an omitted body");
    let mut bodies = bodies;
    for gaps in gaps.chunk_by(|a, b| a.entry == b.entry) {
        let entry = gaps.first().and_then(|gap| request.entries.get_mut(gap.entry as usize));
        let entry = entry.filter(|entry| entry.payload.kind() == Kind::Record).ok_or(MALFORMED)?;
        let (rest, own) = (entry.payload.data(), bodies.split_off(..gaps.len()).ok_or(MALFORMED)?);
        let mut record = BytesMut::with_capacity(rest.len() + own.iter().map(Bytes::len).sum::<usize>());
        let mut copied_to = 0;
        for (gap, body) in gaps.iter().zip(own) {
            record.extend_from_slice(rest.get(copied_to..gap.offset as usize).ok_or(MALFORMED)?);
            record.extend_from_slice(body);
            copied_to = gap.offset as usize;
        }
        record.extend_from_slice(rest.get(copied_to..).ok_or(MALFORMED)?);
        entry.payload = Payload::record(record.freeze());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Buf;
    use warren_proto::shard::{Enqueue, EnqueuedMessage, Op};
    use warren_types::{Message, QueueId, SessionId};

    use super::*;
    use crate::types::{Entry, Vote, log_id};

    fn request() -> AppendRequest {
        let entry = |index, lengths: &[usize]| {
            let message = |length: &usize| EnqueuedMessage {
                seq: 1,
                queues: vec![QueueId(1)],
                message: Message { body: vec![*length as u8; *length].into(), ..Message::default() },
            };
            let enqueue = Enqueue {
                session: SessionId(1),
                last_seq: 1,
                messages: lengths.iter().map(message).collect(),
            };
            let record = Record { ops: vec![Op::Enqueue(enqueue)], ..Record::default() };
            Entry { log_id: log_id(1, index), payload: Payload::record(record.encode()) }
        };
        let entries = vec![entry(1, &[1000, 0, 3, 2000]), entry(2, &[5]), entry(3, &[3000])];
        AppendRequest { vote: Vote::new_committed(1, 1), prev_log_id: None, leader_commit: None, entries }
    }

    /// Returns the request without its large bodies, and those bodies.
    fn encoded() -> (Rope, Vec<Bytes>) {
        let mut bodies = Vec::new();
        let encoded = encode(request(), |body| {
            (body.len() >= 1000).then(|| {
                bodies.push(Bytes::copy_from_slice(body));
                BodyId { stream: 9, number: bodies.len() as u64 - 1 }
            })
        });
        (encoded, bodies)
    }

    #[test]
    fn a_follower_gets_the_same_entries_from_a_much_smaller_request() {
        let (encoded, bodies) = encoded();
        assert!(encoded.remaining() < 400 && bodies.len() == 3, "{} bytes", encoded.remaining());
        let (mut decoded, gaps) = decode(encoded).unwrap();
        assert_eq!(Vec::from_iter(gaps.iter().map(|gap| gap.body.number)), [0, 1, 2]);
        fill(&mut decoded, &gaps, &bodies).unwrap();
        assert_eq!(decoded.entries, request().entries);
    }

    #[test]
    fn a_request_without_gaps_is_what_older_releases_read() {
        assert_eq!(Bytes::from(encode(request(), |_| None)), Bytes::from(wire::encode_append(&request())));
    }

    #[test]
    fn no_corrupt_byte_causes_a_panic() {
        let (encoded, bodies) = encoded();
        let (encoded, mut refused) = (Bytes::from(encoded), 0);
        for (at, value) in (0..encoded.len()).flat_map(|at| [0, 1, 2, 127, 255].map(|value| (at, value))) {
            let mut corrupt = encoded.to_vec();
            corrupt[at] = value;
            let decoded = decode(Bytes::from(corrupt).into());
            refused += usize::from(
                decoded.and_then(|(mut request, gaps)| fill(&mut request, &gaps, &bodies)).is_err(),
            );
        }
        assert!(refused > 0);
    }
}
