//! The format of the file in which a stopping node saves the messages of its transient queues.
//!
//! A header is followed by batches. Each has a state byte, a sealed header, and a log record that imports messages of one
//! lane. The state byte is the only part that is ever overwritten, so it has no checksum, and a batch counts as pending
//! unless it has exactly the value [`RETURNED`]. This module opens no file, and does not know where the messages go.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};

use bytes::{Buf as _, BufMut as _};
use warren_proto::shard::{Import, ImportedMessage, Op, Record};
use warren_types::QueueId;

use crate::db::checksum::{SEAL_BYTES, crc, seal, unseal};

const MAGIC: [u8; 8] = *b"WARRNSAV";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = MAGIC.len() + 4 + SEAL_BYTES + 16;
const BATCH_HEADER_BYTES: usize = 1 + SEAL_BYTES + 24;
const PENDING: u8 = 0xc3;
const RETURNED: u8 = !PENDING;

/// The state of the catalogue at the time of the save.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SavedAt {
    /// The cluster's ID.
    pub cluster: u64,
    /// The revision from which a purge applies to the saved messages.
    pub revision: u64,
}

/// Writes a file of saved messages. Every prefix of its output is a valid file.
#[derive(Debug)]
pub struct SavedWriter<W> {
    output: W,
    offset: u64,
}

impl<W: Write> SavedWriter<W> {
    /// Writes the header.
    ///
    /// # Errors
    /// Returns the error of `output`.
    pub fn new(mut output: W, at: SavedAt) -> io::Result<Self> {
        let prefix = [&MAGIC[..], &VERSION.to_le_bytes()].concat();
        let sealed = seal(&prefix, &[at.cluster.to_le_bytes(), at.revision.to_le_bytes()].concat());
        output.write_all(&[prefix, sealed].concat())?;
        Ok(Self { output, offset: HEADER_BYTES as u64 })
    }

    /// Appends messages of a lane of the queue with this virtual host and name.
    ///
    /// # Errors
    /// Returns the error of `output`, or fails if the messages exceed 4 GiB.
    pub fn append(
        &mut self,
        lane: QueueId,
        (vhost, name): (&str, &str),
        messages: Vec<ImportedMessage>,
    ) -> io::Result<()> {
        let count = u32::try_from(messages.len()).map_err(io::Error::other)?;
        let ops = messages.into_iter().map(|message| Op::Import(Import::Message(Box::new(message))));
        let payload = Record { ops: ops.collect(), ..Record::default() }.encode();
        let length = u32::try_from(payload.len()).map_err(io::Error::other)?;
        let mut fields = lane.0.to_le_bytes().to_vec();
        for field in [name_digest(vhost, name), count, length, crc(&[&payload])] {
            fields.put_u32_le(field);
        }
        self.output.write_all(&[&[PENDING], &*seal(&self.offset.to_le_bytes(), &fields)].concat())?;
        self.output.write_all(&payload)?;
        self.offset += BATCH_HEADER_BYTES as u64 + u64::from(length);
        Ok(())
    }
}

/// The content of a file of saved messages, without the messages themselves.
#[derive(Debug, Default)]
pub struct SavedIndex {
    /// When the file was written.
    pub at: SavedAt,
    /// The batches that have not been returned, in the order in which they were written.
    pub pending: Vec<SavedBatch>,
    /// The offset of a corrupt batch header, after which nothing can be read.
    pub corrupt_at: Option<u64>,
    /// Whether the file ends within a batch, because the save was interrupted.
    pub is_truncated: bool,
}

impl SavedIndex {
    /// Reads the headers.
    ///
    /// # Errors
    /// Returns [`ErrorKind::InvalidData`] if the file's header is corrupt or has an unknown version.
    pub fn read(mut file: impl Read + Seek) -> io::Result<Self> {
        let end = file.seek(SeekFrom::End(0))?;
        if end < HEADER_BYTES as u64 {
            return Ok(Self { is_truncated: true, ..Self::default() });
        }
        let mut index = Self { at: decode_header(&read_at(&mut file, 0, HEADER_BYTES)?)?, ..Self::default() };
        let mut offset = HEADER_BYTES as u64;
        while offset + BATCH_HEADER_BYTES as u64 <= end {
            let Some((state, batch)) =
                SavedBatch::decode(offset, &read_at(&mut file, offset, BATCH_HEADER_BYTES)?)
            else {
                return Ok(Self { corrupt_at: Some(offset), ..index });
            };
            offset += BATCH_HEADER_BYTES as u64 + u64::from(batch.length);
            index.pending.extend((state != RETURNED && offset <= end).then_some(batch));
        }
        Ok(Self { is_truncated: offset != end, ..index })
    }
}

/// Consecutive messages of one lane.
#[derive(Clone, Copy, Debug)]
pub struct SavedBatch {
    /// The lane's ID in the store.
    pub lane: QueueId,
    /// The number of messages.
    pub messages: u32,
    name_digest: u32,
    offset: u64,
    length: u32,
    checksum: u32,
}

impl SavedBatch {
    /// Whether the messages came from a queue with this name. A promotion can give a queue's ID to another queue.
    #[must_use]
    pub fn is_from(&self, vhost: &str, name: &str) -> bool {
        self.name_digest == name_digest(vhost, name)
    }

