//! Builds a cut from samples of the primary's logs, and a response from the reads up to it.
//!
//! The shards are sampled, then the metadata group, then the shards again. A removal in the first sample, or a deletion
//! in the metadata, can only have been caused by a publish that was confirmed earlier. That publish is therefore in the
//! second sample, and nothing has to pause.

use warren_proto::standby::{Cursor, Cut, Item, Probed, Read, Reads, Sampled};

/// Returns the samples of groups `first..=last`, in order. If two nodes have reported a group, the later sample counts.
///
/// # Errors
/// Returns the reason if no leader has reported a group.
pub fn collect(
    samples: impl IntoIterator<Item = Sampled>,
    first: u32,
    last: u32,
) -> Result<Vec<Sampled>, String> {
    let mut found: Vec<Option<Sampled>> = (first..=last).map(|_| None).collect();
    for sample in samples {
        let slot = sample.group.checked_sub(first).and_then(|offset| found.get_mut(offset as usize));
        if let Some(slot) = slot.filter(|slot| slot.is_none_or(|other| other.index < sample.index)) {
            *slot = Some(sample);
        }
    }
    let missing = |group| match group {
        0 => "the metadata group has no leader".to_owned(),
        shard => format!("shard {shard} has no leader"),
    };
    found.into_iter().zip(first..).map(|(sample, group)| sample.ok_or_else(|| missing(group))).collect()
}

/// Combines the three samples.
#[must_use]
pub fn assemble(time_ms: u64, first: &[Sampled], metadata: u64, second: &[Sampled]) -> Cut {
    let indexes =
        |shards: &[Sampled]| [metadata].into_iter().chain(shards.iter().map(|shard| shard.index)).collect();
    Cut { time_ms, indexes: indexes(first), late: indexes(second), ..Cut::default() }
}

/// Returns the reads that advance the cursors. Without a target they go to the end of the logs.
#[must_use]
pub fn plan(cursors: &[Cursor], target: Option<&Cut>) -> Vec<Read> {
    let reads = cursors.iter().zip(0..).filter_map(|(cursor, group)| {
        let (up_to, late) = match target {
            Some(cut) => (*cut.indexes.get(group as usize)?, *cut.late.get(group as usize)?),
            None => (u64::MAX, 0),
        };
        let is_done = cursor.is_complete && cursor.index >= up_to.max(late);
        (!is_done).then_some(Read { group, cursor: Some(cursor.clone()), up_to, late })
    });
    reads.collect()
}

/// Advances the cursors by the responses to [`plan`], and drops the target if a group now needs a snapshot. Returns the
/// items, and whether they complete the target.
pub fn merge(cursors: &mut [Cursor], target: &mut Option<Cut>, responses: Vec<Reads>) -> (Vec<Item>, bool) {
    let mut items = Vec::new();
    for response in responses {
        for read in response.reads {
            if let Some(cursor) = cursors.get_mut(read.group as usize) {
                *cursor = Cursor { generation: cursor.generation, ..read.cursor.unwrap_or_default() };
            }
        }
        items.extend(response.items);
    }
    target.take_if(|cut| cursors.iter().take(cut.indexes.len()).any(|cursor| !cursor.is_complete));
    let is_reached =
        |cut: &Cut| cursors.iter().zip(&cut.indexes).all(|(cursor, index)| cursor.index >= *index);
    let is_complete = target.as_ref().is_some_and(is_reached);
    items.retain(|item| is_complete || !item.is_late);
    if is_complete {
        cursors.iter_mut().for_each(|cursor| cursor.bookmark = None);
    }
    (items, is_complete)
}

/// Returns the cursor of a group whose next entry has been purged. A copy that the log has not outlasted is resumed.
#[must_use]
pub fn after_purge(mut cursor: Cursor) -> Cursor {
    let Some(bookmark) = &mut cursor.bookmark else { return Cursor::default() };
    bookmark.entry = cursor.index;
    Cursor { is_complete: false, ..cursor }
}

/// Resets the cursors of the shards that were recovered since, so that they are copied again. `generations` has each
/// group's current one. Returns those groups.
pub fn restart_recovered(cursors: &mut [Cursor], generations: &[u64]) -> Vec<u32> {
    let all = cursors.iter_mut().zip(generations).zip(0..);
    let recovered = all.filter(|((cursor, generation), _)| cursor.generation < **generation);
    let restart = |((cursor, generation), group): ((&mut Cursor, &u64), u32)| {
        *cursor = Cursor { generation: *generation, ..Cursor::default() };
        group
    };
    recovered.map(restart).collect()
}

