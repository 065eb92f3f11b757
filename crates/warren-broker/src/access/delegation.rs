//! The permissions of a link that does not run as an internal user. A link outlives the login of the user who defined it,
//! so it stores the permissions that were checked then.
//!
//! This module does not know which permissions a link needs, or how they are checked against a backend.

use serde::{Deserialize, Serialize};
use warren_auth::{Check, Permission, ResourceKind, SavedLogin, Target};

/// The user name of the operator's links, as in RabbitMQ.
const OPERATOR: &str = "none";

/// The permissions that a user has passed to a link. The JSON form is stored and exported.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delegation {
    /// The user name of the link's connections.
    pub user: String,
    /// Whether messages may have any `user-id`.
    pub may_impersonate: bool,
    /// Whether the user had the `administrator` tag. It is recorded from `Feature::LinkAdministrators` on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_administrator: bool,
    /// The permissions. Each one includes access to its virtual host.
    pub grants: Vec<Grant>,
    /// The backends that must also allow each use of a permission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<SavedLogin>,
}

/// One permission on queues, on exchanges, or on routing keys of topic exchanges.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The virtual host.
    pub vhost: String,
    /// The permission.
    pub permission: Permission,
    /// The type of the resources.
    pub kind: ResourceKind,
    /// The names of the resources. The default exchange is `amq.default`.
    pub names: Names,
    /// If set, the grant is a topic permission, and does not cover the exchanges themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routing_keys: Option<Names>,
}

/// A set of names or routing keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Names {
    /// One name.
    Exact(String),
    /// The names that start with this text.
    Prefix(String),
    /// All names other than these.
    AllExcept(Vec<String>),
}

impl Delegation {
    /// Returns every permission in one virtual host.
    #[must_use]
    pub fn of_operator(vhost: &str) -> Self {
        let mut grants = Vec::new();
        for permission in [Permission::Write, Permission::Read, Permission::Configure] {
            let exchanges = Grant::new(vhost, permission, ResourceKind::Exchange, Names::ALL);
            let queues = Grant::new(vhost, permission, ResourceKind::Queue, Names::ALL);
            grants.extend([exchanges.for_routing_keys(Names::ALL), exchanges, queues]);
        }
        Self {
            user: OPERATOR.to_owned(),
            may_impersonate: true,
            is_administrator: false,
            grants,
            login: None,
        }
    }

    pub(super) fn allows(&self, check: &Check<'_>) -> bool {
        self.grants.iter().any(|grant| grant.vhost == check.vhost && grant.covers(&check.target))
    }
}

impl Grant {
    /// Returns a permission on queues or exchanges.
    #[must_use]
    pub fn new(vhost: &str, permission: Permission, kind: ResourceKind, names: Names) -> Self {
        Self { vhost: vhost.to_owned(), permission, kind, names, routing_keys: None }
    }

    /// Returns the topic permission on this grant's exchanges.
    #[must_use]
    pub fn for_routing_keys(&self, keys: Names) -> Self {
        Self { routing_keys: Some(keys), ..self.clone() }
    }

    fn covers(&self, target: &Target<'_>) -> bool {
        match (target, &self.routing_keys) {
            (Target::Vhost, _) => true,
            (Target::Resource { kind, name, permission }, None) => {
                (*kind, *permission) == (self.kind, self.permission) && self.names.contains(name)
            }
            (Target::Topic { exchange, routing_key, permission }, Some(keys)) => {
                *permission == self.permission && self.names.contains(exchange) && keys.contains(routing_key)
            }
            (Target::Resource { .. }, Some(_)) | (Target::Topic { .. }, None) => false,
        }
    }
}

impl Names {
    /// Every name.
    pub const ALL: Self = Self::AllExcept(Vec::new());

    fn contains(&self, name: &str) -> bool {
        match self {
            Self::Exact(exact) => exact == name,
            Self::Prefix(prefix) => name.starts_with(prefix.as_str()),
            Self::AllExcept(excluded) => !excluded.iter().any(|one| one == name),
        }
    }
}

#[cfg(test)]
mod tests {
    use warren_auth::Permission::{Read, Write};
    use warren_auth::ResourceKind::{Exchange, Queue};

    use super::{Check, Delegation};

    #[test]
    fn a_stored_delegation_allows_only_its_grants() {
        let stored = r#"{"user": "ann (external)", "may_impersonate": false, "grants": [
            {"vhost": "v", "permission": "read", "kind": "queue", "names": {"prefix": "amq.gen-"}},
            {"vhost": "v", "permission": "write", "kind": "exchange", "names": {"all_except": ["secret"]}},
            {"vhost": "v", "permission": "read", "kind": "exchange", "names": {"exact": "logs"},
             "routing_keys": {"exact": "a.*"}}]}"#;
        let delegation: Delegation = serde_json::from_str(stored).unwrap();
        for (check, is_allowed) in [
            (Check::vhost("v"), true),
            (Check::vhost("w"), false),
            (Check::resource("v", Read, Queue, "amq.gen-1"), true),
            (Check::resource("w", Read, Queue, "amq.gen-1"), false),
            (Check::resource("v", Write, Queue, "amq.gen-1"), false),
            (Check::resource("v", Read, Exchange, "amq.gen-1"), false),
            (Check::resource("v", Read, Queue, "q"), false),
            (Check::resource("v", Write, Exchange, ""), true),
            (Check::resource("v", Write, Exchange, "secret"), false),
            (Check::resource("v", Read, Exchange, "logs"), false),
            (Check::topic("v", Read, "logs", "a.*"), true),
            (Check::topic("v", Read, "logs", "#"), false),
            (Check::topic("v", Write, "logs", "a.*"), false),
        ] {
            assert_eq!(delegation.allows(&check), is_allowed, "{check}");
        }
    }
}
