//! An index of all queues, ordered by virtual host and name. It takes 18 bytes per queue plus the name.
//!
//! Listings scan the index instead of the catalogue, so they need no lock and read memory sequentially. The index
//! is immutable: an update creates a new one that shares all unchanged chunks with the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use warren_broker::admin::{CatalogueReader, DeadLetterTarget, QueueChanges, QueueCursor, is_internal_queue};
use warren_types::{QueueHost, QueueId, QueueSpec};

use crate::queue_type::queue_type;

/// Maximum number of queues in a chunk.
const CHUNK_ROWS_MAX: usize = 1_024;
/// Number of new queues that are sorted at a time. Their definitions fit in the CPU cache.
const RUN_ROWS_MAX: usize = 4_096;
/// Above this many ids, reading all of a chunk's rows is faster than searching for each id.
const SEARCHED_IDS_MAX: usize = 128;

/// The queues that existed at one point in time.
#[derive(Default)]
pub(crate) struct Directory {
    /// `None` until the first update.
    cursor: Option<QueueCursor>,
    chunks: Vec<Arc<Chunk>>,
    /// The virtual hosts that have queues.
    vhosts: BTreeMap<Arc<str>, VhostQueues>,
}

/// A summary of one virtual host's queues.
#[derive(Default)]
struct VhostQueues {
    chunks: Range<usize>,
    count_by_host: BTreeMap<QueueHost, usize>,
    has_streams: bool,
}

/// Consecutive queues of one virtual host. A chunk is never empty.
struct Chunk {
    vhost: Arc<str>,
    /// The names of the queues, concatenated.
    names: String,
    rows: Vec<Row>,
    /// The indexes of the rows, ordered by queue id.
    by_id: Vec<u16>,
    /// The distinct classes, each with its number of queues.
    classes: Vec<(Class, usize)>,
    /// The settings revision for which dead-letter policies were last evaluated, and the result for each row.
    dead_lettering: Mutex<Option<(u64, Vec<bool>)>>,
    settings: Mutex<Option<Arc<SettingsSummary>>>,
}

/// What the list of problems needs to know about the settings of a chunk's queues.
pub(super) struct SettingsSummary {
    revision: u64,
    /// The queues that have a policy conflict, ordered by name.
    pub(super) conflicts: Vec<QueueId>,
    /// The destinations of dead letters, each with the queues that send to it.
    pub(super) dead_letter_targets: BTreeMap<DeadLetterTarget, Vec<QueueId>>,
}

struct Row {
    id: QueueId,
    name_start: u32,
    name_length: u16,
    class: u16,
}

/// The properties that listings filter by. Many queues have the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Class {
    pub(crate) host: QueueHost,
    /// The queue type.
    pub(crate) kind: String,
    /// Whether the queue was declared with `x-dead-letter-exchange`.
    pub(crate) has_dead_letter_argument: bool,
}

impl Class {
    fn of(spec: &QueueSpec) -> Self {
        let has_dead_letter_argument = spec.arguments.contains_key("x-dead-letter-exchange");
        Self { host: spec.host, kind: queue_type(spec), has_dead_letter_argument }
    }

    pub(crate) fn is_stream(&self) -> bool {
        self.kind == "stream"
    }
}

/// The location of a queue in a directory. Positions are ordered by virtual host and name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    chunk: u32,
    row: u32,
}

/// One queue in a directory.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    pub(crate) position: Position,
    pub(crate) id: QueueId,
    pub(crate) vhost: &'a Arc<str>,
    pub(crate) name: &'a str,
    pub(crate) class: &'a Class,
}

impl Entry<'_> {
    /// Whether the queue's messages wait for consumers. Streams and MQTT's internal queues keep theirs.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.class.is_stream() && !is_internal_queue(self.name)
    }
}

impl Directory {
    /// The position to request changes from, or `None` if the directory has never been updated.
    pub(super) fn cursor(&self) -> Option<QueueCursor> {
        self.cursor
    }

    /// Returns the virtual hosts that have queues, each with its number of queues.
    pub(crate) fn vhosts(&self) -> impl Iterator<Item = (&Arc<str>, usize)> {
        self.vhosts.iter().map(|(name, queues)| (name, queues.count_by_host.values().sum()))
    }

