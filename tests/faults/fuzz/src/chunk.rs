//! Fuzzes the conversion of a chunk's entries to ordinary messages, including the decompression of batches.

use warren_message::chunk::{encode_entry, filter_value, split_chunk};
use warren_types::ShortStr;
use warren_types::chunk::{Batch, ChunkBuilder, Entry, chunk_message};

use crate::mutate::Rng;

/// The same three records with each compression, in hexadecimal. Snappy is framed, raw, and in snappy-java's format.
const BATCHES: [(u8, &str); 7] = [
    (
        0,
        "0000001d005375a01861626361626361626361626361626361626361626361626300000006005377a101780000000570\
         6c61696e",
    ),
    (
        1,
        "1f8b08000000000002036360609065082e5d209198948c15313030b03104972f64ac00b2580b721233f300e2039ca034\
         000000",
    ),
    (
        2,
        "ff060000734e6150705900290000d9c160ed342c0000001d005375a0186162635203004800000006005377a101780000\
         0005706c61696e",
    ),
    (2, "342c0000001d005375a0186162635203004800000006005377a1017800000005706c61696e"),
    (
        2,
        "82534e4150505900000000010000000100000025342c0000001d005375a0186162635203004800000006005377a10178\
         00000005706c61696e",
    ),
    (
        3,
        "04224d185440ae25000000cf0000001d005375a018616263030002f00400000006005377a1017800000005706c61696e\
         0e816dac00000000c3bf988c",
    ),
    (4, "28b52ffd20342d0100f80000001d005375a01861626300000006005377a1017800000005706c61696e01007e2e09"),
];
const UNPACKED_BYTES: u32 = 52;

/// Returns sequences of entries, each with a message and a batch.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    let seed = |(compression, hex): (u8, &str)| {
        let (mut out, data) = (Vec::new(), Vec::from_iter(hex.as_bytes().chunks(2).filter_map(byte)));
        Entry::Batch(Batch { compression, records: 3, unpacked_bytes: UNPACKED_BYTES, data: &data })
            .encode(&mut out);
        Entry::Single(b"\0Sr\xc1\x10\x02\xa3\x0ax-exchange\xa1\x01e\0Su\xa0\x01a").encode(&mut out);
        assert_eq!(split(&out, 0, usize::MAX).len(), 4, "the seed {hex} must be valid");
        out
    };
    BATCHES.into_iter().map(seed).collect()
}

/// Splits a chunk of these entries. Checks that a part of it has the same records as the whole, and that each message
/// can be encoded.
pub fn run(bytes: &[u8], rng: &mut Rng) {
    let all = split(bytes, 0, usize::MAX);
    assert!(all.is_sorted_by(|(before, _), (after, _)| before < after));
    let (skip, max) = (u32::try_from(rng.below(6)).unwrap_or_default(), rng.below(6));
    let expected: Vec<_> = all.iter().filter(|(index, _)| *index >= skip).take(max).cloned().collect();
    assert_eq!(split(bytes, skip, max), expected);
    for (_, message) in &all {
        assert_eq!(warren_message::check(&message.properties), Ok(()));
        std::hint::black_box(filter_value(message));
        encode_entry(message, &mut Vec::new());
    }
}

fn split(mut entries: &[u8], skip: u32, max: usize) -> Vec<(u32, warren_types::Message)> {
    let mut builder = ChunkBuilder::new(b"");
    while let Some(entry) =
        Entry::take(&mut entries).filter(|entry| entry.records() > 0 && builder.accepts(0))
    {
        builder.push(0, matches!(entry, Entry::Single(_)).then_some(b"filter"), entry);
    }
    split_chunk(&chunk_message(ShortStr::default(), builder.finish().unwrap_or_default()), skip, max)
}
