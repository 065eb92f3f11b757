//! `If-None-Match: *`, with which a request adds an object and never overwrites one.

use axum::http::{HeaderMap, header};
use warren_broker::admin::Subject;

use super::ApiRequest;
use super::limits::{describe_user_limits, describe_vhost_limits};
use super::object_plans::parameter_subject;
use super::parameters::is_internal;
use crate::error::ApiError;
use crate::field_table;
use crate::response::reply::Reply;
use crate::routes::{ApiHandler, Params, Route};

/// How often a request is tried while other changes to its subject get ahead of it.
const ATTEMPTS_MAX: usize = 5;

/// The object that a request adds.
struct Addition {
    description: String,
    /// The definition that changes when the object is added.
    subject: Option<Subject>,
    exists: bool,
}

impl ApiRequest<'_> {
    /// Runs a route's handler. With `If-None-Match: *`, it runs only while the route's object does not exist.
    ///
    /// # Errors
    /// Returns 412 if the object exists, or the handler's error.
    pub(crate) async fn run_unless_existing(
        &self,
        (route, handler): (&Route, ApiHandler),
        params: &Params,
        headers: &HeaderMap,
    ) -> Result<Reply, ApiError> {
        let is_conditional = headers.get(header::IF_NONE_MATCH).is_some_and(|value| value == "*");
        let addition = || self.addition(route, params);
        let Some(Addition { description, subject, .. }) = is_conditional.then(addition).flatten() else {
            return handler(self, params, headers).await;
        };
        for _ in 0..ATTEMPTS_MAX {
            self.admin.linearize().await?;
            let pins = self.admin.pin(subject.clone());
            if addition().is_some_and(|addition| addition.exists) {
                return Err(ApiError::PreconditionFailed(format!("{description} already exists")));
            }
            if let Some(result) = self.admin.provided(pins, handler(self, params, headers)).await {
                return result;
            }
        }
        Err(ApiError::Conflict(format!("failed to add {description}, because of concurrent changes")))
    }

    /// Returns `None` for a route that adds no object.
    fn addition(&self, route: &Route, params: &Params) -> Option<Addition> {
        let pattern = route.patterns.first()?;
        let pattern =
            pattern.strip_prefix("/api/warren/preview/").or_else(|| pattern.strip_prefix("/api/"))?;
        let param = |name| params.get(name).unwrap_or_default();
        let (vhost, user, name, admin) = (param("vhost"), param("user"), param("name"), self.admin);
        let in_vhost = |kind: &str, name: &str| format!("{kind} '{name}' in vhost '{vhost}'");
        let (description, subject, exists) = match (*route.methods.first()?, pattern) {
            ("PUT", "vhosts/{vhost}") => (
                format!("vhost '{vhost}'"),
                Subject::Vhost(vhost.to_owned()),
                admin.vhost_metadata(vhost).is_some(),
            ),
            ("PUT", "users/{user}") => {
                (format!("user '{user}'"), Subject::User(user.to_owned()), admin.has_user(user))
            }
            ("PUT", "permissions/{vhost}/{user}") => (
                in_vhost("a permission of user", user),
                Subject::Permissions(user.to_owned()),
                self.permission(vhost, user).is_ok(),
            ),
            ("PUT", "topic-permissions/{vhost}/{user}" | "topic-permissions/{vhost}/{user}/{name}") => {
                let exchange = params.get("name").or_else(|| self.body.text("exchange").ok().flatten())?;
                let exists = self.topic_permission(vhost, user, Some(exchange)).is_ok();
                (in_vhost("a topic permission of user", user), Subject::Permissions(user.to_owned()), exists)
            }
            ("PUT", "vhost-limits/{vhost}/{name}") => (
                format!("limit '{name}' of vhost '{vhost}'"),
                Subject::Vhost(vhost.to_owned()),
                describe_vhost_limits(admin.vhost_limits(vhost)).contains_key(name),
            ),
            ("PUT", "user-limits/{user}/{name}") => (
                format!("limit '{name}' of user '{user}'"),
                Subject::User(user.to_owned()),
                describe_user_limits(admin.user_limits(user)).contains_key(name),
            ),
            ("PUT", "policies/{vhost}/{name}" | "operator-policies/{vhost}/{name}") => {
                let operator = pattern.starts_with("operator");
                let exists = self.policy(vhost, name, operator).is_ok();
                (
                    in_vhost(warren_api::policy_kind(operator), name),
                    Subject::Policies(vhost.to_owned()),
                    exists,
                )
            }
            ("PUT", "parameters/{component}/{vhost}/{name}") => {
                let component = param("component");
                let exists = self.shown_parameter(component, vhost, name).is_ok();
                (in_vhost(component, name), parameter_subject(component, vhost, name), exists)
            }
            // The handler refuses an internal parameter without revealing whether it exists.
            ("PUT", "global-parameters/{name}") if !is_internal(name) => (
                format!("global parameter '{name}'"),
                Subject::Parameter { vhost: None, component: String::new(), name: name.to_owned() },
                admin.global_parameter(name).is_some(),
            ),
            ("PUT", "queues/{vhost}/{queue}") => {
                let name = param("queue");
                let subject = Subject::queue(vhost, name);
                (in_vhost("queue", name), subject, admin.spec(vhost, name).is_some())
            }
            ("PUT", "exchanges/{vhost}/{exchange}" | "stream/super-streams/{vhost}/{exchange}") => {
                let name = param("exchange");
                let subject = Subject::Exchange { vhost: vhost.to_owned(), name: name.to_owned() };
                (in_vhost("exchange", name), subject, self.exchange(vhost, name).is_ok())
            }
            ("POST", _) if pattern.starts_with("bindings/") => return self.added_binding(vhost, params),
            _ => return None,
        };
        Some(Addition { description, subject: Some(subject), exists })
    }

    /// A binding has no content that could be overwritten, so it needs no subject.
    fn added_binding(&self, vhost: &str, params: &Params) -> Option<Addition> {
        let (queue, source) = (params.get("queue"), params.get("source")?);
        let destination = queue.or_else(|| params.get("destination"))?;
        let key = self.body.text("routing_key").ok()?.unwrap_or_default();
        let arguments = field_table::to_json(&field_table::from_json(self.body.get("arguments")).ok()?);
        let exists =
            self.admin.reader().bindings_to(vhost, destination, queue.is_some()).iter().any(|binding| {
                binding.source == source
                    && binding.routing_key == key
                    && field_table::to_json(&binding.arguments) == arguments
            });
        let description = format!("the binding of '{destination}' to exchange '{source}' with key '{key}'");
        Some(Addition { description, subject: None, exists })
    }
}
