//! Reads the intact frames of a segment that may be corrupt. It does not need the index.

use std::fs::File;

use super::files::Segment;
use super::format::{Frame, RawFrame};
use crate::StoreError;
use crate::wal::{read_tolerantly, readable};

impl Segment {
    /// Returns the frames whose checksums are valid, in order. They keep the whole file in memory.
    pub(crate) fn intact_frames(&self) -> Result<Vec<Frame>, StoreError> {
        let Some(file) = readable(File::open(&self.files.data))? else { return Ok(Vec::new()) };
        let mut bytes = read_tolerantly(&file);
        bytes.truncate(usize::try_from(self.length).unwrap_or(usize::MAX));
        let (mut frames, mut rest, mut next) = (Vec::new(), &bytes[..], self.first.start.position);
        while let Some((_, after_one_byte)) = rest.split_first() {
            let follows =
                |raw: &RawFrame<'_>| next <= raw.header.key.start.position && raw.header.end <= self.end;
            match RawFrame::take(&mut rest).filter(follows) {
                Some(raw) => {
                    next = raw.header.end;
                    frames.extend(raw.verify(&bytes));
                }
                None => rest = after_one_byte,
            }
        }
        Ok(frames)
    }
}
