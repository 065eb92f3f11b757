//! Forms a new cluster, and lets fresh nodes join an existing one.
//!
//! A fresh node greets all seeds. When as many fresh nodes as expected, or more, reach each other and all
//! report the same set, the first of them form the cluster, and the others join it. The one with the lowest
//! number asks the first members for a promise: to belong to the cluster with this random number, these
//! members and no other. A promise is on disk before it is given, and a node that has given one is not fresh
//! any more. With the promises of all members (or, if one stays away, of a majority) the asker initialises
//! the metadata group. No other node can: once the asker has given up its plan, the nodes that promised are
//! fresh again, and until then a promise stands.
//!
//! The nodes whose promises the asker has are always more than half of all places where a first member may be
//! (the seeds and its own). Two such groups have a node in common, which has promised itself to one cluster:
//! so there is never a second. A node with data never forms a cluster, and a node that belongs to none takes
//! no part in Raft: one that has lost its log must not vote.
//!
//! That argument covers only the seeds, and a cluster may have grown beyond them. Its members keep dialing the
//! address of a member that has lost its data. So a fresh node waits for their greetings before it takes part in
//! forming a cluster, and a node that was greeted by a member only ever joins.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use warren_proto::catalogue::{Command, Form, NodeRecord, UserRecord};
use warren_rpc::{CallError, ClusterId, Hello, HelloError};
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

/// Time between two greetings of the seeds.
const GREET: Duration = Duration::from_millis(200);
/// How long a question to a peer may take.
const ASK: Duration = Duration::from_secs(2);
/// How long the asker waits for an absent member; and how long a node that has promised waits before it asks
/// about the plan.
const ABSENT: Duration = Duration::from_secs(10);
/// How long an asker without a majority keeps its plan.
const ABANDON: Duration = Duration::from_secs(30);
/// Time between two log lines of a waiting node.
const REMIND: Duration = Duration::from_secs(15);
/// The answer of an asker that has given up its plan.
const GIVEN_UP: u8 = 1;

async fn save(shared: &Shared, promise: Option<&Promise>) -> Result<(), StoreError> {
    let bytes = promise.map(Promise::encode).unwrap_or_default();
    let store = shared.store.clone();
    let saved = blocking(move || store.put_blob(BLOB, &bytes)).await;
    saved.unwrap_or(Err(StoreError::ShutDown))
}

/// Updates this node's description of itself for the others.
pub(crate) fn introduce(shared: &Shared, promise: Option<&Promise>, fresh: bool) {
    let formed = shared.catalogue.read().cluster().map(|cluster| ClusterId(cluster.id));
    let cluster = formed.or(promise.map(|promise| promise.cluster));
    shared.belongs.store(cluster.is_some(), Ordering::Release);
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
    let mut drawn = [0; 8];
    getrandom::fill(&mut drawn)?;
    Ok(u64::from_le_bytes(drawn).max(1))
}

