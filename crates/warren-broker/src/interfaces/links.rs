//! The interface between the HTTP API and shovels, federation and migration.

use std::sync::Arc;

use serde_json::{Map, Value};
use warren_api::migrate::Mode;
use warren_api::{MigratingStream, Migration, MigrationStreamOptions, OldQueue, QueueCheck, RetainedTopics};
use warren_auth::Permission;
use warren_types::{AMQPValue, FieldTable, QueueSettings};

use crate::access::{Delegation, Grant, Names};
use crate::operator::admin::{AdminError, Operator, ParameterRecord, Pattern, PermissionInfo, UserInfo};

/// The runtime parameter component for shovels.
pub const SHOVEL: &str = "shovel";
/// The runtime parameter component for upstreams.
pub const UPSTREAM: &str = "federation-upstream";
/// The runtime parameter component for upstream sets.
pub const UPSTREAM_SET: &str = "federation-upstream-set";
/// The implicit upstream set that contains every upstream.
pub const ALL_UPSTREAMS_SET: &str = "all";
/// The policy key that selects upstreams by a name pattern.
pub const UPSTREAM_PATTERN: &str = "federation-upstream-pattern";
/// The prefix of the global parameters that hold the state of links.
pub const RECORD_PREFIX: &str = "internal_link_";
/// The argument that marks an exchange or queue as internal to a link. Such objects are never federated.
pub const PURPOSE_ARGUMENT: &str = "x-internal-purpose";
/// The prefix of the names of the queues that shovels declare for themselves.
pub const SHOVEL_QUEUE_PREFIX: &str = "shovel: ";

/// Whether a shovel has declared the queue for itself. A client may use a similar name, or the argument.
#[must_use]
pub fn is_shovel_queue(name: &str, arguments: &FieldTable) -> bool {
    let purpose = arguments.inner().get(PURPOSE_ARGUMENT);
    name.starts_with(SHOVEL_QUEUE_PREFIX)
        && matches!(purpose, Some(AMQPValue::LongString(text)) if text.as_bytes() == SHOVEL.as_bytes())
}

/// Returns an error message if a policy has more than one of the federation keys.
pub fn validate_policy(has: impl Fn(&str) -> bool) -> Option<&'static str> {
    let keys = [UPSTREAM, UPSTREAM_SET, UPSTREAM_PATTERN];
    (keys.iter().filter(|key| has(key)).count() > 1).then_some(
        "cannot specify federation-upstream, federation-upstream-set or federation-upstream-pattern together",
    )
}

/// The source of the permissions of a parameter's links.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Owner {
    /// The node's operator, who has every permission.
    Operator,
    /// The current permissions of an internal user.
    User(String),
    /// The permissions that an external user had when they set the parameter.
    Delegated(Arc<Delegation>),
}

impl Owner {
    /// The owner's user name, which is empty for the operator.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Operator => "",
            Self::User(name) => name,
            Self::Delegated(delegation) => &delegation.user,
        }
    }

    /// Whether the owner is the operator or an internal administrator, who can grant themselves any permission.
    #[must_use]
    pub fn is_unrestricted(&self, users: &[UserInfo]) -> bool {
        match self {
            Self::Operator => true,
            Self::User(name) => users
                .iter()
                .any(|user| user.name == *name && user.tags.iter().any(|tag| tag == "administrator")),
            Self::Delegated(_) => false,
        }
    }

    /// Whether the owner is the operator or an administrator of any backend.
    #[must_use]
    pub fn is_administrator(&self, users: &[UserInfo]) -> bool {
        let Self::Delegated(delegation) = self else { return self.is_unrestricted(users) };
        let mut saved_tags = delegation.login.iter().flat_map(|login| login.tags());
        delegation.is_administrator || saved_tags.any(|tag| tag == "administrator")
    }
}

/// Returns a name that distinguishes an external user from the internal user of the same name.
#[must_use]
pub fn external_name(user: &str) -> String {
    format!("{user} (external)")
}

