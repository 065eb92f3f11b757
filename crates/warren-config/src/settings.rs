//! The table of all settings of `warren server`: one row is a flag, a TOML key and a `WARREN_...` variable.

mod access;
mod sections;
pub(crate) mod tls;

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The TOML key. The flag is the key with dashes, the variable is the key in capitals after `WARREN_`.
    pub key: &'static str,
    /// The form of the value, for `--help`.
    pub value_name: &'static str,
    /// The built-in value as it would be written in a variable; `None` when there is none or it is computed.
    pub default: Option<&'static str>,
    /// How many values the setting takes.
    pub arity: Arity,
    /// Whether the value may be shown.
    pub privacy: Privacy,
    /// Another variable with the same meaning, for users who come from RabbitMQ.
    pub alias: Option<&'static str>,
    /// The help text: one or two sentences.
    pub help: &'static str,
}

/// How many values a setting takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    /// Exactly one.
    One,
    /// A list: an array in TOML, commas in a variable, commas or a repeated flag on the command line.
    Many,
}

/// Whether a setting's value may be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Privacy {
    /// The value is shown.
    Public,
    /// The value is printed as `***`.
    Secret,
}

const fn one(
    key: &'static str,
    value_name: &'static str,
    default: Option<&'static str>,
    help: &'static str,
) -> Setting {
    Setting { key, value_name, default, arity: Arity::One, privacy: Privacy::Public, alias: None, help }
}

const fn many(
    key: &'static str,
    value_name: &'static str,
    default: Option<&'static str>,
    help: &'static str,
) -> Setting {
    Setting { key, value_name, default, arity: Arity::Many, privacy: Privacy::Public, alias: None, help }
}

/// All settings, in the order of `--help` and of the printed configuration.
pub const SETTINGS: &[Setting] = &concatenate::<{ total_length() }>();

const TABLES: &[&[Setting]] = &[
    MAIN,
    access::SETTINGS,
    tls::MESSAGING_SETTINGS,
    tls::HTTPS_SETTINGS,
    tls::METRICS_SETTINGS,
    tls::WEB_MQTT_SETTINGS,
    tls::WEB_STOMP_SETTINGS,
];

const fn total_length() -> usize {
    let (mut tables, mut length) = (TABLES, 0);
    while let [table, rest @ ..] = tables {
        (tables, length) = (rest, length + table.len());
    }
    length
}

#[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
const fn concatenate<const N: usize>() -> [Setting; N] {
    let (mut all, mut tables, mut next) = ([MAIN[0]; N], TABLES, 0);
    while let [table, rest @ ..] = tables {
        all.split_at_mut(next).1.split_at_mut(table.len()).0.copy_from_slice(table);
        (tables, next) = (rest, next + table.len());
    }
    all
}