/// Forms or joins a cluster; ends when the metadata group has members.
pub(crate) async fn run(shared: Arc<Shared>, metadata: Arc<Group>) {
    let mut promised: Option<Instant> = None;
    let started = Instant::now();
    let mut reminded = started;
    while !metadata.is_initialized().await {
        let promise = shared.promise.lock().await.clone();
        let step = match promise {
            Some(promise) if !promise.members.is_empty() => {
                let since = *promised.get_or_insert_with(Instant::now);
                if promise.asker == shared.options.node {
                    ask_all(&shared, &metadata, &promise, since).await
                } else if since.elapsed() >= ABSENT {
                    ask_back(&shared, &promise).await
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
            shared.fail(&format!("cannot form a cluster: {error}"));
            return;
        }
        if reminded.elapsed() >= REMIND {
            reminded = Instant::now();
            let sees = shared.peers.own_hello().sees.len();
            tracing::info!(
                fresh_nodes = sees,
                needed = shared.seeds().founders(&shared.options.advertise),
                "waiting for the other nodes of the cluster"
            );
        }
        tokio::select! {
            () = tokio::time::sleep(GREET) => {}
            () = shared.stop.cancelled() => return,
        }
    }
}

/// Greets the seeds, and joins their cluster or proposes a new one if that is possible yet.
async fn discover(shared: &Arc<Shared>, started: Instant) -> Result<(), StoreError> {
    let (me, options) = (shared.options.node, &shared.options);
    let has_seeds = !options.discovers_seeds || shared.discovered_seeds.lock().is_some();
    let seeds = shared.seeds();
    let mut hellos: BTreeMap<NodeId, Hello> = BTreeMap::new();
    let mut strangers = Vec::new();
    let greetings = seeds.addresses.iter().map(|seed| shared.peers.hello(seed));
    for greeting in futures_util::future::join_all(greetings).await {
        match greeting {
            Ok(hello) => {
                hellos.insert(hello.node, hello);
            }
            Err(HelloError::ConnectionRefused { .. } | HelloError::Unreachable { .. }) => {}
            Err(
                error @ (HelloError::Protocol { .. }
                | HelloError::Unproven { .. }
                | HelloError::OtherCluster { .. }
                | HelloError::Refused { .. }
                | HelloError::OtherNode { .. }),
            ) => strangers.push(error.to_string()),
        }
    }
    let text = strangers.join("; ");
    if !text.is_empty() {
        let mut said = shared.refusal.lock();
        if *said != text {
            tracing::warn!("cannot use a seed: {text}");
            *said = text;
        }
    }
    hellos.remove(&me);
    if let Some(member) = hellos.values().find(|hello| is_member(hello)) {
        return join(shared, member).await;
    }
    let fresh: Vec<&Hello> = hellos.values().filter(|hello| hello.fresh).collect();
    let mut sees: Vec<NodeId> = fresh.iter().map(|hello| hello.node).chain([me]).collect();
    sees.sort_unstable();
    let complete = seeds.are_enough(&options.advertise, sees.len());
    let callers = if options.bootstrap_wait.is_zero() { Vec::new() } else { shared.peers.callers() };
    if !has_seeds || started.elapsed() < options.bootstrap_wait || !callers.is_empty() {
        // No other node finds agreement, and forms a cluster with this one, while it reports only itself.
        shared.peers.update_hello(|hello| hello.sees = vec![me]);
        // The seeds come first: a node that still waits for them may be meant for another cluster.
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
    promise(shared, Promise { cluster: ClusterId(cluster), asker: me, members }).await.map(|_| ())
}

fn is_member(hello: &Hello) -> bool {
    hello.cluster.is_some() && !hello.fresh
}

/// Joins the cluster whose members have greeted this node.
async fn join_callers(shared: &Arc<Shared>, callers: &[String]) -> Result<(), StoreError> {
    let greetings = futures_util::future::join_all(callers.iter().map(|to| shared.peers.hello(to))).await;
    match greetings.iter().flatten().find(|hello| is_member(hello)) {
        Some(member) => join(shared, member).await,
        None => Ok(()),
    }
}

/// Gives a promise, unless another one stands. True when it stands now.
async fn promise(shared: &Shared, wanted: Promise) -> Result<bool, StoreError> {
    let mut held = shared.promise.lock().await;
    match &*held {
        Some(given) if *given == wanted => return Ok(true),
        // The asker has given up its older plan, which no other node could carry out.
        Some(given) if given.asker != wanted.asker => return Ok(false),
        Some(_) | None => {}
    }
    save(shared, Some(&wanted)).await?;
    introduce(shared, Some(&wanted), false);
    *held = Some(wanted);
    Ok(true)
}

/// Asks the members for their promises, and initialises the cluster when enough have given them.
async fn ask_all(
    shared: &Arc<Shared>,
    metadata: &Group,
    plan: &Promise,
    since: Instant,
) -> Result<(), StoreError> {
    let me = shared.options.node;
    let others = plan.members.iter().filter(|member| member.id != me);
    let asked = others
        .map(|member| shared.peers.call(member.id, GroupId::METADATA, kind::PROMISE, plan.encode(), ASK));
    let given =
        1 + futures_util::future::join_all(asked).await.iter().filter(|answer| answer.is_ok()).count();
    let all = plan.members.len();
    let are_most = given * 2 > all.max(shared.seeds().candidates(&shared.options.advertise));
    if given == all || (since.elapsed() >= ABSENT && are_most) {
        let members: BTreeMap<u64, Member> = plan
            .members
            .iter()
            .map(|member| (member.id.0, Member { address: member.address.clone() }))
            .collect();
        tracing::info!(cluster = %plan.cluster, members = members.len(), "forming a cluster");
        if let Err(error) = metadata.raft.initialize(members).await {
            tracing::debug!(%error, "not initialised");
        }
    } else if since.elapsed() >= ABANDON {
        tracing::warn!(given, all, "peers did not agree to form a cluster; retrying");
        take_back(shared, plan).await?;
    }
    Ok(())
}

/// Withdraws a promise whose plan was given up: this node is fresh again.
async fn take_back(shared: &Shared, given: &Promise) -> Result<(), StoreError> {
    let mut held = shared.promise.lock().await;
    if held.as_ref() == Some(given) {
        save(shared, None).await?;
        *held = None;
        introduce(shared, None, true);
    }
    Ok(())
}

/// Asks the node to which this one has promised itself whether its plan still stands. Only that node can tell
/// that it was given up, since all others take a node that has promised for a member of a cluster.
async fn ask_back(shared: &Shared, given: &Promise) -> Result<(), StoreError> {
    let question = Bytes::copy_from_slice(&given.cluster.0.to_le_bytes());
    let answer = shared.peers.call(given.asker, GroupId::METADATA, kind::PLANNED, question, ASK).await;
    if answer.as_deref().is_ok_and(|answer| answer == [GIVEN_UP]) {
        tracing::info!(
            cluster = %given.cluster,
            "the planned cluster was abandoned; restarting bootstrap"
        );
        take_back(shared, given).await?;
    }
    Ok(())
}

/// Answers [`ask_back`]. A plan that was given up is not on this node's disk any more, and never will be
/// again.
pub(crate) async fn answer_planned(shared: &Shared, payload: Bytes) -> Result<Bytes, CallError> {
    let cluster = read_cluster(payload).map_err(|error| CallError::NotUnderstood(error.to_string()))?;
    let stands = shared.promise.lock().await.as_ref().is_some_and(|promise| promise.cluster == cluster);
    Ok(Bytes::copy_from_slice(if stands { &[0] } else { &[GIVEN_UP] }))
}

fn read_cluster(payload: Bytes) -> Result<ClusterId, Malformed> {
    let mut reader = Reader::new(payload, "cluster's number");
    let cluster = ClusterId(reader.u64()?);
    reader.end()?;
    Ok(cluster)
}

/// Answers [`ask_all`].
pub(crate) async fn answer_promise(
    shared: &Shared,
    from: NodeId,
    payload: Bytes,
) -> Result<Bytes, CallError> {
    let wanted = Promise::decode(payload).map_err(|error| CallError::NotUnderstood(error.to_string()))?;
    if wanted.asker != from || !wanted.has(shared.options.node) || !wanted.has(from) {
        return Err(CallError::Refused("a promise for others".to_owned()));
    }
    let metadata = shared.groups.get(GroupId::METADATA).ok_or(CallError::Stopping)?;
    let known = shared.promise.lock().await.as_ref() == Some(&wanted);
    if !known && metadata.is_initialized().await {
        return Err(CallError::Refused("belongs to a cluster".to_owned()));
    }
    match promise(shared, wanted).await {
        Ok(true) => Ok(Bytes::new()),
        Ok(false) => Err(CallError::Refused("promised to another cluster".to_owned())),
        Err(error) => Err(CallError::Refused(error.to_string())),
    }
}

/// Makes the catalogue of a cluster whose metadata group was just initialised. Any member that leads it does.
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
        },
        default_permissions: options.default_permissions.clone(),
        time: UnixMillis(options.incarnation),
    });
    match client::propose(shared, &command, Duration::from_secs(5)).await {
        Ok(Ok(_)) => tracing::info!(cluster = %promise.cluster, "cluster formed"),
        // Another leader has formed the cluster already.
        Ok(Err(error)) => tracing::debug!(%error, "cluster not formed again"),
        Err(error) => tracing::warn!(%error, "cluster not formed yet"),
    }
}

