//! The entries of a chunk, in the stream protocol's encoding.

use bytes::BufMut;

/// The bit of an entry's first byte that marks a batch.
const BATCH_FLAG: u8 = 0x80;

/// One published item: a message, or a batch of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    /// A message, which is normally encoded in AMQP 1.0.
    Single(&'a [u8]),
    /// A sub-entry batch.
    Batch(Batch<'a>),
}

/// Messages that a client has packed and perhaps compressed. Unpacked, each is a u32 length and a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch<'a> {
    /// The compression: 0 is none, 1 gzip, 2 Snappy, 3 LZ4 and 4 Zstandard.
    pub compression: u8,
    /// The number of messages, according to the client.
    pub records: u16,
    /// The size after decompression, according to the client.
    pub unpacked_bytes: u32,
    /// The packed messages.
    pub data: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Takes the first entry from `rest`. Returns `None` if it is incomplete.
    #[inline]
    pub fn take(rest: &mut &'a [u8]) -> Option<Self> {
        if rest.first()? & BATCH_FLAG == 0 {
            let length = u32::from_be_bytes(take(rest)?);
            return rest.split_off(..length as usize).map(Self::Single);
        }
        let compression = u8::from_be_bytes(take(rest)?) >> 4 & 7;
        let (records, unpacked_bytes) = (u16::from_be_bytes(take(rest)?), u32::from_be_bytes(take(rest)?));
        let length = u32::from_be_bytes(take(rest)?);
        Some(Self::Batch(Batch {
            compression,
            records,
            unpacked_bytes,
            data: rest.split_off(..length as usize)?,
        }))
    }

    /// Returns the number of offsets that the entry takes.
    #[inline]
    #[must_use]
    pub fn records(&self) -> u32 {
        match self {
            Self::Single(_) => 1,
            Self::Batch(batch) => batch.records.into(),
        }
    }

    /// Appends the entry, which must be smaller than 2 GiB.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        let data = match self {
            Self::Single(message) => message,
            Self::Batch(batch) => {
                out.put_u8(BATCH_FLAG | batch.compression << 4);
                out.put_u16(batch.records);
                out.put_u32(batch.unpacked_bytes);
                &batch.data
            }
        };
        out.extend_from_slice(&u32::try_from(data.len()).unwrap_or(u32::MAX).to_be_bytes());
        out.extend_from_slice(data);
    }
}

#[inline]
pub(super) fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (head, tail) = rest.split_first_chunk()?;
    *rest = tail;
    Some(*head)
}
