//! Saves a group's state as a blob in pieces, so that a large one is never copied or synced all at once.
//!
//! Pieces are stored under a new version, and mean nothing until a manifest names that version. The manifest is
//! written atomically with the group's progress, and with the deletion of the previous blob. A blob therefore has
//! either a manifest or a single value. Only one blob in a store may have pieces, because they share one marker.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use rocksdb::WriteBatch;
use warren_types::{GroupId, LogIndex, Term};

use super::Store;
use crate::StoreError;
use crate::db::rocks::{Rocks, scan};
use crate::db::values::Progress;
use crate::db::{blob_copy, checksum, keys};
use crate::replica::checkpoint::put_progress;

/// Pieces are flushed after this many bytes, because the log's next fsync waits for them.
const FLUSH_BYTES: u64 = 2 << 20;

const CORRUPT: StoreError = StoreError::CorruptState { group: GroupId::METADATA, what: "a blob's pieces" };

/// Describes a blob that is stored in pieces.
#[derive(Clone, Copy, Debug)]
struct Manifest {
    /// Pieces of other versions are garbage, or are still being written.
    version: u64,
    pieces: u32,
    bytes: u64,
}

impl Manifest {
    fn encode(self) -> Vec<u8> {
        [&self.version.to_le_bytes()[..], &self.pieces.to_le_bytes(), &self.bytes.to_le_bytes()].concat()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (version, rest) = value.split_first_chunk()?;
        let (pieces, bytes) = rest.split_first_chunk()?;
        Some(Self {
            version: u64::from_le_bytes(*version),
            pieces: u32::from_le_bytes(*pieces),
            bytes: u64::from_le_bytes(bytes.try_into().ok()?),
        })
    }

    fn read(rocks: &Rocks, name: &str) -> Result<Option<Self>, StoreError> {
        let key = keys::blob_manifest(name);
        let decode = |sealed: Vec<u8>| checksum::unseal(&key, &sealed).and_then(Self::decode).ok_or(CORRUPT);
        rocks.get_state(&key)?.map(decode).transpose()
    }
}

/// Writes the pieces of a blob. If it is dropped before [`BlobWriter::commit`], the previous blob stays in effect.
#[derive(Debug)]
pub struct BlobWriter {
    store: Store,
    name: &'static str,
    manifest: Manifest,
    unflushed_bytes: u64,
}

impl Store {
    /// Starts to replace a blob with one in pieces. Only one writer may exist at a time. Blocks.
    ///
    /// # Errors
    /// Returns [`StoreError`] if the store fails or is corrupt. That is fatal.
    pub fn blob_writer(&self, name: &'static str) -> Result<BlobWriter, StoreError> {
        let manifest = Manifest { version: self.delete_abandoned_pieces(name)?, pieces: 0, bytes: 0 };
        Ok(BlobWriter { store: self.clone(), name, manifest, unflushed_bytes: 0 })
    }

    /// Deletes the pieces of writers that did not commit, and returns an unused version. No writer may exist. Blocks.
    ///
    /// # Errors
    /// Returns [`StoreError`] if the store fails or is corrupt. That is fatal.
    pub fn delete_abandoned_pieces(&self, name: &str) -> Result<u64, StoreError> {
        let core = &self.0.core;
        core.failure.check()?;
        let _one_at_a_time = self.0.checkpoint.lock();
        core.failure.record_result(delete_abandoned_pieces(&core.rocks, name))
    }

    /// Returns whether a blob is stored in pieces. A checkpoint with
    /// [`crate::CheckpointPart::blob`] ends that.
    #[must_use]
    pub fn has_blob_in_pieces(&self) -> bool {
        self.0.core.rocks.is_marked_for_pieces()
    }
}

impl BlobWriter {
    /// Writes one piece. Pieces are numbered from 0 without gaps, and may be written in any order. Blocks.
    ///
    /// # Errors
    /// Returns [`StoreError`] if the store fails. That is fatal.
    pub fn write(&mut self, number: u32, piece: &[u8]) -> Result<(), StoreError> {
        let core = &self.store.0.core;
        core.failure.check()?;
        let key = keys::blob_piece(self.name, self.manifest.version, number);
        let mut batch = WriteBatch::default();
        batch.put_cf(&core.rocks.state()?, &key, checksum::seal(&key, piece));
        core.failure.record_result(core.rocks.write_state(batch))?;
        self.manifest.pieces += 1;
        self.manifest.bytes += piece.len() as u64;
        self.unflushed_bytes += piece.len() as u64;
        if self.unflushed_bytes >= FLUSH_BYTES && !core.rocks.is_compaction_behind()? {
            self.unflushed_bytes = 0;
            let _one_at_a_time = self.store.0.checkpoint.lock();
            core.failure.record_result(core.rocks.flush_state())?;
        }
        Ok(())
    }

