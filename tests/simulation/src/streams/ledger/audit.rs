//! Compares the final streams with everything that producers and consumers have observed.

use std::collections::{BTreeMap, BTreeSet};

use super::{Ledger, Start, StartCheck, Subscription};
use crate::streams::{LIMIT_BYTES, Stream};

/// An upper bound for the bytes that a chunk adds to a stream's size besides its entries.
const CHUNK_OVERHEAD_BYTES: u64 = 80;
/// An upper bound for a chunk of the bounded stream. Retention may leave the stream this far below its limit.
const CHUNK_MAX_BYTES: u64 = 2700;

impl Ledger {
    /// Checks a stream that an auditor has read up to `end`. Consumers had received offsets up to `seen_end` before
    /// the server reported that end. Returns false if the auditor must try again, because retention is behind.
    pub(in crate::streams) fn audited(&mut self, read: &Subscription, end: u64, seen_end: u64) -> bool {
        let (stream, first) = (read.stream, read.delivered.map_or(0, |(first, _)| first));
        if seen_end > end {
            self.violation(format_args!(
                "uncommitted: {} has {end} messages, but a consumer has received {seen_end}",
                stream.name()
            ));
        }
        let records = self.records.range((stream, 0)..(stream, end));
        let stored: BTreeSet<_> = records.map(|(_, record)| record.id).collect();
        let lost = self.published.iter().find(|(id, message)| {
            let is_trimmed = stream == Stream::Bounded && u64::from(id.number) < first;
            message.stream == stream && message.is_confirmed && !is_trimmed && !stored.contains(id)
        });
        if let Some((id, _)) = lost {
            self.violation(format_args!("lost: {id} was confirmed, but node {} does not have it", read.host));
        }
        if stream != Stream::Bounded {
            return true;
        }
        self.excess_bytes = (read.bytes > LIMIT_BYTES).then_some(read.bytes);
        let max_size = read.bytes + read.chunks * CHUNK_OVERHEAD_BYTES;
        if first > 0 && max_size + CHUNK_MAX_BYTES < LIMIT_BYTES {
            self.violation(format_args!("retention: node {} keeps only {} bytes", read.host, read.bytes));
        }
        self.retained_from = self.retained_from.max(first);
        self.excess_bytes.is_none()
    }

    /// Describes why the audit has not finished.
    pub(crate) fn find_unaudited(&self) -> Option<String> {
        (self.audits_running > 0).then(|| match self.excess_bytes {
            Some(bytes) => format!("retention leaves {bytes} bytes, and the limit is {LIMIT_BYTES}"),
            None => format!("{} auditors do not reach the end of their stream", self.audits_running),
        })
    }

    /// Runs the checks that need the whole streams.
    pub(crate) fn check_outcome(&self) {
        let mut newest = BTreeMap::new();
        let mut seen = BTreeSet::new();
        for ((stream, offset), record) in &self.records {
            let (id, name) = (record.id, stream.name());
            let previous = newest.insert((id.publisher, id.connection), id);
            if !seen.insert(id) {
                self.violation(format_args!("duplicate: {id} is stored again at offset {offset} of {name}"));
            } else if let Some(previous) = previous.filter(|previous| *previous > id) {
                self.violation(format_args!("order: {id} follows {previous} at offset {offset} of {name}"));
            }
        }
        if self.skipped_to > self.retained_from {
            self.violation(format_args!(
                "offsets: a consumer skipped to {}, but the stream starts at {}",
                self.skipped_to, self.retained_from
            ));
        }
        self.start_checks.iter().for_each(|check| self.check_start(check));
    }

    /// Checks that the message before a subscription's first one did not belong to the subscription.
    fn check_start(&self, check: &StartCheck) {
        let StartCheck { ref consumer, stream, start, accepted_ms, first } = *check;
        if first == 0 || (stream == Stream::Bounded && first <= self.retained_from) {
            return;
        }
        let has_skipped = match start {
            Start::Timestamp(since_ms) => {
                let encoded =
                    self.records.get(&(stream, first - 1)).and_then(|record| record.encoded.as_ref());
                encoded.is_some_and(|(time_ms, _)| *time_ms >= since_ms)
            }
            Start::Last | Start::Next | Start::BeyondEnd => {
                self.sent_ms(stream, first - 1) > Some(accepted_ms)
            }
            Start::First | Start::Offset(_) => false,
        };
        if has_skipped {
            self.violation(format_args!(
                "offsets: {consumer} subscribed at {start:?} at {accepted_ms} ms, and missed offset {}",
                first - 1
            ));
        }
    }
}
