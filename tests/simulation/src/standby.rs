//! The workload that checks promotions. Its clients use AMQP 0-9-1, and have the addresses of both clusters.
//!
//! | Client | Behaviour |
//! | --- | --- |
//! | publisher | publishes with confirms and never resends |
//! | declarer | declares queues, publishes to them, and deletes some |
//! | consumer | acks, or rejects so that the message is dead-lettered |
//! | mover | republishes each message to another queue, and acks it after the confirm |
//! | idler | keeps an idle connection, which only the broker closes |
//!
//! [`ledger`] holds the checks.

mod consumer;
mod ledger;
mod publisher;
mod queue;
mod session;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{Mutex, MutexGuard};

pub(crate) use self::ledger::Ledger;
pub(crate) use self::queue::Queue;
use crate::clients::ClientContext;
use crate::network::Host;
use crate::rng::Rng;
use crate::runtime::NodeRuntime;

/// The state that the clients of a run share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StandbyWorkload {
    context: ClientContext,
    ledger: Arc<Mutex<Ledger>>,
    /// The node on which the movers work at a high rate, if any.
    rush_host: Arc<Mutex<Option<Host>>>,
}

impl StandbyWorkload {
    pub(crate) fn new(context: ClientContext) -> Self {
        let ledger = Ledger::new(context.history.clone(), context.trace.clone());
        Self { context, ledger: Arc::new(Mutex::new(ledger)), rush_host: Arc::default() }
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Starts the clients that run until the simulation stops them.
    pub(crate) fn start(&self, clients: &NodeRuntime, rng: &mut Rng) {
        clients.spawn(self.clone().publish_steadily(rng.fork()));
        clients.spawn(self.clone().declare_and_delete(rng.fork()));
        clients.spawn(self.clone().idle(rng.fork()));
        for queue in [Queue::Plain, Queue::Rejected, Queue::Source(0), Queue::Source(1)] {
            clients.spawn(self.clone().consume(queue, rng.fork()));
        }
    }

    /// Sends the movers to one node and speeds them up, so that every cut meets a moving message. A high rate throughout
    /// the run would be expensive.
    pub(crate) fn set_rush_host(&self, host: Option<Host>) {
        *self.rush_host.lock() = host;
    }

    fn is_stopped(&self) -> bool {
        self.context.controls.stop.load(Ordering::Relaxed)
    }
}
