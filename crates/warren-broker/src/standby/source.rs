//! Serves the standby's requests. Any node of the primary does, by asking the leaders.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::time::Instant;
use warren_proto::standby::change::Kind as Change;
use warren_proto::standby::node_request::Kind;
use warren_proto::standby::{
    Cursor, Cut, Encoding, Fetch, Fetched, Notice, Pairing, PeerUpdate, Read, Reads, RemoteRequest, Report,
    Role, remote_request,
};
use warren_raft::blocking;
use warren_standby::{Phase, RESPONSE_BYTES, cut, items};
use warren_types::log_format::MINIMUM_LOG_FORMAT;
use warren_types::{GroupId, NodeId, ShardId};

use super::calls::{self, QUICK_TIMEOUT};
use super::state::StandbyNode;
use super::{contact, reverts, sampling};

const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a planned promotion waits for the primary to reach its standby.
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a planned promotion waits for the nodes to close their clients.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long one request waits for all shards to be sealed, and the interval between its checks.
const SEAL_TIMEOUT: Duration = Duration::from_secs(2);
const SEAL_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Minimum interval between notices of the standby's progress to all nodes.
const NOTICE_INTERVAL: Duration = Duration::from_millis(150);

/// Returns the encoded response to a request from the other cluster.
pub(super) async fn respond(standby: &Arc<StandbyNode>, request: Bytes) -> Result<Bytes, String> {
    let request = RemoteRequest::decode(request).map_err(|error| error.to_string())?;
    let encoded = match request.kind.ok_or("the other cluster runs an older release")? {
        remote_request::Kind::Fetch(fetch) => serve(standby, fetch).await?.encode_to_vec(),
        remote_request::Kind::Digests(id) => calls::collect_digests(standby, id).await?.encode_to_vec(),
        remote_request::Kind::Announce(peer) => {
            contact::act_on(standby, &peer).await?;
            standby.broker.announcement().encode_to_vec()
        }
    };
    Ok(encoded.into())
}

async fn serve(standby: &Arc<StandbyNode>, mut fetch: Fetch) -> Result<Fetched, String> {
    check_primary(standby, &fetch)?;
    let enabled = standby.broker.catalogue().read().enabled_log_format();
    if fetch.is_held && fetch.log_format < enabled {
        return Ok(Fetched { needed_log_format: enabled, ..Fetched::default() });
    }
    admit(standby, &fetch).await?;
    send_notice(standby, &fetch);
    let refusal = check_callback(standby, &fetch).await.err().unwrap_or_default();
    let is_yielding = refusal.is_empty() && follow_attempt(standby, &fetch).await?;
    restart_recovered(standby, &mut fetch);
    let reverted = match fetch.checks_history {
        true => reverts::find_reverted(standby, &fetch).await?,
        false => fetch.reverted.clone(),
    };
    let response = |cursors| Fetched {
        cursors,
        attempt: standby.broker.pairing().attempt,
        addresses: standby.broker.as_peer().addresses,
        refusal,
        ..Fetched::default()
    };
    let Fetch { mut cursors, mut target, .. } = fetch;
    if !reverted.is_empty() {
        return Ok(Fetched { reverted, ..response(cursors) });
    }
    let generations = generations(standby);
    let added = generations.into_iter().skip(cursors.len());
    cursors.extend(added.map(|generation| Cursor { generation, ..Cursor::default() }));
    if target.is_none() && cursors.iter().all(|cursor| cursor.is_complete) {
        let cut = match is_yielding {
            true => sample_sealed(standby, fetch.epoch, fetch.attempt).await?,
            false => sampling::sample(standby, fetch.digests).await?.0,
        };
        // This node's catalogue may have lacked a shard, or gained one since the cursors were extended.
        target = (cut.indexes.len() == cursors.len()).then_some(cut);
    }
    let budget_bytes =
        if fetch.budget_bytes == 0 { RESPONSE_BYTES } else { fetch.budget_bytes.min(RESPONSE_BYTES) };
    let responses = read(standby, cut::plan(&cursors, target.as_ref()), budget_bytes).await?;
    let (items, is_complete) = cut::merge(&mut cursors, &mut target, responses);
    let items = blocking(move || items::compress(items)).await.map_err(|error| error.to_string())?;
    let marks = standby.broker.raft().standby().disk_marks();
    Ok(Fetched { target, is_complete, items, marks, ..response(cursors) })
}

