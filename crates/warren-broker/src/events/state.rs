//! The state of the event exchange that all parts of a node share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::sync::watch;
use warren_config::EventExchange;

use super::backlog::Backlogs;
use crate::cluster::Cluster;
use crate::limits::alarms::Alarms;
use crate::session::Sessions;

/// A node's state for the event exchange.
pub struct Events {
    pub(super) cluster: Arc<Cluster>,
    pub(super) sessions: Arc<Sessions>,
    pub(super) alarms: Arc<Alarms>,
    /// The current settings, or `None` while the exchange is disabled.
    pub(super) settings: watch::Sender<Option<Arc<EventExchange>>>,
    pub(super) backlogs: Backlogs,
    /// Whether this node has finished its first attempt to declare the exchange.
    pub(super) has_started: AtomicBool,
}

impl Events {
    pub(crate) fn new(cluster: Arc<Cluster>, sessions: Arc<Sessions>, alarms: Arc<Alarms>) -> Self {
        Self {
            settings: watch::Sender::new(cluster.config().event_exchange.clone().map(Arc::new)),
            backlogs: Backlogs::default(),
            has_started: AtomicBool::new(false),
            cluster,
            sessions,
            alarms,
        }
    }

    pub(crate) fn settings(&self) -> Option<Arc<EventExchange>> {
        self.settings.borrow().clone()
    }
}
