//! Restores a cluster from the data directories of stopped nodes, which it only reads.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use warren_catalogue::{Catalogue, LOG_FORMAT};
use warren_raft::{CopyStatus, Survivor};
use warren_rpc::ClusterId;
use warren_types::{GroupId, NodeId, ShardId};

use super::choice::{self, Candidate};
use super::new_cluster::{Failure, NewCluster};
use super::report::{Origin, Report};
use crate::node::{identity, store_rebuild};

/// One store of a stopped node.
struct Source {
    /// The path to show to the operator.
    name: PathBuf,
    node: Option<NodeId>,
    cluster: Option<ClusterId>,
    survivor: Survivor,
}

impl Source {
    fn candidate(&self, status: CopyStatus) -> Candidate {
        Candidate { witness: self.node.filter(|_| !self.survivor.store().is_log_corrupt()), status }
    }
}

/// Creates a store in `directory` from the best copy of each group, and returns the lines of a report.
pub(super) fn restore(directory: &Path, sources: &[PathBuf], is_held: bool) -> Result<Vec<String>, Failure> {
    let sources = open_all(directory, sources)?;
    let corrupt_logs = sources.iter().filter(|source| source.survivor.store().is_log_corrupt());
    let (catalogue, origin) = best_catalogue(&sources)?;
    let mut report = Report::new(origin, corrupt_logs.map(|source| source.name.clone()).collect());
    let cluster = NewCluster::begin(directory, is_held)?;
    let mut shards: BTreeSet<ShardId> = catalogue.shards().map(|shard| shard.shard).collect();
    shards.extend(sources.iter().flat_map(|source| source.survivor.store().shards()));
    for shard in shards {
        report.shards.insert(shard, restore_shard(&cluster, &sources, shard)?);
    }
    let groups = report.shards.iter().map(|(shard, origin)| (GroupId::from(*shard), origin.as_ref()));
    let groups = groups.chain([(GroupId::METADATA, Some(&report.catalogue))]);
    let outdated =
        groups.filter(|(_, origin)| origin.is_none_or(Origin::is_outdated)).map(|(group, _)| group).collect();
    let highest = report.shards.keys().next_back().map_or(0, |shard| shard.0);
    Ok(report.lines(&cluster.finish(catalogue, highest, &outdated)?))
}

fn open_all(target: &Path, directories: &[PathBuf]) -> Result<Vec<Source>, Failure> {
    let target = std::path::absolute(target)?;
    let existing = target.ancestors().find_map(|path| path.canonicalize().ok()).unwrap_or_default();
    let (mut sources, mut seen) = (Vec::new(), BTreeSet::new());
    for directory in directories {
        let name = directory.display();
        let real = directory.canonicalize().map_err(|error| format!("{name}: {error}"))?;
        if existing.starts_with(&real) {
            return Err(format!("the new data directory must be outside {name}").into());
        }
        // Opening a store again would release its lock.
        if !seen.insert(real) {
            continue;
        }
        let node = store_rebuild::number(&directory.join(identity::FILE)).map(NodeId);
        // A rebuild that has not finished has left the former store beside the new one.
        let former = directory.join(store_rebuild::QUARANTINE_DIR);
        let stores =
            [(identity::store_directory(directory), directory.clone(), node), (former.clone(), former, None)];
        let known = sources.len();
        for (store, name, node) in stores {
            let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", name.display());
            if store.try_exists().map_err(|error| failed(&error))? {
                let survivor = Survivor::open(&store).map_err(|error| failed(&error))?;
                let cluster = survivor.cluster().or_else(|| store_rebuild::cluster(directory));
                sources.push(Source { name, node, cluster, survivor });
            }
        }
        if sources.len() == known {
            return Err(format!("{name} has no store").into());
        }
    }
    if seen.len() > 1 {
        check_one_cluster(&sources)?;
    }
    Ok(sources)
}

fn check_one_cluster(sources: &[Source]) -> Result<(), String> {
    if let Some(unknown) = sources.iter().find(|source| source.cluster.is_none()) {
        return Err(format!("{} does not record its cluster; leave it out", unknown.name.display()));
    }
    let mut pairs = sources.iter().zip(sources.iter().skip(1));
    match pairs.find(|(one, other)| one.cluster != other.cluster) {
        Some((one, other)) => {
            Err(format!("{} and {} belong to different clusters", one.name.display(), other.name.display()))
        }
        None => Ok(()),
    }
}

fn best_catalogue(sources: &[Source]) -> Result<(Catalogue, Origin), Failure> {
    let (mut candidates, mut newest) = (Vec::new(), None);
    for source in sources {
        let Some(copy) = source.survivor.catalogue() else { continue };
        if copy.catalogue.enabled_log_format() > LOG_FORMAT {
            return Err(format!("{} was written by a newer release", source.name.display()).into());
        }
        // A catalogue has no gaps, so the newest is the best.
        if candidates.iter().all(|other: &Candidate| other.status.last < copy.status.last) {
            newest = Some((source, copy.status.clone(), copy.catalogue));
        }
        candidates.push(source.candidate(copy.status));
    }
    let (source, status, catalogue) = newest.ok_or(
        "no directory has a readable catalogue; add another node's directory, use the release that wrote them, \
         or restore a backup",
    )?;
    let chosen = source.candidate(status);
    let is_complete = choice::is_complete(&chosen, &candidates);
    Ok((catalogue, Origin::new(source.name.clone(), chosen.status, is_complete)))
}

/// Returns `None` if no source has a copy of the shard.
fn restore_shard(
    cluster: &NewCluster,
    sources: &[Source],
    shard: ShardId,
) -> Result<Option<Origin>, Failure> {
    let (mut copies, mut candidates) = (Vec::new(), Vec::new());
    for source in sources {
        let Some((copy, status)) = source.survivor.shard(shard) else { continue };
        copies.push((source, copy));
        candidates.push(source.candidate(status));
    }
    let best = choice::best(&candidates, |index| {
        let lost = copies.get(index).map(|(_, copy)| copy.write_snapshot(&mut |_| Ok(())));
        lost.transpose().map(|lost| lost.unwrap_or_default().values().sum())
    })?;
    let Some(((source, copy), chosen)) = best.and_then(|index| copies.get(index).zip(candidates.get(index)))
    else {
        return Ok(None);
    };
    let origin =
        Origin::new(source.name.clone(), chosen.status.clone(), choice::is_complete(chosen, &candidates));
    Ok(Some(Origin {
        lost: cluster.session.salvaged_shard(shard, copy)?,
        last_write: copy.last_write(),
        ..origin
    }))
}
