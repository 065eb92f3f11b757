//! Commands for limits, topic permissions, runtime parameters and virtual host metadata.

use clap::{ArgGroup, Args, Subcommand};
use serde_json::Value;
use warren_api::{LimitRequest, ParameterRequest, TopicPermission, TopicPermissionRequest, VhostRequest};

use super::Connection;
use super::api::{Failure, encode};
use super::manage::{VhostOption, delete, delete_at, grant, list, set, split_tags};

/// The command line of `warren limits`.
#[derive(Debug, Subcommand)]
pub(crate) enum Limits {
    /// List the limits of virtual hosts, or of users.
    List {
        /// List user limits instead of virtual host limits.
        #[arg(long)]
        users: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Show what your virtual hosts use of max-bytes, and whether their publishers are blocked or throttled.
    Usage(Connection),
    /// Set a limit on a virtual host or a user, for example: warren limits set max-queues 100 -p orders
    Set {
        /// max-connections, max-queues, max-bytes or max-publish-rate (messages per second) for a virtual host;
        /// max-connections or max-channels for a user.
        limit: String,
        /// The maximum number, or a size such as 10GB for max-bytes; 0 allows none.
        #[arg(value_parser = warren_types::size::parse_size)]
        value: u64,
        #[command(flatten)]
        subject: Subject,
        #[command(flatten)]
        connection: Connection,
    },
    /// Remove a limit.
    Clear {
        /// The limit's name, such as max-connections.
        limit: String,
        #[command(flatten)]
        subject: Subject,
        #[command(flatten)]
        connection: Connection,
    },
}

/// The virtual host or user that a limit applies to.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("subject").required(true))]
pub(crate) struct Subject {
    /// The virtual host that the limit applies to.
    #[arg(long, short = 'p', value_name = "NAME", group = "subject")]
    vhost: Option<String>,
    /// The user that the limit applies to.
    #[arg(long, value_name = "NAME", group = "subject")]
    of_user: Option<String>,
}

impl Subject {
    fn path(&self, limit: &str) -> String {
        match (&self.vhost, &self.of_user) {
            (Some(vhost), _) => format!("/api/vhost-limits/{}/{}", encode(vhost), encode(limit)),
            (None, user) => {
                format!("/api/user-limits/{}/{}", encode(user.as_deref().unwrap_or_default()), encode(limit))
            }
        }
    }
}

/// The command line of `warren topic-permissions`.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicPermissions {
    /// List the topic permissions of all users.
    List(Connection),
    /// Restrict the routing keys that a user may use with a topic exchange. Users without topic permissions may use any
    /// key.
    Set {
        /// The user's name.
        name: String,
        /// The topic exchange.
        exchange: String,
        /// Regular expression for the routing keys that the user may publish with. {username} and {vhost} are expanded.
        #[arg(long, default_value = "")]
        write: String,
        /// Regular expression for the routing keys that the user may bind with.
        #[arg(long, default_value = "")]
        read: String,
        #[command(flatten)]
        location: VhostOption,
        #[command(flatten)]
        connection: Connection,
    },
    /// Remove a user's topic permissions, which allows all routing keys again.
    Clear {
        /// The user's name.
        name: String,
        /// Remove only the permissions for this exchange.
        exchange: Option<String>,
        #[command(flatten)]
        location: VhostOption,
        #[command(flatten)]
        connection: Connection,
    },
}

/// The command line of `warren parameters`.
#[derive(Debug, Subcommand)]
pub(crate) enum Parameters {
    /// List runtime parameters.
    List {
        /// List global parameters.
        #[arg(long)]
        global: bool,
        #[command(flatten)]
        connection: Connection,
    },
    /// Set a parameter, for example: warren parameters set cluster_name '"rabbits"' --global
    Set {
        /// The parameter's name.
        name: String,
        /// The value, in JSON.
        value: String,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        connection: Connection,
    },
    /// Delete a parameter.
    Clear {
        /// The parameter's name.
        name: String,
        #[command(flatten)]
        scope: Scope,
        #[command(flatten)]
        connection: Connection,
    },
}

/// Selects a component's parameter or a global parameter.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("scope").required(true))]
pub(crate) struct Scope {
    /// The component that owns the parameter, such as shovel.
    #[arg(long, value_name = "NAME", group = "scope")]
    component: Option<String>,
    /// Use a global parameter.
    #[arg(long, group = "scope")]
    global: bool,
    #[command(flatten)]
    location: VhostOption,
}