    /// Reads the messages.
    ///
    /// # Errors
    /// Returns [`ErrorKind::InvalidData`] if they are corrupt.
    pub fn read(&self, file: impl Read + Seek) -> io::Result<Vec<ImportedMessage>> {
        let payload = read_at(file, self.offset + BATCH_HEADER_BYTES as u64, self.length as usize)?;
        if crc(&[&payload]) != self.checksum {
            return Err(invalid(format!("the batch at offset {} has a wrong checksum", self.offset)));
        }
        let ops = Record::decode(payload.into()).map_err(|error| invalid(error.to_string()))?.ops;
        let message = |op| if let Op::Import(Import::Message(message)) = op { Some(*message) } else { None };
        Ok(ops.into_iter().filter_map(message).collect())
    }

    /// Records that the messages are no longer needed. This takes no free space, and cannot be torn.
    ///
    /// # Errors
    /// Returns the error of `file`.
    pub fn mark_returned(&self, mut file: impl Write + Seek) -> io::Result<()> {
        file.seek(SeekFrom::Start(self.offset))?;
        file.write_all(&[RETURNED])
    }

    fn decode(offset: u64, bytes: &[u8]) -> Option<(u8, Self)> {
        let (state, sealed) = bytes.split_first()?;
        let mut fields = unseal(&offset.to_le_bytes(), sealed)?;
        let lane = QueueId(fields.try_get_u64_le().ok()?);
        let mut next = || fields.try_get_u32_le().ok();
        Some((
            *state,
            Self {
                lane,
                offset,
                name_digest: next()?,
                messages: next()?,
                length: next()?,
                checksum: next()?,
            },
        ))
    }
}

fn decode_header(bytes: &[u8]) -> io::Result<SavedAt> {
    let corrupt = || invalid("the header is corrupt".to_owned());
    let (prefix, sealed) = bytes.split_at_checked(MAGIC.len() + 4).ok_or_else(corrupt)?;
    let version =
        prefix.strip_prefix(&MAGIC).and_then(|mut rest| rest.try_get_u32_le().ok()).ok_or_else(corrupt)?;
    if version != VERSION {
        return Err(invalid(format!(
            "the file has version {version}, and this release reads version {VERSION}"
        )));
    }
    let mut fields = unseal(prefix, sealed).ok_or_else(corrupt)?;
    let mut next = || fields.try_get_u64_le().map_err(|_| corrupt());
    Ok(SavedAt { cluster: next()?, revision: next()? })
}

fn read_at(mut file: impl Read + Seek, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn name_digest(vhost: &str, name: &str) -> u32 {
    crc(&[vhost.as_bytes(), &[0], name.as_bytes()])
}

fn invalid(text: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use warren_proto::shard::ImportedPlace;
    use warren_types::{Message, Position, UnixMillis};

    use super::*;

    const AT: SavedAt = SavedAt { cluster: 7, revision: 9 };

    fn batch(number: u8) -> Vec<ImportedMessage> {
        let places =
            vec![ImportedPlace { queue: QueueId(3), position: Position(number.into()), delivery_count: 1 }];
        let message = Message { body: vec![number; 5].into(), ..Message::default() };
        vec![ImportedMessage { places, time: UnixMillis(1000), message }]
    }

    fn file() -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = SavedWriter::new(&mut bytes, AT).unwrap();
        (1..=3).for_each(|number| writer.append(QueueId(3), ("/", "jobs"), batch(number)).unwrap());
        bytes
    }

    /// Returns the readable batches, and whether corruption was detected.
    fn read(bytes: &[u8]) -> (Vec<Vec<ImportedMessage>>, bool) {
        let Ok(index) = SavedIndex::read(Cursor::new(bytes)) else { return (Vec::new(), true) };
        let found =
            Vec::from_iter(index.pending.iter().filter_map(|batch| batch.read(Cursor::new(bytes)).ok()));
        let is_corrupt = index.corrupt_at.is_some() || found.len() < index.pending.len();
        (found, is_corrupt)
    }

    #[test]
    fn a_returned_batch_is_no_longer_pending() {
        let mut bytes = file();
        let index = SavedIndex::read(Cursor::new(&bytes)).unwrap();
        assert_eq!((index.at, index.is_truncated), (AT, false));
        assert!(index.pending[1].is_from("/", "jobs") && !index.pending[1].is_from("/j", "obs"));
        index.pending[1].mark_returned(Cursor::new(&mut bytes)).unwrap();
        assert_eq!(read(&bytes), (vec![batch(1), batch(3)], false));
    }

    #[test]
    fn an_interrupted_save_keeps_its_complete_batches() {
        let bytes = file();
        let batch_bytes = (bytes.len() - HEADER_BYTES) / 3;
        for length in 0..=bytes.len() {
            let complete = (1..=3).map(batch).take(length.saturating_sub(HEADER_BYTES) / batch_bytes);
            assert_eq!(read(&bytes[..length]), (complete.collect(), false), "{length} bytes");
        }
    }

    #[test]
    fn a_flipped_bit_is_detected_or_changes_nothing() {
        for bit in 0..file().len() * 8 {
            let mut bytes = file();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let ((found, is_corrupt), all) = (read(&bytes), [1, 2, 3].map(batch));
            assert!(
                found.iter().all(|batch| all.contains(batch)) && (is_corrupt || found == all),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn a_later_version_is_refused() {
        let mut bytes = file();
        bytes[MAGIC.len()] = 2;
        assert!(SavedIndex::read(Cursor::new(bytes)).unwrap_err().to_string().contains("version 2"));
    }
}
