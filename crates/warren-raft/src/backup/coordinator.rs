//! Takes a consistent copy of all shards and the catalogue while the cluster is running.
//!
//! The coordinating node makes every leader pause its writes, starts a snapshot of each shard on its leader,
//! and lets the leaders resume, which takes a few milliseconds. If a client received a confirm and then acked
//! another message, a backup that contains the ack therefore contains the confirmed message. The catalogue is
//! read afterwards, so a queue that is newer than the snapshots is restored empty.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::future::join_all;
use tokio::time::Instant;
use warren_rpc::CallError;
use warren_types::{GroupId, NodeId, ShardId};

use crate::apply::Machine;
use crate::backup::shard_copies::{Copy, Held};
use crate::backup::write_barrier;
use crate::blocking;
use crate::context::Shared;
use crate::group::{Group, LEASE};
use crate::kind;
use crate::metadata::client;
use crate::replication::wire::{Malformed, Reader};

/// Timeout for a backup request to another node.
const ASK: Duration = Duration::from_secs(30);
/// Timeout for the leaders to pause. It must be shorter than the longest pause.
const PAUSE: Duration = Duration::from_secs(1);
/// Idle time after which a snapshot is released, because it keeps deleted messages on disk.
const FORGOTTEN: Duration = Duration::from_secs(120);
/// Number of retries when a leader changes while the backup starts.
const TRIES: u32 = 10;
const AGAIN: Duration = Duration::from_millis(500);

const HOLD: u8 = 0;
const GO_ON: u8 = 1;
const BEGIN: u8 = 2;
const NEXT: u8 = 3;
const END: u8 = 4;

/// Why a backup cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// A shard has no leader, or its leader kept changing.
    #[error("shard {0} has no leader that could be copied: {1}")]
    NoLeader(ShardId, String),
    /// The backup is not in progress.
    #[error("this backup is over, or another one has begun")]
    Over,
    /// A node failed or did not respond.
    #[error("{0}")]
    Node(String),
}

/// A backup in progress.
#[derive(Clone, Debug)]
pub struct Backup {
    /// The backup's id.
    pub id: u64,
    /// The encoded catalogue.
    pub catalogue: Bytes,
    /// The node that holds each shard's snapshot.
    pub shards: BTreeMap<ShardId, NodeId>,
}

fn encode(what: u8, backup: u64, number: u32) -> Bytes {
    let mut question = BytesMut::with_capacity(13);
    question.put_u8(what);
    question.put_u64_le(backup);
    question.put_u32_le(number);
    question.freeze()
}

/// Handles a request from the node that coordinates a backup.
pub(crate) async fn answer(
    shared: &Arc<Shared>,
    group: Option<&Arc<Group>>,
    payload: Bytes,
) -> Result<Bytes, CallError> {
    let read = || -> Result<(u8, u64, u32), Malformed> {
        let mut reader = Reader::new(payload, "question about a backup");
        let question = (reader.u8()?, reader.u64()?, reader.u32()?);
        reader.end().map(|()| question)
    };
    let (what, backup, number) = read().map_err(|error| CallError::NotUnderstood(error.to_string()))?;
    let refused = |reason: String| CallError::Refused(reason);
    match (what, group) {
        (HOLD, _) => shared.pause.begin(),
        (GO_ON, _) => shared.pause.end(),
        (BEGIN, Some(group)) => begin(shared, group, backup).await.map_err(refused)?,
        (NEXT, Some(group)) => return next(shared, group, backup, number).await.map_err(refused),
        (END, _) => {
            let mut held = shared.copies.lock();
            if held.backup == backup {
                *held = Held::default();
            }
        }
        _ => return Err(CallError::NotUnderstood(format!("no question {what} about a backup"))),
    }
    Ok(Bytes::new())
}

async fn begin(shared: &Arc<Shared>, group: &Arc<Group>, backup: u64) -> Result<(), String> {
    let (Machine::Shard(machine), Some(shard)) = (&group.machine, group.id.shard()) else {
        return Err("this group has no messages".to_owned());
    };
    if !group.leads() || group.unanswered() > LEASE {
        return Err("this node does not lead it".to_owned());
    }
    if !group.leads_with_applied_log() {
        return Err("its new leader has not applied the log yet".to_owned());
    }
    let replica = machine.replica().clone();
    let reader = blocking(move || replica.snapshot()).await.map_err(|error| error.to_string())?;
    let reader = Some(Box::new(reader.map_err(|error| error.to_string())?));
    let is_first = {
        let mut held = shared.copies.lock();
        let is_first = held.backup != backup;
        if is_first {
            *held = Held { backup, shards: BTreeMap::new() };
        }
        held.shards.insert(shard, Copy { reader, last: (0, Bytes::new()), used: Instant::now() });
        is_first
    };
    if is_first {
        tokio::spawn(forget(Arc::clone(shared), backup));
    }
    Ok(())
}

/// Releases the snapshots of a backup once they have been idle for too long.
async fn forget(shared: Arc<Shared>, backup: u64) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(FORGOTTEN / 4) => {}
            () = shared.stop.cancelled() => {}
        }
        let mut held = shared.copies.lock();
        if held.backup != backup {
            return;
        }
        let is_used = held.shards.values().any(|copy| copy.used.elapsed() < FORGOTTEN);
        if !is_used || shared.stop.is_cancelled() {
            *held = Held::default();
            return;
        }
    }
}

