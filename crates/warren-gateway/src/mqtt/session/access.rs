//! Decides who may use a client identifier's session, and which of its subscriptions may run.
//!
//! A session belongs to the user who has declared its queues, or has resumed it last. Another user may resume or
//! discard it only if allowed to read all its filters, and to publish the wills that the CONNECT would trigger or cancel.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use tracing::info;
use warren_broker::Journals;
use warren_broker::access::{REVOCATION_GRACE, is_backend_fault};
use warren_broker::client::{Authorizer, Need, Stakes};
use warren_mqtt::connection::{Event, Failure};
use warren_mqtt::stored::names;
use warren_mqtt::stored::will::StoredWill;
use warren_mqtt::topic::{Sparkplug, key_matches};
use warren_mqtt::{Reason, binding_to_authorize, group_binding};
use warren_types::connection::Command;
use warren_types::request::{Binding, ReturnReason};
use warren_types::{AmqpError, DeliveryRef, QueueId, ReplyCode};

use super::LoggedIn;
use crate::mqtt::settings::Settings;

/// The maximum number of checks that one CONNECT has in flight.
const CONCURRENT_CHECKS_MAX: usize = 8;

/// Authorizes one CONNECT.
#[derive(Clone)]
pub(super) struct SessionAccess {
    authorizer: Authorizer,
    journals: Journals,
    client_id: Arc<str>,
    exchange: String,
    sparkplug: Sparkplug,
    clean_start: bool,
}

/// The result of checking a stored session.
#[derive(Default)]
pub(super) struct Admission {
    checked: Subscriptions,
    /// The filters of the user's own session that the user may no longer read.
    pub(super) revoked: Vec<String>,
}

/// What the catalogue has of a session.
#[derive(Default, PartialEq)]
struct Subscriptions {
    /// The queues that belong to another user, or to an unknown one.
    foreign: Vec<(QueueId, String)>,
    filters: Vec<(String, Binding)>,
}

impl SessionAccess {
    /// Checks the stored session. An earlier result is reused if the session has not changed since.
    ///
    /// # Errors
    /// Returns 403 if the CONNECT is refused, or 541 if a backend has failed.
    pub(super) async fn admit(&self, earlier: Option<Admission>) -> Result<Admission, AmqpError> {
        let checked = self.read();
        if let Some(earlier) = earlier.filter(|earlier| earlier.checked == checked) {
            return Ok(earlier);
        }
        let mut revoked = Vec::new();
        if !checked.foreign.is_empty() {
            let queues = checked.foreign.iter().map(|(_, name)| Need::Consume(name.clone()));
            self.require_as_other_user(queues.collect()).await?;
            if let Some((_, error)) = self.refused(&checked.filters).await?.pop() {
                return Err(self.refusal(error));
            }
            for (_, name) in &checked.foreign {
                self.may_take_backlog(name).await?;
            }
        } else if !self.clean_start && !self.refused(&checked.filters).await?.is_empty() {
            if !self.authorizer.principal().has_token() {
                tokio::time::sleep(REVOCATION_GRACE).await;
            }
            for (filter, error) in self.refused(&checked.filters).await? {
                // A narrow token must not discard the messages that a wider one of the same user would get.
                if self.authorizer.principal().has_token() {
                    return Err(error);
                }
                info!(client = ?self.client_id, error = error.text, "not resuming an MQTT subscription");
                revoked.push(filter);
            }
        }
        Ok(Admission { checked, revoked })
    }

    /// Makes a resumed session the user's own.
    pub(super) async fn adopt(&self, admission: &Admission) -> Result<(), AmqpError> {
        let queues = Vec::from_iter(admission.checked.foreign.iter().map(|(queue, _)| *queue));
        if self.clean_start || queues.is_empty() { Ok(()) } else { self.authorizer.adopt(queues).await }
    }

    /// Checks that the user may replace another user's connection, whose will and shared subscriptions are not stored
    /// with the session.
    pub(super) async fn may_replace(self, Stakes { queues, will_keys }: Stakes) -> Result<(), AmqpError> {
        let groups = queues.iter().filter_map(|queue| group_binding(queue, &self.exchange, self.sparkplug));
        let wills = will_keys.into_iter().map(|key| Need::Publish { exchange: self.exchange.clone(), key });
        let needs = groups.flat_map(|binding| needs_of(&binding)).chain(wills).collect();
        self.require_as_other_user(needs).await?;
        // The connection may have subscribed since the session was checked.
        self.admit(None).await.map(drop)
    }

