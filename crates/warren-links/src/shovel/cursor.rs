//! Follows a shovel's deliveries from a stream on one connection, and derives where the next connection must start.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use warren_message::Properties;
use warren_types::table::integer;

use crate::client::{ClientError, Delivery};

/// The consumer argument that selects the start, and the header with a delivery's offset.
pub(super) const STREAM_OFFSET: &str = "x-stream-offset";
/// The number of checks without any delivery after which an expected offset counts as missing.
const SILENT_CHECKS_MAX: u32 = 3;

/// Where a shovel continues in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Resume {
    /// At this Unix time, in seconds. Another broker reveals no offset before the first delivery.
    Since(u64),
    /// At this offset.
    At(u64),
    /// After this offset. The shovel requests it again, to detect a stream that was replaced by a shorter one.
    After(u64),
}

/// A position, and the tag of the last delivery that it covers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    pub(super) resume: Option<Resume>,
    pub(super) tag: Option<u64>,
}

/// The deliveries of one connection that the position does not cover yet.
#[derive(Default)]
pub(super) struct Cursor {
    pub(super) progress: watch::Sender<Progress>,
    /// The last tag whose position is committed, if acks wait for that. The prefetch then bounds the duplicates.
    pub(super) committed: Option<watch::Receiver<u64>>,
    /// The position to use if the source turns out to be a stream before it has delivered anything.
    pub(super) start: Option<Resume>,
    /// Whether the source expects no acks.
    pub(super) is_settled: bool,
    /// Whether the source is certain to be a stream if it accepts an offset.
    pub(super) trusts_offsets: bool,
    /// Each delivery's tag, its offset, and whether it has been forwarded.
    pending: VecDeque<(u64, Option<u64>, bool)>,
    has_delivered: bool,
    silent_checks: u32,
}

impl Cursor {
    /// Whether the source may be a stream.
    pub(super) fn is_needed(&self) -> bool {
        !self.has_delivered || self.committed.is_some() || self.resume().is_some()
    }

    /// Tracks a delivery. Returns false if an earlier connection has forwarded it.
    pub(super) fn on_delivery(&mut self, delivery: &Delivery) -> Result<bool, ClientError> {
        let header = Properties::new(&delivery.message.properties).header(STREAM_OFFSET);
        let offset = header.as_ref().and_then(integer).and_then(|offset| u64::try_from(offset).ok());
        if !std::mem::replace(&mut self.has_delivered, true)
            && let Some(first) = offset
        {
            match self.resume().filter(|_| self.trusts_offsets) {
                Some(Resume::After(last)) if first == last => return Ok(false),
                Some(Resume::After(last)) if first < last => return Err(self.rewind(last)),
                Some(_) | None => self.set(Some(Resume::At(first))),
            }
        }
        self.pending.push_back((delivery.tag, offset, false));
        if self.is_settled {
            self.on_ack(delivery.tag, true);
        }
        Ok(true)
    }

    /// Advances the position up to the oldest delivery that has not been forwarded.
    pub(super) fn on_ack(&mut self, acked: u64, multiple: bool) {
        let end = self.pending.partition_point(|(tag, ..)| *tag <= acked);
        let covered = self.pending.range_mut(..end).rev().take_while(|(tag, ..)| multiple || *tag == acked);
        covered.for_each(|(.., is_forwarded)| *is_forwarded = true);
        self.progress.send_modify(|progress| {
            while let Some((tag, offset, _)) = self.pending.pop_front_if(|(.., is_forwarded)| *is_forwarded) {
                *progress =
                    Progress { resume: offset.map(Resume::After).or(progress.resume), tag: Some(tag) };
            }
        });
    }

    /// Handles a periodic check of the source that found no new delivery.
    pub(super) fn on_silence(&mut self, is_stream: bool) -> Result<(), ClientError> {
        self.silent_checks = self.silent_checks.saturating_add(1);
        match self.resume() {
            _ if self.has_delivered => {}
            Some(Resume::After(last)) if self.silent_checks >= SILENT_CHECKS_MAX => {
                return Err(self.rewind(last));
            }
            None if is_stream => self.set(self.start),
            Some(_) | None => {}
        }
        Ok(())
    }

    fn rewind(&self, missing: u64) -> ClientError {
        self.set(Some(Resume::At(0)));
        ClientError::Protocol(format!(
            "the stream no longer has offset {missing}; restarting at its first message"
        ))
    }

    fn resume(&self) -> Option<Resume> {
        self.progress.borrow().resume
    }

    fn set(&self, resume: Option<Resume>) {
        self.progress.send_modify(|progress| progress.resume = resume);
    }
}