impl Scope {
    fn path(&self, name: &str) -> String {
        match &self.component {
            Some(component) => format!(
                "/api/parameters/{}/{}/{}",
                encode(component),
                encode(&self.location.vhost),
                encode(name)
            ),
            None => format!("/api/global-parameters/{}", encode(name)),
        }
    }
}

/// The arguments of `warren vhosts set`.
#[derive(Debug, Args)]
pub(crate) struct VhostSettings {
    /// The virtual host's name.
    name: String,
    /// A description.
    #[arg(long, required_unless_present_any = ["tags", "default_queue_type", "protected"])]
    description: Option<String>,
    /// Comma-separated tags.
    #[arg(long)]
    tags: Option<String>,
    /// The default type of durable queues: classic, quorum or stream.
    #[arg(long, value_name = "TYPE")]
    default_queue_type: Option<String>,
    /// Protect the virtual host from deletion.
    #[arg(long, value_name = "true|false")]
    protected: Option<bool>,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren limits`.
pub(crate) fn limits(command: &Limits) -> Result<(), Failure> {
    match command {
        Limits::List { users: true, connection } => list(connection, "/api/user-limits", &["user", "value"]),
        Limits::List { users: false, connection } => {
            list(connection, "/api/vhost-limits", &["vhost", "value"])
        }
        Limits::Usage(connection) => list(connection, "/api/vhost-limits", &["vhost", "value", "usage"]),
        Limits::Set { limit, value, subject, connection } => {
            let value = i64::try_from(*value).unwrap_or(i64::MAX);
            set(&connection.api()?, &subject.path(limit), &LimitRequest { value })
        }
        Limits::Clear { limit, subject, connection } => delete(connection, &subject.path(limit)),
    }
}

/// Runs `warren topic-permissions`.
pub(crate) fn topic_permissions(command: &TopicPermissions) -> Result<(), Failure> {
    let path = |location: &VhostOption, name: &str| location.path("topic-permissions", name);
    match command {
        TopicPermissions::List(connection) => {
            list(connection, "/api/topic-permissions", &["user", "vhost", "exchange", "write", "read"])
        }
        TopicPermissions::Set { name, exchange, write, read, location, connection } => {
            let request = TopicPermissionRequest {
                exchange: exchange.clone(),
                write: write.clone(),
                read: read.clone(),
            };
            grant(connection, "topic-permissions", location, name, &request)
        }
        TopicPermissions::Clear { name, exchange: None, location, connection } => {
            delete(connection, &path(location, name))
        }
        TopicPermissions::Clear { name, exchange: Some(exchange), location, connection } => {
            // The API also reports success for an exchange that has no permissions.
            let api = connection.api()?;
            let granted: Vec<TopicPermission> = api.get_as(&path(location, name))?;
            let path = format!("{}/{}", path(location, name), encode(exchange));
            if granted.iter().any(|permission| permission.exchange == *exchange) {
                delete_at(&api, &path)
            } else {
                Err(Failure::NotFound { path, reason: String::new() })
            }
        }
    }
}

/// Runs `warren parameters`.
pub(crate) fn parameters(command: &Parameters) -> Result<(), Failure> {
    match command {
        Parameters::List { global: true, connection } => {
            list(connection, "/api/global-parameters", &["name", "value"])
        }
        Parameters::List { global: false, connection } => {
            list(connection, "/api/parameters", &["vhost", "component", "name", "value"])
        }
        Parameters::Set { name, value, scope, connection } => {
            let value: Value = serde_json::from_str(value)
                .map_err(|error| Failure::Usage(format!("the value is not valid JSON: {error}")))?;
            set(&connection.api()?, &scope.path(name), &ParameterRequest { value })
        }
        Parameters::Clear { name, scope, connection } => delete(connection, &scope.path(name)),
    }
}

/// Runs `warren vhosts set`.
pub(super) fn set_vhost(settings: &VhostSettings) -> Result<(), Failure> {
    let path = format!("/api/vhosts/{}", encode(&settings.name));
    let api = settings.connection.api()?;
    // A PUT would create the virtual host if it did not exist.
    api.get(&path)?;
    let request = VhostRequest {
        description: settings.description.clone(),
        tags: settings.tags.as_deref().map(split_tags),
        default_queue_type: settings.default_queue_type.clone(),
        protected_from_deletion: settings.protected,
        ..VhostRequest::default()
    };
    set(&api, &path, &request)
}
