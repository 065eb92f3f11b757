use bytes::BufMut as _;

use super::consumer::{Position, verify};
use super::input::{Entries, Input};
use super::template::{Template, stamp_ns};
use super::wire::{self, Chunk, Fields, Metadata, put_string};

/// Encodes a Deliver frame with `count` messages of `size` bytes.
fn deliver(first_offset: u64, count: u16, size: usize) -> Vec<u8> {
    let data = [&(size as u32).to_be_bytes()[..], &vec![7; size]].concat().repeat(usize::from(count));
    wire::frame(wire::DELIVER, |fields| {
        fields.put_slice(&[wire::ID, 0x50, 0]);
        fields.put_u16(count);
        fields.put_u32(u32::from(count));
        fields.put_bytes(0, 16);
        fields.put_u64(first_offset);
        fields.put_u32(crc32fast::hash(&data));
        fields.put_u32(data.len() as u32);
        fields.put_bytes(0, 8);
        fields.put_slice(&data);
    })
}

fn chunk(frame: &[u8]) -> Chunk<'_> {
    Chunk::parse(Fields(&frame[wire::FRAME_HEADER_BYTES..])).unwrap()
}

#[test]
fn chunks_are_found_wherever_reads_end() {
    let bytes = [deliver(5, 2, 10), deliver(7, 3, 200_000), deliver(10, 1, 0)].concat();
    for (entries, lengths) in [(Entries::Keep, [28, 600_012, 4]), (Entries::Discard, [0; 3])] {
        for read_bytes in [5, 57, 4_096, bytes.len()] {
            let (mut input, mut found) = (Input::new(entries), Vec::new());
            for mut piece in bytes.chunks(read_bytes) {
                while !piece.is_empty() {
                    input.read_from(&mut piece).unwrap();
                    while let Some((_, fields)) = input.next_frame() {
                        let chunk = Chunk::parse(fields).unwrap();
                        found.push((chunk.first_offset, chunk.records, chunk.data.len()));
                    }
                }
            }
            let expected = [(5, 2, lengths[0]), (7, 3, lengths[1]), (10, 1, lengths[2])];
            assert_eq!(found, expected, "{entries:?}, reads of {read_bytes} bytes");
            assert!(input.is_frame_complete());
        }
    }
}

#[test]
fn a_gap_or_a_repeated_offset_is_an_error() {
    for (next, is_ok) in [(14, false), (15, true), (16, false)] {
        let mut position = Position::default();
        position.advance(&chunk(&deliver(10, 5, 8))).unwrap();
        assert_eq!(position.advance(&chunk(&deliver(next, 1, 8))).is_ok(), is_ok, "offset {next}");
    }
}

#[test]
fn verification_detects_corrupt_chunks() {
    let mut frame = deliver(3, 2, 8);
    assert_eq!(verify(&chunk(&frame)), Ok(()));
    for entries in [1, 3] {
        assert!(verify(&Chunk { entries, ..chunk(&frame) }).unwrap_err().contains("malformed entries"));
    }
    *frame.last_mut().unwrap() ^= 1;
    assert!(verify(&chunk(&frame)).unwrap_err().contains("checksum"));
}

#[test]
fn a_template_is_reusable_after_a_partial_batch() {
    let mut template = Template::new(3, 300);
    let mut batches = |first_id, count| {
        let length = template.prepare(first_id, count, |id| Some(id * 10));
        let (mut input, mut batches) = (Input::new(Entries::Keep), Vec::new());
        input.read_from(&template.bytes()[..length]).unwrap();
        while let Some((key, mut fields)) = input.next_frame() {
            assert_eq!((key, fields.bytes(1)), (wire::PUBLISH, Some(&[wire::ID][..])));
            let mut ids = Vec::new();
            for _ in 0..fields.u32().unwrap() {
                let (id, length) = (fields.u64().unwrap(), fields.u32().unwrap());
                let message = fields.bytes(length as usize).unwrap();
                assert_eq!(message[..8], [0x00, 0x53, 0x75, 0xb0, 0, 0, 1, 44]);
                assert_eq!((message.len(), stamp_ns(message)), (308, Some(id * 10)));
                ids.push(id);
            }
            assert!(fields.0.is_empty());
            batches.push(ids);
        }
        batches
    };
    assert_eq!(batches(0, 4), [vec![0, 1, 2], vec![3]]);
    assert_eq!(batches(4, 6), [vec![4, 5, 6], vec![7, 8, 9]]);
}

#[test]
fn metadata_references_resolve_to_addresses() {
    let mut response = Vec::new();
    response.put_u32(2);
    for (reference, host, port) in [(4, "a", 5552), (9, "b", 5553)] {
        response.put_u16(reference);
        put_string(&mut response, host);
        response.put_u32(port);
    }
    response.put_u32(1);
    put_string(&mut response, "events");
    response.put_slice(&[0, 1, 0, 9, 0, 0, 0, 1, 0, 4]);
    let (leader, replicas) = (Some(("b".to_owned(), 5553)), vec![("a".to_owned(), 5552)]);
    assert_eq!(Metadata::parse(Fields(&response)), Some(Metadata { code: wire::OK, leader, replicas }));
    assert_eq!(Metadata::parse(Fields(&response[..response.len() - 1])), None);
}
