use super::*;

const BATCH: Entry<'_> = Entry::Batch(Batch { compression: 1, records: 3, unpacked_bytes: 40, data: b"zip" });

fn sample() -> Bytes {
    let mut builder = ChunkBuilder::new(b"p");
    builder.push(0, None, Entry::Single(b"a"));
    builder.push(1, Some(b"red"), BATCH);
    builder.push(7, Some(b"blue"), Entry::Single(b""));
    builder.push(u64::MAX, Some(b"red"), Entry::Single(b"d"));
    assert!(!builder.accepts(u64::MAX));
    builder.finish().unwrap()
}

#[test]
fn the_stored_layout_does_not_change() {
    let mut builder = ChunkBuilder::new(b"p");
    builder.push(5, Some(b"v"), Entry::Single(b"m"));
    let crc = crc32fast::hash(b"\0\0\0\x01m").to_be_bytes();
    let parts: [&[u8]; 7] = [
        b"\0\0\0\x01m\0\x01\0\0\0\x01",
        &crc,
        &[0; 16],
        b"\x01p",
        b"\0\x01\0\0\0\0\0\0\0\x05\0\x01",
        b"\0\0\0\x03\0\x01v\0\x01",
        b"\0\0\0\x31",
    ];
    assert_eq!(builder.finish().unwrap(), parts.concat());
}

#[test]
fn a_chunk_returns_its_entries_ids_and_filter_values() {
    let body = sample();
    let chunk = Chunk::parse(&body).unwrap();
    assert_eq!((chunk.entries, chunk.records, chunk.id_range()), (4, 6, Some((0, u64::MAX))));
    assert!(chunk.iter().eq([Entry::Single(b"a"), BATCH, Entry::Single(b""), Entry::Single(b"d")]));
    assert!(chunk.entry_filter_values().eq([None, Some(&b"red"[..]), Some(b"blue"), Some(b"red")]));
    assert!(chunk.has_filter_value(|value| value.is_none()));
    assert!(!chunk.has_filter_value(|value| value == Some(b"green")));
}

#[test]
fn duplicates_are_cut_from_the_front() {
    let body = sample();
    let rest = Chunk::parse(&body).unwrap().after_id(4).unwrap();
    let rest = Chunk::parse(&rest).unwrap();
    assert_eq!(
        (rest.records, rest.id_range(), rest.crc),
        (2, Some((7, u64::MAX)), crc32fast::hash(rest.data))
    );
    assert!(!rest.has_filter_value(|value| value.is_none()));
    assert_eq!(rest.after_id(u64::MAX), None);
}
