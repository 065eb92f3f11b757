//! Rebuilds a corrupt store. The node quarantines the store and rejoins under a new node ID, and the other
//! nodes then rebuild its replicas. This happens only if every Raft group has a majority without the node, and
//! the cluster agrees to readmit it. Otherwise corrupt data is better than none, and an operator must decide.
//!
//! The old store is deleted once the cluster has removed the old node, because the other nodes then hold all
//! of its data, or as soon as the rebuild needs its space. The new store links its intact files. Each step is one rename, so the next start can resume after a crash.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use warren_config::BrokerConfig;
use warren_proto::catalogue::{NodeRecord, ShardRecovery};
use warren_raft::blocking;
use warren_rpc::tls::Security;
use warren_rpc::{ClusterId, Hello, Peers};
use warren_store::{Store, StoreError};
use warren_types::{Condition, NodeId};

use super::identity::{self, store_directory};
use super::private_files::SALVAGE_DIR;
use super::scrub;
use crate::context::Broker;

/// The name of the file that holds the ID of the cluster that the data belongs to.
const CLUSTER_ID_FILE: &str = "cluster-id";
/// The marker file that a running node writes when it detects corruption. It contains the error message.
const CORRUPTION_MARKER: &str = "damaged";
/// The name of the directory to which a corrupt store is moved.
pub(super) const QUARANTINE_DIR: &str = "store.damaged";
/// The name of the file in the old store that holds the node's former ID.
const FORMER_NODE_ID_FILE: &str = "former-node-id";
/// The data directory's files that describe the previous node.
pub(crate) const STATE_FILES: [&str; 2] = [CLUSTER_ID_FILE, CORRUPTION_MARKER];
/// Timeout for the other nodes' response.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a corrupt node checks whether it can be rebuilt.
const REBUILD_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before the next attempt if a node restarted for its rebuild and was then refused.
const REBUILD_BACKOFF: Duration = Duration::from_secs(300);
/// The part of a fatal error that identifies a restart for a postponed rebuild.
const REBUILD_REQUEST: &str = "the other nodes can now rebuild it";

/// Whether a node's fatal error only asks for the restart that rebuilds its corrupt store.
#[must_use]
pub fn is_rebuild_request(reason: &str) -> bool {
    reason.contains(REBUILD_REQUEST)
}

/// Scrubs the store until it is known to be corrupt, and then restarts the node as soon as the other nodes can rebuild it.
pub(crate) async fn rebuild_when_corrupt(broker: Arc<Broker>, store: Store) {
    let directory = &broker.config().data_dir;
    let has_other_copies = rebuild_blocker(broker.config()).is_none();
    if !store.failed().is_corrupt() {
        let error = scrub::find_corruption(&store).await;
        error!(%error, "the scrub found corruption");
        // The node keeps voting until the others can spare it.
        store.failed().tolerate_corruption();
        store.failed().mark_corrupt();
        if has_other_copies {
            let directory = directory.clone();
            drop(blocking(move || record_corruption(&directory, &error.to_string())).await);
        }
    }
    if !has_other_copies {
        return;
    }
    if recorded_corruption(directory).is_some_and(|reason| is_rebuild_request(&reason)) {
        tokio::time::sleep(REBUILD_BACKOFF).await;
    }
    while !broker.raft().can_be_rebuilt().await {
        warren_raft::pause(REBUILD_CHECK_INTERVAL).await;
    }
    let error = StoreError::CorruptFiles { what: "read all data", reason: REBUILD_REQUEST.to_owned() };
    broker.raft().fail(&error.to_string());
}

/// If `reason`, the reason why the node is exiting, indicates corruption, records it for the next start and
/// returns true. Recording is best effort, since the disk itself may have failed.
pub(crate) fn record_corruption(directory: &Path, reason: &str) -> bool {
    let is_corruption = warren_store::reports_corruption(reason);
    if is_corruption && let Err(error) = identity::write_atomically(directory, CORRUPTION_MARKER, reason) {
        warn!(%error, "failed to record the corruption for the next start");
    }
    is_corruption
}

/// Returns the corruption error that an earlier run recorded, if any.
#[must_use]
pub(crate) fn recorded_corruption(directory: &Path) -> Option<String> {
    std::fs::read_to_string(directory.join(CORRUPTION_MARKER)).ok()
}

