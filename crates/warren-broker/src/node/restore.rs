//! Restores a backup into the empty data directory of the first node of a new cluster.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use warren_proto::catalogue::NodeRecord;
use warren_raft::{RestoreError, RestoreSession};
use warren_rpc::ClusterId;
use warren_store::{Store, StoreOptions};
use warren_types::{NodeId, ShardId};

use super::error::StartError;
use super::identity;
use crate::random::random;

/// The node's placeholder name until it starts and reports its own.
const PLACEHOLDER_NAME: &str = "restored";
/// Maximum size of a part in a shard's backup file. Nodes send parts of at most 1 MiB.
const PART_MAX_BYTES: u32 = 16 << 20;

/// Creates a store in `directory` from the shards' backup files and the encoded catalogue.
///
/// # Errors
/// Returns an error message if the directory already contains a node's data, or a file cannot be read or written.
pub fn restore(directory: &Path, shards: &[(ShardId, PathBuf)], catalogue: &[u8]) -> Result<(), String> {
    let (session, cluster) = begin(directory).map_err(|error| error.to_string())?;
    for (shard, path) in shards {
        let name = path.file_name().unwrap_or_default().display();
        let file = File::open(path).map_err(|error| format!("{name}: {error}"))?;
        session.shard(*shard, Parts(BufReader::new(file))).map_err(|error| format!("{name}: {error}"))?;
    }
    session.finish(catalogue, cluster).map_err(|error| error.to_string())?;
    // A node refuses to start from the directory until it has this marker.
    identity::mark_store_created(directory).map_err(|error| error.to_string())
}

/// Starts a restore into a data directory, and generates the new cluster's ID.
fn begin(directory: &Path) -> Result<(RestoreSession, ClusterId), StartError> {
    if identity::has_store(directory) || identity::store_directory(directory).exists() {
        let error = std::io::Error::other("it already contains a node's data; choose an empty directory");
        return Err(
            identity::IdentityError::Directory { directory: directory.display().to_string(), error }.into()
        );
    }
    let (node, _) = identity::load_or_generate(directory)?;
    let cluster = ClusterId(u64::from_be_bytes(random().map_err(StartError::Random)?).max(1));
    let place = identity::store_directory(directory);
    let store = Store::open(&place, StoreOptions::default());
    let store = store.map_err(|error| StartError::Store { directory: place.display().to_string(), error })?;
    Ok((RestoreSession::new(store, record(node)), cluster))
}

fn record(id: NodeId) -> NodeRecord {
    NodeRecord { id, name: PLACEHOLDER_NAME.to_owned(), address: String::new(), zone: None }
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
