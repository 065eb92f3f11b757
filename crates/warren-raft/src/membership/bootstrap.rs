//! Forms a new cluster, and lets fresh nodes (nodes without data) join an existing one.
//!
//! A fresh node contacts all seeds. Once the expected number of fresh nodes reach each other and all report
//! the same set, those with the lowest ids become the founding members, and the others join later. The node
//! with the lowest id is the coordinator. It draws up a plan, which consists of a random cluster id and the
//! founders, and asks each founder to promise that it will join this cluster and no other. A node writes its
//! promise to disk before it responds, and is then no longer fresh. With promises from all founders (or from
//! a majority, if one stays down), the coordinator initializes the metadata group. No other node may do so. A
//! promise is binding until the coordinator abandons its plan.
//!
//! The promises always cover more than half of the addresses at which a founder may be (the seeds and the
//! coordinator's own). Any two such sets share a node, which has promised only once, so a second cluster
//! cannot form. A node with data never forms a cluster. A node without a cluster takes no part in Raft,
//! because a node that has lost its log must not vote.
//!
//! That argument covers only the seeds, and a cluster may have grown beyond them. Its members keep dialing
//! the address of a member that has lost its data. A fresh node therefore waits for their handshakes before
//! it helps to form a cluster, and a node that was contacted by a member joins that cluster and never forms a
//! new one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use warren_proto::catalogue::{Command, Form, NodeRecord, UserRecord};
use warren_rpc::{CallError, ClusterId, Hello, HelloError, RpcError};
use warren_store::StoreError;
use warren_types::{GroupId, NodeId, UnixMillis};

use crate::blocking;
use crate::context::Shared;
use crate::group::Group;
use crate::kind;
use crate::membership::bootstrap_promise::{BLOB, Promise, put_record, record};
use crate::metadata::client;
use crate::replication::wire::{Malformed, Reader};
use crate::types::Member;

/// Interval between handshakes with the seeds.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for a request to a peer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the coordinator waits for an absent founder, and how long a founder waits before it asks whether
/// the coordinator has abandoned its plan.
const ABSENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which a coordinator without a majority abandons its plan.
const ABANDON_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between log lines while the node waits.
const LOG_INTERVAL: Duration = Duration::from_secs(15);
/// The response of a coordinator that has abandoned its plan.
const ABANDONED: u8 = 1;

async fn save(shared: &Shared, promise: Option<&Promise>) -> Result<(), StoreError> {
    let bytes = promise.map(Promise::encode).unwrap_or_default();
    let store = shared.store.clone();
    let saved = blocking(move || store.put_blob(BLOB, &bytes)).await;
    saved.unwrap_or(Err(StoreError::ShutDown))
}

/// Updates the identity that this node sends in handshakes.
pub(crate) fn update_identity(shared: &Shared, promise: Option<&Promise>, fresh: bool) {
    let formed = shared.catalogue.read().cluster().map(|cluster| ClusterId(cluster.id));
    let cluster = formed.or(promise.map(|promise| promise.cluster));
    shared.has_cluster.store(cluster.is_some(), Ordering::Release);
    shared.peers.update_hello(|hello| {
        hello.cluster = cluster;
        hello.fresh = fresh;
        hello.sees = if fresh { vec![shared.options.node] } else { Vec::new() };
    });
    for member in promise.iter().flat_map(|promise| &promise.members) {
        shared.peers.set(member.id, &member.address);
    }
}

pub(crate) fn own_record(shared: &Shared) -> NodeRecord {
    let options = &shared.options;
    NodeRecord {
        id: options.node,
        name: options.name.clone(),
        address: options.advertise.clone(),
        zone: options.zone.clone(),
    }
}

fn random() -> Result<u64, getrandom::Error> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes).max(1))
}