/// Returns the generation of each group.
fn generations(standby: &StandbyNode) -> Vec<u64> {
    let catalogue = standby.broker.catalogue().read();
    (0..=catalogue.shard_count()).map(|group| catalogue.shard_generation(ShardId(group)).0).collect()
}

/// Makes the standby copy the shards that were recovered. Their logs have gone backwards on purpose.
fn restart_recovered(standby: &StandbyNode, fetch: &mut Fetch) {
    let recovered = cut::restart_recovered(&mut fetch.cursors, &generations(standby));
    fetch.reverted.retain(|group| !recovered.contains(group));
    fetch.target.take_if(|_| !recovered.is_empty());
}

/// Before this cluster yields, checks that it can connect to the standby, as it must to follow it afterwards.
async fn check_callback(standby: &StandbyNode, fetch: &Fetch) -> Result<(), String> {
    let pairing = standby.broker.pairing();
    let would_yield =
        fetch.attempt > pairing.attempt && fetch.attempt % 2 == 1 && pairing.role() == Role::Primary;
    if !would_yield || contact::exchange(standby, &pairing, CALLBACK_TIMEOUT).await.is_some() {
        return Ok(());
    }
    Err(format!(
        "the primary cannot connect to the standby at {}, so it could not follow it; allow that traffic, or repeat \
         `warren standby start` with --standby-address",
        pairing.peer.unwrap_or_default().addresses.join(", ")
    ))
}

/// Checks that this cluster is the standby's primary.
fn check_primary(standby: &StandbyNode, fetch: &Fetch) -> Result<(), String> {
    let pairing = standby.broker.pairing();
    if !matches!(pairing.role(), Role::Primary | Role::Yielding) || pairing.epoch != fetch.epoch {
        let (role, epoch) = (pairing.role().as_str(), pairing.epoch);
        return Err(format!(
            "the other cluster is {role} in epoch {epoch}, not the primary of epoch {}",
            fetch.epoch
        ));
    }
    if !standby.broker.raft().has_majority() {
        return Err("the primary's node is not in contact with a majority of its cluster".to_owned());
    }
    Ok(())
}

/// Checks that the standby can read the definitions and the shards.
fn check_format(standby: &StandbyNode, fetch: &Fetch) -> Result<(), String> {
    let needed = standby.broker.catalogue().read().enabled_log_format().max(MINIMUM_LOG_FORMAT);
    if fetch.log_format < needed {
        return Err(format!(
            "the primary's definitions need log format {needed}; upgrade every node of the standby"
        ));
    }
    Ok(())
}

/// Records what the request shows about the standby, unless its format is too old.
async fn admit(standby: &StandbyNode, fetch: &Fetch) -> Result<(), String> {
    check_format(standby, fetch)?;
    let pairing = standby.broker.pairing();
    let has_cut = fetch.report.as_ref().is_some_and(|report| report.cut_ms != 0);
    let has_moved = |pairing: &Pairing| {
        pairing
            .peer
            .as_ref()
            .is_some_and(|peer| !peer.has_fixed_addresses && peer.addresses != fetch.addresses)
    };
    let is_upgraded = pairing.peer_log_format != fetch.log_format;
    if pairing.succession.is_some() || is_upgraded || (has_cut && !pairing.has_cut) || has_moved(&pairing) {
        let update = PeerUpdate { addresses: fetch.addresses.clone(), has_cut, log_format: fetch.log_format };
        standby
            .broker
            .change_pairing(fetch.epoch, Change::Update(update))
            .await
            .map_err(|error| error.text)?;
    }
    Ok(())
}