const MAIN: &[Setting] = &[
    one(
        "data_dir",
        "DIR",
        None,
        "Data directory [default: /var/lib/warren if it is writable, otherwise ./warren-data]",
    ),
    one("node_name", "NAME", None, "Node name, unique within the cluster [default: warren@HOSTNAME]"),
    many("amqp_listen", "ADDR:PORT", Some("[::]:5672"), "Listen addresses for AMQP"),
    many(
        "amqps_listen",
        "ADDR:PORT",
        Some(""),
        "Listen addresses for AMQP over TLS, usually 0.0.0.0:5671. Requires tls_cert and tls_key",
    ),
    many("mqtt_listen", "ADDR:PORT", Some(""), "Listen addresses for MQTT, usually 0.0.0.0:1883"),
    many(
        "mqtts_listen",
        "ADDR:PORT",
        Some(""),
        "Listen addresses for MQTT over TLS, usually 0.0.0.0:8883. Requires tls_cert and tls_key",
    ),
    many("stomp_listen", "ADDR:PORT", Some(""), "Listen addresses for STOMP, usually 0.0.0.0:61613"),
    many(
        "stomps_listen",
        "ADDR:PORT",
        Some(""),
        "Listen addresses for STOMP over TLS, usually 0.0.0.0:61614. Requires tls_cert and tls_key",
    ),
    many(
        "web_mqtt_listen",
        "ADDR:PORT",
        Some(""),
        "Listen addresses for MQTT over WebSocket (/ws), usually 0.0.0.0:15675",
    ),
    many(
        "web_stomp_listen",
        "ADDR:PORT",
        Some(""),
        "Listen addresses for STOMP over WebSocket (/ws), usually 0.0.0.0:15674",
    ),
    many(
        "web_origins",
        "ORIGIN",
        Some(""),
        "Origins that may open a WebSocket, such as https://shop.example. If empty, the WebSocket \
         listeners accept any origin, and the HTTP API's port accepts only its own",
    ),
    one(
        "stomp_default_user",
        "NAME",
        Some(""),
        "User for STOMP clients that send no login [default: anonymous_login_user]",
    ),
    Setting {
        privacy: Privacy::Secret,
        ..one("stomp_default_password", "PASSWORD", Some(""), "Password of stomp_default_user")
    },
    one("stomp_default_vhost", "NAME", Some("/"), "Virtual host for STOMP clients that send no host header"),
    one("stomp_topic_exchange", "NAME", Some("amq.topic"), "Exchange for STOMP /topic/ destinations"),
    one(
        "stomp_nack_requeue",
        "true|false",
        Some("true"),
        "Requeue the message when a STOMP NACK has no requeue header",
    ),
    one(
        "stomp_implicit_connect",
        "true|false",
        Some("false"),
        "Allow STOMP clients to omit the CONNECT frame",
    ),
    one(
        "stomp_cert_login",
        "true|false",
        Some("false"),
        "Authenticate STOMP clients that send no login by their TLS certificate",
    ),
    one(
        "stomp_hide_server_info",
        "true|false",
        Some("false"),
        "Omit the server name and version from the STOMP CONNECTED frame",
    ),
    one("stomp_frame_max_bytes", "BYTES", Some("4194304"), "Maximum size of a STOMP frame"),
    one(
        "stomp_frame_max_before_login_bytes",
        "BYTES",
        Some("65536"),
        "Maximum size of a STOMP frame before login",
    ),
    one("stomp_login_timeout_ms", "MS", Some("10000"), "Timeout for a STOMP login"),
    one(
        "tls_cert",
        "FILE",
        Some(""),
        "Server certificate and its intermediate certificates (PEM). Reloaded every few seconds and on \
         SIGHUP",
    ),
    one("tls_key", "FILE", Some(""), "Private key of tls_cert (PEM)"),
    one("tls_ca", "FILE", Some(""), "CA certificates for verifying client certificates (PEM)"),
    one(
        "tls_verify_peer",
        "true|false",
        Some("false"),
        "Request a client certificate, and verify it against tls_ca",
    ),
    one(
        "tls_fail_if_no_peer_cert",
        "true|false",
        Some("false"),
        "Refuse clients that present no certificate. Requires tls_verify_peer",
    ),
    one(
        "tls_login_from",
        "distinguished_name|common_name|subject_alternative_name",
        Some("distinguished_name"),
        "Field of the client certificate that holds the user name for SASL EXTERNAL",
    ),
    one("tls_handshake_timeout_ms", "MS", Some("5000"), "Timeout for a client's TLS handshake"),
    one(
        "proxy_protocol",
        "true|false",
        Some("false"),
        "Require a PROXY header (version 1 or 2) on every AMQP, MQTT, STOMP and WebSocket listener. The header is \
         trusted, so only load balancers may reach these ports",
    ),
    one(
        "cluster_listen",
        "ADDR:PORT",
        Some("0.0.0.0:25672"),
        "Listen address for the other nodes of the cluster",
    ),
    one(
        "cluster_advertise",
        "HOST:PORT",
        None,
        "Address at which other nodes reach this node [default: cluster_listen, with the host name in \
         place of a wildcard address]",
    ),
    one(
        "http_listen",
        "ADDR:PORT",
        Some("[::]:15672"),
        "Listen address for the HTTP API, the management UI and health checks; 'none' disables it",
    ),
    one(
        "https_listen",
        "ADDR:PORT",
        Some("none"),
        "The HTTP API with TLS, usually 0.0.0.0:15671. Needs https_tls_cert or tls_cert",
    ),
    one(
        "metrics_listen",
        "ADDR:PORT",
        Some("[::]:15692"),
        "Listen address for Prometheus metrics and health checks; 'none' disables it",
    ),
    one(
        "metrics_login",
        "none|objects|all",
        Some("none"),
        "Metrics that require a user with the monitoring or administrator tag. 'objects' protects those \
         that contain queue names and client addresses (/metrics/per-object and /metrics/detailed)",
    ),
    one(
        "zone",
        "NAME",
        Some(""),
        "Availability zone or rack of this node. The replicas of a shard are spread across zones",
    ),
    Setting {
        privacy: Privacy::Secret,
        ..one(
            "cluster_secret",
            "SECRET",
            Some(""),
            "Shared secret that authenticates the nodes to each other, at least 16 bytes. Prefer \
         cluster_secret_file",
        )
    },
    one(
        "cluster_secret_file",
        "FILE",
        Some(""),
        "File that holds the cluster secret, reloaded every few seconds. To rotate the secret, add the \
         new one on a line above the old one on each node in turn, then remove the old one",
    ),
    one(
        "cluster_tls_cert",
        "FILE",
        Some(""),
        "This node's certificate (PEM), as an alternative to a cluster secret. Its CA should issue \
         certificates to this cluster's nodes only",
    ),
    one("cluster_tls_key", "FILE", Some(""), "Private key of cluster_tls_cert (PEM)"),
    one(
        "cluster_tls_ca",
        "FILE",
        Some(""),
        "CA certificate for verifying other nodes (PEM). Any certificate that it issued is accepted as a \
         node's, unless cluster_tls_names is set",
    ),
    many(
        "cluster_tls_names",
        "HOST",
        Some(""),
        "Host names of which a node's certificate must contain at least one. Required if the same CA \
         issues client certificates (tls_ca)",
    ),
    one(
        "cluster_encrypt",
        "true|false",
        Some("true"),
        "Encrypt traffic between nodes. If false on all nodes, they authenticate each other but send \
         plain text",
    ),
    one(
        "cluster_insecure",
        "true|false",
        Some("false"),
        "Confirm that the cluster port is meant to be open to any host, without a secret or certificates",
    ),
    many(
        "seeds",
        "HOST:PORT",
        Some(""),
        "Cluster addresses of all initial members, which may include this node. If empty, the node forms \
         a single-node cluster",
    ),
    one(
        "expect",
        "N",
        None,
        "Minimum number of nodes that form a new cluster; must be more than half of the seeds [default: \
         the number of seeds, or 1]",
    ),
    one(
        "bootstrap_wait_ms",
        "MS",
        None,
        "How long a node with an empty data directory waits to be contacted by an existing cluster before it \
         forms a new one, in milliseconds; 0 disables the check. Default: 2500, or 0 without any cluster setting",
    ),
    one("shards", "N", Some("16"), "Number of shards in a new cluster (1 to 1024)"),
    one(
        "replication_factor",
        "N",
        Some("3"),
        "Number of replicas of each shard (1 to 9), limited by the number of nodes",
    ),
    one(
        "announced_version",
        "VERSION",
        Some(warren_broker::RABBITMQ_VERSION),
        "RabbitMQ version reported to AMQP clients, such as 3.13.7. Some clients adapt to it: from 4.0 \
         on, kombu (Celery) stops using a global prefetch, so due tasks wait behind tasks with an ETA",
    ),
    one(
        "heartbeat_s",
        "SECONDS",
        Some("60"),
        "Heartbeat timeout proposed to AMQP clients; 0 proposes no heartbeats",
    ),
    one("frame_max_bytes", "BYTES", Some("131072"), "Maximum size of an AMQP frame (4096 to 16777216)"),
    one("channel_max", "N", Some("2047"), "Maximum number of channels per AMQP connection (1 to 65535)"),
    one(
        "max_message_size_bytes",
        "BYTES",
        Some("16777216"),
        "Maximum size of a message body. A larger publish is refused with 406",
    ),
    one(
        "consumer_timeout_ms",
        "MS",
        Some("1800000"),
        "Time that a consumer of a quorum queue may hold an unacknowledged delivery before it is \
         requeued; 0 disables the timeout",
    ),
    one(
        "handshake_timeout_ms",
        "MS",
        Some("10000"),
        "Timeout for the AMQP handshake, from connect to connection.open",
    ),
    one(
        "deduplication_scope",
        "window|queue",
        Some("window"),
        "Default scope for new queues with x-message-deduplication. window remembers the most recent keys; \
         queue drops a duplicate only while the original is queued, like RabbitMQ's plugin",
    ),
    many(
        "link_allowed_hosts",
        "HOST[:PORT]",
        Some("*"),
        "Hosts that shovels, federation and migration may connect to: names, *.domain, addresses or CIDR \
         ranges. An empty list allows none",
    ),
    many(
        "link_allowed_files",
        "PATH",
        Some("*"),
        "Directories and files that the URIs of links may name as certificates and keys. An empty list allows \
         none",
    ),
    one(
        "max_connections",
        "N",
        Some("100000"),
        "Maximum number of client connections on this node, across all protocols",
    ),
    one("mqtt_vhost", "NAME", Some("/"), "Virtual host for MQTT clients that do not specify one"),
    one("mqtt_exchange", "NAME", Some("amq.topic"), "Topic exchange that MQTT clients publish to"),
    one(
        "mqtt_allow_anonymous",
        "true|false",
        Some("true"),
        "Authenticate MQTT clients that send no user name as anonymous_login_user",
    ),
    one(
        "mqtt_certificate_login",
        "true|false",
        Some("false"),
        "Authenticate MQTT clients that send no user name by their TLS certificate",
    ),
    one(
        "mqtt_session_expiry_max_s",
        "SECONDS",
        Some("86400"),
        "Maximum session expiry interval for MQTT; 4294967295 allows sessions that never expire",
    ),
    one("mqtt_prefetch", "N", Some("10"), "Maximum number of unacknowledged messages per MQTT client"),
    one(
        "mqtt_session_queues",
        "classic|quorum",
        Some("classic"),
        "Queue type for persistent MQTT sessions; both types are replicated",
    ),
    one(
        "mqtt_packet_max_bytes_before_login",
        "BYTES",
        Some("65536"),
        "Maximum size of an MQTT CONNECT packet",
    ),
    one("mqtt_packet_max_bytes", "BYTES", Some("16777216"), "Maximum size of an MQTT packet"),
    one(
        "mqtt_topic_alias_max",
        "N",
        Some("16"),
        "Maximum number of topic aliases per MQTT connection, in each direction",
    ),
    one(
        "mqtt_disconnect_on_unauthorized",
        "true|false",
        Some("true"),
        "Disconnect an MQTT client that attempts an unauthorized operation",
    ),
    one("mqtt_login_timeout_ms", "MS", Some("10000"), "Timeout for receiving an MQTT CONNECT packet"),
    one(
        "mqtt_sparkplug",
        "true|false",
        Some("false"),
        "Keep the first level of Sparkplug topics, such as spBv1.0, as one word in routing keys",
    ),
    one(
        "mqtt_client_id_from",
        "none|distinguished_name|subject_alternative_name",
        Some("none"),
        "Name in an MQTT client's certificate that its client identifier must equal",
    ),
    one(
        "mqtt_client_id_san_type",
        "dns|ip|email|uri|other_name",
        Some("dns"),
        "Type of the subject alternative name that mqtt_client_id_from uses",
    ),
    one("mqtt_client_id_san_index", "N", Some("0"), "Index of that name among those of its type, from 0"),
    one("mqtt_subscriptions_max", "N", Some("100000"), "Maximum number of subscriptions of an MQTT session"),
    one(
        "mqtt_retained_max",
        "N",
        Some("100000"),
        "Maximum number of retained messages per virtual host; further topics are refused",
    ),
    one(
        "mqtt_retained_max_bytes",
        "BYTES",
        Some("268435456"),
        "Maximum total size of the retained messages of a virtual host. Every node keeps them in memory",
    ),
    one(
        "guest_loopback_only",
        "true|false",
        Some("true"),
        "Allow the user 'guest' to log in from localhost only",
    ),
    Setting {
        alias: Some("RABBITMQ_DEFAULT_USER"),
        ..one("default_user", "NAME", Some("guest"), "Administrator that is created when the cluster forms")
    },
    Setting {
        alias: Some("RABBITMQ_DEFAULT_PASS"),
        privacy: Privacy::Secret,
        ..one(
            "default_password",
            "PASSWORD",
            Some("guest"),
            "Password of default_user. Prefer the environment variable or WARREN_DEFAULT_PASSWORD_FILE to the \
         flag",
        )
    },
    Setting {
        alias: Some("RABBITMQ_DEFAULT_VHOST"),
        ..one(
            "default_vhost",
            "NAME",
            Some("/"),
            "Virtual host that is created when the cluster forms, with full permissions for default_user",
        )
    },
    one(
        "default_user_sync",
        "true|false",
        Some("false"),
        "Apply later changes of default_user and default_password to the cluster: at startup, and within \
         seconds if they come from WARREN_DEFAULT_USER_FILE and WARREN_DEFAULT_PASSWORD_FILE",
    ),
    one(
        "anonymous_login_user",
        "NAME",
        Some("guest"),
        "User for SASL ANONYMOUS logins, which succeed only if anonymous_login_password is this user's \
         password; 'none' disables the mechanism",
    ),
    Setting {
        privacy: Privacy::Secret,
        ..one("anonymous_login_password", "PASSWORD", Some("guest"), "Password of anonymous_login_user")
    },
    one(
        "definitions",
        "FILE",
        Some(""),
        "Definitions file (JSON, as exported by RabbitMQ) to import once the cluster is available, and \
         again at startup if the file has changed. Existing objects are kept or overwritten, never \
         deleted",
    ),
    many(
        "load_definitions",
        "PATH",
        Some(""),
        "Definitions file or directory that is imported on every start, before clients are accepted. As in \
         RabbitMQ, no default user is created, and invalid definitions stop the node",
    ),
    one(
        "load_definitions_skip_if_unchanged",
        "BOOL",
        Some("false"),
        "Skip load_definitions if the files have not changed since their last import",
    ),
    one(
        "snapshot_bandwidth",
        "SIZE",
        Some("64MiB"),
        "Rate limit for outgoing snapshots, in bytes per second, with an optional unit; 0 disables the \
         limit",
    ),
    one(
        "cache_bytes",
        "BYTES",
        Some("134217728"),
        "Memory for the ready messages of all shards that this node leads. The rest are read from disk",
    ),
    one(
        "commit_delay_ms",
        "MS",
        Some("2"),
        "Maximum time for which publishes to durable queues are batched into one write. This halves CPU \
         usage at 1,000 messages per second, and barely affects synchronous publishers; 0 disables it",
    ),
    one(
        "spare_copy_delay_ms",
        "MS",
        Some("50"),
        "Maximum delay of replication to followers beyond the majority. Batching their writes saves a \
         fifth of the CPU; 0 replicates to all followers at once",
    ),
    one("shutdown_timeout_ms", "MS", Some("20000"), "Timeout for a graceful shutdown after SIGTERM"),
    one(
        "disk_free_limit",
        "SIZE",
        Some("50MB"),
        "Free disk space below which this node leaves writes and leadership to other nodes: bytes, a size with a \
         unit (kB, MB, GB, KiB, MiB, GiB), or a multiple of the memory (1.5x). The store reserves another 70 to \
         250 MB; 0 disables the limit",
    ),
    Setting {
        alias: Some("RABBITMQ_VM_MEMORY_HIGH_WATERMARK"),
        ..one(
            "memory_high_watermark",
            "SHARE|SIZE",
            Some("0.6"),
            "Memory usage above which publishers are blocked: a fraction of the host's or cgroup's memory \
         (0.6), or a size (2GB); 0 disables the limit",
        )
    },
    one(
        "alarm_scope",
        "affected|cluster",
        Some("affected"),
        "Publishers that a disk or memory alarm on this node blocks: only those that depend on this node, \
         or all in the cluster, as in RabbitMQ",
    ),
    one(
        "kubernetes_statefulset",
        "NAME",
        Some(""),
        "The StatefulSet of this node's pod. The node then discovers its seeds and zone through the Kubernetes \
         API, and leaves the cluster before its pod is scaled away",
    ),
    one("log_format", "text|json", Some("text"), "Format of the log on stderr"),
    one(
        "log_level",
        "LEVEL",
        Some("info"),
        "Log level (error, warn, info, debug or trace), or a filter by target such as \
         'info,openraft=debug'",
    ),
];

