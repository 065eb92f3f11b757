//! Remembers the sequences of a producer that clients have read before declaring a publisher.
//!
//! The protocol does not tell which publisher continues from which read, so each read gets its own owner record. The
//! record's epoch identifies the read. That keeps concurrent readers apart, and erasing a read cannot erase a later one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use warren_types::{AmqpError, QueueSpec, UnixMillis};

use crate::streams::owner::StreamOwner;
use crate::streams::state::Streams;

/// The prefixes of the records' names. Four records hold at least the last three distinct sequences.
const PREFIXES: [u8; 4] = [0xfe, 0xfd, 0xfc, 0xfb];
/// Two copies of a sequence are enough to show that several clients have read it.
const COPIES_MAX: usize = 2;
/// The position of an empty record. Any other position is a sequence plus one.
const NO_READ: u64 = 0;
/// How long reads outlast a new publisher's first message. Keeping them forever would refuse a producer that later
/// replays its input from the same id, with new timestamps for example.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// A snapshot of a producer's recorded reads.
#[derive(Default)]
pub(super) struct SequenceReads {
    records: Vec<Record>,
}

struct Record {
    owner: StreamOwner,
    read: Option<u64>,
}

impl SequenceReads {
    pub(super) async fn load(
        streams: &Arc<Streams>,
        spec: &Arc<QueueSpec>,
        name: &str,
    ) -> Result<Self, AmqpError> {
        let load = |prefix| async move {
            let owner = StreamOwner::beside_producer(streams, spec, prefix, name);
            owner.join().await?;
            stored_read(&owner).await.map(|read| Record { owner, read })
        };
        Ok(Self { records: try_join_all(PREFIXES.map(load)).await? })
    }

    /// Records a read, unless concurrent reads take every record.
    pub(super) async fn record(
        streams: &Arc<Streams>,
        spec: &Arc<QueueSpec>,
        name: &str,
        sequence: u64,
    ) -> Result<(), AmqpError> {
        let mut tried = Vec::new();
        loop {
            let Self { records } = Self::load(streams, spec, name).await?;
            let contents: Vec<_> = records.iter().map(|record| (record.read, record.owner.epoch())).collect();
            let index = choose_record(&contents, sequence, &tried);
            let Some(record) = index.and_then(|index| records.get(index)) else { return Ok(()) };
            if record.replace(sequence).await? {
                return Ok(());
            }
            tried.extend(index);
        }
    }

    pub(super) fn count(&self) -> usize {
        self.records.iter().filter(|record| record.read.is_some()).count()
    }

    /// Returns the sequences below `current`, each with the time of a read.
    pub(super) fn outdated(&self, current: u64) -> BTreeMap<u64, UnixMillis> {
        let reads = self.records.iter().filter_map(|record| Some((record.read?, record.owner.epoch_time())));
        reads.filter(|(read, _)| *read < current).collect()
    }

    /// Erases the reads of this moment after the grace period.
    pub(super) async fn expire(streams: &Arc<Streams>, spec: &Arc<QueueSpec>, name: &str) {
        if let Ok(reads) = Self::load(streams, spec, name).await
            && reads.count() > 0
        {
            tokio::time::sleep(GRACE_PERIOD).await;
            reads.erase().await;
        }
    }

    pub(super) async fn erase(self) {
        // If this fails, the next publisher erases them.
        for record in self.records.iter().filter(|record| record.read.is_some()) {
            record.owner.send_position(NO_READ).await;
        }
    }
}

impl Record {
    /// Stores a read, and returns false if another reader has claimed the record since it was loaded.
    async fn replace(&self, sequence: u64) -> Result<bool, AmqpError> {
        self.owner.start_unique_epoch(self.owner.epoch()).await?;
        let (epoch, current) = (self.owner.epoch(), stored_read(&self.owner).await?);
        if current.is_some() && current != self.read {
            return Ok(false);
        }
        self.owner.commit_position(sequence.saturating_add(1)).await?;
        Ok(self.owner.join().await? == epoch)
    }
}

async fn stored_read(owner: &StreamOwner) -> Result<Option<u64>, AmqpError> {
    Ok(owner.position().await?.0.and_then(|position| position.checked_sub(1)))
}

/// Returns the index of the record that a new read replaces, given each record's read and epoch.
fn choose_record(records: &[(Option<u64>, u64)], sequence: u64, tried: &[usize]) -> Option<usize> {
    let copies = |read| records.iter().filter(|(other, _)| *other == read).count();
    let is_renewal = copies(Some(sequence)) >= COPIES_MAX;
    (records.iter().enumerate())
        .filter(|(index, (read, _))| !tried.contains(index) && (*read == Some(sequence)) == is_renewal)
        // An empty record comes first, then a second copy, then the oldest read.
        .min_by_key(|(_, (read, epoch))| read.map(|value| (copies(*read) == 1, value, *epoch)))
        .map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_three_sequences_are_kept_however_often_each_is_read() {
        for advances in 0..1_u64 << 12 {
            let (mut records, mut sequence) = ([(None, 0); PREFIXES.len()], 0_u64);
            for epoch in 0..12 {
                records[choose_record(&records, sequence, &[]).unwrap()] = (Some(sequence), epoch);
                let reads: Vec<_> = records.iter().filter_map(|(read, _)| *read).collect();
                assert!(
                    (sequence.saturating_sub(2)..=sequence).all(|read| reads.contains(&read)),
                    "{reads:?}"
                );
                assert_eq!(reads.len() > 1, epoch > 0, "several reads must not look like one");
                sequence += advances >> epoch & 1;
            }
        }
    }
}
