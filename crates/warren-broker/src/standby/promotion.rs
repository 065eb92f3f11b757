//! Completes a promotion whose outcome has been stored. Every step can be repeated by the next coordinator.

use warren_proto::shard::{Import, Op, Record};
use warren_proto::standby::change::Kind as Change;
use warren_proto::standby::{Item, Outcome};
use warren_standby::{Follower, salvage};

use super::batches::Batches;
use crate::cluster::Cluster;

/// Applies the last cut, closes the shards, and makes this cluster the primary.
pub(super) async fn complete(
    cluster: &Cluster,
    epoch: u64,
    follower: &Follower,
    batches: &mut Batches,
) -> Result<(), String> {
    while batches.apply_next().await? {}
    cluster.linearize().await.map_err(|error| error.text)?;
    let (last_queue, shards) = {
        let catalogue = cluster.catalogue().read();
        (catalogue.highest_queue_id(), catalogue.shard_count())
    };
    let progress = follower.progress();
    let mut items = Vec::new();
    if progress.outcome() == Outcome::Forced {
        for item in batches.late_items().await? {
            let record = Record::decode(item.payload.clone()).map_err(|error| error.to_string())?;
            items.push(Item { payload: salvage(record, last_queue).encode(), ..item });
        }
    }
    // A shard that the primary lacks may still hold data from this cluster's own time as a primary.
    let copied = progress.last_cut.as_ref().map_or(0, |cut| cut.indexes.len());
    let reset = Record { ops: vec![Op::Import(Import::Reset)], ..Record::default() }.encode();
    let unused = (1..=shards).filter(|shard| *shard as usize >= copied);
    items.extend(unused.map(|group| Item { group, payload: reset.clone(), ..Item::default() }));
    // In a planned promotion, the primary's seals have done this.
    if progress.outcome() == Outcome::Forced {
        let reset = Record { ops: vec![Op::Import(Import::ResetUsage)], ..Record::default() }.encode();
        items.extend((1..=shards).map(|group| Item { group, payload: reset.clone(), ..Item::default() }));
    }

    let mut groups = batches.number(items, progress.first_item, |_| true);
    for shard in 1..=shards {
        groups.entry(shard).or_default();
    }
    let written = batches.write(groups, progress.outcome()).await?;
    let resume = [0].into_iter().chain(written.iter().map(|shard| shard.index)).collect();
    let streams = written.into_iter().map(|shard| shard.streams).collect();
    let succession = follower.succession(last_queue, resume, streams);
    cluster.change_pairing(epoch, Change::Promote(succession)).await.map_err(|error| error.text)
}
