//! Pairs, promotes and verifies a standby cluster and its primary.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::Instant;
use warren_catalogue::{HELD_LINKS, role_refusal};
use warren_proto::standby::change::Kind as Change;
use warren_proto::standby::node_request::Kind;
use warren_proto::standby::{
    Announcement, Encoding, Identity, Offer, Order, OrderResult, Pairing, Peer, Report, Role, Stage, order,
};
use warren_standby::may_be_superseded;
use warren_types::{AmqpError, GroupId, ReplyCode, ShardId, UnixMillis};

use super::Operator;
use super::admin::{AdminError, PairingOptions, Promotion, StandbyPeer, StandbyStatus, Verification};
use crate::standby::calls;
use crate::standby::confirmation::UNCONFIRMED;

/// A lower limit would block publishers during every leader election.
const MAX_LAG_MIN: Duration = Duration::from_secs(1);
const ADDRESSES_MAX: usize = 64;
const STATUS_TIMEOUT: Duration = Duration::from_millis(900);
/// How long an order is retried while the standby has no coordinator, and the delay between the tries.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Timeouts for the result of an order. A verification reads all messages.
const ORDER_TIMEOUT: Duration = Duration::from_secs(60);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a promotion may take after its point of no return, and then how long each node may take to serve.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(120);
const SERVE_TIMEOUT: Duration = Duration::from_secs(3);

fn refusal(text: impl Into<String>) -> AdminError {
    AmqpError::new(ReplyCode::PreconditionFailed, text.into()).into()
}

fn decode<T: Encoding + Default>(token: Bytes) -> Result<T, AdminError> {
    T::decode(token).map_err(|_| refusal("the token from the other cluster is corrupt"))
}

fn check_options(options: &PairingOptions) -> Result<(), AdminError> {
    if options.max_lag.is_some_and(|max_lag| max_lag < MAX_LAG_MIN) {
        return Err(refusal("the maximum lag must be at least 1 s"));
    }
    if options.addresses.len() > ADDRESSES_MAX {
        return Err(refusal(format!("a cluster can have at most {ADDRESSES_MAX} addresses")));
    }
    let is_valid = |address: &str| {
        let is_host = |host: &str| {
            !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c))
        };
        address
            .rsplit_once(':')
            .is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0))
    };
    match options.addresses.iter().find(|address| !is_valid(address)) {
        Some(address) => Err(refusal(format!("{address:?} is not an address of the form HOST:PORT"))),
        None => Ok(()),
    }
}

impl Operator {
    /// Returns the pairing as of now.
    async fn current_pairing(&self) -> Result<Pairing, AdminError> {
        self.broker.linearize().await.map_err(|error| AdminError::Unavailable(error.text))?;
        Ok(self.broker.pairing())
    }

    /// Gives the cluster its key pair if it has none, and describes it.
    async fn identify(&self, options: PairingOptions) -> Result<Peer, AdminError> {
        if self.broker.pairing().identity.is_none() {
            let new = warren_rpc::remote::Identity::generate().map_err(AdminError::Unavailable)?;
            self.broker
                .change_pairing(0, Change::Identify(Identity { certificate: new.certificate, key: new.key }))
                .await?;
        }
        let own = self.broker.as_peer();
        let has_fixed_addresses = !options.addresses.is_empty();
        Ok(if has_fixed_addresses {
            Peer { addresses: options.addresses, has_fixed_addresses, ..own }
        } else {
            own
        })
    }

    /// Returns the standby's progress, as this node or the coordinator knows it.
    pub(super) async fn report(&self, pairing: &Pairing) -> Option<Report> {
        if pairing.role() == Role::Standby {
            let request = Kind::Order(Order::default());
            let result =
                calls::call_leader::<OrderResult>(&self.standby, GroupId(1), request, STATUS_TIMEOUT).await;
            return result.ok()?.report;
        }
        let known = self.standby.state.report.lock().clone();
        known
            .filter(|known| known.epoch == pairing.epoch && pairing.peer.is_some())
            .map(|known| known.current())
    }

