//! The state of the event exchange that all parts of a node share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::sync::watch;

use super::backlog::Backlogs;
use crate::config::EventExchange;

/// A node's state for the event exchange.
pub(crate) struct Events {
    /// The current settings, or `None` while the exchange is disabled.
    pub(super) settings: watch::Sender<Option<Arc<EventExchange>>>,
    pub(super) backlogs: Backlogs,
    /// Whether this node has finished its first attempt to declare the exchange.
    pub(super) has_started: AtomicBool,
}

impl Events {
    pub(crate) fn new(settings: Option<EventExchange>) -> Self {
        Self {
            settings: watch::Sender::new(settings.map(Arc::new)),
            backlogs: Backlogs::default(),
            has_started: AtomicBool::new(false),
        }
    }

    pub(crate) fn settings(&self) -> Option<Arc<EventExchange>> {
        self.settings.borrow().clone()
    }
}
