//! Fuzzes the decoder of the gRPC streams between nodes.

use bytes::Bytes;
use warren_rpc::{decode_frames, receive_body_frames};

use crate::mutate::Rng;

/// Returns streams with small frames, and with a frame that is large enough to stay in its chunks.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let small = b"\0\0\0\0\x03\x0a\x01a\0\0\0\0\0\0\0\0\0\x05\x0a\x01b\x10\x07".to_vec();
    let large = [&b"\0\0\0\x40\x04\x0a\x80\x80\x01"[..], &vec![7; 1 << 14], &small].concat();
    // A shared body, and its release.
    let bodies = [&b"\0\0\0\0\x04\x0a\x02\0a\0\0\0\0\x13\x0a\x11\x01"[..], &[0; 16]].concat();
    let seeds = vec![small, large, bodies];
    for (seed, frames) in seeds.iter().zip([3, 4, 2]) {
        let (payloads, is_invalid) = decode_frames([Bytes::copy_from_slice(seed)]);
        assert_eq!((payloads.len(), is_invalid), (frames, false), "the seed must be valid");
    }
    seeds
}

/// Checks that the result does not depend on where the chunks end, and that it is no larger than the input.
pub fn run(bytes: &[u8], rng: &mut Rng) {
    let mut rest = Bytes::copy_from_slice(bytes);
    let whole = decode_frames([rest.clone()]);
    assert!(whole.0.iter().map(Bytes::len).sum::<usize>() <= bytes.len());
    assert!(receive_body_frames(whole.0.clone()) <= bytes.len());
    let chunks = std::iter::from_fn(|| {
        let limit = if rng.below(2) == 0 { 8 } else { rest.len() + 1 };
        (!rest.is_empty()).then(|| rest.split_to(rng.below(limit).min(rest.len())))
    });
    assert!(decode_frames(chunks) == whole, "the result depends on the chunks");
}
