//! Keeps a replica whose disk has gone backwards from undoing what a majority has stored.
//!
//! Raft assumes that a node never forgets a vote or an acknowledged entry. A node that starts from a disk snapshot
//! has forgotten both. Its peers notice that (`witness`), and it then withholds its votes until it has caught up
//! (`recovery`). If the damage is already done, a replica keeps its committed entries (`committed`).

pub(crate) mod committed;
pub(crate) mod floor;
pub(crate) mod incarnations;
pub(crate) mod recovery;
pub(crate) mod state;
pub(crate) mod witness;