    /// Returns the hosts of the queues in one virtual host, or in all.
    pub(crate) fn hosts(&self, vhost: Option<&str>) -> Vec<QueueHost> {
        let hosts = self.summaries(vhost).flat_map(|queues| queues.count_by_host.keys().copied());
        hosts.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Like [`Self::hosts`] for one virtual host, at a cost that does not depend on the number of virtual hosts.
    pub(super) fn hosts_of(&self, vhost: &str) -> impl Iterator<Item = QueueHost> + use<'_> {
        self.vhosts.get(vhost).into_iter().flat_map(|queues| queues.count_by_host.keys().copied())
    }

    /// Returns the number of queues on `hosts`.
    pub(crate) fn count_on(&self, hosts: &[QueueHost]) -> usize {
        let counts = self.vhosts.values().flat_map(|queues| &queues.count_by_host);
        counts.filter(|(host, _)| hosts.contains(host)).map(|(_, count)| count).sum()
    }

    /// Returns the number of queues on each host that has any.
    pub(crate) fn count_by_host(&self) -> BTreeMap<QueueHost, usize> {
        let mut counts = BTreeMap::new();
        for (host, count) in self.vhosts.values().flat_map(|queues| &queues.count_by_host) {
            *counts.entry(*host).or_default() += count;
        }
        counts
    }

    /// Returns whether one virtual host, or any, has streams.
    pub(crate) fn has_streams(&self, vhost: Option<&str>) -> bool {
        self.summaries(vhost).any(|queues| queues.has_streams)
    }

    fn summaries(&self, vhost: Option<&str>) -> impl Iterator<Item = &VhostQueues> {
        let selected =
            self.vhosts.iter().filter(move |(name, _)| vhost.is_none_or(|vhost| ***name == *vhost));
        selected.map(|(_, queues)| queues)
    }

    /// Returns the queues of a virtual host, ordered by name.
    pub(crate) fn queues(&self, vhost: &str) -> impl Iterator<Item = Entry<'_>> + use<'_> {
        let range = self.vhosts.get(vhost).map_or(0..0, |queues| queues.chunks.clone());
        let chunks = range.filter_map(|index| Some((u32::try_from(index).ok()?, self.chunks.get(index)?)));
        chunks.flat_map(|(index, chunk)| chunk.entries(index))
    }

    /// Appends the positions of [`Self::queues`], without reading them.
    pub(crate) fn add_positions(&self, vhost: &str, positions: &mut Vec<Position>) {
        for index in self.vhosts.get(vhost).map_or(0..0, |queues| queues.chunks.clone()) {
            let rows = self.chunks.get(index).map_or(0, |chunk| chunk.rows.len() as u32);
            positions.extend((0..rows).map(|row| Position { chunk: index as u32, row }));
        }
    }