/// Maps a parameter's component, virtual host, name and value to its owner.
pub type Owners = Box<dyn Fn(&str, &str, &str, &Value) -> Option<Owner> + Send + Sync>;

/// A permission that a link uses on this cluster.
#[derive(Clone, Debug)]
pub struct Need {
    /// The permission, on all names that the link may use.
    pub grant: Grant,
    /// Whether the link cannot run unless it has the permission on at least one of the names.
    pub is_required: bool,
}

impl Need {
    /// Whether a link is known not to run with an internal user's permissions in the need's virtual host.
    #[must_use]
    pub fn is_refused_by(&self, granted: &PermissionInfo) -> bool {
        let (Names::Exact(name), None) = (&self.grant.names, &self.grant.routing_keys) else { return false };
        let pattern = match self.grant.permission {
            Permission::Configure => &granted.configure,
            Permission::Write => &granted.write,
            Permission::Read => &granted.read,
        };
        self.is_required && !Pattern::compile(pattern).is_ok_and(|pattern| pattern.matches(name))
    }

    /// Returns the error message for a user who lacks the permission, in the style of RabbitMQ's.
    #[must_use]
    pub fn refusal(&self, user: &str) -> String {
        let Grant { vhost, permission, kind, names, routing_keys } = &self.grant;
        let action = match permission {
            Permission::Configure => "configure",
            Permission::Write => "write to",
            Permission::Read => "read from",
        };
        let describe = |noun: &str, names: &Names, quantifier: &str| match names {
            Names::Exact(name) => format!("{noun} \"{name}\""),
            Names::Prefix(prefix) => format!("{noun} \"{prefix}*\""),
            Names::AllExcept(_) => format!("{quantifier} {noun}"),
        };
        let resource = describe(kind.as_str(), names, "any");
        let keys =
            routing_keys.as_ref().map(|keys| format!(" with {}", describe("routing key", keys, "every")));
        format!(
            "user \"{user}\" may not {action} {resource}{} in vhost \"{vhost}\"",
            keys.unwrap_or_default()
        )
    }
}

/// A shovel or a federation link, as a plan describes it.
#[derive(Clone, Debug)]
pub struct DefinedLink {
    /// A noun phrase that identifies the link.
    pub description: String,
    /// The queues in which messages wait for the link. They keep their messages when the link ends.
    pub sources: Vec<SourceQueue>,
}

/// A queue that a link reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceQueue {
    /// The queue's name.
    pub name: String,
    /// The queue's virtual host, unless the queue is on another broker.
    pub local_vhost: Option<String>,
}

/// The operations on links. They work on any node, whichever node runs the link.
#[async_trait::async_trait]
pub trait LinkAdmin: Send + Sync {
    /// Returns an error message if a valid parameter exceeds this node's limits, or if `owner` may not use its URIs.
    fn refusal(
        &self,
        admin: &Operator,
        owner: &Owner,
        component: &str,
        vhost: &str,
        value: &Value,
    ) -> Option<String>;

    /// Returns the permissions that a valid parameter's links need from their owner.
    fn needs(&self, admin: &Operator, component: &str, vhost: &str, value: &Value) -> Vec<Need>;

    /// Returns the links that exist only because of a parameter.
    fn defined_by(&self, admin: &Operator, component: &str, vhost: &str, name: &str) -> Vec<DefinedLink>;

    /// Validates a parameter's value, and returns all errors with RabbitMQ's texts.
    fn validate_definition(&self, component: &str, name: &str, value: &Value) -> Vec<String>;

    /// Whether a parameter's value has a URI without a host. Such a link reads or publishes on this cluster with its
    /// owner's permissions.
    fn has_local_end(&self, value: &str) -> bool;

    /// Records the owner of exactly this definition, which is about to be set. The node's catalogue must be up to date.
    ///
    /// # Errors
    /// Returns an [`AdminError`] if a write fails. The caller must not set the parameter in that case.
    async fn bind_owner(
        &self,
        admin: &Operator,
        owner: &Owner,
        definition: &ParameterRecord,
    ) -> Result<(), AdminError>;

