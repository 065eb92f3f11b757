//! Declares the event exchange and its virtual host.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tracing::{debug, warn};
use warren_catalogue::{
    Catalogue, EVENT_EXCHANGE, check_exchange_equivalence, check_exchange_name, event_exchange,
};
use warren_config::EventExchange;
use warren_proto::catalogue::{Applied, Command};
use warren_types::AmqpError;

use super::state::Events;

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a reload of the settings waits for the exchange.
const DECLARE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Keeps the exchange declared while it is enabled. It is not deleted when it is disabled, because other nodes may
/// still publish to it.
pub(super) async fn follow_settings(events: Arc<Events>) {
    let mut changes = events.settings.subscribe();
    loop {
        let settings = changes.borrow_and_update().clone();
        let maintenance = async {
            match settings {
                Some(settings) => maintain(&events, &settings.vhost).await,
                None => events.has_started.store(true, Ordering::Relaxed),
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            changed = changes.changed() => if changed.is_err() { return },
            () = maintenance => {}
        }
    }
}

/// Creates the virtual host once, and declares the exchange whenever the virtual host lacks it.
async fn maintain(events: &Events, vhost: &str) {
    events.cluster.raft().wait_for_minimum_format().await;
    let mut revisions = events.cluster.catalogue().revision();
    let has_started = &events.has_started;
    let mut has_had_vhost = false;
    loop {
        revisions.mark_unchanged();
        let (is_current, can_declare, has_vhost) = {
            let catalogue = events.cluster.catalogue().read();
            (
                events.cluster.is_start_recorded(&catalogue),
                can_declare(&catalogue, vhost),
                catalogue.has_vhost(vhost),
            )
        };
        has_had_vhost |= is_current && has_vhost;
        let is_incomplete = if has_vhost { can_declare } else { !has_had_vhost };
        if is_current && is_incomplete {
            let command = match has_vhost {
                true => Command::DeclareExchange { vhost: vhost.to_owned(), exchange: event_exchange() },
                false => Command::CreateVhost { name: vhost.to_owned() },
            };
            match events.cluster.raft().propose(command, PROPOSE_TIMEOUT).await {
                Ok(Ok(_)) => continue,
                Ok(Err(error)) => {
                    warn!(vhost, %error, "failed to declare the event exchange");
                    has_started.store(true, Ordering::Relaxed);
                }
                Err(error) => debug!(%error, "failed to declare the event exchange; retrying"),
            }
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        }
        if is_current {
            has_started.store(true, Ordering::Relaxed);
        }
        if revisions.changed().await.is_err() {
            return;
        }
    }
}

fn can_declare(catalogue: &Catalogue, vhost: &str) -> bool {
    catalogue.exchange(vhost, EVENT_EXCHANGE).is_none()
}

impl Events {
    /// Enables, disables or reconfigures the event exchange on this node, and waits briefly until it is declared.
    pub async fn configure_event_exchange(&self, settings: Option<EventExchange>) {
        let settings = settings.map(Arc::new);
        if self.settings() == settings {
            return;
        }
        self.settings.send_replace(settings.clone());
        let Some(settings) = settings.filter(|_| self.cluster.is_admitting_clients()) else { return };
        let mut revisions = self.cluster.catalogue().revision();
        let is_missing = || can_declare(&self.cluster.catalogue().read(), &settings.vhost);
        let declared = async { while is_missing() && revisions.changed().await.is_ok() {} };
        // Without a quorum, the declaration is retried in the background.
        let _slow = tokio::time::timeout(DECLARE_TIMEOUT, declared).await;
    }

    /// Returns whether this node is starting and has yet to declare the exchange. Clients bind to it as soon as they
    /// connect, so they wait until then.
    pub(crate) fn awaits_event_exchange(&self, catalogue: &Catalogue) -> bool {
        self.settings().is_some_and(|settings| {
            !self.has_started.load(Ordering::Relaxed)
                && self.cluster.is_admitting_clients()
                && can_declare(catalogue, &settings.vhost)
        })
    }

    /// Returns the outcome of a user's declaration of the event exchange, or `None` for any other command. Such a
    /// declaration is never proposed, because the catalogue accepts it in any virtual host.
    pub(crate) fn redeclare_event_exchange(&self, command: &Command) -> Option<Result<Applied, AmqpError>> {
        let Command::DeclareExchange { vhost, exchange } = command else { return None };
        if exchange.name != EVENT_EXCHANGE {
            return None;
        }
        let checked = match self.cluster.catalogue().read().exchange(vhost, EVENT_EXCHANGE) {
            Some(existing) => check_exchange_equivalence(vhost, existing, exchange),
            None => check_exchange_name(EVENT_EXCHANGE),
        };
        Some(checked.map(|()| Applied::default()))
    }
}
