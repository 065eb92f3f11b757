//! Handles the requests that concern a standby, from this node or another one of its cluster.

use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use warren_proto::standby::node_request::Kind;
use warren_proto::standby::{
    Digest, Digests, Encoding, Notice, Order, OrderResult, Outcome, Probe, Probed, Role, Sample, Sampled,
    Samples, Write, Written, order,
};
use warren_raft::blocking;
use warren_types::{GroupId, LogIndex, ShardId};

use super::reads;
use super::state::{PendingDigests, StandbyNode, TimedReport};
use super::writer::{NOT_LEADER, stream_ends};

/// Returns the encoded response.
pub(super) async fn respond(standby: &StandbyNode, request: Kind) -> Result<Bytes, String> {
    let state = &standby.state;
    let encoded = match request {
        Kind::Sample(request) => sample(standby, request)?.encode_to_vec(),
        Kind::Read(request) => reads::respond(standby, request).await?.encode_to_vec(),
        Kind::Probe(request) => probe(standby, request).await?.encode_to_vec(),
        Kind::Digests(id) => digests(standby, id)?.encode_to_vec(),
        Kind::Write(request) => write(standby, request).await?.encode_to_vec(),
        Kind::Order(request) => pass_order(standby, request).await?.encode_to_vec(),
        Kind::Notice(Notice { epoch, needed_after, report }) => {
            standby.broker.raft().standby().set_shipped(epoch, needed_after);
            *state.report.lock() = report.map(|report| TimedReport::new(epoch, report));
            Vec::new()
        }
        // The broker owns both senders, so waiting cannot fail.
        Kind::Drain(seal) => {
            drop(state.drained.subscribe().wait_for(|drained| *drained >= seal).await);
            Vec::new()
        }
        Kind::Serve(epoch) => {
            drop(state.serving.subscribe().wait_for(|serving| *serving >= Some(epoch)).await);
            Vec::new()
        }
    };
    Ok(encoded.into())
}

/// Computes a group's digest. Blocks the calling thread.
type DigestJob = Box<dyn FnOnce() -> Result<Digest, String> + Send>;

fn sample(standby: &StandbyNode, request: Sample) -> Result<Samples, String> {
    // The seals are read first, so that an index is never from before its seal.
    let seals = standby.state.seals.lock().clone();
    let (mut groups, mut jobs) = (Vec::new(), Vec::new());
    for (group, mut index) in standby.broker.raft().standby().led_groups() {
        if request.is_metadata != (group == GroupId::METADATA) {
            continue;
        }
        if request.digests != 0 {
            let (frozen_at, job) = freeze(standby, group)?;
            index = frozen_at;
            jobs.push(job);
        }
        let seal = group.shard().and_then(|shard| seals.get(&shard)).copied().unwrap_or(0);
        groups.push(Sampled { group: group.0, index: index.0, seal });
    }
    if request.digests != 0 {
        let mut digests = standby.state.digests.lock();
        if digests.0 != request.digests {
            *digests = (request.digests, Vec::new());
        }
        digests.1.push(start_digests(jobs));
    }
    Ok(Samples { groups, shards: standby.broker.catalogue().read().shard_count() })
}

fn freeze(standby: &StandbyNode, group: GroupId) -> Result<(LogIndex, DigestJob), String> {
    let Some(shard) = group.shard() else {
        let (index, catalogue) = standby.broker.raft().standby().freeze_catalogue().ok_or(NOT_LEADER)?;
        return Ok((
            index,
            Box::new(move || Ok(Digest { hash: catalogue.hash_definitions(), ..Digest::default() })),
        ));
    };
    let export = standby
        .broker
        .raft()
        .replica(shard)
        .ok_or(NOT_LEADER)?
        .export()
        .map_err(|error| error.to_string())?;
    let index = export.applied();
    let digest = move |(hash, messages)| Digest { group: group.0, hash, messages };
    Ok((index, Box::new(move || export.digest().map(digest).map_err(|error| error.to_string()))))
}

/// Runs the jobs one at a time, and stops if a later verification replaces this one.
fn start_digests(jobs: Vec<DigestJob>) -> PendingDigests {
    let (result, pending) = watch::channel(None);
    tokio::spawn(async move {
        let mut digests = Vec::new();
        for job in jobs.into_iter().take_while(|_| !result.is_closed()) {
            match blocking(job).await.unwrap_or_else(|error| Err(error.to_string())) {
                Ok(digest) => digests.push(digest),
                Err(error) => return drop(result.send(Some(Err(error)))),
            }
        }
        drop(result.send(Some(Ok(Digests { is_done: true, digests }))));
    });
    pending
}

/// A node that has no part in the verification is done.
fn digests(standby: &StandbyNode, id: u64) -> Result<Digests, String> {
    let held = standby.state.digests.lock();
    let mut digests = Vec::new();
    for pending in held.1.iter().filter(|_| held.0 == id) {
        let Some(result) = pending.borrow().clone() else { return Ok(Digests::default()) };
        digests.extend(result?.digests);
    }
    Ok(Digests { is_done: true, digests })
}

/// Only a leader with a valid lease is sure to have every committed entry, and to have been checked by its peers.
async fn probe(standby: &StandbyNode, request: Probe) -> Result<Probed, String> {
    let (logs, group) = (standby.broker.raft().standby(), GroupId(request.group));
    // Any node can check its own mark, once it follows a leader. Its peers would then have noticed a revert.
    let is_checked = || standby.broker.raft().groups_status().iter().any(|status| status.missing.is_some());
    if logs.led_groups().iter().all(|(led, _)| *led != group) && (request.index > 0 || !is_checked()) {
        return Err(format!("group {group} has no leader"));
    }
    let log = logs.probe(group, LogIndex(request.index)).await?;
    Ok(Probed { has_lost_mark: logs.has_lost_mark(&request.marks), ..log })
}

async fn write(standby: &StandbyNode, request: Write) -> Result<Written, String> {
    let writer = standby
        .state
        .writers
        .lock()
        .get(&ShardId(request.shard))
        .and_then(|(epoch, writer)| Some((*epoch, writer.upgrade()?)));
    let (epoch, writer) = writer.filter(|(epoch, _)| *epoch == request.epoch).ok_or(NOT_LEADER)?;
    let close = request.close();
    let index = writer.write(epoch, request.items, close).await?;
    let streams = (close != Outcome::Undecided).then(|| stream_ends(&writer.replica().opening_state()));
    Ok(Written { index: index.0, streams })
}

async fn pass_order(standby: &StandbyNode, request: Order) -> Result<OrderResult, String> {
    const NO_COORDINATOR: &str = "the standby is electing the leader of its first shard";
    // A primary has no coordinator. Its nodes use this request to learn from each other that their role is confirmed.
    if request.kind() == order::Kind::Status && standby.broker.role() == Role::Primary {
        let is_confirmed = standby.broker.is_role_confirmed();
        return is_confirmed.then(OrderResult::default).ok_or_else(|| "the role is not confirmed".to_owned());
    }
    let orders =
        standby.state.orders.lock().clone().filter(|orders| !orders.is_closed()).ok_or(NO_COORDINATOR)?;
    if request.kind() == order::Kind::Status {
        let report = standby.state.report.lock().as_ref().map(TimedReport::current);
        return Ok(OrderResult { report, ..OrderResult::default() });
    }
    let (sender, result) = oneshot::channel();
    orders.send((request.kind(), sender)).await.map_err(|_| NO_COORDINATOR)?;
    result.await.map_err(|_| NO_COORDINATOR.to_owned())
}
