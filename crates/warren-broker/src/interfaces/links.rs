//! The interface between the HTTP API and shovels, federation and migration.

use serde_json::{Map, Value};
use warren_api::migrate::Mode;
use warren_api::{MigratingStream, Migration, MigrationStreamOptions, OldQueue, QueueCheck, RetainedTopics};
use warren_types::QueueSettings;

use crate::operator::admin::{Admin, AdminError};

/// The runtime parameter component for shovels.
pub const SHOVEL: &str = "shovel";
/// The runtime parameter component for upstreams.
pub const UPSTREAM: &str = "federation-upstream";
/// The runtime parameter component for upstream sets.
pub const UPSTREAM_SET: &str = "federation-upstream-set";
/// The policy key that selects upstreams by a name pattern.
pub const UPSTREAM_PATTERN: &str = "federation-upstream-pattern";

/// Returns an error message if a policy has more than one of the federation keys.
pub fn validate_policy(has: impl Fn(&str) -> bool) -> Option<&'static str> {
    let keys = [UPSTREAM, UPSTREAM_SET, UPSTREAM_PATTERN];
    (keys.iter().filter(|key| has(key)).count() > 1).then_some(
        "cannot specify federation-upstream, federation-upstream-set or federation-upstream-pattern together",
    )
}

/// Maps a parameter's component, virtual host and name to the user with whose permissions its links run. The name is
/// empty for the node's operator.
pub type Owners = Box<dyn Fn(&str, &str, &str) -> Option<String> + Send + Sync>;

/// The operations on links. They work on any node, whichever node runs the link.
#[async_trait::async_trait]
pub trait LinkAdmin: Send + Sync {
    /// Validates a parameter that `owner` wants to set, and returns all errors with RabbitMQ's texts. `owner` is
    /// empty for the node's operator.
    fn validate(
        &self,
        admin: &dyn Admin,
        owner: &str,
        component: &str,
        name: &str,
        value: &Value,
    ) -> Vec<String>;

    /// Like [`Self::validate`], but without checking permissions, limits or existing objects.
    fn validate_definition(&self, component: &str, name: &str, value: &Value) -> Vec<String>;

    /// Whether a parameter's value has a URI without a host. Such a link reads or publishes on this cluster with its
    /// owner's permissions.
    fn has_local_end(&self, value: &str) -> bool;

    /// Records the owner of a parameter that is about to be set. Its links get the owner's permissions. The
    /// node's catalogue must be up to date.
    ///
    /// # Errors
    /// Returns an [`AdminError`] if the write fails. The caller must not set the parameter in that case.
    async fn set_owner(
        &self,
        admin: &dyn Admin,
        owner: &str,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<(), AdminError>;

    /// Keeps a shovel that is about to be created from inheriting the position of a deleted one with the same name. This
    /// node's catalogue must be up to date.
    ///
    /// # Errors
    /// Returns an [`AdminError`] if the write fails. The caller must not set the parameter in that case.
    async fn start_generation(
        &self,
        admin: &dyn Admin,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<(), AdminError>;

    /// Removes the owner of a parameter. Its links stop until [`Self::set_owner`] sets a new one.
    ///
    /// # Errors
    /// Returns an [`AdminError`] if the write fails. The owner may still be set in that case.
    async fn clear_owner(
        &self,
        admin: &dyn Admin,
        component: &str,
        vhost: &str,
        name: &str,
    ) -> Result<(), AdminError>;

    /// Returns the status of all links in the format of RabbitMQ's API. The `component` field holds the kind of
    /// link, such as `shovel` or `federation`. A link that no node is running is reported as starting.
    async fn reports(&self, admin: &dyn Admin) -> Vec<Map<String, Value>>;

    /// Waits until no node runs an outdated definition of a shovel that was just changed or deleted. As in RabbitMQ, the
    /// old shovel then takes no message that is published after the response. Does nothing for other components.
    ///
    /// The wait is limited, and does not cover nodes that are unreachable or run an older release.
    async fn wait_for_old_shovel(&self, admin: &dyn Admin, component: &str, vhost: &str, name: &str);

    /// Restarts a shovel on whichever node runs it. Returns false if it does not exist.
    ///
    /// # Errors
    /// Returns an [`AdminError`] if the cluster did not record the request.
    async fn restart_shovel(&self, admin: &dyn Admin, vhost: &str, name: &str) -> Result<bool, AdminError>;

    /// Restarts the federation link with this short id. Returns false if the vhost has no such link.
    ///
    /// # Errors
    /// Returns an [`AdminError`] if the cluster did not record the request.
    async fn restart_link(&self, admin: &dyn Admin, vhost: &str, short: &str) -> Result<bool, AdminError>;

    /// Returns a snapshot of the owners of all link parameters.
    fn owners(&self, admin: &dyn Admin) -> Owners;

    /// Returns the migration in progress, including the old broker's credentials and without its `links`.
    /// `reports` is the result of [`Self::reports`].
    fn migration(
        &self,
        admin: &dyn Admin,
        reports: &[Map<String, Value>],
        with_imported: bool,
    ) -> Option<Migration>;

    /// Starts, changes or ends the migration.
    ///
    /// # Errors
    /// Returns [`AdminError::NotFound`] if there is no such migration or queue, or another [`AdminError`] if a write fails.
    async fn migrate(&self, admin: &dyn Admin, change: MigrationChange<'_>) -> Result<(), AdminError>;

    /// Compares a queue's settings on the old broker with those that it would have on this cluster.
    async fn check_queue(&self, admin: &dyn Admin, queue: QueueToMigrate<'_>) -> QueueCheck;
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