    /// Passes an order to the coordinator of `epoch`. Returns `None` if the cluster has been promoted meanwhile.
    async fn order(
        &self,
        epoch: u64,
        kind: order::Kind,
        timeout: Duration,
    ) -> Result<Option<OrderResult>, AdminError> {
        let (request, mut deadline) = (Kind::Order(Order { kind: kind.into() }), None);
        while self.broker.phase().epoch == epoch {
            match calls::call_leader::<OrderResult>(&self.standby, GroupId(1), request.clone(), timeout).await
            {
                Ok(result) if result.refusal.is_empty() => return Ok(Some(result)),
                Ok(result) => return Err(refusal(result.refusal)),
                Err(error)
                    if Instant::now() >= *deadline.get_or_insert(Instant::now() + COORDINATOR_TIMEOUT) =>
                {
                    return Err(AdminError::Unavailable(format!("the standby does not respond: {error}")));
                }
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
        Ok(None)
    }

    fn awaits_confirmation(&self, pairing: &Pairing) -> bool {
        pairing.role() == Role::Primary && may_be_superseded(pairing) && !self.broker.is_role_confirmed()
    }

    /// Returns the epoch if this cluster is a standby.
    async fn require_standby(&self, verb: &str) -> Result<u64, AdminError> {
        let pairing = self.current_pairing().await?;
        let state = match pairing.role() {
            Role::Standby => return Ok(pairing.epoch),
            Role::Primary => "this cluster is already a primary",
            role @ (Role::Yielding | Role::Fenced | Role::Held) => role_refusal(role).unwrap_or_default(),
        };
        Err(refusal(format!("only a standby can be {verb}, and {state}")))
    }
}

/// Any node accepts every call. A refusal is an
/// [`AdminError::Refused`] that names the cause, and changes nothing.
///
/// Pairing takes three calls, which pass opaque tokens: [`offer`](Self::standby_offer) on the future standby,
/// [`accept`](Self::standby_accept) on the primary, and [`follow`](Self::standby_follow) on the future standby.
impl Operator {
    /// Returns the role and the epoch from this node's catalogue, without any request.
    pub fn standby_role(&self) -> (Role, u64) {
        let phase = self.broker.phase();
        (phase.role, phase.epoch)
    }

    /// Returns the status. It takes at most a second, and lacks the progress if the nodes that know it do not respond.
    pub fn standby_status(&self) -> BoxFuture<'_, StandbyStatus> {
        Box::pin(async move {
            let pairing = self.broker.pairing();
            let report = self.report(&pairing).await;
            let successor = pairing.succession.as_ref().filter(|_| pairing.role() != Role::Standby);
            let divergence =
                successor.map_or(pairing.divergence.as_ref(), |succession| succession.divergence.as_ref());
            let stage = match (pairing.role(), &report) {
                _ if pairing.peer.is_none() => Stage::Unpaired,
                (Role::Yielding, _) => Stage::Draining,
                // After a planned promotion the former primary follows without a rejoin.
                (Role::Primary, _) if successor.is_some_and(|succession| succession.attempt != 0) => {
                    Stage::Following
                }
                (Role::Primary | Role::Fenced, _) if divergence.is_some() => Stage::AwaitingRejoin,
                (_, Some(report)) => report.stage(),
                (_, None) if pairing.has_cut => Stage::Following,
                (_, None) => Stage::Copying,
            };
            let is_silent = report.is_none() && pairing.role() == Role::Standby;
            let mut report = report.filter(|_| divergence.is_none()).unwrap_or_default();
            if is_silent {
                "the standby's first shard has no leader yet".clone_into(&mut report.error);
            }
            if self.awaits_confirmation(&pairing) && !report.is_connected {
                UNCONFIRMED.clone_into(&mut report.error);
            }
            let cut_ms = divergence.map_or(report.cut_ms, |divergence| divergence.cut_ms);
            let own = self.broker.catalogue().read().cluster().map_or(0, |cluster| cluster.id);
            StandbyStatus {
                role: pairing.role(),
                epoch: pairing.epoch,
                stage,
                is_connected: report.is_connected,
                lag: (report.cut_ms != 0).then_some(Duration::from_millis(report.lag_ms)),
                last_cut: (cut_ms != 0).then_some(UnixMillis(cut_ms)),
                max_lag: (pairing.max_lag_ms != 0).then_some(Duration::from_millis(pairing.max_lag_ms)),
                copying: (report.copying, report.groups),
                snapshots: report.snapshots,
                received_bytes: report.received_bytes,
                error: Some(report.error).filter(|error| !error.is_empty()),
                peer: pairing.peer.map(|peer| StandbyPeer {
                    name: peer.name,
                    addresses: peer.addresses,
                    pair_id: peer.cluster ^ own,
                }),
            }
        })
    }

    /// Checks that this cluster is empty, or with `rejoin` that it is a former primary, and returns its offer.
    pub fn standby_offer(
        &self,
        options: PairingOptions,
        rejoin: bool,
    ) -> BoxFuture<'_, Result<Bytes, AdminError>> {
        Box::pin(async move {
            check_options(&options)?;
            let pairing = self.current_pairing().await?;
            match (pairing.role(), &pairing.peer) {
                // Pairing again resumes an interrupted command, or changes the addresses or the maximum lag.
                (Role::Standby, peer) => {
                    let is_following =
                        |report: Report| report.cut_ms != 0 && report.is_connected && report.error.is_empty();
                    if options == PairingOptions::default()
                        && self.report(&pairing).await.is_some_and(is_following)
                    {
                        let name = peer.as_ref().map_or("", |peer| &peer.name);
                        return Err(refusal(format!("this cluster is already the standby of '{name}'")));
                    }
                }
                (_, None) if rejoin && (pairing.epoch == 0 || pairing.identity.is_none()) => {
                    return Err(refusal("this cluster is not a former primary; use `warren standby start`"));
                }
                _ if rejoin => {}
                (_, None) => self.broker.catalogue().read().check_is_empty()?,
                (_, Some(peer)) => {
                    return Err(refusal(format!(
                        "this cluster is or was the primary of '{}'; if that was promoted, use `warren standby rejoin`",
                        peer.name
                    )));
                }
            }
            let max_lag_ms =
                options.max_lag.map_or(0, |max_lag| u64::try_from(max_lag.as_millis()).unwrap_or(u64::MAX));
            let offer = Offer {
                standby: Some(self.identify(options).await?),
                epoch: pairing.epoch,
                role: pairing.role,
                peer: pairing.peer.as_ref().map_or(0, |peer| peer.cluster),
                is_rejoin: rejoin && pairing.role() != Role::Standby,
                max_lag_ms,
            };
            Ok(offer.encode_to_vec().into())
        })
    }