impl Setting {
    /// The setting with this TOML key.
    pub fn find(key: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.key == key)
    }

    /// The setting's flag, without the leading dashes.
    pub fn flag(&self) -> String {
        self.key.replace('_', "-")
    }

    /// The heading under which `--help` lists the setting.
    pub fn section(&self) -> &'static str {
        sections::of(self.key)
    }

    /// The setting's variable.
    pub fn variable(&self) -> String {
        format!("WARREN_{}", self.key.to_ascii_uppercase())
    }
}

/// The candidate that was probably meant by `unknown`, if one is near enough.
pub(crate) fn suggestion<'a>(
    unknown: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let near = unknown.to_ascii_lowercase().replace('-', "_");
    candidates
        .into_iter()
        .map(|candidate| (distance(&near, &candidate.to_ascii_lowercase()), candidate))
        .min_by_key(|(distance, _)| *distance)
        // A third of the letters wrong is another word.
        .filter(|(distance, candidate)| *distance * 3 <= candidate.len())
        .map(|(_, candidate)| candidate)
}

/// How different two names are. A name that begins the other, as `frame_max` does `frame_max_bytes`, is
/// nearly the same.
fn distance(typed: &str, candidate: &str) -> usize {
    let begins = typed.len() >= 4 && (candidate.starts_with(typed) || typed.starts_with(candidate));
    if begins { 1 } else { edit_distance(typed, candidate) }
}