/// Returns the chunk with this number, counted from 1, or no bytes at the end. The previous chunk can be
/// requested again.
async fn next(shared: &Arc<Shared>, group: &Group, backup: u64, number: u32) -> Result<Bytes, String> {
    let over = || BackupError::Over.to_string();
    let shard = group.id.shard().ok_or_else(over)?;
    let mut reader = {
        let mut held = shared.copies.lock();
        let held = if held.backup == backup { held.shards.get_mut(&shard) } else { None };
        let copy = held.ok_or_else(over)?;
        copy.used = Instant::now();
        if copy.last.0 == number && number > 0 {
            return Ok(copy.last.1.clone());
        }
        if number != copy.last.0 + 1 {
            return Err("a part was left out".to_owned());
        }
        copy.reader.take().ok_or("the part before is still being read")?
    };
    let read = blocking(move || (reader.next().transpose(), reader)).await;
    let (chunk, reader) = read.map_err(|error| error.to_string())?;
    let chunk = chunk.map_err(|error| error.to_string())?.unwrap_or_default();
    let mut held = shared.copies.lock();
    if held.backup == backup
        && let Some(copy) = held.shards.get_mut(&shard)
    {
        copy.reader = Some(reader);
        copy.last = (number, chunk.clone());
    }
    Ok(chunk)
}

/// Sends a request to a node, which may be this one.
async fn ask(shared: &Arc<Shared>, node: NodeId, group: GroupId, question: Bytes) -> Result<Bytes, String> {
    if node == shared.options.node {
        let group = shared.groups.get(group);
        return answer(shared, group.as_ref(), question).await.map_err(|error| error.to_string());
    }
    let answer = shared.peers.call(node, group, kind::BACKUP, question, ASK).await;
    answer.map_err(|error| error.to_string())
}

/// Starts a backup, as the module documentation describes.
///
/// # Errors
/// [`BackupError`] if a shard has no leader, or its leader does not support backups.
pub(crate) async fn start(shared: &Arc<Shared>) -> Result<Backup, BackupError> {
    let mut drawn = [0; 8];
    getrandom::fill(&mut drawn).map_err(|error| BackupError::Node(error.to_string()))?;
    let mut tries = 0;
    let (id, shards) = loop {
        let id = u64::from_le_bytes(drawn).wrapping_add(tries.into()).max(1);
        match copy_all(shared, id).await {
            Ok(shards) => break (id, shards),
            Err(error) if tries >= TRIES => return Err(error),
            Err(error) => {
                tracing::debug!(%error, "restarting the backup");
                tries += 1;
                tokio::time::sleep(AGAIN).await;
            }
        }
    };
    let linear = client::linearize(shared, ASK).await;
    linear.map_err(|error| BackupError::Node(error.to_string()))?;
    let catalogue = shared.catalogue.read().encode().into();
    Ok(Backup { id, catalogue, shards })
}

async fn copy_all(shared: &Arc<Shared>, id: u64) -> Result<BTreeMap<ShardId, NodeId>, BackupError> {
    let shards: Vec<ShardId> = shared.catalogue.read().shards().map(|shard| shard.shard).collect();
    let mut leaders = BTreeMap::new();
    for shard in shards {
        let leader = shared.leader_of(GroupId::from(shard));
        leaders
            .insert(shard, leader.ok_or_else(|| BackupError::NoLeader(shard, "none is known".to_owned()))?);
    }
    let mut nodes: Vec<NodeId> = leaders.values().copied().collect();
    nodes.sort_unstable();
    nodes.dedup();
    let all = |what: u8| {
        join_all(nodes.iter().map(move |node| ask(shared, *node, GroupId::METADATA, encode(what, id, 0))))
    };
    let began = Instant::now();
    let held = tokio::time::timeout(PAUSE, all(HOLD)).await;
    let held = match held {
        Ok(answers) => answers.into_iter().collect::<Result<Vec<_>, _>>().map(|_| ()),
        Err(_) => Err("a node did not answer in time".to_owned()),
    };
    let copied = match held {
        Ok(()) => {
            let begun = leaders.iter().map(|(shard, leader)| async move {
                let asked = ask(shared, *leader, GroupId::from(*shard), encode(BEGIN, id, 0)).await;
                asked.map_err(|reason| BackupError::NoLeader(*shard, reason))
            });
            join_all(begun).await.into_iter().collect::<Result<Vec<_>, _>>().map(|_| ())
        }
        Err(reason) => Err(BackupError::Node(reason)),
    };
    let paused = began.elapsed();
    all(GO_ON).await;
    copied?;
    if paused >= write_barrier::LONGEST {
        return Err(BackupError::Node(
            "the copies took longer to begin than the leaders may wait".to_owned(),
        ));
    }
    tracing::info!(paused_ms = paused.as_millis(), shards = leaders.len(), "backup started");
    Ok(leaders)
}

/// Returns one chunk of a shard's snapshot, counted from 1, or no bytes at the end.
///
/// # Errors
/// [`BackupError`], after which the backup is unusable.
pub(crate) async fn part(
    shared: &Arc<Shared>,
    backup: &Backup,
    shard: ShardId,
    number: u32,
) -> Result<Bytes, BackupError> {
    let node = *backup.shards.get(&shard).ok_or(BackupError::Over)?;
    ask(shared, node, GroupId::from(shard), encode(NEXT, backup.id, number)).await.map_err(BackupError::Node)
}

/// Ends a backup, so that the nodes release their snapshots.
pub(crate) async fn end(shared: &Arc<Shared>, backup: &Backup) {
    let mut nodes: Vec<NodeId> = backup.shards.values().copied().collect();
    nodes.sort_unstable();
    nodes.dedup();
    let asked = nodes.iter().map(|node| ask(shared, *node, GroupId::METADATA, encode(END, backup.id, 0)));
    for error in join_all(asked).await.into_iter().filter_map(Result::err) {
        tracing::debug!(error, "failed to release a node's backup snapshots; they will expire");
    }
}
