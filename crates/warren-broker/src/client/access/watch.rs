//! Decides when a connection checks the permissions of its running operations again.
//!
//! For the catalogue's permissions, the node sends [`ClientEvent::CheckAccess`] when those of the user have changed,
//! so an idle connection has no timer and a delivery has no check. A backend's server reports no changes, so the watch
//! polls it while something is running.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use warren_types::AmqpError;

use super::{Authorizer, Need};
use crate::access::REVOCATION_GRACE;
use crate::connections::registry::ClientEvent;
use crate::mailbox::Mailbox;

/// The interval between checks at a backend's server. With the grace period, and a second for which connections share
/// a grant, it leaves two of the promised ten seconds for the server's responses.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Watches the permissions of one connection's operations, which keys of the type `K` identify.
pub struct AccessWatch<K> {
    /// Set once a check has been requested.
    mailbox: Option<Arc<Mailbox<ClientEvent>>>,
    /// It has its own task, because it holds a backend's resources while the connection may be blocked.
    search: Option<AbortOnDropHandle<Vec<(K, AmqpError)>>>,
    /// Whether another check must follow the search.
    is_due: bool,
}

impl<K> Default for AccessWatch<K> {
    fn default() -> Self {
        Self { mailbox: None, search: None, is_due: false }
    }
}

impl<K: Send + 'static> AccessWatch<K> {
    /// Records that an operation has started. An earlier check may have missed it, after it was authorized.
    pub fn on_started(&mut self, authorizer: &Authorizer) {
        if self.search.is_some() {
            self.is_due = true;
        } else if authorizer.principal().has_remote_rules() {
            self.search(authorizer.clone(), Vec::new());
            self.is_due = true;
        } else {
            self.request_check();
        }
    }

    /// Handles a request for a check. `needs` are those of all running operations.
    pub fn check(&mut self, authorizer: Authorizer, needs: Vec<(K, Need)>) {
        self.mailbox = Some(Arc::clone(&authorizer.0.mailbox));
        self.is_due =
            self.search.is_some() || (authorizer.principal().has_remote_rules() && !needs.is_empty());
        if self.search.is_none() && !needs.is_empty() {
            self.search(authorizer, needs);
        }
    }

    /// Waits until a search has ended, and returns the operations that have lost a permission. Cancel safe.
    pub async fn revoked(&mut self) -> Vec<(K, AmqpError)> {
        let Some(search) = &mut self.search else { return std::future::pending().await };
        let revoked = search.await.unwrap_or_default();
        self.search = None;
        if std::mem::take(&mut self.is_due) {
            self.request_check();
        }
        revoked
    }

    fn search(&mut self, authorizer: Authorizer, needs: Vec<(K, Need)>) {
        self.mailbox = Some(Arc::clone(&authorizer.0.mailbox));
        // A search that finds nothing lasts until the next one may start, which bounds the cost of frequent changes.
        let is_polled = authorizer.principal().has_remote_rules();
        let until = Instant::now() + if is_polled { POLL_INTERVAL } else { REVOCATION_GRACE };
        self.search = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let revoked = Box::pin(authorizer.find_revoked(needs)).await;
            if revoked.is_empty() {
                sleep_until(until).await;
            }
            revoked
        })));
    }

    fn request_check(&self) {
        if let Some(mailbox) = &self.mailbox {
            mailbox.push_urgent(ClientEvent::CheckAccess);
        }
    }
}
