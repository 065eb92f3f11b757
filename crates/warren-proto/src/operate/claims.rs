//! Identifiers, such as MQTT client ids, that only one connection in the cluster may hold at a time.

use warren_types::NodeId;

use crate::generated::operate as wire;

/// A connection's claim to a name. The later of two claims wins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The connection's virtual host. Names are unique per virtual host.
    pub vhost: String,
    /// The name.
    pub name: String,
    /// The claim's hybrid logical timestamp. Claims are ordered across the cluster by this value and then by
    /// `node`.
    pub since: u64,
    /// The connection's node.
    pub node: NodeId,
    /// Whether the connection resumes the previous holder's session.
    pub continues: bool,
    /// The connection's user. A holder of another user that has something to lose stays, and its node reports a
    /// [`super::ClaimGuard`]. A claim without a user replaces any holder.
    pub user: String,
}

wire_structs! { Claim <=> wire::Claim { vhost, name, since, node, continues, user } }