/// Returns the groups whose logs have lost the entries at their cursors. A group whose entry cannot be compared is
/// reverted if it is among the `known` ones, or if any leader's disk is.
#[must_use]
pub fn reverted_groups(cursors: &[Cursor], logs: &[Probed], known: &[u32]) -> Vec<u32> {
    let has_lost_mark = logs.iter().any(|log| log.has_lost_mark);
    let reverted = cursors.iter().zip(logs).zip(0_u32..).filter(|((cursor, log), group)| {
        let is_replaced = match cursor.checksum != 0 && log.checksum != 0 {
            true => cursor.checksum != log.checksum,
            false => has_lost_mark || known.contains(group),
        };
        is_replaced || log.last_index < cursor.index
    });
    reverted.map(|(_, group)| group).collect()
}

#[cfg(test)]
mod tests {
    use warren_proto::standby::Bookmark;

    use super::*;

    fn at(index: u64) -> Cursor {
        Cursor { is_complete: true, index, ..Cursor::default() }
    }

    fn response(group: u32, cursor: Cursor) -> Reads {
        let items = [false, true].map(|is_late| Item { group, is_late, ..Item::default() }).to_vec();
        Reads { reads: vec![Read { group, cursor: Some(cursor), ..Read::default() }], items, budget_bytes: 0 }
    }

    #[test]
    fn a_purge_resumes_a_copy_until_a_cut_is_complete() {
        let bookmark = |entry| Some(Bookmark { entry, streams: Vec::new() });
        let mut cursors = [Cursor { bookmark: bookmark(3), ..at(5) }];
        let resumed = Cursor { index: 5, bookmark: bookmark(5), ..Cursor::default() };
        assert_eq!(after_purge(cursors[0].clone()), resumed);
        merge(&mut cursors, &mut Some(Cut { indexes: vec![5], ..Cut::default() }), Vec::new());
        assert_eq!(after_purge(cursors[0].clone()), Cursor::default());
    }

    #[test]
    fn a_log_is_reverted_if_it_is_shorter_or_has_another_entry() {
        let cursors = [Cursor { checksum: 7, ..at(5) }];
        for (last_index, checksum, expected) in
            [(4, 0, [true, true]), (9, 8, [true, true]), (5, 7, [false, false]), (9, 0, [false, true])]
        {
            let log = Probed { last_index, checksum, has_lost_mark: false };
            let found = [1, 0].map(|known| reverted_groups(&cursors, &[log], &[known]) == [0]);
            assert_eq!(found, expected, "{log:?}");
        }
    }

    #[test]
    fn a_purged_log_is_reverted_if_any_leaders_disk_is() {
        let cursors = [Cursor { checksum: 7, ..at(5) }, Cursor { checksum: 7, ..at(5) }, Cursor::default()];
        let purged = Probed { last_index: 9, ..Probed::default() };
        let intact = Probed { checksum: 7, has_lost_mark: true, ..purged };
        assert_eq!(reverted_groups(&cursors, &[intact, purged, purged], &[]), [1, 2]);
    }

    #[test]
    fn a_recovered_shard_is_copied_again_once() {
        let mut cursors = [at(5), at(6), at(7)];
        assert_eq!(restart_recovered(&mut cursors, &[0, 0, 1]), [2]);
        assert_eq!(cursors, [at(5), at(6), Cursor { generation: 1, ..Cursor::default() }]);
        merge(&mut cursors, &mut None, vec![response(2, at(3))]);
        assert!(restart_recovered(&mut cursors, &[0, 0, 1]).is_empty());
    }

    #[test]
    fn every_group_needs_a_sample() {
        let sample = |group, index| Sampled { group, index, seal: 0 };
        let samples = [sample(2, 5), sample(0, 1), sample(1, 7), sample(2, 4)];
        assert_eq!(collect(samples, 1, 2), Ok(vec![sample(1, 7), sample(2, 5)]));
        assert_eq!(collect(samples, 1, 3), Err("shard 3 has no leader".to_owned()));
    }

    #[test]
    fn late_items_are_shipped_only_with_the_complete_cut() {
        let mut target = Some(Cut { indexes: vec![1, 5, 5], late: vec![1, 5, 6], ..Cut::default() });
        let mut cursors = [at(1), at(2), at(5)];
        let groups: Vec<u32> = plan(&cursors, target.as_ref()).iter().map(|read| read.group).collect();
        assert_eq!(groups, [1, 2]);
        let (items, is_complete) = merge(&mut cursors, &mut target, vec![response(1, at(4))]);
        assert_eq!((items.len(), is_complete), (1, false));
        let (items, is_complete) = merge(&mut cursors, &mut target, vec![response(1, at(5))]);
        assert_eq!((items.len(), is_complete), (2, true));
        let (_, is_complete) = merge(&mut cursors, &mut target, vec![response(2, Cursor::default())]);
        assert_eq!((target, is_complete), (None, false));
    }
}
