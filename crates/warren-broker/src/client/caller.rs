//! The identity behind a request: a connection with its user and virtual host, or an operator acting as a
//! client.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use warren_catalogue::no_queue;
use warren_types::request::is_reply_queue;
use warren_types::{AmqpError, ConnectionId, ExclusiveOwner, QueueSpec, ReplyCode};

use crate::access::Principal;
use crate::connections::registry::ClientEvent;
use crate::context::Broker;
use crate::mailbox::Mailbox;

/// The identity behind a request.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) broker: Arc<Broker>,
    pub(crate) connection: ConnectionId,
    pub(crate) user: Arc<str>,
    /// Decides the permissions of `user`.
    pub(crate) principal: Principal,
    pub(crate) vhost: Arc<str>,
    /// The protocol's client identifier; empty if it has none.
    pub(crate) client_id: Arc<str>,
    /// Whether the connection belongs to one of this node's links, which forward the messages of other publishers.
    pub(crate) is_link: bool,
    pub(crate) mailbox: Arc<Mailbox<ClientEvent>>,
    /// The names of the existing auto-delete exchanges that the connection has declared last.
    pub(crate) redeclared_exchanges: Arc<Mutex<VecDeque<String>>>,
}

impl Caller {
    /// Returns the node's counters for the virtual host, unless it has been deleted.
    pub(crate) fn vhost_meter(&self) -> Option<crate::connections::vhost_counts::VhostMeter> {
        self.broker.clients.closed.vhosts.of(self.broker.catalogue(), &self.vhost, "")
    }

    /// Returns the identity under which this connection owns exclusive queues.
    pub(crate) fn owner(&self) -> ExclusiveOwner {
        ExclusiveOwner {
            node: self.broker.node(),
            incarnation: self.broker.incarnation(),
            connection: self.connection,
        }
    }

    /// Looks up a queue by name. A miss is confirmed by a linearizable read before it is reported to the
    /// client.
    ///
    /// # Errors
    /// Returns 404 if the queue does not exist or is a direct reply-to queue, or 405 if it is exclusive to
    /// another connection.
    pub(crate) async fn queue(&self, name: &str) -> Result<Arc<QueueSpec>, AmqpError> {
        if is_reply_queue(name) {
            return Err(no_queue(&self.vhost, name));
        }
        let spec = match self.local_queue(name) {
            Some(spec) => spec,
            None => {
                self.broker.linearize().await?;
                self.local_queue(name).ok_or_else(|| no_queue(&self.vhost, name))?
            }
        };
        self.check_owner(&spec)?;
        Ok(spec)
    }

    pub(crate) fn local_queue(&self, name: &str) -> Option<Arc<QueueSpec>> {
        self.broker.catalogue().read().queue(&self.vhost, name).cloned()
    }

    /// Checks that this connection may use the queue.
    ///
    /// # Errors
    /// Returns 405 if the queue is exclusive to another connection.
    pub(crate) fn check_owner(&self, spec: &QueueSpec) -> Result<(), AmqpError> {
        match spec.exclusive {
            Some(owner) if owner != self.owner() => Err(locked(&spec.name, &self.vhost)),
            Some(_) | None => Ok(()),
        }
    }
}

/// Returns the 405 error for a queue that is exclusive to another connection.
pub(crate) fn locked(name: &str, vhost: &str) -> AmqpError {
    AmqpError::new(
        ReplyCode::ResourceLocked,
        format!(
            "cannot obtain exclusive access to locked queue '{name}' in vhost '{vhost}'. It could be \
             originally declared on another connection or the exclusive property value does not match that \
             of the original declaration."
        ),
    )
}
