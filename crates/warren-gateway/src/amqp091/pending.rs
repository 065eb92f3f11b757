//! Requests of a connection for which it must wait: until the answer is there, no further input of the client
//! is processed.

use std::pin::Pin;

use warren_amqp::Mechanism;
use warren_broker::client::login::LoginError;
use warren_broker::client::{Permit, View};
use warren_types::request::{Publish, TxCommit};
use warren_types::{AmqpError, ChannelNumber};

/// An outstanding request.
pub(super) type Pending = Pin<Box<dyn Future<Output = Done> + Send>>;

/// The result of an outstanding request.
pub(super) enum Done {
    Login {
        mechanism: Mechanism,
        user: String,
        result: Result<String, LoginError>,
    },
    /// The catalogue is as new as the cluster's was, or that is not known: what is gathered is routed.
    Route(View),
    /// The cluster was asked because of a publish that a transaction keeps.
    Check(Box<Publish>, View),
    /// The cluster was asked because of the publishes of a transaction that is being committed.
    Commit(Box<Commit>, View),
    /// The connection has got its permit to use more of the node's memory.
    MemoryPermit(Permit),
    /// The pause is over that slows publishers to a queue whose consumers cannot keep up.
    Paused,
    /// The virtual host is open, or refused; with the number of channels that the user has on other nodes.
    Vhost(Result<u64, AmqpError>),
    /// Everything that the connection published is stored, so its graceful close can end.
    Drained,
    /// The client closes the connection, and its exclusive queues are deleted.
    Released,
    /// The server closes the connection; whether its exclusive queues are deleted.
    ReleasedBeforeClose(bool),
}

/// A commit whose publishes are not routed yet.
pub(super) struct Commit {
    pub(super) channel: ChannelNumber,
    pub(super) opening: u32,
    pub(super) commit: TxCommit,
}

pub(super) async fn wait(pending: &mut Option<Pending>) -> Done {
    match pending {
        Some(pending) => pending.as_mut().await,
        None => std::future::pending().await,
    }
}
