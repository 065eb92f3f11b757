//! The publishing ids that wait for an outcome, and the frames that report it.

use bytes::BytesMut;

use crate::frame::{Code, Writer, key};

/// The size of PublishConfirm and PublishError without their ids. It includes the size field, because some clients
/// count that against the frame limit.
const HEADER_BYTES: usize = 13;

/// A sequence of publishing ids. Clients number their messages consecutively, so there is usually a single run.
#[derive(Debug, Default)]
pub(super) struct Ids {
    /// The first id and the length of each run.
    runs: Vec<(u64, u64)>,
    len: usize,
}

impl Ids {
    #[inline]
    pub(super) fn push(&mut self, id: u64) {
        self.len += 1;
        match self.runs.last_mut() {
            Some((first, length)) if first.wrapping_add(*length) == id => *length += 1,
            Some(_) | None => self.runs.push((id, 1)),
        }
    }

    pub(super) fn append(&mut self, mut other: Self) {
        self.len += other.len;
        self.runs.append(&mut other.runs);
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Writes PublishConfirm frames if `code` is OK, and PublishError frames otherwise.
    pub(super) fn report(&self, publisher: u8, code: Code, frame_max: usize, out: &mut BytesMut) {
        let is_confirm = code == Code::OK;
        let (key, id_bytes) = if is_confirm { (key::PUBLISH_CONFIRM, 8) } else { (key::PUBLISH_ERROR, 10) };
        let per_frame = (frame_max.saturating_sub(HEADER_BYTES) / id_bytes).max(1);
        let mut ids =
            self.runs.iter().flat_map(|&(first, length)| (0..length).map(move |n| first.wrapping_add(n)));
        for written in (0..self.len).step_by(per_frame) {
            let count = per_frame.min(self.len - written);
            out.reserve(HEADER_BYTES + count * id_bytes);
            let mut writer = Writer::new(key, out);
            writer.u8(publisher).count(count);
            for id in ids.by_ref().take(count) {
                writer.u64(id);
                if !is_confirm {
                    writer.code(code);
                }
            }
        }
    }
}
