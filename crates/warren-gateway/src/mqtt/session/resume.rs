//! Authorizes the subscriptions of a stored session for an external user, whose permissions may differ from one
//! login to the next. An MQTT client renews its token by reconnecting, so this is where a narrower token takes effect.

use std::collections::HashSet;

use futures_util::future::join_all;
use warren_broker::access::is_backend_fault;
use warren_mqtt::binding_to_authorize;
use warren_mqtt::connection::StoredSession;
use warren_mqtt::stored::names;
use warren_types::{AmqpError, ReplyCode};

use super::LoggedIn;
use crate::mqtt::settings::Settings;

/// The maximum number of checks that one CONNECT has in flight.
const CONCURRENT_CHECKS_MAX: usize = 8;

/// The keys of the bindings that a session had when it was authorized.
pub(super) struct AuthorizedBindings(HashSet<String>);

impl LoggedIn {
    /// Checks that the user could create each subscription of the stored session.
    pub(super) fn authorize_stored_subscriptions(
        &mut self,
        settings: &Settings,
    ) -> impl Future<Output = Result<(), AmqpError>> + Send + use<> {
        let journals = &self.store.journals;
        let stored: Vec<_> = names::session_queues(&self.id)
            .iter()
            .take(2)
            .filter_map(|name| journals.find(name).ok().filter(|queue| queue.exclusive.is_none()))
            .flat_map(|queue| journals.broker().queue_bindings(&queue, Some(&settings.config.exchange)))
            .collect();
        let bindings: Vec<_> = stored
            .iter()
            .filter_map(|binding| binding_to_authorize(binding, settings.machine.sparkplug))
            .collect();
        let keys = stored.into_iter().map(|binding| binding.routing_key).collect();
        self.authorized_bindings = Some(Box::new(AuthorizedBindings(keys)));
        let checks: Vec<_> = bindings
            .chunks(bindings.len().div_ceil(CONCURRENT_CHECKS_MAX).max(1))
            .map(|chunk| self.channel.authorize_subscriptions(chunk.to_vec()))
            .collect();
        async move {
            let errors = join_all(checks).await.into_iter().flatten().filter_map(Result::err);
            match errors.min_by_key(is_backend_fault) {
                None => Ok(()),
                Some(fault) if is_backend_fault(&fault) => {
                    Err(AmqpError::new(ReplyCode::InternalError, fault.text))
                }
                Some(denial) => Err(denial),
            }
        }
    }
}

impl AuthorizedBindings {
    /// Fails if the previous connection subscribed between the check and the takeover. The client sees "server
    /// unavailable", and its next attempt checks the new subscription too.
    pub(super) fn check_unchanged(&self, session: &StoredSession) -> Result<(), AmqpError> {
        let mut bindings = session.queues.iter().take(2).flatten().flat_map(|queue| &queue.bindings);
        if bindings.all(|binding| self.0.contains(&binding.routing_key)) {
            return Ok(());
        }
        Err(AmqpError::new(
            ReplyCode::InternalError,
            "the session's subscriptions changed while it was being resumed",
        ))
    }
}
