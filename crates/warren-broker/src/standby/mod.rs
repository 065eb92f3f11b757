//! Replication to and from another cluster. The decisions are in `warren-standby`; see `docs/design/standby.md`.
//!
//! | Runs on | Modules |
//! | --- | --- |
//! | every node | `supervisor` acts on the role, `node_service` handles requests from other nodes, `contact` watches the peer |
//! | the primary's node that the standby calls | `source`, `sampling`, `reverts` |
//! | the primary's leaders | `reads`, `transfers` |
//! | the standby's shard leaders | `writer` |
//! | the leader of the standby's first shard | `coordinator`, `hold`, `batches`, `promotion`, `verify` |

mod batches;
pub(crate) mod calls;
pub(crate) mod confirmation;
mod contact;
mod coordinator;
mod hold;
mod node_service;
pub(crate) mod offline;
mod promotion;
mod reads;
mod reverts;
mod sampling;
mod source;
pub(crate) mod start;
pub(crate) mod state;
mod supervisor;
mod transfers;
pub(crate) mod unshipped;
mod verify;
mod writer;