    /// Returns the queues of a virtual host that are in `ids` or are streams, and possibly others. `ids` must be sorted.
    /// With few ids, most rows are not read.
    pub(crate) fn candidates<'a>(
        &'a self,
        vhost: &str,
        ids: &'a [QueueId],
    ) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let range = self.vhosts.get(vhost).map_or(0..0, |queues| queues.chunks.clone());
        let chunks = range.filter_map(|index| Some((u32::try_from(index).ok()?, self.chunks.get(index)?)));
        chunks.flat_map(move |(index, chunk)| {
            let has_streams = chunk.classes.iter().any(|(class, _)| class.is_stream());
            let found = chunk.search(ids).filter(|_| !has_streams);
            let all = if found.is_some() { 0..0 } else { 0..chunk.rows.len() as u32 };
            let rows = found.into_iter().flatten().chain(all);
            rows.filter_map(move |row| chunk.entry(Position { chunk: index, row }))
        })
    }

    pub(crate) fn at(&self, position: Position) -> Option<Entry<'_>> {
        self.chunks.get(position.chunk as usize)?.entry(position)
    }

    /// Returns whether the queue has a dead-letter exchange, from its arguments or a policy. The result is
    /// cached for the whole chunk, because matching policies is slow.
    pub(crate) fn has_dead_letter_exchange(&self, position: Position, reader: &CatalogueReader) -> bool {
        let Some(chunk) = self.chunks.get(position.chunk as usize) else { return false };
        let revision = self.cursor.unwrap_or_default().settings_revision;
        let mut cached = chunk.dead_lettering.lock().unwrap_or_else(PoisonError::into_inner);
        cached.take_if(|(evaluated_at, _)| *evaluated_at < revision);
        let (_, results) = cached.get_or_insert_with(|| {
            (revision, chunk.rows.iter().map(|row| reader.has_dead_letter_exchange(row.id)).collect())
        });
        results.get(position.row as usize).copied().unwrap_or_default()
    }

    /// Summarizes the settings of a virtual host's queues. Only the chunks whose queues or settings have changed are
    /// evaluated again.
    pub(super) fn settings(&self, vhost: &str, reader: &CatalogueReader) -> Vec<Arc<SettingsSummary>> {
        let revision = self.cursor.unwrap_or_default().settings_revision;
        let summarize = |chunk: &Arc<Chunk>| {
            let mut cached = chunk.settings.lock().unwrap_or_else(PoisonError::into_inner);
            cached.take_if(|summary| summary.revision < revision);
            let ids = || chunk.rows.iter().map(|row| row.id);
            Arc::clone(cached.get_or_insert_with(|| {
                let mut dead_letter_targets: BTreeMap<_, Vec<QueueId>> = BTreeMap::new();
                for (target, id) in ids().filter_map(|id| Some((reader.dead_letter_target(id)?, id))) {
                    dead_letter_targets.entry(target).or_default().push(id);
                }
                Arc::new(SettingsSummary {
                    revision,
                    conflicts: ids().filter(|id| reader.policy_conflict(*id).is_some()).collect(),
                    dead_letter_targets,
                })
            }))
        };
        let range = self.vhosts.get(vhost).map_or(0..0, |queues| queues.chunks.clone());
        self.chunks.get(range).unwrap_or_default().iter().map(summarize).collect()
    }

    /// Returns a directory with the changes applied.
    pub(super) fn updated(&self, changes: &QueueChanges) -> Self {
        let mut vhosts: BTreeMap<&Arc<str>, VhostUpdate<'_>> = BTreeMap::new();
        if !changes.is_complete {
            for (name, queues) in &self.vhosts {
                vhosts.insert(name, (self.chunks.get(queues.chunks.clone()).unwrap_or_default(), Vec::new()));
            }
        }
        for spec in &changes.added {
            let (_, added) = vhosts.entry(&spec.vhost).or_default();
            added.push(NewRow { name: &spec.name, source: Source::Added(spec) });
        }
        let mut removed = changes.removed.clone();
        removed.sort_unstable();
        let mut updated = Self { cursor: Some(changes.cursor), ..Self::default() };
        for (vhost, (chunks, mut added)) in vhosts {
            // Definitions are scattered in memory. Sorting short runs and copying them before the merge avoids
            // most cache misses.
            let stage = |run: &mut [NewRow<'_>]| {
                run.sort_unstable_by_key(|row| row.name);
                Chunk::new(vhost, run)
            };
            let runs: Vec<Chunk> = added.chunks_mut(RUN_ROWS_MAX).map(stage).collect();
            drop(added);
            let mut added: Vec<NewRow<'_>> =
                runs.iter().flat_map(|run| run.entries(0)).map(NewRow::kept).collect();
            added.sort_by_key(|row| row.name);
            updated.push_vhost(vhost, merge(vhost, chunks, &added, &removed));
        }
        updated
    }

    fn push_vhost(&mut self, vhost: &Arc<str>, chunks: Vec<Arc<Chunk>>) {
        if chunks.is_empty() {
            return;
        }
        let start = self.chunks.len();
        let mut queues = VhostQueues { chunks: start..start + chunks.len(), ..VhostQueues::default() };
        for (class, count) in chunks.iter().flat_map(|chunk| &chunk.classes) {
            *queues.count_by_host.entry(class.host).or_default() += count;
            queues.has_streams |= class.is_stream();
        }
        self.chunks.extend(chunks);
        self.vhosts.insert(Arc::clone(vhost), queues);
    }
}

/// A virtual host's current chunks, and the queues to add.
type VhostUpdate<'a> = (&'a [Arc<Chunk>], Vec<NewRow<'a>>);

/// A queue that is about to be written to a chunk.
#[derive(Clone, Copy)]
struct NewRow<'a> {
    name: &'a str,
    source: Source<'a>,
}

