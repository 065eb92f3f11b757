//! Decompresses sub-entry batches. A batch is stored as the client sent it, so none of its fields can be trusted.

use std::io::Read;

use bytes::Bytes;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
use warren_types::chunk::Batch;

/// The maximum size of a decompressed batch, which is RabbitMQ's default limit.
pub(super) const UNPACKED_MAX_BYTES: usize = 64 << 20;

pub(super) const UNCOMPRESSED: u8 = 0;
pub(super) const GZIP: u8 = 1;
pub(super) const SNAPPY: u8 = 2;
pub(super) const LZ4: u8 = 3;
pub(super) const ZSTD: u8 = 4;

/// The start of Snappy's framing format, which the Java and Go clients write.
const SNAPPY_FRAMED_MAGIC: &[u8] = b"\xff\x06\0\0sNaPpY";
/// The start of snappy-java's own stream format. Two 32-bit version numbers follow.
pub(super) const SNAPPY_XERIAL_MAGIC: &[u8] = b"\x82SNAPPY\0";
/// A bound on Snappy's compression ratio: its densest element encodes 64 bytes in 3.
const SNAPPY_RATIO_MAX: usize = 22;

/// Returns the records of a batch in `body`, or `None` if it is corrupt or larger than it declares.
pub(super) fn unpack(batch: &Batch<'_>, body: &Bytes) -> Option<Bytes> {
    let (data, limit) = (batch.data, UNPACKED_MAX_BYTES.min(batch.unpacked_bytes as usize));
    let unpacked = match batch.compression {
        UNCOMPRESSED => return Some(body.slice_ref(data)),
        GZIP => read_within(flate2::bufread::MultiGzDecoder::new(data), limit),
        SNAPPY => snappy(data, limit),
        LZ4 => read_within(lz4_flex::frame::FrameDecoder::new(data), limit),
        ZSTD => zstd(data, limit),
        _ => None,
    };
    unpacked.map(Bytes::from)
}

/// Iterates over items that each have a 32-bit length prefix, up to the first incomplete one.
pub(super) fn records(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || take_record(&mut rest))
}

fn take_record<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, tail) = rest.split_first_chunk()?;
    let (record, tail) = tail.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *rest = tail;
    Some(record)
}

/// The buffer grows with the output, because a few bytes can declare the maximum size.
fn read_within(decoder: impl Read, limit: usize) -> Option<Vec<u8>> {
    let (mut out, mut decoder) = (Vec::new(), decoder.take(limit as u64));
    decoder.read_to_end(&mut out).ok()?;
    // At the limit, one more read finds excess data and verifies the checksum.
    (out.len() < limit || decoder.into_inner().read(&mut [0]).ok()? == 0).then_some(out)
}

fn snappy(data: &[u8], limit: usize) -> Option<Vec<u8>> {
    if data.starts_with(SNAPPY_FRAMED_MAGIC) {
        return read_within(snap::read::FrameDecoder::new(data), limit);
    }
    let mut out = Vec::new();
    if let Some(versioned) = data.strip_prefix(SNAPPY_XERIAL_MAGIC) {
        let mut rest = versioned.get(8..)?;
        while !rest.is_empty() {
            snappy_block(take_record(&mut rest)?, limit, &mut out)?;
        }
    } else {
        snappy_block(data, limit, &mut out)?;
    }
    Some(out)
}

fn snappy_block(block: &[u8], limit: usize, out: &mut Vec<u8>) -> Option<()> {
    let (start, length) = (out.len(), snap::raw::decompress_len(block).ok()?);
    if length > limit - start || length > block.len().saturating_mul(SNAPPY_RATIO_MAX) {
        return None;
    }
    out.resize(start + length, 0);
    snap::raw::Decoder::new().decompress(block, out.get_mut(start..)?).ok().map(drop)
}

/// The streaming decoder would fill a whole window, of up to 128 MiB, before it returns the first byte. This way
/// decoding stops within one block of the limit.
fn zstd(mut data: &[u8], limit: usize) -> Option<Vec<u8>> {
    let mut decoder = FrameDecoder::new();
    decoder.init(&mut data).ok()?;
    let is_finished = decoder.decode_blocks(&mut data, BlockDecodingStrategy::UptoBytes(limit + 1)).ok()?;
    (is_finished && decoder.can_collect() <= limit).then(|| decoder.collect())?
}