/// Passes the standby's progress to all nodes, because any of them may have to serve the log next.
fn send_notice(standby: &Arc<StandbyNode>, fetch: &Fetch) {
    let stage = fetch.report.as_ref().map_or(0, |report| report.stage);
    {
        let mut last = standby.state.last_notice.lock();
        if last.is_some_and(|(at, reported)| at.elapsed() < NOTICE_INTERVAL && reported == stage) {
            return;
        }
        *last = Some((Instant::now(), stage));
    }
    // The last shipped entry is retained too, for `find_reverted`.
    let needed_after = fetch.cursors.iter().map(|cursor| cursor.index.saturating_sub(1)).collect();
    let report = fetch.report.clone().map(|report| Report { is_connected: true, ..report });
    let (standby, notice) =
        (Arc::clone(standby), Kind::Notice(Notice { epoch: fetch.epoch, needed_after, report }));
    tokio::spawn(async move { calls::broadcast::<()>(&standby, &notice, QUICK_TIMEOUT).await });
}

/// Starts or aborts a planned promotion, as the standby has decided. Returns whether this cluster is now frozen for it.
async fn follow_attempt(standby: &StandbyNode, fetch: &Fetch) -> Result<bool, String> {
    let change =
        async |kind| standby.broker.change_pairing(fetch.epoch, kind).await.map_err(|error| error.text);
    if fetch.attempt > standby.broker.pairing().attempt {
        change(Change::SetAttempt(fetch.attempt)).await?;
    }
    let pairing = standby.broker.pairing();
    if pairing.role() != Role::Yielding || pairing.attempt != fetch.attempt {
        return Ok(false);
    }
    if !pairing.is_frozen {
        // The last publishes and acks of one node's clients need the queues on all nodes. A node that is too slow
        // cannot confirm anything once the shards are sealed.
        calls::broadcast::<()>(standby, &Kind::Drain(Phase::seal(fetch.epoch, fetch.attempt)), DRAIN_TIMEOUT)
            .await;
        change(Change::Freeze(fetch.attempt)).await?;
    }
    Ok(true)
}

/// Samples the final cut of a planned promotion.
async fn sample_sealed(standby: &StandbyNode, epoch: u64, attempt: u64) -> Result<Cut, String> {
    let deadline = Instant::now() + SEAL_TIMEOUT;
    loop {
        let error = match sampling::sample(standby, 0).await {
            Ok((cut, seal)) if seal == Phase::seal(epoch, attempt) => {
                return Ok(Cut { sealed: attempt, ..cut });
            }
            Ok(_) => "the primary has not stopped all of its shards".to_owned(),
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            return Err(error);
        }
        tokio::time::sleep(SEAL_POLL_INTERVAL).await;
    }
}

/// Sends each read to its group's leader, or to the node that holds its snapshot.
async fn read(standby: &StandbyNode, reads: Vec<Read>, budget_bytes: u64) -> Result<Vec<Reads>, String> {
    let mut by_node: BTreeMap<NodeId, Vec<Read>> = BTreeMap::new();
    for read in reads {
        let holder =
            read.cursor.as_ref().and_then(|cursor| cursor.transfer).map(|transfer| NodeId(transfer.node));
        let node = holder
            .filter(|node| standby.broker.is_reachable(*node))
            .or_else(|| standby.broker.leader_of(GroupId(read.group)));
        by_node
            .entry(node.ok_or_else(|| format!("group {} has no leader", read.group))?)
            .or_default()
            .push(read);
    }
    let budget_bytes = budget_bytes / by_node.len().max(1) as u64;
    let requests = by_node.into_iter().map(|(node, reads)| {
        calls::call(standby, node, Kind::Read(Reads { reads, budget_bytes, items: Vec::new() }), READ_TIMEOUT)
    });
    join_all(requests).await.into_iter().collect()
}