/// Asks an existing cluster to admit this node.
async fn join(shared: &Arc<Shared>, member: &Hello) -> Result<(), StoreError> {
    let Some(cluster) = member.cluster else { return Ok(()) };
    shared.peers.set(member.node, &member.address);
    let question = request_to_join(&own_record(shared), JustAsking(false));
    let answer = shared.peers.call(member.node, GroupId::METADATA, kind::JOIN, question, ASK * 3).await;
    match answer {
        Ok(_) => {
            tracing::info!(%cluster, "joining a cluster");
            let joined = Promise { cluster, asker: member.node, members: Vec::new() };
            promise(shared, joined).await.map(|_| ())
        }
        Err(error) => {
            let text = error.to_string();
            let mut said = shared.refusal.lock();
            if *said != text {
                tracing::warn!(%cluster, %error, "failed to join the cluster; retrying");
                *said = text;
            }
            Ok(())
        }
    }
}

/// Whether a join request is a dry run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct JustAsking(pub(crate) bool);

/// The join request of a node without data. `peer_service` answers it.
pub(crate) fn request_to_join(node: &NodeRecord, just_asking: JustAsking) -> Bytes {
    let mut question = vec![u8::from(just_asking.0)];
    put_record(node, &mut question);
    question.into()
}

pub(crate) fn read_request_to_join(payload: Bytes) -> Result<(JustAsking, NodeRecord), Malformed> {
    let mut reader = Reader::new(payload, "request to join");
    let just_asking = match reader.u8()? {
        0 => JustAsking(false),
        1 => JustAsking(true),
        _ => return Err(Malformed("kind of a request to join")),
    };
    let node = record(&mut reader)?;
    reader.end()?;
    Ok((just_asking, node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_to_join_survives_its_bytes_and_no_prefix_of_them_is_one() {
        let node = NodeRecord { id: NodeId(7), name: "n7".into(), address: "h7:1".into(), zone: None };
        for just_asking in [JustAsking(false), JustAsking(true)] {
            let bytes = request_to_join(&node, just_asking);
            assert_eq!(read_request_to_join(bytes.clone()), Ok((just_asking, node.clone())));
            for end in 0..bytes.len() {
                assert!(read_request_to_join(bytes.slice(..end)).is_err(), "prefix of {end}");
            }
        }
    }

    #[test]
    fn a_promise_survives_its_bytes_and_no_prefix_of_them_is_one() {
        let member = |id, zone: Option<&str>| NodeRecord {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("h{id}:1"),
            zone: zone.map(str::to_owned),
        };
        let promise = Promise {
            cluster: ClusterId(77),
            asker: NodeId(1),
            members: vec![member(1, None), member(2, Some("west"))],
        };
        let bytes = promise.encode();
        assert_eq!(Promise::decode(bytes.clone()), Ok(promise));
        for end in 0..bytes.len() {
            assert!(Promise::decode(bytes.slice(..end)).is_err(), "prefix of {end}");
        }
    }
}