/// Returns the reason why the other nodes can never rebuild this node, or `None` if a rebuild may be
/// possible.
#[must_use]
pub(crate) fn rebuild_blocker(config: &BrokerConfig) -> Option<&'static str> {
    if config.seeds.iter().all(|seed| *seed == config.cluster_advertise) {
        return Some("it has no seeds to rebuild from");
    }
    (config.replication_factor < 2).then_some("no other node has a copy of its messages")
}

/// Sets the store aside and generates a new node ID, if the cluster would readmit this node.
///
/// # Errors
/// Returns the reason why the node cannot be rebuilt. Nothing is changed in that case.
pub(crate) async fn start_rebuild(
    config: &BrokerConfig,
    former: NodeId,
    incarnation: u64,
    security: Security,
) -> Result<NodeId, String> {
    let cluster = cluster(&config.data_dir).ok_or("the id of its cluster is unknown")?;
    if let Some(reason) = rebuild_blocker(config) {
        return Err(reason.to_owned());
    }
    info!(%cluster, "asking the other nodes whether they can rebuild this one");
    let node = identity::generate().map_err(|error| error.to_string())?;
    let (name, address, zone) =
        (config.node_name.clone(), config.cluster_advertise.clone(), config.zone.clone());
    let hello = Hello {
        node,
        incarnation,
        cluster: None,
        address: address.clone(),
        name: name.clone(),
        fresh: true,
        sees: Vec::new(),
        zone: zone.clone(),
    };
    let peers = Peers::secured(hello, security);
    let newcomer = NodeRecord { id: node, name, address, zone };
    warren_raft::check_rejoin(&peers, &config.seeds, &newcomer, cluster, REJOIN_TIMEOUT).await?;
    let directory = config.data_dir.clone();
    let moved = blocking(move || quarantine_store(&directory, former, node)).await;
    moved
        .map_err(|error| error.to_string())?
        .map_err(|error| format!("failed to set the store aside: {error}"))?;
    warn!(
        node = config.node_name,
        former_id = %format_args!("{:016x}", former.0),
        id = %format_args!("{:016x}", node.0),
        kept = %config.data_dir.join(QUARANTINE_DIR).display(),
        "set the corrupt store aside; rejoining as a new node, which the other nodes will rebuild"
    );
    Ok(node)
}

/// Moves the store to the quarantine directory. The steps are ordered so that a crash at any point is safe.
fn quarantine_store(directory: &Path, former: NodeId, node: NodeId) -> std::io::Result<()> {
    let (store, quarantine_path) = (store_directory(directory), directory.join(QUARANTINE_DIR));
    if quarantine_path.exists() {
        // The current store was still being rebuilt. Keep the store that was set aside earlier, which is
        // older but more complete.
        if store.exists() {
            std::fs::remove_dir_all(&store)?;
        }
    } else if store.exists() {
        identity::write_atomically(&store, FORMER_NODE_ID_FILE, &format!("{:016x}", former.0))?;
        std::fs::rename(&store, &quarantine_path)?;
    }
    // From here on the node has no store, and refuses to start with an empty one under its old id.
    identity::sync(directory)?;
    identity::replace(directory, node)?;
    identity::unmark_store(directory)?;
    match std::fs::remove_file(directory.join(CORRUPTION_MARKER)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => identity::sync(directory),
    }
}

