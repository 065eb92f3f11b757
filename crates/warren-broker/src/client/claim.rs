//! Cluster-wide exclusive names. A connection that claims a name replaces the previous holder, on any node,
//! and waits until that holder has closed.
//!
//! Each node tracks the holders among its own clients. Claims are sent to all connected nodes in batches.
//! They are ordered by a hybrid logical clock that is never behind any claim the node has seen, so clock skew
//! cannot let an earlier holder win. A partitioned node receives no claims, so a client that needs strict
//! exclusivity also uses an exclusive consumer, or fences the earlier holders by their timestamps.
//!
//! A holder of another user that consumes or has a will is not replaced at first. Its node reports what is at stake,
//! and the claim is repeated once it has been authorized for that. Other claims need no additional round trip.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use warren_proto::operate::{Claim, ClaimGuard, OperatorRequest, Reply};
use warren_types::{AmqpError, QueueId};

use super::Client;
use crate::clock;
use crate::cluster::Cluster;
use crate::connections::claims::{ClaimResponses, Holder};
use crate::context::Broker;

/// The number of low bits in a claim's timestamp that order claims within the same millisecond.
const LOGICAL_CLOCK_BITS: u32 = 16;
/// The maximum number of claims in one request.
const BATCH_MAX: usize = 1024;
/// How long a node may take to respond before it counts as unreachable.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a previous holder to close. `POLL_INTERVAL_MAX` is the maximum interval between checks.
const HOLDER_CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// What a claim would take from the connections of other users.
#[derive(Debug, Default)]
pub struct Stakes {
    /// The names of the queues that they have consumed from.
    pub queues: Vec<String>,
    /// The routing keys of their wills.
    pub will_keys: Vec<String>,
}

/// The result of a claim.
#[derive(Debug)]
pub struct Claimed {
    /// The nodes that are known to have no previous holder.
    pub cleared: Vec<u64>,
    /// Whether that list covers the whole cluster.
    pub is_complete: bool,
    /// Whether a previous holder may still act, because its node has neither closed it nor announced its exit.
    pub may_overlap: bool,
}

impl Client {
    /// Claims the client's identifier ([`Client::identify`]) within its virtual host until the client is
    /// dropped. Any previous holder receives [`super::ClientEvent::Replaced`] with the value of `continues`.
    ///
    /// `will_key` is the routing key of the client's will, and `authorize` decides whether another user's connection
    /// may be replaced.
    ///
    /// Returns the claim's timestamp, and a future that completes when that holder has closed, or after a timeout. It
    /// fails with the error of `authorize`.
    pub fn claim<A, F>(
        &mut self,
        continues: bool,
        will_key: Option<&str>,
        authorize: A,
    ) -> (u64, impl Future<Output = Result<Claimed, AmqpError>> + Send + use<A, F>)
    where
        A: FnOnce(Stakes) -> F + Send,
        F: Future<Output = Result<(), AmqpError>> + Send,
    {
        let (broker, name, vhost) =
            (Arc::clone(&self.caller.broker), &self.caller.client_id, &self.caller.vhost);
        let (waiter, first_round) = oneshot::channel();
        let floor = broker.claim_floor();
        let mut known = broker.claims.0.lock();
        known.latest = known.latest.max(floor).saturating_add(1).max(clock::now().0 << LOGICAL_CLOCK_BITS);
        let (since, node, user) = (known.latest, broker.node(), self.caller.user.to_string());
        let mut claim =
            Claim { vhost: vhost.to_string(), name: name.to_string(), since, node, continues, user };
        let mut local = ClaimResponses::default();
        known.replace(&claim, &mut local);
        known.pending.push((claim.clone(), waiter));
        let connection = self.caller.connection;
        let holder = Holder {
            since: (since, node),
            connection,
            entry: Arc::clone(&self.entry),
            will_key: will_key.map(Box::from),
            is_established: false,
            is_replaced: false,
        };
        let holders = known.holders.entry(Arc::clone(name)).or_insert_with(|| Vec::with_capacity(1));
        holders.push((Arc::clone(vhost), holder));
        if !std::mem::replace(&mut known.is_sending, true) {
            tokio::spawn(send_pending_claims(Arc::clone(&broker)));
        }
        drop(known);
        self.has_claimed = true;
        let claimed = async move {
            let mut round = first_round.await.unwrap_or_default();
            let stakes = stakes(&broker, &claim, local.guards.iter().chain(&round.guards));
            claim.user.clear();
            let claims = [claim];
            if let Some(stakes) = stakes {
                authorize(stakes).await?;
                round = send_claims(&broker, claims.to_vec()).await;
            }
            let (until, mut pause) = (Instant::now() + HOLDER_CLOSE_TIMEOUT, Duration::from_millis(2));
            while (broker.claims.on_claims(&claims).has_holder || round.has_holder) && Instant::now() < until
            {
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(POLL_INTERVAL_MAX);
                if round.has_holder {
                    // Resend this claim alone, since the holder may have belonged to another claim in the
                    // batch.
                    round = send_claims(&broker, claims.to_vec()).await;
                }
            }
            if !broker.claims.on_claims(&claims).has_holder {
                round.cleared.push(node.0);
            }
            let [Claim { name, .. }] = &claims;
            broker.claims.establish(name, connection);
            let cleared = round.cleared;
            let mut others = Vec::from_iter(broker.catalogue().read().nodes().map(|node| node.id));
            others.retain(|node| !cleared.contains(&node.0));
            let may_overlap = others.iter().any(|node| !broker.raft().has_exited(*node));
            Ok(Claimed { cleared, is_complete: others.is_empty(), may_overlap })
        };
        (since, claimed)
    }

