//! Promotes a standby's data while it is being restored.
//!
//! A standby's shards are at different points while it applies a cut. Its first shard stores the batches of that cut,
//! so a restore finishes it as a forced promotion would.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use bytes::Bytes;
use warren_catalogue::Catalogue;
use warren_proto::catalogue::Command;
use warren_proto::shard::{Import, Op, OpeningState, Record, STANDBY_CURSOR, staging_queue};
use warren_proto::standby::change::Kind;
use warren_proto::standby::{Change, Encoding as _, Item, Items, Progress};
use warren_raft::RestoreSession;
use warren_standby::{Follower, Staging, Timestamp, items, salvage};
use warren_types::{GroupId, Position, ShardId, UnixMillis};

use super::writer::{stored_number, stream_ends};

type Failure = Box<dyn Error>;

/// Applies the last cut to the restored shards and to `catalogue`, which becomes a primary's. `outdated` has the groups
/// whose copies may lack committed entries. Returns the time of the cut.
pub(crate) fn promote(
    session: &RestoreSession,
    catalogue: &mut Catalogue,
    outdated: &BTreeSet<GroupId>,
) -> Result<UnixMillis, Failure> {
    let pairing = catalogue.pairing().cloned().unwrap_or_default();
    let mut cut = LastCut { session, catalogue, outdated, epoch: pairing.epoch, cursors: BTreeMap::new() };
    let (mut staging, mut stored, mut after) = (Staging::default(), None, Position(0));
    while let Some((position, progress, _)) = cut.batch_after(after)? {
        staging.on_stored(position, &progress);
        (after, stored) = (position, Some(progress));
    }
    let follower = Follower::new(&pairing, stored, Timestamp::default());
    let last = follower.progress().last_cut.as_ref();
    let last = last.ok_or("the standby had not finished its first copy of the primary")?;
    let mut late = Vec::new();
    while let Some(next) = staging.next() {
        let Some((position, progress, compressed)) = cut.batch_after(Position(next.0 - 1))? else { break };
        late = cut.apply(&progress, items::decompress(&compressed)?)?;
        staging.on_applied(position);
    }
    cut.write(late, true)?;
    // A shard that the primary lacks may still hold data from this cluster's own time as a primary.
    let reset = Record { ops: vec![Op::Import(Import::Reset)], ..Record::default() }.encode();
    for shard in (1..=cut.catalogue.shard_count()).filter(|shard| *shard as usize >= last.indexes.len()) {
        session.append(ShardId(shard), vec![reset.clone()])?;
    }
    let mut streams = Vec::new();
    for shard in (1..=cut.catalogue.shard_count()).map(ShardId) {
        streams.push(stream_ends(&session.replica(shard)?.opening_state()));
    }
    let succession = follower.succession(cut.catalogue.highest_queue_id(), Vec::new(), Some(streams));
    cut.change(Kind::Promote(succession))?;
    Ok(UnixMillis(last.time_ms))
}

/// Returns whether a shard has applied all of the promotion that ended `epoch`.
pub(crate) fn is_promoted(shard: &OpeningState, epoch: u64) -> bool {
    stored_number(shard, STANDBY_CURSOR) >= items::closed(epoch)
}

struct LastCut<'a> {
    session: &'a RestoreSession,
    catalogue: &'a mut Catalogue,
    outdated: &'a BTreeSet<GroupId>,
    epoch: u64,
    /// The last item that each shard had before the restore.
    cursors: BTreeMap<ShardId, u64>,
}

impl LastCut<'_> {
    fn batch_after(&self, after: Position) -> Result<Option<(Position, Progress, Bytes)>, Failure> {
        let (mut loaded, _) =
            self.session.replica(ShardId(1))?.load(staging_queue(self.epoch), after, 1, 0)?;
        let Some(stored) = loaded.pop() else { return Ok(None) };
        Ok(Some((stored.position, Progress::decode(stored.message.properties)?, stored.message.body)))
    }

    /// Applies a batch, and returns its items from between the cut's two samples.
    fn apply(&mut self, progress: &Progress, batch: Vec<Item>) -> Result<Vec<Item>, Failure> {
        self.change(Kind::Grow(u32::try_from(progress.cursors.len().saturating_sub(1))?))?;
        let epoch = self.epoch;
        let number = |(item, counter)| Item { number: items::number(epoch, counter), ..item };
        let (late, due): (Vec<Item>, Vec<Item>) =
            batch.into_iter().zip(progress.first_item..).map(number).partition(|item| item.is_late);
        let (items, records) = due.into_iter().partition(|item| item.group == 0);
        if !self.may_have_gap(GroupId::METADATA) {
            self.change(Kind::Apply(Items { items }))?;
        }
        self.write(records, false)?;
        Ok(late)
    }

    /// An outdated copy may lack items that are no longer staged.
    fn may_have_gap(&self, group: GroupId) -> bool {
        self.outdated.contains(&group) || self.outdated.contains(&GroupId(1))
    }

    fn write(&mut self, items: Vec<Item>, is_late: bool) -> Result<(), Failure> {
        let mut records: BTreeMap<ShardId, Vec<Bytes>> = BTreeMap::new();
        for item in items {
            let shard = ShardId(item.group);
            if item.number <= self.cursor(shard)? {
                continue;
            }
            let mut payload = item.payload;
            if is_late || self.may_have_gap(GroupId::from(shard)) {
                // After a gap the positions differ from the primary's, so a removal could hit another message. An
                // import brings its own positions.
                let record = Record::decode(payload.clone())?;
                if !record.ops.iter().any(|op| matches!(op, Op::Import(_))) {
                    payload = salvage(record, self.catalogue.highest_queue_id()).encode();
                }
            }
            records.entry(shard).or_default().push(payload);
        }
        Ok(records.into_iter().try_for_each(|(shard, records)| self.session.append(shard, records))?)
    }

    fn cursor(&mut self, shard: ShardId) -> Result<u64, Failure> {
        if let Some(cursor) = self.cursors.get(&shard) {
            return Ok(*cursor);
        }
        let cursor = stored_number(&self.session.replica(shard)?.opening_state(), STANDBY_CURSOR);
        self.cursors.insert(shard, cursor);
        Ok(cursor)
    }

    fn change(&mut self, kind: Kind) -> Result<(), Failure> {
        self.catalogue.apply(&Command::Standby(Box::new(Change { epoch: self.epoch, kind: Some(kind) })))?;
        Ok(())
    }
}
