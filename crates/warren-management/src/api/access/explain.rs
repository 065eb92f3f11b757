//! Explains access decisions, and clears the backends' cache.

use std::net::Ipv4Addr;

use warren_api::{AccessExplanation, AccessStep, ClearedAuthCache};
use warren_broker::access::Explanation;
use warren_broker::auth::{Chain, Check, Login, Origin, Permission, Refusal, ResourceKind};

use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::request::body::Object;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) async fn explain_access(&self) -> Result<Reply, ApiError> {
        let (user, password) = (self.body.text("user")?.unwrap_or_default(), self.body.text("password")?);
        if user.is_empty() && password.is_none() {
            return Err(bad("user or password is required"));
        }
        let address = self.body.text("address")?.map_or(Ok(Ipv4Addr::LOCALHOST.into()), str::parse);
        let address: std::net::IpAddr = address.map_err(|_| bad("address must be an IP address"))?;
        let chain = if self.body.boolean("http_api", false)? { Chain::Http } else { Chain::Messaging };
        let checks = read_checks(self.body)?;
        let login = Login { user, password: password.map(str::as_bytes), origin: &Origin::from(address) };
        let explanation = describe(self.admin.explain_access(chain, login, &checks).await);
        // The route can test passwords, so it must leave a trace.
        let outcome = if explanation.allowed { "allowed" } else { "refused" };
        let name = explanation.user.as_deref().unwrap_or(user);
        self.details.add(format!("access of user '{name}' explained: {outcome}"));
        Ok(Reply::document(&explanation))
    }

    pub(crate) async fn clear_auth_cache(&self) -> Result<Reply, ApiError> {
        Ok(Reply::document(&ClearedAuthCache { unreachable_nodes: self.admin.clear_auth_cache().await? }))
    }
}

fn describe(Explanation { login, user, tags, checks, .. }: Explanation) -> AccessExplanation {
    let allowed = user.is_ok() && checks.iter().all(|check| check.is_allowed);
    let is_accepted = login.last().is_some_and(|last| last.result.is_ok());
    let describe_tags = |tags: Vec<String>| match tags.is_empty() {
        true => "no tags".to_owned(),
        false => format!("tags: {}", tags.join(", ")),
    };
    let mut steps = Vec::new();
    for one in login {
        let check = if one.is_authorization { "user lookup" } else { "login" };
        steps.push(step(check, one.backend, one.result.map(describe_tags)));
    }
    if let (true, Err(reason)) = (is_accepted, &user) {
        // A backend has accepted the user, but `loopback_users` overrules it.
        steps.push(step("login", "broker", Err(Refusal::Denied(reason.clone()))));
    }
    for check in checks {
        steps.extend(check.steps.into_iter().map(|one| step(&check.check, one.backend, one.result)));
    }
    AccessExplanation { allowed, user: user.ok(), tags, steps }
}

fn step(check: &str, backend: &str, result: Result<String, Refusal>) -> AccessStep {
    let (outcome, reason) = match result {
        Ok(rule) => ("allowed", rule),
        Err(Refusal::Denied(reason) | Refusal::Disclosed(reason)) => ("refused", reason),
        Err(Refusal::Fault(reason)) => ("failed", reason),
    };
    AccessStep { check: check.to_owned(), backend: backend.to_owned(), outcome: outcome.to_owned(), reason }
}

/// Returns the checks that a client would have to pass, in the order in which the broker makes them.
fn read_checks(body: &Object) -> Result<Vec<Check<'_>>, ApiError> {
    let key = body.text("routing_key")?;
    let resource = match (body.text("queue")?, body.text("exchange")?, key) {
        (Some(_), Some(_), _) => return Err(bad("queue and exchange cannot be combined")),
        (_, None, Some(_)) => return Err(bad("routing_key requires exchange")),
        (Some(queue), None, None) => Some((ResourceKind::Queue, queue)),
        (None, Some(exchange), _) => Some((ResourceKind::Exchange, exchange)),
        (None, None, None) => None,
    };
    let mut permissions = vec![Permission::Configure, Permission::Write, Permission::Read];
    permissions.retain(|permission| key.is_none() || *permission != Permission::Configure);
    if let Some(wanted) = body.text("permission")? {
        permissions.retain(|permission| resource.is_some() && permission.as_str() == wanted);
    }
    if permissions.is_empty() {
        return Err(bad(
            "permission must be configure, write or read for a queue or an exchange, and write or read for a routing key",
        ));
    }
    let Some(vhost) = body.text("vhost")? else {
        return if resource.is_some() {
            Err(bad("queue and exchange require vhost"))
        } else {
            Ok(Vec::new())
        };
    };
    let mut checks = vec![Check::vhost(vhost)];
    if let Some((kind, name)) = resource {
        for permission in permissions {
            checks.push(Check::resource(vhost, permission, kind, name));
            checks.extend(key.map(|key| Check::topic(vhost, permission, name, key)));
        }
    }
    Ok(checks)
}

fn bad(reason: &str) -> ApiError {
    ApiError::BadRequest(reason.to_owned())
}