    /// Releases the claimed name.
    pub(super) fn release_claim(&mut self) {
        if !std::mem::take(&mut self.has_claimed) {
            return;
        }
        let name = &self.caller.client_id;
        let mut known = self.caller.broker.claims.0.lock();
        if let Some(holders) = known.holders.get_mut(name) {
            holders.retain(|(_, holder)| holder.connection != self.caller.connection);
            if holders.is_empty() {
                known.holders.remove(name);
            }
        }
    }
}

/// Collects the guards that concern a claim, from the responses to its batch. Returns `None` if there is none.
fn stakes<'a>(
    cluster: &Cluster,
    claim: &Claim,
    guards: impl Iterator<Item = &'a ClaimGuard>,
) -> Option<Stakes> {
    let mut stakes = None;
    for guard in guards.filter(|guard| guard.vhost == claim.vhost && guard.name == claim.name) {
        let (stakes, catalogue) = (stakes.get_or_insert_with(Stakes::default), cluster.catalogue().read());
        let queues = guard.queues.iter().filter_map(|queue| catalogue.queue_by_id(QueueId(*queue)));
        stakes.queues.extend(queues.map(|queue| queue.name.to_string()));
        stakes.will_keys.extend(guard.will_key.clone());
    }
    stakes
}

async fn send_claims(cluster: &Cluster, claims: Vec<Claim>) -> ClaimResponses {
    let mut responses = ClaimResponses::default();
    for (node, reply) in cluster.broadcast_request(&OperatorRequest::Claims(claims), RESPONSE_TIMEOUT).await {
        let (has_holder, guards) = match reply {
            Reply::Closed(has_holder) => (has_holder, Vec::new()),
            Reply::GuardedClaims { has_holder, guards } => (has_holder, guards),
            _ => continue,
        };
        responses.has_holder |= has_holder;
        responses.cleared.extend((!has_holder).then_some(node.0));
        responses.guards.extend(guards);
    }
    responses
}

async fn send_pending_claims(broker: Arc<Broker>) {
    loop {
        let (claims, waiters): (Vec<_>, Vec<_>) = {
            let mut known = broker.claims.0.lock();
            if known.pending.is_empty() {
                known.is_sending = false;
                return;
            }
            let count = known.pending.len().min(BATCH_MAX);
            known.pending.drain(..count).unzip()
        };
        let round = send_claims(&broker, claims).await;
        for waiter in waiters {
            let _gone = waiter.send(round.clone());
        }
    }
}