/// Forms or joins a cluster. Returns once the metadata group has members.
pub(crate) async fn run(shared: Arc<Shared>, metadata: Arc<Group>) {
    let mut promised: Option<Instant> = None;
    let started = Instant::now();
    let mut last_logged = started;
    while !metadata.is_initialized().await {
        let promise = shared.promise.lock().await.clone();
        let step = match promise {
            Some(promise) if !promise.members.is_empty() => {
                let since = *promised.get_or_insert_with(Instant::now);
                if promise.coordinator == shared.options.node {
                    collect_promises(&shared, &metadata, &promise, since).await
                } else if since.elapsed() >= ABSENT_TIMEOUT {
                    check_plan(&shared, &promise).await
                } else {
                    Ok(())
                }
            }
            Some(_) => Ok(()),
            None => {
                promised = None;
                discover(&shared, started).await
            }
        };
        if let Err(error) = step {
            shared.fail(&format!("failed to form a cluster: {error}"));
            return;
        }
        if last_logged.elapsed() >= LOG_INTERVAL {
            last_logged = Instant::now();
            let sees = shared.peers.own_hello().sees.len();
            tracing::info!(
                fresh_nodes = sees,
                needed = shared.seeds().founders(&shared.options.advertise),
                "waiting for the other nodes of the cluster"
            );
        }
        tokio::select! {
            () = tokio::time::sleep(DISCOVERY_INTERVAL) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Performs a handshake with each seed, and then joins their cluster or, if possible, proposes a new one.
async fn discover(shared: &Arc<Shared>, started: Instant) -> Result<(), StoreError> {
    let (me, options) = (shared.options.node, &shared.options);
    let has_seeds = !options.discovers_seeds || shared.discovered_seeds.lock().is_some();
    let seeds = shared.seeds();
    let mut hellos: BTreeMap<NodeId, Hello> = BTreeMap::new();
    let mut seed_errors = Vec::new();
    let greetings = seeds.addresses.iter().map(|seed| shared.peers.hello(seed));
    for greeting in futures_util::future::join_all(greetings).await {
        match greeting {
            Ok(hello) => {
                hellos.insert(hello.node, hello);
            }
            Err(HelloError::ConnectionRefused { .. } | HelloError::Unreachable { .. }) => {}
            Err(
                error @ (HelloError::Protocol { .. }
                | HelloError::OlderRelease(_)
                | HelloError::Unauthenticated { .. }
                | HelloError::OtherCluster { .. }
                | HelloError::Refused { .. }
                | HelloError::OtherNode { .. }),
            ) => seed_errors.push(error.to_string()),
        }
    }
    let text = seed_errors.join("; ");
    if !text.is_empty() {
        let mut last_logged = shared.last_join_error.lock();
        if *last_logged != text {
            tracing::warn!("failed to contact a seed: {text}");
            *last_logged = text;
        }
    }
    hellos.remove(&me);
    if let Some(member) = hellos.values().find(|hello| is_member(hello)) {
        return join(shared, member).await;
    }
    let fresh: Vec<&Hello> = hellos.values().filter(|hello| hello.fresh).collect();
    let mut sees: Vec<NodeId> = fresh.iter().map(|hello| hello.node).chain([me]).collect();
    sees.sort_unstable();
    let complete = seeds.can_form_cluster(&options.advertise, sees.len());
    let callers = if options.bootstrap_wait.is_zero() { Vec::new() } else { shared.peers.callers() };
    if !has_seeds || started.elapsed() < options.bootstrap_wait || !callers.is_empty() {
        // While this node reports only itself, no other node can reach agreement and form a cluster with it.
        shared.peers.update_hello(|hello| hello.sees = vec![me]);
        // Wait for the seeds first, because they may show that this node is meant for another cluster.
        return if complete { join_callers(shared, &callers).await } else { Ok(()) };
    }
    let agreed = fresh.iter().all(|hello| hello.sees == sees);
    shared.peers.update_hello(|hello| hello.sees.clone_from(&sees));
    if !(complete && agreed && sees.first() == Some(&me)) {
        return Ok(());
    }
    let records = fresh.iter().map(|hello| NodeRecord {
        id: hello.node,
        name: hello.name.clone(),
        address: hello.address.clone(),
        zone: hello.zone.clone(),
    });
    let mut members: Vec<NodeRecord> = records.chain([own_record(shared)]).collect();
    members.sort_unstable_by_key(|member| member.id);
    members.truncate(seeds.founders(&options.advertise));
    let Ok(cluster) = random() else { return Ok(()) };
    promise(shared, Promise { cluster: ClusterId(cluster), coordinator: me, members }).await.map(|_| ())
}

fn is_member(hello: &Hello) -> bool {
    hello.cluster.is_some() && !hello.fresh
}

/// Joins the cluster whose members have sent a handshake to this node.
async fn join_callers(shared: &Arc<Shared>, callers: &[String]) -> Result<(), StoreError> {
    let greetings = futures_util::future::join_all(callers.iter().map(|to| shared.peers.hello(to))).await;
    match greetings.iter().flatten().find(|hello| is_member(hello)) {
        Some(member) => join(shared, member).await,
        None => Ok(()),
    }
}

/// Records the promise, unless this node has already made a conflicting one. Returns whether `wanted` is now
/// in effect.
async fn promise(shared: &Shared, wanted: Promise) -> Result<bool, StoreError> {
    let mut held = shared.promise.lock().await;
    match &*held {
        Some(given) if *given == wanted => return Ok(true),
        // A coordinator may replace its own plan, because no other node could have carried out the old one.
        Some(given) if given.coordinator != wanted.coordinator => return Ok(false),
        Some(_) | None => {}
    }
    save(shared, Some(&wanted)).await?;
    update_identity(shared, Some(&wanted), false);
    *held = Some(wanted);
    Ok(true)
}

/// Collects the founders' promises, and initializes the cluster once there are enough.
async fn collect_promises(
    shared: &Arc<Shared>,
    metadata: &Group,
    plan: &Promise,
    since: Instant,
) -> Result<(), StoreError> {
    let me = shared.options.node;
    let others = plan.members.iter().filter(|member| member.id != me);
    let requests = others.map(|member| {
        shared.peers.call(member.id, GroupId::METADATA, kind::PROMISE, plan.encode(), REQUEST_TIMEOUT)
    });
    let given =
        1 + futures_util::future::join_all(requests).await.iter().filter(|response| response.is_ok()).count();
    let all = plan.members.len();
    let is_majority = given * 2 > all.max(shared.seeds().candidates(&shared.options.advertise));
    if given == all || (since.elapsed() >= ABSENT_TIMEOUT && is_majority) {
        let members: BTreeMap<u64, Member> = plan
            .members
            .iter()
            .map(|member| (member.id.0, Member { address: member.address.clone() }))
            .collect();
        tracing::info!(cluster = %plan.cluster, members = members.len(), "forming a cluster");
        if let Err(error) = metadata.raft.initialize(members).await {
            tracing::debug!(%error, "failed to initialize the metadata group");
        }
    } else if since.elapsed() >= ABANDON_TIMEOUT {
        tracing::warn!(given, all, "peers did not agree to form a cluster; retrying");
        withdraw_promise(shared, plan).await?;
    }
    Ok(())
}

/// Withdraws a promise whose plan was abandoned, which makes this node fresh again.
async fn withdraw_promise(shared: &Shared, given: &Promise) -> Result<(), StoreError> {
    let mut held = shared.promise.lock().await;
    if held.as_ref() == Some(given) {
        save(shared, None).await?;
        *held = None;
        update_identity(shared, None, true);
    }
    Ok(())
}

/// Asks the coordinator whether it has abandoned its plan, and withdraws this node's promise if so. Only the
/// coordinator knows this, because other nodes treat any node that has made a promise as a cluster member.
async fn check_plan(shared: &Shared, given: &Promise) -> Result<(), StoreError> {
    let request = Bytes::copy_from_slice(&given.cluster.0.to_le_bytes());
    let response = shared
        .peers
        .call(given.coordinator, GroupId::METADATA, kind::CHECK_PLAN, request, REQUEST_TIMEOUT)
        .await;
    if response.as_deref().is_ok_and(|response| response == [ABANDONED]) {
        tracing::info!(
            cluster = %given.cluster,
            "the planned cluster was abandoned; restarting bootstrap"
        );
        withdraw_promise(shared, given).await?;
    }
    Ok(())
}

/// Handles the request sent by [`check_plan`]. An abandoned plan has been deleted from disk and is never
/// resumed.
pub(crate) async fn handle_check_plan(shared: &Shared, payload: Bytes) -> Result<Bytes, CallError> {
    let cluster = read_cluster(payload).map_err(|error| CallError::NotUnderstood(error.to_string()))?;
    let holds = shared.promise.lock().await.as_ref().is_some_and(|promise| promise.cluster == cluster);
    Ok(Bytes::copy_from_slice(if holds { &[0] } else { &[ABANDONED] }))
}

fn read_cluster(payload: Bytes) -> Result<ClusterId, Malformed> {
    let mut reader = Reader::new(payload, "cluster id");
    let cluster = ClusterId(reader.u64()?);
    reader.end()?;
    Ok(cluster)
}

/// Handles the request sent by [`collect_promises`].
pub(crate) async fn handle_promise(
    shared: &Shared,
    from: NodeId,
    payload: Bytes,
) -> Result<Bytes, CallError> {
    let wanted = Promise::decode(payload).map_err(|error| CallError::NotUnderstood(error.to_string()))?;
    if wanted.coordinator != from || !wanted.has(shared.options.node) || !wanted.has(from) {
        return Err(CallError::Refused("the promise does not involve this node".to_owned()));
    }
    let metadata = shared.groups.get(GroupId::METADATA).ok_or(CallError::Stopping)?;
    let known = shared.promise.lock().await.as_ref() == Some(&wanted);
    if !known && metadata.is_initialized().await {
        return Err(CallError::Refused("this node already belongs to a cluster".to_owned()));
    }
    match promise(shared, wanted).await {
        Ok(true) => Ok(Bytes::new()),
        Ok(false) => Err(CallError::Refused("this node has promised to form another cluster".to_owned())),
        Err(error) => Err(CallError::Refused(error.to_string())),
    }
}

/// Creates the catalogue of a new cluster. Called on the leader of the metadata group.
pub(crate) async fn form(shared: &Shared) {
    let Some(promise) = shared.promise.lock().await.clone().filter(|promise| !promise.members.is_empty())
    else {
        return;
    };
    let options = &shared.options;
    let mut salt = [0; 4];
    if getrandom::fill(&mut salt).is_err() {
        return;
    }
    let command = Command::Form(Form {
        cluster_id: promise.cluster.0,
        name: options.cluster_name.clone(),
        nodes: promise.members,
        shards: options.shards,
        replication: options.replication,
        default_vhost: options.default_vhost.clone(),
        default_user: UserRecord {
            name: options.default_user.name.clone(),
            password_hash: match options.default_user.password.as_str() {
                // An empty hash matches no password.
                "" => String::new(),
                password => warren_catalogue::hash_password(salt, password.as_bytes()),
            },
            tags: options.default_user_tags.clone(),
            old_password: None,
        },
        default_permissions: options.default_permissions.clone(),
        is_held: options.forms_held,
        time: UnixMillis(options.incarnation),
    });
    match client::propose(shared, &command, Duration::from_secs(5)).await {
        Ok(Ok(_)) => tracing::info!(cluster = %promise.cluster, "cluster formed"),
        // Another leader has formed the cluster already.
        Ok(Err(error)) => tracing::debug!(%error, "the cluster is already formed"),
        Err(error) => tracing::warn!(%error, "failed to form the cluster; retrying"),
    }
}

/// Asks an existing cluster to admit this node.
async fn join(shared: &Arc<Shared>, member: &Hello) -> Result<(), StoreError> {
    let Some(cluster) = member.cluster else { return Ok(()) };
    shared.peers.set(member.node, &member.address);
    let request = join_request(&own_record(shared), DryRun(false));
    let response =
        shared.peers.call(member.node, GroupId::METADATA, kind::JOIN, request, REQUEST_TIMEOUT * 3).await;
    match response {
        Ok(_) => {
            tracing::info!(%cluster, "joining a cluster");
            let joined = Promise { cluster, coordinator: member.node, members: Vec::new() };
            promise(shared, joined).await.map(|_| ())
        }
        // The connection is still being opened, which is normal for the first attempt.
        Err(RpcError::NotConnected(_)) => Ok(()),
        Err(error) => {
            let text = error.to_string().replace(&member.node.to_string(), &member.name);
            let mut last_logged = shared.last_join_error.lock();
            if *last_logged != text {
                tracing::warn!(%cluster, error = %text, "failed to join the cluster; retrying");
                *last_logged = text;
            }
            Ok(())
        }
    }
}

/// Whether a join request is a dry run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DryRun(pub(crate) bool);

/// Encodes the join request of a fresh node, which `peer_service` handles.
pub(crate) fn join_request(node: &NodeRecord, dry_run: DryRun) -> Bytes {
    let mut request = vec![u8::from(dry_run.0)];
    put_record(node, &mut request);
    request.into()
}

pub(crate) fn decode_join_request(payload: Bytes) -> Result<(DryRun, NodeRecord), Malformed> {
    let mut reader = Reader::new(payload, "request to join");
    let dry_run = match reader.u8()? {
        0 => DryRun(false),
        1 => DryRun(true),
        _ => return Err(Malformed("kind of a request to join")),
    };
    let node = record(&mut reader)?;
    reader.end()?;
    Ok((dry_run, node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_request_round_trips_and_truncation_is_rejected() {
        let node = NodeRecord { id: NodeId(7), name: "n7".into(), address: "h7:1".into(), zone: None };
        for dry_run in [DryRun(false), DryRun(true)] {
            let bytes = join_request(&node, dry_run);
            assert_eq!(decode_join_request(bytes.clone()), Ok((dry_run, node.clone())));
            for end in 0..bytes.len() {
                assert!(decode_join_request(bytes.slice(..end)).is_err(), "prefix of {end}");
            }
        }
    }

    #[test]
    fn a_promise_round_trips_and_truncation_is_rejected() {
        let member = |id, zone: Option<&str>| NodeRecord {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("h{id}:1"),
            zone: zone.map(str::to_owned),
        };
        let promise = Promise {
            cluster: ClusterId(77),
            coordinator: NodeId(1),
            members: vec![member(1, None), member(2, Some("west"))],
        };
        let bytes = promise.encode();
        assert_eq!(Promise::decode(bytes.clone()), Ok(promise));
        for end in 0..bytes.len() {
            assert!(Promise::decode(bytes.slice(..end)).is_err(), "prefix of {end}");
        }
    }
}
