//! Decides permission checks from a token's scopes, such as `read:VHOST/NAME` and `write:VHOST/NAME/KEY`.

use std::borrow::Cow;

use super::pattern::{Pattern, Syntax};
use super::token::Claims;
use crate::backend::{LocalRules, Origin};
use crate::check::{Check, Decision, Permission, Refusal, Target, Wildcards};

/// The permission scopes of one token.
pub(super) struct Scopes(Vec<Scope>);

struct Scope {
    /// Names the scope in the explanation of a decision.
    rule: String,
    permission: Permission,
    vhost: Pattern,
    /// `None` stands for an invalid pattern. The scope's other parts still apply, as in RabbitMQ.
    name: Option<Pattern>,
    /// Topic checks need this third part.
    routing_key: Option<Pattern>,
}

impl Scopes {
    /// Parses scopes without their prefix, and ignores those that are not permissions.
    pub(super) fn parse<'a>(
        scopes: impl IntoIterator<Item = &'a str>,
        syntax: Syntax,
        claims: &Claims,
    ) -> Self {
        Self(scopes.into_iter().filter_map(|scope| Scope::parse(scope, syntax, claims)).collect())
    }
}

impl LocalRules for Scopes {
    fn check(&self, check: &Check<'_>, _: &Origin) -> Decision<'_> {
        if let Some(scope) = self.0.iter().find(|scope| scope.grants(check)) {
            return Ok(Cow::Borrowed(&scope.rule));
        }
        let reason = match check.target {
            _ if self.0.is_empty() => "the token has no permission scopes with the configured prefix",
            Target::Topic { .. } => "no scope of the form PERMISSION:VHOST/EXCHANGE/ROUTING_KEY matches",
            Target::Vhost | Target::Resource { .. } => "no scope of the token matches",
        };
        Err(Refusal::Denied(reason.to_owned()))
    }

    fn allows_all(&self, check: &Check<'_>, wildcards: Wildcards) -> bool {
        self.0.iter().any(|scope| {
            (!wildcards.name || scope.name.as_ref().is_some_and(Pattern::matches_all))
                && (!wildcards.routing_key || scope.routing_key.as_ref().is_some_and(Pattern::matches_all))
                && scope.grants(check)
        })
    }
}

impl Scope {
    fn parse(scope: &str, syntax: Syntax, claims: &Claims) -> Option<Self> {
        let (permission, path) = scope.split_once(':')?;
        let permission = [Permission::Configure, Permission::Write, Permission::Read]
            .into_iter()
            .find(|known| known.as_str() == permission)?;
        let mut parts = path.split('/').map(|part| Pattern::parse(part, syntax, claims));
        let (vhost, name, routing_key) = (parts.next()??, parts.next()?, parts.next().flatten());
        // The exchange interprets a binding key, so there a claim's `*` would be a wildcard after all.
        let routing_key = routing_key.filter(|_| {
            permission != Permission::Read
                || !path.rsplit_once('/').is_some_and(|(_, key)| inserts_topic_wildcard(key, claims))
        });
        parts.next().is_none().then(|| Self {
            rule: format!("scope {scope}"),
            permission,
            vhost,
            name,
            routing_key,
        })
    }

    fn grants(&self, check: &Check<'_>) -> bool {
        let vhost = &*check.vhost;
        let matches =
            |pattern: &Option<Pattern>, name| pattern.as_ref().is_some_and(|p| p.matches(name, vhost));
        let covers_target = match &check.target {
            Target::Vhost => true,
            Target::Resource { name, permission, .. } => {
                *permission == self.permission && matches(&self.name, name)
            }
            Target::Topic { exchange, routing_key, permission } => {
                *permission == self.permission
                    && matches(&self.name, exchange)
                    && matches(&self.routing_key, routing_key)
            }
        };
        covers_target && self.vhost.matches(vhost, vhost)
    }
}

/// Returns whether the pattern refers to a claim that contains the word `*` or `#`.
fn inserts_topic_wildcard(pattern: &str, claims: &Claims) -> bool {
    let values = pattern.split('{').skip(1).filter_map(|rest| claims.get(rest.split_once('}')?.0)?.as_str());
    values.flat_map(|value| value.split('.')).any(|word| matches!(word, "*" | "#"))
}