    /// Pairs this primary with the cluster that made the offer, and returns the acceptance.
    pub fn standby_accept(
        &self,
        offer: Bytes,
        options: PairingOptions,
    ) -> BoxFuture<'_, Result<Bytes, AdminError>> {
        Box::pin(async move {
            check_options(&options)?;
            let offer: Offer = decode(offer)?;
            self.current_pairing().await?;
            let sender = self.identify(options).await?;
            self.broker.change_pairing(0, Change::Accept(offer.clone())).await?;
            // Another standby has taken its place, so this token only fences it.
            if let Some(former) =
                self.broker.pairing().predecessors.iter().find(|former| former.has_made(&offer))
            {
                return Ok(former.announcement(sender).encode_to_vec().into());
            }
            Ok(Announcement { sender: Some(sender), is_acceptance: true, ..self.broker.announcement() }
                .encode_to_vec()
                .into())
        })
    }

    /// Stops a former primary from serving, given the acceptance of its successor. Its data stays, so that the
    /// unshipped messages can be saved.
    pub fn standby_fence(&self, acceptance: Bytes) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            let primary = decode(acceptance)?;
            match self.current_pairing().await? {
                pairing if pairing.identity.is_none() => Err(refusal("this cluster is not a former primary")),
                _ => Ok(self.broker.change_pairing(0, Change::Fence(primary)).await?),
            }
        })
    }

    /// Makes this cluster the standby of the primary that sent the acceptance, and discards its own data. Returns at
    /// once; the copy is complete when the status has a `last_cut`.
    pub fn standby_follow(&self, acceptance: Bytes) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            let primary: Announcement = decode(acceptance)?;
            match self.current_pairing().await? {
                pairing if pairing.identity.is_none() => Err(refusal("this cluster has made no offer")),
                pairing if pairing.role() == Role::Fenced && !primary.is_acceptance => Err(refusal(
                    "the primary already has a standby; to replace it, run `warren standby remove` on the primary first",
                )),
                _ => Ok(self.broker.change_pairing(0, Change::Follow(primary)).await?),
            }
        })
    }

    /// Promotes this standby, or resumes an interrupted promotion. Returns when this cluster is the primary. The
    /// promotion continues if the future is dropped.
    pub fn standby_promote(&self, promotion: Promotion) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            let epoch = self.require_standby("promoted").await?;
            let kind = if promotion == Promotion::Forced { order::Kind::Force } else { order::Kind::Promote };
            self.order(epoch, kind, ORDER_TIMEOUT).await?;
            let serve = || Kind::Serve(epoch + 1);
            let served =
                calls::call::<()>(&self.standby, self.broker.node(), serve(), COMPLETION_TIMEOUT).await;
            let incomplete = "the promotion continues in the background; see `warren standby status`";
            served.map_err(|_| AdminError::Unavailable(incomplete.to_owned()))?;
            calls::broadcast::<()>(&self.standby, &serve(), SERVE_TIMEOUT).await;
            Ok(())
        })
    }

    /// Aborts a planned promotion. On the primary it needs `force`, because the standby may have completed it.
    pub fn standby_abort(&self, force: bool) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            let pairing = self.current_pairing().await?;
            match pairing.role() {
                Role::Standby => match self.order(pairing.epoch, order::Kind::Abort, ORDER_TIMEOUT).await? {
                    Some(_) => Ok(()),
                    None => Err(refusal("the promotion has already completed")),
                },
                Role::Yielding if force => {
                    self.broker
                        .change_pairing(pairing.epoch, Change::SetAttempt(pairing.attempt + 1))
                        .await?;
                    self.broker.confirm_role();
                    calls::broadcast::<()>(&self.standby, &Kind::Serve(pairing.epoch), SERVE_TIMEOUT).await;
                    Ok(())
                }
                Role::Yielding => Err(refusal(
                    "the standby may have completed the promotion; abort it there, or add --force if the standby is lost",
                )),
                // The other nodes learn it from this one.
                Role::Primary if force && self.awaits_confirmation(&pairing) => {
                    self.broker.confirm_role();
                    Ok(())
                }
                Role::Primary | Role::Fenced | Role::Held => {
                    Err(refusal("no planned promotion is in progress"))
                }
            }
        })
    }

    /// Makes a held cluster a primary. On a primary it does nothing, so that it can be repeated.
    pub fn standby_release(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            let pairing = self.current_pairing().await?;
            match pairing.role() {
                Role::Held => self.broker.change_pairing(pairing.epoch, Change::Release(true)).await?,
                Role::Primary if self.awaits_confirmation(&pairing) => return Err(refusal(UNCONFIRMED)),
                Role::Primary => {}
                role @ (Role::Yielding | Role::Fenced | Role::Standby) => {
                    let state = role_refusal(role).unwrap_or_default();
                    return Err(refusal(format!("only a held cluster can be released, and {state}")));
                }
            }
            if self.global_parameter(HELD_LINKS).is_some() {
                self.clear_parameter(None, "", HELD_LINKS).await?;
            }
            Ok(())
        })
    }

    /// Compares this standby with its primary. It reads every stored message on both sides.
    pub fn standby_verify(&self) -> BoxFuture<'_, Result<Verification, AdminError>> {
        Box::pin(async move {
            let epoch = self.require_standby("verified").await?;
            let result = self.order(epoch, order::Kind::Verify, VERIFY_TIMEOUT).await?;
            let comparison = result
                .and_then(|result| result.comparison)
                .ok_or_else(|| refusal("this cluster has been promoted"))?;
            Ok(Verification {
                cut: UnixMillis(comparison.cut_ms),
                shards: comparison.shards,
                messages: comparison.messages,
                definitions_differ: comparison.differing.contains(&0),
                differing_shards: comparison
                    .differing
                    .into_iter()
                    .filter(|group| *group != 0)
                    .map(ShardId)
                    .collect(),
            })
        })
    }

    /// Makes this primary forget its standby, so that it no longer retains its log or blocks publishers for it.
    pub fn standby_remove(&self) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move {
            match self.current_pairing().await? {
                pairing if pairing.peer.is_none() => Err(refusal("this cluster has no standby")),
                pairing => Ok(self.broker.change_pairing(pairing.epoch, Change::Remove(true)).await?),
            }
        })
    }
}