    /// Keeps a shovel that is about to be created from inheriting the position of a deleted one with the same name. This
    /// node's catalogue must be up to date.
    ///
    /// # Errors
    /// Returns an [`AdminError`] if the write fails. The caller must not set the parameter in that case.
    async fn start_generation(
        &self,
        admin: &Operator,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<(), AdminError>;

    /// Returns the status of all links in the format of RabbitMQ's API. The `component` field holds the kind of
    /// link, such as `shovel` or `federation`. A link that no node is running is reported as starting.
    async fn reports(&self, admin: &Operator) -> Vec<Map<String, Value>>;

    /// Waits until no node runs an outdated definition of a shovel that was just changed or deleted. As in RabbitMQ, the
    /// old shovel then takes no message that is published after the response. Does nothing for other components.
    ///
    /// The wait is limited, and does not cover nodes that are unreachable.
    async fn wait_for_old_shovel(&self, admin: &Operator, component: &str, vhost: &str, name: &str);

    /// Restarts a shovel on whichever node runs it. Returns false if it does not exist.
    ///
    /// # Errors
    /// Returns an [`AdminError`] if the cluster did not record the request.
    async fn restart_shovel(&self, admin: &Operator, vhost: &str, name: &str) -> Result<bool, AdminError>;

    /// Restarts the federation link with this short id. Returns false if the vhost has no such link.
    ///
    /// # Errors
    /// Returns an [`AdminError`] if the cluster did not record the request.
    async fn restart_link(&self, admin: &Operator, vhost: &str, short: &str) -> Result<bool, AdminError>;

    /// Returns a snapshot of the owners of all link parameters. A value other than the stored one has no owner.
    fn owners(&self, admin: &Operator) -> Owners;

    /// Like [`Self::owners`] for one parameter. The cost does not depend on the number of links.
    fn owner(&self, admin: &Operator, definition: &ParameterRecord) -> Option<Owner>;

    /// Returns the migration in progress, including the old broker's credentials and without its `links`.
    /// `reports` is the result of [`Self::reports`].
    fn migration(
        &self,
        admin: &Operator,
        reports: &[Map<String, Value>],
        with_imported: bool,
    ) -> Option<Migration>;

    /// Starts, changes or ends the migration.
    ///
    /// # Errors
    /// Returns [`AdminError::NotFound`] if there is no such migration or queue, or another [`AdminError`] if a write fails.
    async fn migrate(&self, admin: &Operator, change: MigrationChange<'_>) -> Result<(), AdminError>;

    /// Compares a queue's settings on the old broker with those that it would have on this cluster.
    async fn check_queue(&self, admin: &Operator, queue: QueueToMigrate<'_>) -> QueueCheck;
}

/// A validated request of `warren migrate`. A queue is given as its virtual host and its name.
pub enum MigrationChange<'a> {
    /// Starts a migration from the old broker's AMQP URI and HTTP URL, and links these queues.
    Begin(&'a str, &'a str, Vec<(String, String)>),
    /// Links more queues.
    Link(Vec<(String, String)>),
    /// Stops holding back the messages that are published to a queue.
    Release(&'a str, &'a str),
    /// Starts to copy a stream, or replaces its stored offsets and sequences.
    Stream(MigratingStream),
    /// Changes how streams are read.
    StreamOptions(MigrationStreamOptions),
    /// Copies retained MQTT messages.
    Retained(RetainedTopics),
    /// Records the fingerprints of imported definitions.
    Imported(Vec<String>),
    /// Sets the mode, and whether a rollback may convert AMQP 1.0 messages.
    Mode(Mode, bool),
    /// Ends the migration.
    End,
}

/// A queue or stream to check before it is migrated.
pub struct QueueToMigrate<'a> {
    /// The old broker's AMQP URI, stream protocol listener and version.
    pub source: [&'a str; 3],
    /// The queue on the old broker.
    pub old: &'a OldQueue,
    /// Its effective settings on the old broker.
    pub there: &'a QueueSettings,
    /// The settings that it would have on this cluster.
    pub here: &'a QueueSettings,
}
