//! Creates the data directory of a new cluster's first node, from a backup or from the directories of stopped nodes.

mod choice;
mod new_cluster;
mod report;
mod survivors;
mod target;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, Read};
use std::iter;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use warren_catalogue::Catalogue;
use warren_raft::{RestoreError, RestoreSession};
use warren_types::ShardId;

use self::new_cluster::{Failure, NewCluster};

/// Maximum size of a part in a shard's backup file. Nodes send parts of at most 1 MiB.
const PART_MAX_BYTES: u32 = 16 << 20;

type ShardParts = dyn Iterator<Item = Result<(ShardId, Vec<u8>), String>>;

/// Creates a store in `directory` from the shards' backup files and the encoded catalogue. Returns notes for the
/// operator, one per line. With `is_held`, the new cluster is held.
///
/// # Errors
/// Returns an error message if the directory already contains a node's data, or a file cannot be read or written. The
/// directory then has no new files.
pub fn restore(
    directory: &Path,
    shards: &[(ShardId, PathBuf)],
    catalogue: &[u8],
    is_held: bool,
) -> Result<Vec<String>, String> {
    restore_backup(directory, catalogue, is_held, |session| {
        for (shard, path) in shards {
            let name = path.file_name().unwrap_or_default().display();
            let file = File::open(path).map_err(|error| format!("{name}: {error}"))?;
            session.shard(*shard, Parts(BufReader::new(file))).map_err(|error| format!("{name}: {error}"))?;
        }
        Ok(())
    })
    .map_err(|error| error.to_string())
}

/// Like [`restore`], but takes the parts of all shards, in order. The store takes effect only after `parts` has ended.
///
/// # Errors
/// Fails like [`restore`], and with the first error among `parts`.
pub fn restore_from_stream(
    directory: &Path,
    parts: &mut ShardParts,
    catalogue: &[u8],
    is_held: bool,
) -> Result<Vec<String>, String> {
    let mut parts = parts.peekable();
    restore_backup(directory, catalogue, is_held, |session| {
        while let Some((shard, first)) = parts.next().transpose()? {
            let rest =
                iter::from_fn(|| parts.next_if(|next| !matches!(next, Ok((other, _)) if *other != shard)));
            let rest =
                rest.map(|part| part.map(|(_, bytes)| Bytes::from(bytes)).map_err(RestoreError::Source));
            session.shard(shard, iter::once(Ok(Bytes::from(first))).chain(rest))?;
        }
        Ok(())
    })
    .map_err(|error| error.to_string())
}

/// Creates a store in `directory` from the data directories of stopped nodes, which it does not change. Returns the
/// lines of a report on what it has recovered and what may be missing.
///
/// # Errors
/// Fails like [`restore`], and if a node is running, the nodes are of different clusters, or none has a catalogue.
pub fn restore_from_nodes(
    directory: &Path,
    sources: &[PathBuf],
    is_held: bool,
) -> Result<Vec<String>, String> {
    survivors::restore(directory, sources, is_held).map_err(|error| error.to_string())
}

fn restore_backup(
    directory: &Path,
    catalogue: &[u8],
    is_held: bool,
    restore_shards: impl FnOnce(&RestoreSession) -> Result<(), Failure>,
) -> Result<Vec<String>, Failure> {
    let catalogue = Catalogue::decode(catalogue).map_err(|error| format!("catalogue: {error}"))?;
    let cluster = NewCluster::begin(directory, is_held)?;
    restore_shards(&cluster.session)?;
    let restored = cluster.finish(catalogue, 0, &BTreeSet::new())?;
    let note = restored.cut.map(|cut| format!("Note: {}.", report::describe_cut(cut)));
    Ok(note.into_iter().chain(report::describe_held_links(&restored.held_links)).collect())
}

/// Iterates over the length-prefixed chunks of a shard's backup file.
struct Parts<R>(R);

impl<R: Read> Iterator for Parts<R> {
    type Item = Result<Bytes, RestoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut length = [0; 4];
        match self.0.read(&mut length) {
            Ok(0) => return None,
            Ok(read) => {
                if let Err(error) = self.0.read_exact(length.get_mut(read..).unwrap_or_default()) {
                    return Some(Err(RestoreError::Source(error.to_string())));
                }
            }
            Err(error) => return Some(Err(RestoreError::Source(error.to_string()))),
        }
        let length = u32::from_le_bytes(length);
        if length > PART_MAX_BYTES {
            return Some(Err(RestoreError::Source("invalid part length".to_owned())));
        }
        let mut part = vec![0; length as usize];
        Some(match self.0.read_exact(&mut part) {
            Ok(()) => Ok(part.into()),
            Err(error) => Err(RestoreError::Source(error.to_string())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_round_trip_and_a_truncated_one_is_an_error() {
        let mut file = Vec::new();
        for part in ["one", "two"] {
            file.extend_from_slice(&u32::try_from(part.len()).unwrap().to_le_bytes());
            file.extend_from_slice(part.as_bytes());
        }
        let all: Result<Vec<Bytes>, _> = Parts(file.as_slice()).collect();
        assert_eq!(all.unwrap(), ["one", "two"]);
        for end in [2, 5, 9, 13] {
            assert!(Parts(&file[..end]).any(|part| part.is_err()), "{end}");
        }
        assert!(Parts([255; 8].as_slice()).any(|part| part.is_err()));
    }
}