/// Levenshtein's distance, in characters.
fn edit_distance(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (i, a) in left.chars().enumerate() {
        let mut diagonal = i;
        let mut before = i + 1;
        let mut next = vec![before];
        for (b, above) in right.iter().zip(row.iter().skip(1)) {
            let changed = diagonal + usize::from(a != *b);
            before = changed.min(above + 1).min(before + 1);
            diagonal = *above;
            next.push(before);
        }
        row = next;
    }
    row.last().copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typing_mistake_is_answered_with_what_was_meant() {
        let keys = || SETTINGS.iter().map(|setting| setting.key);
        for (typed, meant) in [
            ("frame-max-bytes", Some("frame_max_bytes")),
            ("heartbeats", Some("heartbeat_s")),
            ("amqp_listn", Some("amqp_listen")),
            ("Seeds", Some("seeds")),
            ("frame_max", Some("frame_max_bytes")),
            ("vm_memory_high_watermark", Some("memory_high_watermark")),
            ("x", None),
        ] {
            assert_eq!(suggestion(typed, keys()), meant, "{typed}");
        }
    }

    #[test]
    fn the_edit_distance_counts_insertions_deletions_and_changes() {
        for (left, right, distance) in
            [("", "abc", 3), ("abc", "", 3), ("kitten", "sitting", 3), ("same", "same", 0)]
        {
            assert_eq!(edit_distance(left, right), distance, "{left} {right}");
        }
    }

    #[test]
    fn no_key_is_there_twice() {
        for (i, setting) in SETTINGS.iter().enumerate() {
            assert!(SETTINGS[i + 1..].iter().all(|other| other.key != setting.key), "{}", setting.key);
        }
    }
}
