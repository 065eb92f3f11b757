//! The permission checks that backends decide, and their outcomes.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The permission that an operation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    /// Declaring and deleting.
    Configure,
    /// Publishing to an exchange, or using a resource as the destination of a binding.
    Write,
    /// Consuming from a queue, or using an exchange as the source of a binding.
    Read,
}

impl Permission {
    /// The name that RabbitMQ uses in scopes, queries and error texts.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Configure => "configure",
            Self::Write => "write",
            Self::Read => "read",
        }
    }
}

/// The type of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceKind {
    /// An exchange.
    Exchange,
    /// A queue or a stream.
    Queue,
}

impl ResourceKind {
    /// The name that RabbitMQ uses in queries and error texts.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Exchange => "exchange",
            Self::Queue => "queue",
        }
    }
}

/// What a user wants to access in a virtual host.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target<'a> {
    /// The virtual host itself.
    Vhost,
    /// An exchange or a queue.
    Resource {
        /// The resource's type.
        kind: ResourceKind,
        /// The resource's name. The default exchange is `amq.default`.
        name: Cow<'a, str>,
        /// The permission that is needed.
        permission: Permission,
    },
    /// A routing key on a topic exchange. It is checked after the exchange itself.
    Topic {
        /// The exchange's name.
        exchange: Cow<'a, str>,
        /// The routing key of a publish, or the pattern of a binding.
        routing_key: Cow<'a, str>,
        /// `Write` for a publish, `Read` for a binding.
        permission: Permission,
    },
}

/// A permission check.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Check<'a> {
    /// The virtual host.
    pub vhost: Cow<'a, str>,
    /// What is accessed in it.
    pub target: Target<'a>,
}

impl<'a> Check<'a> {
    /// Checks access to a virtual host.
    #[must_use]
    pub fn vhost(vhost: &'a str) -> Self {
        Self { vhost: vhost.into(), target: Target::Vhost }
    }

    /// Checks access to an exchange or a queue. The empty exchange name is the default exchange.
    #[must_use]
    pub fn resource(vhost: &'a str, permission: Permission, kind: ResourceKind, name: &'a str) -> Self {
        let name = if kind == ResourceKind::Exchange && name.is_empty() { "amq.default" } else { name };
        Self { vhost: vhost.into(), target: Target::Resource { kind, name: name.into(), permission } }
    }

    /// Checks access to a routing key on a topic exchange.
    #[must_use]
    pub fn topic(vhost: &'a str, permission: Permission, exchange: &'a str, routing_key: &'a str) -> Self {
        let target = Target::Topic { exchange: exchange.into(), routing_key: routing_key.into(), permission };
        Self { vhost: vhost.into(), target }
    }

    /// Returns a copy that owns its strings.
    #[must_use]
    pub fn to_static(&self) -> Check<'static> {
        let own = |text: &str| Cow::Owned(text.to_owned());
        let target = match &self.target {
            Target::Vhost => Target::Vhost,
            Target::Resource { kind, name, permission } => {
                Target::Resource { kind: *kind, name: own(name), permission: *permission }
            }
            Target::Topic { exchange, routing_key, permission } => Target::Topic {
                exchange: own(exchange),
                routing_key: own(routing_key),
                permission: *permission,
            },
        };
        Check { vhost: own(&self.vhost), target }
    }
}

/// Formats the check as RabbitMQ's error texts do, as in `read access to queue 'q' in vhost '/'`.
impl fmt::Display for Check<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let vhost = &self.vhost;
        match &self.target {
            Target::Vhost => write!(f, "access to vhost '{vhost}'"),
            Target::Resource { kind, name, permission } => {
                write!(f, "{} access to {} '{name}' in vhost '{vhost}'", permission.as_str(), kind.as_str())
            }
            Target::Topic { exchange, routing_key, permission } => write!(
                f,
                "{} access to topic '{routing_key}' in exchange '{exchange}' in vhost '{vhost}'",
                permission.as_str()
            ),
        }
    }
}

/// The parts of a check whose values are samples that stand for every value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Wildcards {
    /// The name of the queue or exchange.
    pub name: bool,
    /// The routing key.
    pub routing_key: bool,
}

/// Returns whether a regular expression is `.*`, with or without anchors.
pub(crate) fn is_match_all(regex: &[u8]) -> bool {
    matches!(regex, b".*" | b"^.*" | b".*$" | b"^.*$")
}

/// Why a backend did not accept a login or a check. The texts are logged, so they never contain a password, a
/// token or a URL with a query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The backend said no. The reason is for operators only.
    #[error("{0}")]
    Denied(String),
    /// The backend said no, and is configured to show its reason to the client.
    #[error("{0}")]
    Disclosed(String),
    /// The backend failed or timed out. This grants nothing, and is never cached.
    #[error("{0}")]
    Fault(String),
}

/// The outcome of a check. On success it names the rule that granted access, such as a scope or a query.
pub type Decision<'a> = Result<Cow<'a, str>, Refusal>;