    /// Checks that the user may trigger or cancel the will of a connection that has ended.
    pub(super) fn may_end_will(
        &self,
        will: &StoredWill,
    ) -> impl Future<Output = Result<(), AmqpError>> + Send + use<> {
        let need = (will.user != self.authorizer.principal().name()).then(|| need_of_will(will));
        let access = self.clone();
        async move { access.require_as_other_user(Vec::from_iter(need)).await }
    }

    /// Checks the topics of the queued messages that no filter covers, because they were queued before an UNSUBSCRIBE.
    async fn may_take_backlog(&self, name: &str) -> Result<(), AmqpError> {
        let queue = self.journals.find(name).ok().filter(|queue| queue.exclusive.is_none());
        let Some(queue) = queue else { return Ok(()) };
        let bindings = self.journals.broker().queue_bindings(&queue, Some(&self.exchange));
        let mut next = Some(0);
        while let Some(from) = next {
            let (messages, rest) = match self.journals.envelopes(&queue, from).await {
                Err(error) if error.code == ReplyCode::NotFound => return Ok(()),
                result => result?,
            };
            let needs = self.needs_of_uncovered(&messages, &bindings);
            self.require_as_other_user(needs).await?;
            next = rest;
        }
        Ok(())
    }

    fn needs_of_uncovered(&self, messages: &[warren_types::Message], bindings: &[Binding]) -> Vec<Need> {
        let keys: BTreeSet<String> = messages
            .iter()
            .filter(|message| message.exchange.to_string_lossy() == self.exchange.as_str())
            .map(|message| message.routing_key.to_string_lossy().into_owned())
            .collect();
        keys.into_iter()
            .filter(|key| !bindings.iter().any(|binding| key_matches(&binding.routing_key, key)))
            .map(|key| Need::Subscribe { exchange: self.exchange.clone(), key })
            .collect()
    }

    fn read(&self) -> Subscriptions {
        let mut found = Subscriptions::default();
        for queue in names::session_queues(&self.client_id).iter().take(2) {
            let Ok(queue) = self.journals.find(queue) else { continue };
            if !self.authorizer.owns(&queue) {
                found.foreign.push((queue.id, queue.name.to_string()));
            } else if queue.exclusive.is_some() {
                // It ends with its connection.
                continue;
            }
            let bindings = self.journals.broker().queue_bindings(&queue, Some(&self.exchange));
            found
                .filters
                .extend(bindings.iter().filter_map(|binding| binding_to_authorize(binding, self.sparkplug)));
        }
        found
    }

    /// Returns the filters that the user may not read, or fails if a backend has failed.
    async fn refused(&self, filters: &[(String, Binding)]) -> Result<Vec<(String, AmqpError)>, AmqpError> {
        let checks: Vec<_> = filters
            .iter()
            .map(|(filter, binding)| async move {
                self.authorizer.require(&needs_of(binding)).await.err().map(|error| (filter.clone(), error))
            })
            .collect();
        let results: Vec<_> = stream::iter(checks).buffered(CONCURRENT_CHECKS_MAX).collect().await;
        let refused = Vec::from_iter(results.into_iter().flatten());
        match refused.iter().find(|(_, error)| is_backend_fault(error)) {
            Some((_, fault)) => Err(unavailable(fault)),
            None => Ok(refused),
        }
    }

    async fn require_as_other_user(&self, needs: Vec<Need>) -> Result<(), AmqpError> {
        self.authorizer.require(&needs).await.map_err(|error| self.refusal(error))
    }

    /// Only the log has the missing permission, because it names another user's topic.
    fn refusal(&self, error: AmqpError) -> AmqpError {
        if is_backend_fault(&error) {
            return unavailable(&error);
        }
        info!(client = ?self.client_id, error = error.text, "refusing to take over an MQTT session");
        let (id, user) = (&self.client_id, self.authorizer.principal().name());
        let text = format!(
            "client identifier '{id}' belongs to another user, and user '{user}' lacks the permissions for its \
             subscriptions or its will"
        );
        AmqpError::new(ReplyCode::AccessRefused, text)
    }
}

