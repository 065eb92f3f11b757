//! Decides which metrics a client may read without a login.

use std::time::Instant;

use warren_types::Feature;

use crate::server::peer::Peer;
use crate::{Management, MetricsLogin};

/// The reason of the response to a request for names that has no credentials.
pub(crate) const LOGIN_REQUIRED: &str = "Metrics with names require a login; scrape them as a user with the \
     monitoring tag, or set metrics_login (see docs/reference/upgrading.md, section 0.5.0)";

impl Management {
    /// Returns the rule for this client, which is never [`MetricsLogin::Remote`].
    pub(crate) fn metrics_login_for(&self, peer: Peer) -> MetricsLogin {
        match self.metrics_login {
            MetricsLogin::Remote if peer.is_local() || self.is_metrics_login_postponed() => {
                MetricsLogin::None
            }
            MetricsLogin::Remote => MetricsLogin::Objects,
            login @ (MetricsLogin::None | MetricsLogin::Objects | MetricsLogin::All) => login,
        }
    }

    /// Notes a request for names without credentials, if the end of the upgrade will refuse it.
    pub(crate) fn note_anonymous_scrape(&self, peer: Peer) {
        if self.metrics_login == MetricsLogin::Remote && !peer.is_local() {
            self.stats.scrapers.add(peer.origin().ip, Instant::now());
        }
    }

    /// A node that does not know its cluster's format yet reports 0, and requires the login.
    fn is_metrics_login_postponed(&self) -> bool {
        let earlier = 1..Feature::PrivateMetrics.log_format();
        self.admin().is_some_and(|admin| earlier.contains(&admin.log_formats().enabled))
    }
}