    /// Returns the total size of the pieces so far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.manifest.bytes
    }

    /// Durably makes the pieces the group's state after `applied`, unless a state that is at least as recent has been
    /// stored in the meantime. Either way, the group's log may then be purged up to `applied`. Blocks.
    ///
    /// # Errors
    /// Returns [`StoreError`] if the store fails. That is fatal, and the previous blob stays in effect.
    pub fn commit(
        self,
        group: GroupId,
        applied: LogIndex,
        term: Term,
        raft_meta: Bytes,
    ) -> Result<(), StoreError> {
        let (store, name) = (&self.store, self.name);
        let (core, rocks) = (&store.0.core, &store.0.core.rocks);
        core.failure.check()?;
        let _one_at_a_time = store.0.checkpoint.lock();
        if store.progress(group)?.is_some_and(|stored| stored.applied >= applied) {
            return core.failure.record_result(delete_abandoned_pieces(rocks, name)).map(drop);
        }
        let progress = Progress { applied, term, generation: 0, moved: applied.0, raft_meta };
        let write = || {
            rocks.mark_pieces()?;
            let (state, key) = (rocks.state()?, keys::blob_manifest(name));
            let mut batch = WriteBatch::default();
            delete_current(rocks, &mut batch, name)?;
            batch.delete_cf(&state, keys::blob(name));
            batch.put_cf(&state, &key, checksum::seal(&key, &self.manifest.encode()));
            put_progress(rocks, &mut batch, group, &progress)?;
            rocks.write_state(batch)?;
            rocks.flush_state()
        };
        core.failure.record_result(write())?;
        let piece = |number| read_piece(rocks, name, self.manifest, number).map_err(std::io::Error::other);
        blob_copy::write(rocks.db().path(), name, &progress, (0..self.manifest.pieces).map(piece));
        store.set_log_floor(group, &progress);
        Ok(())
    }
}

/// Deletes the pieces that the manifest does not name, and returns a version that it does not name either.
fn delete_abandoned_pieces(rocks: &Rocks, name: &str) -> Result<u64, StoreError> {
    let current = Manifest::read(rocks, name)?.map_or(0, |manifest| manifest.version);
    let (state, start_of) = (rocks.state()?, |version| keys::blob_piece(name, version, 0));
    let mut batch = WriteBatch::default();
    for (from, to) in [(start_of(0), start_of(current)), (start_of(current + 1), keys::blob_manifest(name))] {
        if from < to && has_key_in(rocks, from.clone(), to.clone())? {
            batch.delete_range_cf(&state, from, to);
        }
    }
    if !batch.is_empty() {
        rocks.has_uncounted_garbage.store(true, Ordering::Relaxed);
        rocks.write_state(batch)?;
    }
    Ok(current + 1)
}

fn has_key_in(rocks: &Rocks, from: Vec<u8>, to: Vec<u8>) -> Result<bool, StoreError> {
    let mut keys = rocks.db().raw_iterator_cf_opt(&rocks.state()?, scan(from, to));
    keys.seek_to_first();
    keys.status().map_err(StoreError::disk("read the state"))?;
    Ok(keys.valid())
}

/// Adds the deletion of the manifest and of its pieces to `batch`. The pieces of a [`BlobWriter`] stay.
pub(super) fn delete_current(rocks: &Rocks, batch: &mut WriteBatch, name: &str) -> Result<(), StoreError> {
    if let Some(Manifest { version, .. }) = Manifest::read(rocks, name)? {
        let (state, start_of) = (rocks.state()?, |version| keys::blob_piece(name, version, 0));
        batch.delete_range_cf(&state, start_of(version), start_of(version + 1));
        batch.delete_cf(&state, keys::blob_manifest(name));
        rocks.has_uncounted_garbage.store(true, Ordering::Relaxed);
    }
    Ok(())
}

/// Reads a blob that is stored in pieces. No checkpoint may replace it meanwhile.
pub(super) fn read(rocks: &Rocks, name: &str) -> Result<Option<Bytes>, StoreError> {
    let Some(manifest) = Manifest::read(rocks, name)? else { return Ok(None) };
    let mut blob = Vec::with_capacity(usize::try_from(manifest.bytes).map_err(|_| CORRUPT)?);
    for number in 0..manifest.pieces {
        blob.extend_from_slice(&read_piece(rocks, name, manifest, number)?);
    }
    if blob.len() as u64 == manifest.bytes { Ok(Some(blob.into())) } else { Err(CORRUPT) }
}

fn read_piece(rocks: &Rocks, name: &str, manifest: Manifest, number: u32) -> Result<Bytes, StoreError> {
    let key = keys::blob_piece(name, manifest.version, number);
    let sealed = Bytes::from(rocks.get_state(&key)?.ok_or(CORRUPT)?);
    Ok(sealed.slice_ref(checksum::unseal(&key, &sealed).ok_or(CORRUPT)?))
}
