//! The names that this node's clients have claimed. See [`crate::client::claim`].

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use warren_proto::operate::{Claim, ClaimGuard};
use warren_types::{ConnectionId, NodeId};

use super::registry::{ClientEntry, ClientEvent};

pub(crate) struct Holder {
    pub(crate) since: (u64, NodeId),
    pub(crate) connection: ConnectionId,
    pub(crate) entry: Arc<ClientEntry>,
    /// The routing key of the connection's will.
    pub(crate) will_key: Option<Box<str>>,
    /// Whether the claim has succeeded. A connection that may yet be refused must not keep others out.
    pub(crate) is_established: bool,
    pub(crate) is_replaced: bool,
}

impl Holder {
    /// Returns what this holder would lose to a claim of another user, if anything.
    fn guard(&self, Claim { vhost, name, user, .. }: &Claim) -> Option<ClaimGuard> {
        if user.is_empty() || !self.is_established || self.is_replaced || self.entry.opened_by() == Some(user)
        {
            return None;
        }
        let queues = Vec::from_iter(self.entry.consumed_queues.lock().iter().map(|queue| queue.0));
        let will_key = self.will_key.as_deref().map(str::to_owned);
        (will_key.is_some() || !queues.is_empty()).then(|| ClaimGuard {
            vhost: vhost.clone(),
            name: name.clone(),
            queues,
            will_key,
        })
    }
}

#[derive(Default)]
pub(crate) struct ClaimTable {
    /// The highest claim timestamp seen so far.
    pub(crate) latest: u64,
    /// The holders, keyed by name and then by virtual host. Most names are used in only one virtual host.
    pub(crate) holders: HashMap<Arc<str>, Vec<(Arc<str>, Holder)>>,
    pub(crate) pending: Vec<(Claim, oneshot::Sender<ClaimResponses>)>,
    pub(crate) is_sending: bool,
}

/// The names claimed by this node's clients.
#[derive(Default)]
pub(crate) struct Claims(pub(crate) Mutex<ClaimTable>);

/// The responses of one or more nodes to a batch of claims.
#[derive(Clone, Default)]
pub(crate) struct ClaimResponses {
    /// Whether a previous holder of any of the names is still open.
    pub(crate) has_holder: bool,
    /// The nodes that have no previous holder.
    pub(crate) cleared: Vec<u64>,
    /// What the holders of other users have to lose. They have not been asked to close.
    pub(crate) guards: Vec<ClaimGuard>,
}

impl ClaimTable {
    /// Asks the previous holders of the name to close, or reports their guards.
    pub(crate) fn replace(&mut self, claim: &Claim, responses: &mut ClaimResponses) {
        for (vhost, holder) in self.holders.get_mut(claim.name.as_str()).into_iter().flatten() {
            if **vhost != *claim.vhost || holder.since >= (claim.since, claim.node) {
                continue;
            }
            if let Some(guard) = holder.guard(claim) {
                responses.guards.push(guard);
                continue;
            }
            responses.has_holder = true;
            if !std::mem::replace(&mut holder.is_replaced, true) {
                holder.entry.mailbox.push_urgent(ClientEvent::Replaced { continues: claim.continues });
            }
        }
    }
}

impl Claims {
    /// Asks the previous holders of the claimed names on this node to close.
    pub(crate) fn on_claims(&self, claims: &[Claim]) -> ClaimResponses {
        let (mut known, mut responses) = (self.0.lock(), ClaimResponses::default());
        for claim in claims {
            known.latest = known.latest.max(claim.since);
            known.replace(claim, &mut responses);
        }
        responses
    }

    /// Records that a connection's claim has succeeded.
    pub(crate) fn establish(&self, name: &str, connection: ConnectionId) {
        let mut known = self.0.lock();
        for (_, holder) in known.holders.get_mut(name).into_iter().flatten() {
            holder.is_established |= holder.connection == connection;
        }
    }
}
