//! The names that this node's clients have claimed. See [`super::claim`].

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use warren_proto::operate::Claim;
use warren_types::{ConnectionId, NodeId};

use super::registry::ClientEvent;
use crate::mailbox::Mailbox;

pub(super) struct Holder {
    pub(super) since: (u64, NodeId),
    pub(super) connection: ConnectionId,
    pub(super) mailbox: Arc<Mailbox<ClientEvent>>,
    pub(super) is_replaced: bool,
}

#[derive(Default)]
pub(super) struct ClaimTable {
    /// The highest claim timestamp seen so far.
    pub(super) latest: u64,
    /// The holders, keyed by name and then by virtual host. Most names are used in only one virtual host.
    pub(super) holders: HashMap<Arc<str>, Vec<(Arc<str>, Holder)>>,
    pub(super) pending: Vec<(Claim, oneshot::Sender<ClaimResponses>)>,
    pub(super) is_sending: bool,
}

/// The names claimed by this node's clients.
#[derive(Default)]
pub(crate) struct Claims(pub(super) Mutex<ClaimTable>);

/// The responses of the other nodes to a batch of claims.
#[derive(Clone, Default)]
pub(super) struct ClaimResponses {
    /// Whether a previous holder of any of the names is still open.
    pub(super) has_holder: bool,
    /// The nodes that have no previous holder.
    pub(super) cleared: Vec<u64>,
}

impl ClaimTable {
    /// Asks the previous holders of the name to close. Returns whether there are any.
    pub(super) fn replace(&mut self, vhost: &str, name: &str, since: (u64, NodeId), continues: bool) -> bool {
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
