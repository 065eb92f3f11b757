//! Exchanges epochs with the other cluster while it is not replicating, and enforces the maximum lag.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;
use tracing::{debug, info, warn};
use warren_proto::standby::remote_request::Kind;
use warren_proto::standby::{Announcement, Encoding as _, Pairing, RemoteRequest, Role};
use warren_rpc::remote::RemoteClient;
use warren_standby::{enforced_max_lag_ms, fence_backoff, react};
use warren_types::GroupId;

use super::state::StandbyNode;
use crate::cluster::pairing::keys;

/// Interval between announcements to a peer that does not replicate.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node waits for the other cluster's epoch. A starting node serves no clients meanwhile.
pub(super) const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(1500);
const LAG_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Fences this cluster, or makes it the standby, if the peer has been promoted. A standby updates its primary's
/// addresses.
pub(super) async fn act_on(standby: &StandbyNode, peer: &Announcement) -> Result<(), String> {
    if react(&standby.broker.pairing(), peer).is_none() {
        return Ok(());
    }
    // An outdated catalogue would mistake a planned swap for a forced promotion.
    standby.broker.linearize().await.map_err(|error| error.text)?;
    let Some(change) = react(&standby.broker.pairing(), peer) else { return Ok(()) };
    standby.broker.change_pairing(peer.epoch, change).await.map_err(|error| error.text)
}

/// Returns the first response of the other cluster's nodes to this cluster's announcement.
pub(super) async fn exchange(
    standby: &StandbyNode,
    pairing: &Pairing,
    timeout: Duration,
) -> Option<Announcement> {
    send(standby, pairing, standby.broker.announcement(), timeout).await
}

async fn send(
    standby: &StandbyNode,
    pairing: &Pairing,
    own: Announcement,
    timeout: Duration,
) -> Option<Announcement> {
    let (keys, peer) = (keys(pairing)?, pairing.peer.as_ref()?);
    let request = RemoteRequest { kind: Some(Kind::Announce(own)) }.encode_to_vec();
    let call = async |address: &String| {
        let response = RemoteClient::new(standby.broker.peers())
            .call(address, &keys, request.clone().into(), timeout)
            .await;
        let response =
            response.inspect_err(|error| debug!(%address, %error, "failed to reach the other cluster"));
        Announcement::decode(response.ok()?).ok()
    };
    let mut calls: FuturesUnordered<_> = peer.addresses.iter().map(call).collect();
    while let Some(response) = calls.next().await {
        if response.is_some() {
            return response;
        }
    }
    None
}

/// Asks the other cluster whether it was promoted while this node was down, and acts on it.
pub(super) async fn check_at_startup(standby: &StandbyNode) {
    let Some(peer) = exchange(standby, &standby.broker.pairing(), ANNOUNCE_TIMEOUT).await else { return };
    while let Err(error) = act_on(standby, &peer).await {
        warn!(error, "the other cluster has been promoted, but this one has failed to record that; retrying");
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
    }
}

/// Waits until this cluster is a primary that has a peer, and returns its pairing.
async fn paired_primary(standby: &StandbyNode) -> Pairing {
    let mut revisions = standby.broker.catalogue().revision();
    loop {
        let pairing = standby.broker.pairing();
        if pairing.peer.is_some() && matches!(pairing.role(), Role::Primary | Role::Yielding) {
            return pairing;
        }
        standby.state.transfers.release_all();
        // The broker owns the sender, so this cannot fail.
        let _changed = revisions.changed().await;
    }
}

/// On the metadata leader, announces the epoch for as long as the other cluster sends no requests. It may be a former
/// primary that must stop, or a standby that was promoted.
pub(super) async fn announce(standby: Arc<StandbyNode>) {
    loop {
        let pairing = paired_primary(&standby).await;
        standby.state.transfers.release_idle();
        let report = standby.state.report.lock().clone().filter(|report| report.epoch == pairing.epoch);
        let is_replicating = report.is_some_and(|report| report.current().is_connected);
        let is_leader = standby.broker.leader_of(GroupId::METADATA) == Some(standby.broker.node());
        if is_leader
            && pairing.role() == Role::Primary
            && let Err(error) = standby.broker.share_names().await
        {
            debug!(%error, "failed to store the cluster's names for the standby; retrying");
        }
        if !is_replicating
            && is_leader
            && let Some(peer) = exchange(&standby, &pairing, 2 * ANNOUNCE_TIMEOUT).await
            && let Err(error) = act_on(&standby, &peer).await
        {
            warn!(error, "failed to record the other cluster's promotion; retrying");
        }
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
    }
}

/// On the metadata leader, announces this cluster's promotions to the former primaries that are no longer its peer, until
/// they respond. They cannot ask, because this cluster no longer accepts their connections.
pub(super) async fn fence_predecessors(standby: Arc<StandbyNode>) {
    let (broker, mut informed) = (&standby.broker, BTreeSet::new());
    let mut retries = BTreeMap::new();
    let mut revisions = broker.catalogue().revision();
    loop {
        // The broker owns the sender, so this cannot fail.
        while broker.catalogue().read().pairing().is_none_or(|pairing| pairing.predecessors.is_empty()) {
            let _changed = revisions.changed().await;
        }
        let (pairing, own) = (broker.pairing(), broker.as_peer());
        let is_leader = broker.leader_of(GroupId::METADATA) == Some(broker.node());
        for former in &pairing.predecessors {
            let notice = former.announcement(own.clone());
            let key = (notice.receiver, notice.epoch);
            let (failures, due) = retries.entry(key).or_insert_with(|| (0_u64, Instant::now()));
            let is_due = !informed.contains(&key) && *due <= Instant::now();
            if is_leader && former.successor == own.cluster && is_due {
                let link = Pairing {
                    identity: pairing.identity.clone(),
                    peer: former.peer.clone(),
                    ..Pairing::default()
                };
                informed.extend(send(&standby, &link, notice, 2 * ANNOUNCE_TIMEOUT).await.map(|_| key));
                *failures += 1;
                *due = Instant::now() + fence_backoff(*failures);
            }
        }
        tokio::time::sleep(ANNOUNCE_INTERVAL).await;
    }
}

/// Blocks publishers while the standby's lag exceeds its limit. The first copy does not count.
pub(super) async fn enforce_max_lag(standby: Arc<StandbyNode>) {
    let mut revisions = standby.broker.catalogue().revision();
    let (mut unlimited, mut was_exceeded) = (Instant::now(), false);
    loop {
        let limit =
            standby.broker.catalogue().read().pairing().and_then(|pairing| {
                Some((pairing.epoch, Duration::from_millis(enforced_max_lag_ms(pairing)?)))
            });
        let is_exceeded = limit.is_some_and(|(epoch, limit)| {
            let report = standby.state.report.lock().clone();
            let report = report.filter(|report| report.epoch == epoch && report.report.cut_ms != 0);
            report.map_or(unlimited.elapsed(), |report| Duration::from_millis(report.current().lag_ms))
                > limit
        });
        if std::mem::replace(&mut was_exceeded, is_exceeded) != is_exceeded {
            match is_exceeded {
                true => warn!("the standby's lag exceeds its limit; blocking publishers"),
                false => info!("the standby's lag no longer blocks publishers"),
            }
            standby.broker.set_standby_lag_exceeded(is_exceeded);
        }
        if limit.is_some() {
            tokio::time::sleep(LAG_CHECK_INTERVAL).await;
        } else {
            // The broker owns the sender, so this cannot fail.
            let _changed = revisions.changed().await;
            unlimited = Instant::now();
        }
    }
}