/// Records the cluster's id in the data directory, and deletes the old store once it is no longer needed.
pub(crate) async fn follow(broker: Arc<Broker>, running: CancellationToken) {
    let directory = broker.config().data_dir.clone();
    let former = former(&directory);
    let (mut recorded_corruption, mut cleared) = (false, former.is_none());
    let mut revisions = broker.catalogue().revision();
    while !(recorded_corruption && cleared) {
        let (known, is_gone, is_member) = {
            let catalogue = broker.catalogue().read();
            let here = |id: NodeId| catalogue.nodes().any(|node| node.id == id);
            let is_gone = here(broker.node()) && former.is_some_and(|former| !here(former));
            (catalogue.cluster().map(|cluster| ClusterId(cluster.id)), is_gone, here(broker.node()))
        };
        if let Some(known) = known.filter(|_| !recorded_corruption) {
            recorded_corruption = true;
            let directory = directory.clone();
            let written = blocking(move || match cluster(&directory) {
                Some(there) if there == known => Ok(()),
                Some(_) | None => {
                    identity::write_atomically(&directory, CLUSTER_ID_FILE, &format!("{known}"))
                }
            });
            if let Ok(Err(error)) = written.await {
                warn!(
                    %error,
                    "failed to save the cluster id; a corrupt store will not be rebuilt automatically"
                );
            }
        }
        // The cluster has admitted this node only because every group has a majority without its former data.
        let needs_space = is_member && broker.alarms.own().has(Condition::LowDisk);
        if (is_gone || needs_space) && !cleared {
            cleared = true;
            let (quarantine_path, store) = (directory.join(QUARANTINE_DIR), broker.raft().store().clone());
            let recoveries: Vec<ShardRecovery> = {
                let catalogue = broker.catalogue().read();
                catalogue.shards().filter_map(|record| catalogue.shard_recovery(record.shard)).collect()
            };
            let salvage = directory.join(SALVAGE_DIR);
            let delete = move || {
                if is_gone {
                    store.release_donor();
                }
                discard_quarantine(&quarantine_path, &salvage, former.unwrap_or(NodeId(0)), &recoveries)
            };
            match blocking(delete).await {
                Ok(Ok(Some(kept))) => warn!(
                    directory = %kept.display(),
                    "kept the corrupt store, because it may have a replica from before a shard's recovery"
                ),
                Ok(Ok(None)) if is_gone => info!("node rebuilt; deleted the corrupt store"),
                Ok(Ok(None)) => warn!("deleted the corrupt store, because the rebuild needs its disk space"),
                Ok(Err(error)) => warn!(%error, "failed to delete the corrupt store"),
                Err(_) => {}
            }
            continue;
        }
        tokio::select! {
            () = running.cancelled() => return,
            changed = revisions.changed() => if changed.is_err() { return },
            () = warren_raft::pause(REBUILD_CHECK_INTERVAL), if !cleared => {}
        }
    }
}

/// Deletes the old store, unless it may have a replica from before a shard's recovery, whose messages the other nodes
/// may lack. It then becomes the store of a new directory in `salvage`, which is returned.
fn discard_quarantine(
    quarantine: &Path,
    salvage: &Path,
    former: NodeId,
    recoveries: &[ShardRecovery],
) -> std::io::Result<Option<PathBuf>> {
    let is_preserved = |recovery: &ShardRecovery| {
        let name = format!("shard-{}-generation-{}", recovery.shard, recovery.generation.0.saturating_sub(1));
        (recovery.node == former && recovery.is_finished) || salvage.join(name).exists()
    };
    if recoveries.iter().all(is_preserved) {
        return std::fs::remove_dir_all(quarantine).map(|()| None);
    }
    let kept = salvage.join(format!("node-{:016x}", former.0));
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&kept)?;
    identity::sync(salvage)?;
    std::fs::rename(quarantine, store_directory(&kept))?;
    identity::sync(&kept)?;
    Ok(Some(kept))
}

/// Returns the path to which a corrupt store is moved.
pub(crate) fn quarantine_path(directory: &Path) -> PathBuf {
    directory.join(QUARANTINE_DIR)
}

pub(super) fn cluster(directory: &Path) -> Option<ClusterId> {
    number(&directory.join(CLUSTER_ID_FILE)).map(ClusterId)
}

fn former(directory: &Path) -> Option<NodeId> {
    number(&directory.join(QUARANTINE_DIR).join(FORMER_NODE_ID_FILE)).map(NodeId)
}

