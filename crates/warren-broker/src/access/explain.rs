//! Explains to an operator which backend accepts or refuses a user, and by which rule.

use std::time::SystemTime;

use warren_auth::{
    Chain, Check, Decision, Identity, Login, LoginStep, Origin, Permission, Refusal, Rules, Target,
};
use warren_catalogue::Catalogue;

use super::Authenticator;
use super::checks::check_internal;

/// The decisions about a login and some checks.
#[derive(Clone, Debug)]
pub struct Explanation {
    /// Each backend's decision about the login, in the order of the chain.
    pub login: Vec<LoginStep>,
    /// The user's name, or the reason why the login is refused.
    pub user: Result<String, String>,
    /// The user's tags.
    pub tags: Vec<String>,
    /// When the user's token expires.
    pub expires_at: Option<SystemTime>,
    /// The decisions about the checks, in their order. Empty if the login is refused.
    pub checks: Vec<CheckExplanation>,
}

/// The decisions about one check.
#[derive(Clone, Debug)]
pub struct CheckExplanation {
    /// The check, as error texts describe it.
    pub check: String,
    /// Whether access is granted.
    pub is_allowed: bool,
    /// Each backend's decision. All of them must grant access.
    pub steps: Vec<CheckStep>,
}

/// One backend's decision about a check.
#[derive(Clone, Debug)]
pub struct CheckStep {
    /// The backend's name.
    pub backend: &'static str,
    /// The rule that grants access, or the refusal.
    pub result: Result<String, Refusal>,
}

impl Authenticator {
    /// Makes the same decisions as for a client, including those from the cache backend, and reports each one.
    pub(crate) async fn explain_access(
        &self,
        chain: Chain,
        login: Login<'_>,
        checks: &[Check<'_>],
    ) -> Explanation {
        let mut steps = Vec::new();
        let identity = self.cluster.config().auth.log_in(chain, login, self, &mut steps).await;
        let identity =
            identity.ok_or_else(|| "no backend accepts the user".to_owned()).and_then(|identity| {
                self.check_origin(&identity.name, login.origin.client())
                    .map_err(|error| error.to_string())?;
                Ok(identity)
            });
        let mut explanation = Explanation {
            login: steps,
            user: identity.as_ref().map(|identity| identity.name.clone()).map_err(Clone::clone),
            tags: Vec::new(),
            expires_at: None,
            checks: Vec::new(),
        };
        if let Ok(identity) = identity {
            for check in checks {
                explanation.checks.push(self.explain_check(&identity, login.origin, check).await);
            }
            (explanation.tags, explanation.expires_at) = (identity.tags, identity.expires_at);
        }
        explanation
    }

    async fn explain_check(
        &self,
        identity: &Identity,
        origin: &Origin,
        check: &Check<'_>,
    ) -> CheckExplanation {
        let mut steps = Vec::new();
        for (member, rules) in &identity.authorizers {
            let decision = match rules {
                _ if !self.cluster.has_vhost(&check.vhost) => {
                    Err(Refusal::Denied("the vhost does not exist".to_owned()))
                }
                Rules::Internal => {
                    internal_rule(&self.cluster.catalogue().read(), &identity.name, origin, check)
                }
                Rules::Local(rules) => rules.check(check, origin),
                Rules::Remote(rules) => rules.check(check, &identity.tags, origin).await,
            };
            steps.push(CheckStep { backend: member.name(), result: decision.map(String::from) });
        }
        let is_allowed = steps.iter().all(|step| step.result.is_ok());
        CheckExplanation { check: check.to_string(), is_allowed, steps }
    }
}

fn internal_rule(catalogue: &Catalogue, user: &str, origin: &Origin, check: &Check<'_>) -> Decision<'static> {
    let vhost = &*check.vhost;
    let is_allowed =
        check_internal(catalogue, user, origin.client_id.as_deref().unwrap_or_default(), check).is_ok();
    let describe = |kind: &str, permission: &Permission, pattern: &str| {
        let verb = if is_allowed { "matches" } else { "does not match" };
        format!("the {kind}{} pattern '{pattern}' {verb}", permission.as_str())
    };
    let granted = catalogue.permissions().find(|record| record.user == user && record.vhost == vhost);
    let rule = match (&check.target, granted) {
        (Target::Topic { exchange, permission, .. }, _) => {
            let mut records = catalogue.topic_permissions();
            match records.find(|one| one.user == user && one.vhost == vhost && one.exchange == *exchange) {
                Some(one) if *permission == Permission::Read => describe("topic ", permission, &one.read),
                Some(one) => describe("topic ", permission, &one.write),
                None => "no topic permissions restrict this exchange".to_owned(),
            }
        }
        (_, None) => "the user has no permissions in this vhost".to_owned(),
        (Target::Vhost, Some(_)) => "the user has permissions in this vhost".to_owned(),
        (Target::Resource { permission, .. }, Some(record)) => match permission {
            Permission::Configure => describe("", permission, &record.configure),
            Permission::Write => describe("", permission, &record.write),
            Permission::Read => describe("", permission, &record.read),
        },
    };
    if is_allowed { Ok(rule.into()) } else { Err(Refusal::Denied(rule)) }
}
