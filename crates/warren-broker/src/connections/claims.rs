//! The names that this node's clients have claimed. See [`crate::client::claim`].

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use warren_proto::operate::Claim;
use warren_types::{ConnectionId, NodeId};

use super::registry::ClientEvent;
use crate::mailbox::Mailbox;

pub(crate) struct Holder {
    pub(crate) since: (u64, NodeId),
    pub(crate) connection: ConnectionId,
    pub(crate) mailbox: Arc<Mailbox<ClientEvent>>,
    pub(crate) is_replaced: bool,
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

/// The responses of the other nodes to a batch of claims.
#[derive(Clone, Default)]
pub(crate) struct ClaimResponses {
    /// Whether a previous holder of any of the names is still open.
    pub(crate) has_holder: bool,
    /// The nodes that have no previous holder.
    pub(crate) cleared: Vec<u64>,
}

impl ClaimTable {
    /// Asks the previous holders of the name to close. Returns whether there are any.
    pub(crate) fn replace(&mut self, vhost: &str, name: &str, since: (u64, NodeId), continues: bool) -> bool {
        let mut any = false;
        for (held, holder) in self.holders.get_mut(name).into_iter().flatten() {
            if **held == *vhost && holder.since < since {
                any = true;
                if !std::mem::replace(&mut holder.is_replaced, true) {
                    holder.mailbox.push_urgent(ClientEvent::Replaced { continues });
                }
            }
        }
        any
    }
}

impl Claims {
    /// Asks the previous holders of the claimed names on this node to close. Returns whether there are any.
    pub(crate) fn on_claims(&self, claims: Vec<Claim>) -> bool {
        let mut known = self.0.lock();
        let mut any = false;
        for Claim { vhost, name, since, node, continues } in claims {
            known.latest = known.latest.max(since);
            any |= known.replace(&vhost, &name, (since, node), continues);
        }
        any
    }
}