impl LoggedIn {
    pub(super) fn session_access(&self, clean_start: bool, settings: &Settings) -> SessionAccess {
        SessionAccess {
            authorizer: self.channel.authorizer(),
            journals: self.store.journals.clone(),
            client_id: Arc::clone(&self.id),
            exchange: settings.config.exchange.clone(),
            sparkplug: settings.machine.sparkplug,
            clean_start,
        }
    }

    /// Starts a check of the running subscriptions. The key of a need is its filter, or `None` if the whole session
    /// depends on it.
    pub(super) fn check_access(&mut self, queues: Vec<String>, filters: Vec<(String, Binding)>) {
        let vhost = (!queues.is_empty() || !filters.is_empty()).then_some(Need::Vhost);
        let of_session =
            vhost.into_iter().chain(queues.into_iter().map(Need::Consume)).map(|need| (None, need));
        let of_filters = filters
            .into_iter()
            .flat_map(|(filter, binding)| needs_of(&binding).map(|need| (Some(filter.clone()), need)));
        self.access.check(self.channel.authorizer(), of_session.chain(of_filters).collect());
    }

    /// Starts a check of the revoked filters. Only a grant restores one, so a backend's failure does not.
    pub(super) fn check_restored(&mut self, revoked: Vec<(String, Binding)>) {
        if revoked.is_empty() {
            return;
        }
        let authorizer = self.channel.authorizer();
        // It has its own task, because it holds a backend's resources while the connection may be blocked.
        let checking = self.channel.broker().spawn_serving(async move {
            let mut restored = Vec::new();
            for (filter, binding) in revoked {
                let needs = needs_of(&binding);
                if authorizer.require(&needs).await.is_ok() {
                    restored.push(filter);
                }
            }
            restored
        });
        self.tasks.push(Box::pin(async move {
            let restored = checking?.await.ok()?;
            (!restored.is_empty()).then_some(Event::Restored(restored))
        }));
    }

    pub(super) fn count_backlog(&mut self, queue: String) {
        let journals = self.store.journals.clone();
        self.tasks.push(Box::pin(async move { Some(Event::Backlog(journals.length(&queue).await.ok())) }));
    }

    pub(super) fn return_set_aside(&mut self, deliveries: Vec<DeliveryRef>, prefetch: u16) {
        let consumer = deliveries.last().and_then(|delivery| delivery.subscription);
        self.command(Command::SetPrefetch(Vec::from_iter(consumer.map(|id| (id, prefetch)))));
        self.command(Command::Return(deliveries, ReturnReason::NeverDelivered));
    }

    pub(super) fn on_revoked(&self, mut revoked: Vec<(Option<String>, AmqpError)>) -> Option<Event> {
        if let Some((_, error)) = revoked.iter().find(|(filter, _)| filter.is_none()) {
            self.channel.report_revoked("session", error);
            return Some(Event::Close(Failure::new(Reason::NotAuthorized, &error.text)));
        }
        revoked.dedup_by(|a, b| a.0 == b.0);
        revoked.iter().for_each(|(_, error)| self.channel.report_revoked("subscription", error));
        let filters = Vec::from_iter(revoked.into_iter().filter_map(|(filter, _)| filter));
        (!filters.is_empty()).then_some(Event::Revoked(filters))
    }
}

/// Returns what it takes to receive the messages of a subscription's binding.
fn needs_of(binding: &Binding) -> [Need; 2] {
    let subscribe = Need::Subscribe { exchange: binding.exchange.clone(), key: binding.routing_key.clone() };
    [Need::Consume(binding.queue.clone()), subscribe]
}

/// Returns the permission for publishing a will.
pub(super) fn need_of_will(will: &StoredWill) -> Need {
    Need::Publish {
        exchange: will.message.exchange.to_string_lossy().into_owned(),
        key: will.message.routing_key.to_string_lossy().into_owned(),
    }
}

/// The client sees "server unavailable", and retries.
fn unavailable(fault: &AmqpError) -> AmqpError {
    AmqpError::new(ReplyCode::InternalError, &fault.text)
}