pub(super) fn number(path: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    u64::from_str_radix(text.trim(), 16).ok().filter(|number| *number != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create_node(directory: &Path) -> NodeId {
        let (node, _) = identity::load_or_generate(directory).unwrap();
        std::fs::create_dir(store_directory(directory)).unwrap();
        std::fs::write(store_directory(directory).join("CURRENT"), "old").unwrap();
        identity::mark_store_created(directory).unwrap();
        node
    }

    #[test]
    fn a_store_is_set_aside_intact_with_its_node_id() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let node = create_node(directory);
        quarantine_store(directory, node, NodeId(77)).unwrap();
        assert_eq!(identity::load_or_generate(directory).unwrap(), (NodeId(77), false));
        assert!(!store_directory(directory).exists() && !identity::has_store(directory));
        assert_eq!(std::fs::read_to_string(directory.join(QUARANTINE_DIR).join("CURRENT")).unwrap(), "old");
        assert_eq!(former(directory), Some(node));
    }

    #[test]
    fn a_partly_rebuilt_store_is_deleted_and_the_original_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let node = create_node(directory);
        quarantine_store(directory, node, NodeId(77)).unwrap();
        std::fs::create_dir(store_directory(directory)).unwrap();
        std::fs::write(store_directory(directory).join("CURRENT"), "half").unwrap();
        quarantine_store(directory, NodeId(77), NodeId(78)).unwrap();
        assert!(!store_directory(directory).exists());
        assert_eq!(std::fs::read_to_string(directory.join(QUARANTINE_DIR).join("CURRENT")).unwrap(), "old");
        assert_eq!(former(directory), Some(node));
    }

    #[test]
    fn an_old_store_is_kept_if_it_may_have_a_replica_from_before_a_recovery() {
        for (chosen, is_salvaged, is_kept) in [(2, false, true), (2, true, false), (1, false, false)] {
            let directory = tempfile::tempdir().unwrap();
            let (quarantine, salvage) =
                (quarantine_path(directory.path()), directory.path().join(SALVAGE_DIR));
            std::fs::create_dir_all(quarantine.join("log")).unwrap();
            if is_salvaged {
                std::fs::create_dir_all(salvage.join("shard-3-generation-0")).unwrap();
            }
            let (shard, generation) = (warren_types::ShardId(3), warren_types::Generation(1));
            let recovery = ShardRecovery { shard, generation, node: NodeId(chosen), is_finished: true };
            let kept = discard_quarantine(&quarantine, &salvage, NodeId(1), &[recovery]).unwrap();
            assert_eq!(kept.is_some_and(|kept| store_directory(&kept).join("log").exists()), is_kept);
            assert!(!quarantine.exists());
        }
    }

    #[test]
    fn only_corruption_is_recorded() {
        let directory = tempfile::tempdir().unwrap();
        assert!(!record_corruption(directory.path(), "the store has failed: no space"));
        assert_eq!(recorded_corruption(directory.path()), None);
        let damage = warren_store::StoreError::CorruptFiles { what: "read", reason: "checksum".into() };
        assert!(record_corruption(directory.path(), &format!("group 3: {damage}")));
        assert!(recorded_corruption(directory.path()).unwrap().contains("checksum"));
        quarantine_store(directory.path(), NodeId(1), NodeId(2)).unwrap();
        assert_eq!(recorded_corruption(directory.path()), None);
    }

    #[test]
    fn only_a_node_with_seeds_and_replicas_elsewhere_can_be_rebuilt() {
        let alone = BrokerConfig::default();
        assert!(rebuild_blocker(&alone).is_some());
        let own = vec![alone.cluster_advertise.clone()];
        assert!(rebuild_blocker(&BrokerConfig { seeds: own, ..alone.clone() }).is_some());
        let one_of_two = BrokerConfig { seeds: vec!["other:25672".to_owned()], ..alone };
        assert_eq!(rebuild_blocker(&one_of_two), None);
        assert!(rebuild_blocker(&BrokerConfig { replication_factor: 1, ..one_of_two }).is_some());
    }

    #[tokio::test]
    async fn single_node_keeps_its_corrupt_store() {
        let directory = tempfile::tempdir().unwrap();
        let node = create_node(directory.path());
        identity::write_atomically(directory.path(), CLUSTER_ID_FILE, "00000000000000ff").unwrap();
        let config = BrokerConfig { data_dir: directory.path().to_owned(), ..BrokerConfig::default() };
        let refused = start_rebuild(&config, node, 1, Security::plain()).await;
        assert!(refused.unwrap_err().contains("no seeds"));
        assert!(store_directory(directory.path()).join("CURRENT").exists());
    }
}
