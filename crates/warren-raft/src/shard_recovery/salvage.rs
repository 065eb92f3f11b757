//! Moves a replica of an earlier generation out of the store, into a data directory that `warren restore` can read.
//!
//! The directory gets its final name only when it is complete, and the replica is deleted only after that.

use std::error::Error;
use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use warren_catalogue::Catalogue;
use warren_proto::catalogue::{NodeRecord, ShardRecovery};
use warren_proto::standby::Role;
use warren_rpc::ClusterId;
use warren_store::{Replica, Store, StoreOptions, simulation};
use warren_types::{Generation, GroupId, NodeId};

use super::fence::is_current;
use super::stopped::{StoredLog, text};
use crate::backup::restore::{RestoreError, RestoreSession};
use crate::blocking::blocking;
use crate::context::Shared;
use crate::membership::replica_removal;

/// The name of the store in a data directory.
const STORE: &str = "store";
/// The free space that the copy must leave, so that the node's other replicas keep working.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// Copies a stopped replica, and deletes it from the store.
pub(super) async fn set_aside(
    shared: &Shared,
    stored: &StoredLog,
    recovery: ShardRecovery,
) -> Result<(), String> {
    let shard = recovery.shard;
    let name = format!("shard-{shard}-generation-{}", Generation::of(stored.term()?).0);
    let directory = shared.options.salvage_directory.join(name);
    // A second store would start a thread, which the simulator cannot schedule.
    if !simulation::is_on() && !directory.try_exists().map_err(text)? {
        let (replica, is_halted) = stored.apply_all(shared).await?;
        if is_halted {
            // A copy would lack the rest of the log, which a later release may be able to apply.
            shared.soundness.state.send_if_modified(|state| state.halted.insert(GroupId::from(shard)));
            tracing::error!(%shard, "keeping a replica from before the shard's recovery: it has a record that it cannot apply");
            return Ok(());
        }
        let (catalogue, store, target) =
            (shared.catalogue.read().freeze(), shared.store.clone(), directory.clone());
        let copy = move || {
            let catalogue = Catalogue::decode(&catalogue.encode_without_key())?;
            let outcome = write(&store, &replica, catalogue, &target);
            // A partial copy would only take disk space until the next attempt.
            outcome.inspect_err(|_| drop(fs::remove_dir_all(target.with_extension("partial"))))
        };
        blocking(copy).await.map_err(text)?.map_err(text)?;
    }
    // Another recovery may have chosen this replica meanwhile.
    if !is_current(shared, recovery).await? {
        return Ok(());
    }
    replica_removal::erase(shared, shard).await?;
    tracing::warn!(%shard, directory = %directory.display(), "set aside a replica from before the shard's recovery");
    Ok(())
}

/// Writes a data directory that has the definitions and this shard. Blocks.
fn write(
    store: &Store,
    replica: &Replica,
    catalogue: Catalogue,
    directory: &Path,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let partial = directory.with_extension("partial");
    if partial.try_exists()? {
        fs::remove_dir_all(&partial)?;
    }
    let state = replica.opening_state();
    let queues = state.queues.iter().map(|queue| queue.live_bytes);
    let streams = state.streams.iter().map(|stream| stream.tail.bytes.saturating_sub(stream.head.bytes));
    let needed = queues.chain(streams).fold(FREE_BYTES_MIN, u64::saturating_add);
    if store.free_bytes()? < needed {
        return Err(format!("the copy needs {} MiB of free disk space", needed >> 20).into());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(&partial)?;
    // The ids are random, so that no cluster takes this directory for one of its nodes.
    let random = || getrandom::u64().map(|number| number.max(1)).map_err(text);
    let node =
        NodeRecord { id: NodeId(random()?), name: "salvage".to_owned(), address: String::new(), zone: None };
    let cluster = ClusterId(random()?);
    // A standby's catalogue can only be converted by the restore, which promotes it.
    let is_standby = catalogue.role() == Role::Standby;
    let catalogue = if is_standby { catalogue } else { catalogue.into_single_node(&node, cluster.0)? };
    let session = RestoreSession::new(Store::open(&partial.join(STORE), StoreOptions::default())?, node);
    // The estimate omits histories and properties.
    let chunks = replica.snapshot()?.map(|chunk| match store.free_bytes()? {
        ..FREE_BYTES_MIN => Err(RestoreError::Source("the disk is nearly full".to_owned())),
        _ => Ok(chunk?),
    });
    session.shard(replica.shard(), chunks)?;
    session.finish(&catalogue, cluster)?;
    File::open(&partial)?.sync_all()?;
    fs::rename(&partial, directory)?;
    for parent in directory.ancestors().skip(1).take(2).filter(|path| !path.as_os_str().is_empty()) {
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}
