//! Continues the chosen copy's log in a new generation, with this node as its only voter.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tokio::sync::oneshot;
use warren_proto::catalogue::ShardRecovery;
use warren_proto::shard::{Op, OpeningState, Record, is_ready_lane};
use warren_store::{LogEntry, WriteCallback};
use warren_types::{GroupId, LogIndex, NodeId, Position, QueueHost, QueueId};

use super::stopped::{StoredLog, text};
use crate::context::Shared;
use crate::replication::wire;
use crate::types::{Kind, Member, Membership, Vote};

/// The number of positions that each lane skips, because the lost entries may have assigned them.
const SKIPPED_POSITIONS: u64 = 1 << 24;
/// Maximum number of operations in a record.
const RECORD_OPS: usize = 4096;

/// Writes the start of the generation. The group must be stopped. After a crash, the log has all of the new entries or
/// none, because they are one append.
pub(super) async fn write(
    shared: &Shared,
    stored: &StoredLog,
    recovery: ShardRecovery,
) -> Result<(), String> {
    let (replica, is_halted) = stored.apply_all(shared).await?;
    if is_halted {
        // The operator's next recovery then chooses another copy.
        shared.soundness.state.send_if_modified(|state| state.halted.insert(GroupId::from(recovery.shard)));
        return Err("this node's copy has a record that it cannot apply".to_owned());
    }
    let (me, term) = (shared.options.node.0, recovery.generation.first_term());
    let members = BTreeMap::from([(me, Member { address: shared.options.advertise.clone() })]);
    let mut membership = Vec::new();
    wire::encode_membership(
        &Membership::new(vec![BTreeSet::from([me])], members).map_err(text)?,
        &mut membership,
    );
    let queues: Vec<QueueId> = {
        let catalogue = shared.catalogue.read();
        let hosted = catalogue.queues_of_host(QueueHost::Shard(recovery.shard));
        hosted
            .filter(|queue| catalogue.queue_settings(queue).stream.is_none())
            .map(|queue| queue.id)
            .collect()
    };
    let ops = skip_positions(&replica.opening_state(), &queues);
    let record = |ops: &[Op]| (Kind::Record, Record { ops: ops.to_vec(), ..Record::default() }.encode());
    let payloads =
        [(Kind::Membership, Bytes::from(membership))].into_iter().chain(ops.chunks(RECORD_OPS).map(record));
    let entry = |((kind, payload), index): ((Kind, Bytes), u64)| LogEntry {
        index: LogIndex(index),
        term,
        node: NodeId(0),
        kind: kind.number(),
        payload,
    };
    let entries = payloads.zip(replica.applied().0.0 + 1..).map(entry).collect();
    // Raft requires that no entry's term exceeds the vote's.
    written(|done| stored.log.save_vote(wire::encode_vote(&Vote::new(term.0, me)), done)).await?;
    written(|done| stored.log.append(entries, done)).await
}

async fn written(write: impl FnOnce(WriteCallback)) -> Result<(), String> {
    let (sender, outcome) = oneshot::channel();
    write(Box::new(move |result| drop(sender.send(result))));
    outcome.await.map_err(text)?.map_err(text)
}

/// Returns the operations that flag all messages as possibly delivered, and that keep new messages from taking the
/// positions of lost ones. Other shards refer to messages by position, for example in the receipts of a replay.
/// The default lanes of `queues` skip too, even if only the lost entries have used them.
fn skip_positions(state: &OpeningState, queues: &[QueueId]) -> Vec<Op> {
    let streams: BTreeSet<QueueId> = state.streams.iter().map(|stream| stream.queue).collect();
    let mut lanes: BTreeMap<QueueId, Position> = queues.iter().map(|queue| (*queue, Position(0))).collect();
    lanes.extend(state.queues.iter().map(|lane| (lane.queue, lane.next_position.max(lane.mark))));
    lanes.retain(|lane, _| is_ready_lane(*lane) && !streams.contains(lane));
    let ops = lanes.into_iter().flat_map(|(queue, last)| {
        let up_to = Position(last.0.saturating_add(SKIPPED_POSITIONS));
        [Op::Reserve { queue, up_to }, Op::Skip { queue, up_to }]
    });
    ops.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_only_the_lost_entries_have_used_skips_their_positions() {
        let (queue, up_to) = (QueueId(7), Position(SKIPPED_POSITIONS));
        let ops = skip_positions(&OpeningState::default(), &[queue]);
        assert_eq!(ops, [Op::Reserve { queue, up_to }, Op::Skip { queue, up_to }]);
    }
}