impl<'a> NewRow<'a> {
    fn kept(entry: Entry<'a>) -> Self {
        Self { name: entry.name, source: Source::Kept(entry.id, entry.class) }
    }
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Kept(QueueId, &'a Class),
    Added(&'a QueueSpec),
}

/// Applies the changes to one virtual host's chunks. `added` must be ordered by name, and `removed` must be sorted.
fn merge(
    vhost: &Arc<str>,
    old: &[Arc<Chunk>],
    mut added: &[NewRow<'_>],
    removed: &[QueueId],
) -> Vec<Arc<Chunk>> {
    if old.is_empty() {
        return split(vhost, added).collect();
    }
    let mut merged = Vec::with_capacity(old.len());
    for (index, chunk) in old.iter().enumerate() {
        let next = old.get(index + 1).and_then(|next| next.entries(0).next());
        let count = next.map_or(added.len(), |next| added.partition_point(|row| row.name < next.name));
        let (inserted, later) = added.split_at(count);
        added = later;
        let is_removed = |id: QueueId| removed.binary_search(&id).is_ok();
        let scan = || chunk.rows.iter().any(|row| is_removed(row.id));
        if inserted.is_empty() && !chunk.search(removed).map_or_else(scan, |rows| !rows.is_empty()) {
            merged.push(Arc::clone(chunk));
            continue;
        }
        let kept = chunk.entries(0).filter(|entry| !is_removed(entry.id));
        let kept = kept.map(NewRow::kept);
        let mut rows: Vec<NewRow<'_>> = kept.chain(inserted.iter().copied()).collect();
        rows.sort_by_key(|row| row.name);
        merged.extend(split(vhost, &rows));
    }
    merged
}

/// Divides rows into chunks of equal size, so that an overflow by one row does not create a tiny chunk.
fn split(vhost: &Arc<str>, rows: &[NewRow<'_>]) -> impl Iterator<Item = Arc<Chunk>> {
    let count = rows.len().div_ceil(CHUNK_ROWS_MAX).max(1);
    rows.chunks(rows.len().div_ceil(count).max(1)).map(|rows| Arc::new(Chunk::new(vhost, rows)))
}

impl Chunk {
    fn new(vhost: &Arc<str>, rows: &[NewRow<'_>]) -> Self {
        let mut chunk = Self {
            vhost: Arc::clone(vhost),
            names: String::with_capacity(rows.iter().map(|row| row.name.len()).sum()),
            rows: Vec::with_capacity(rows.len()),
            by_id: Vec::new(),
            classes: Vec::new(),
            dead_lettering: Mutex::default(),
            settings: Mutex::default(),
        };
        for row in rows {
            match row.source {
                Source::Kept(id, class) => chunk.push(id, row.name, class),
                Source::Added(spec) => chunk.push(spec.id, row.name, &Class::of(spec)),
            }
        }
        chunk.classes.shrink_to_fit();
        let mut by_id: Vec<u16> = (0..chunk.rows.len() as u16).collect();
        by_id.sort_unstable_by_key(|row| chunk.id_of(*row));
        Self { by_id, ..chunk }
    }

    fn id_of(&self, row: u16) -> Option<QueueId> {
        self.rows.get(usize::from(row)).map(|row| row.id)
    }

    /// Returns the rows whose ids are in the sorted `ids`, or `None` if a scan would be faster.
    fn search(&self, ids: &[QueueId]) -> Option<Vec<u32>> {
        let (lowest, highest) = (self.id_of(*self.by_id.first()?)?, self.id_of(*self.by_id.last()?)?);
        let ids =
            ids.get(ids.partition_point(|id| *id < lowest)..ids.partition_point(|id| *id <= highest))?;
        let row_of = |id: &QueueId| {
            let at = self.by_id.binary_search_by_key(&Some(*id), |row| self.id_of(*row)).ok()?;
            self.by_id.get(at).copied().map(u32::from)
        };
        (ids.len() <= SEARCHED_IDS_MAX).then(|| ids.iter().filter_map(row_of).collect())
    }

    fn push(&mut self, id: QueueId, name: &str, class: &Class) {
        let index = self.classes.iter().position(|(known, _)| known == class).unwrap_or(self.classes.len());
        match self.classes.get_mut(index) {
            Some((_, count)) => *count += 1,
            None => self.classes.push((class.clone(), 1)),
        }
        // The casts are lossless: a name has at most 255 bytes, and a chunk has at most 4,096 rows.
        let (name_start, name_length) = (self.names.len() as u32, name.len() as u16);
        self.rows.push(Row { id, name_start, name_length, class: index as u16 });
        self.names.push_str(name);
    }

    /// Returns the queues, given the chunk's index in its directory.
    fn entries(&self, chunk: u32) -> impl Iterator<Item = Entry<'_>> {
        (0..self.rows.len() as u32).filter_map(move |row| self.entry(Position { chunk, row }))
    }

    fn entry(&self, position: Position) -> Option<Entry<'_>> {
        let row = self.rows.get(position.row as usize)?;
        let start = row.name_start as usize;
        let name = self.names.get(start..start + usize::from(row.name_length))?;
        let (class, _) = self.classes.get(usize::from(row.class))?;
        Some(Entry { position, id: row.id, vhost: &self.vhost, name, class })
    }
}

#[cfg(test)]
mod tests {
    use warren_types::ShardId;

    use super::*;

    fn spec(id: u64) -> Arc<QueueSpec> {
        Arc::new(QueueSpec {
            id: QueueId(id),
            vhost: ["/", "b", "/"][id as usize % 3].into(),
            // Scatters consecutive IDs over the whole order.
            name: format!("qü{}", id * 7_919 % 10_007).into(),
            host: QueueHost::Shard(ShardId(id as u32 % 4)),
            durable: true,
            exclusive: None,
            auto_delete: false,
            arguments: Arc::default(),
        })
    }

    fn changes(removed: impl Iterator<Item = u64>, added: impl Iterator<Item = u64>) -> QueueChanges {
        let (removed, added) = (removed.map(QueueId).collect(), added.map(spec).collect());
        QueueChanges { removed, added, ..QueueChanges::default() }
    }

    #[test]
    fn a_directory_matches_a_sorted_list_after_every_update() {
        let (mut directory, mut expected) = (Directory::default(), Vec::<Arc<QueueSpec>>::new());
        for changes in [
            changes(0..0, 0..3_000),
            changes(0..0, 3_000..3_001),
            changes((0..3_000).step_by(5), 3_001..7_000),
            changes(1..3, 1..3),
            // This removes all queues of the virtual host `b`.
            changes((1..7_000).step_by(3), 0..0),
            QueueChanges { is_complete: true, ..changes(0..0, 10..20) },
            changes(0..20, 0..0),
        ] {
            directory = directory.updated(&changes);
            let removed: BTreeSet<_> = changes.removed.iter().collect();
            expected.retain(|spec| !changes.is_complete && !removed.contains(&spec.id));
            expected.extend(changes.added.iter().cloned());
            expected.sort_by_key(|spec| (spec.vhost.clone(), spec.name.clone()));

            let entries = directory.vhosts().flat_map(|(vhost, _)| directory.queues(vhost));
            let entries = entries.map(|entry| directory.at(entry.position).unwrap());
            let listed: Vec<_> = entries.map(|one| (one.vhost, one.name, one.id, one.class.host)).collect();
            let specs: Vec<_> =
                expected.iter().map(|one| (&one.vhost, &*one.name, one.id, one.host)).collect();
            assert_eq!(listed, specs);
            let counts: Vec<_> =
                expected.chunk_by(|one, other| one.vhost == other.vhost).map(<[_]>::len).collect();
            assert_eq!(directory.vhosts().map(|(_, count)| count).collect::<Vec<_>>(), counts);
            let host = QueueHost::Shard(ShardId(1));
            assert_eq!(directory.count_on(&[host]), expected.iter().filter(|spec| spec.host == host).count());
        }
    }

    #[test]
    fn candidates_include_the_wanted_queues_and_skip_the_rest_if_those_are_few() {
        let directory = Directory::default().updated(&changes(0..0, 0..7_000));
        let found = |ids: &[u64]| -> BTreeSet<u64> {
            let ids: Vec<_> = ids.iter().copied().map(QueueId).collect();
            directory.candidates("b", &ids).map(|entry| entry.id.0).collect()
        };
        assert_eq!(found(&[1, 2, 6_997, 9_000]), [1, 6_997].into());
        let many: Vec<u64> = (1..7_000).step_by(6).collect();
        assert!(found(&many).is_superset(&many.iter().copied().collect()));
    }

    #[test]
    fn an_update_rewrites_only_the_chunks_that_it_affects() {
        let old = Directory::default().updated(&changes(0..0, 0..7_000));
        let new = old.updated(&changes(0..1, 7_000..7_001));
        let is_shared = |chunk: &&Arc<Chunk>| old.chunks.iter().any(|other| Arc::ptr_eq(chunk, other));
        assert_eq!((new.chunks.len(), new.chunks.iter().filter(is_shared).count()), (8, 6));
    }
}
