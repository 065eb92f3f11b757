//! The table of all settings of `warren server`: one row is a flag, a TOML key and a `WARREN_...` variable.

mod access;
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
        "Where everything is kept. Built-in: /var/lib/warren if that can be written to, else ./warren-data",
    ),
    one("node_name", "NAME", None, "The node's name, unique in its cluster. Built-in: warren@HOSTNAME"),
    many("amqp_listen", "ADDR:PORT", Some("[::]:5672"), "Where AMQP clients connect"),
    many(
        "amqps_listen",
        "ADDR:PORT",
        Some(""),
        "Where AMQP clients connect with TLS, usually 0.0.0.0:5671. Needs tls_cert and tls_key",
    ),
    many("mqtt_listen", "ADDR:PORT", Some(""), "Where MQTT clients connect, usually 0.0.0.0:1883"),
    many(
        "mqtts_listen",
        "ADDR:PORT",
        Some(""),
        "Where MQTT clients connect with TLS, usually 0.0.0.0:8883. Needs tls_cert and tls_key",
    ),
    many("stomp_listen", "ADDR:PORT", Some(""), "Where STOMP clients connect, usually 0.0.0.0:61613"),
    many(
        "stomps_listen",
        "ADDR:PORT",
        Some(""),
        "Where STOMP clients connect with TLS, usually 0.0.0.0:61614. Needs tls_cert and tls_key",
    ),
    many(
        "web_mqtt_listen",
        "ADDR:PORT",
        Some(""),
        "Where MQTT clients connect over WebSocket (/ws), usually 0.0.0.0:15675",
    ),
    many(
        "web_stomp_listen",
        "ADDR:PORT",
        Some(""),
        "Where STOMP clients connect over WebSocket (/ws), usually 0.0.0.0:15674",
    ),
    many(
        "web_origins",
        "ORIGIN",
        Some(""),
        "Origins of the web pages that may open a WebSocket, such as https://shop.example. Without any: every \
         page on the two ports above, and on the HTTP API's port its own pages",
    ),
    one(
        "stomp_default_user",
        "NAME",
        Some(""),
        "Who a STOMP client is that gives no login. Built-in: anonymous_login_user",
    ),
    Setting {
        privacy: Privacy::Secret,
        ..one("stomp_default_password", "PASSWORD", Some(""), "The password of stomp_default_user")
    },
    one("stomp_default_vhost", "NAME", Some("/"), "The virtual host of a STOMP client that gives no host"),
    one("stomp_topic_exchange", "NAME", Some("amq.topic"), "The exchange of STOMP's /topic/ destinations"),
    one(
        "stomp_nack_requeue",
        "true|false",
        Some("true"),
        "Whether STOMP's NACK returns a message to its queue when it does not say",
    ),
    one(
        "stomp_implicit_connect",
        "true|false",
        Some("false"),
        "Whether STOMP clients may begin without CONNECT",
    ),
    one(
        "stomp_cert_login",
        "true|false",
        Some("false"),
        "Whether a STOMP client that gives no login is the user in its certificate",
    ),
    one(
        "stomp_hide_server_info",
        "true|false",
        Some("false"),
        "Whether STOMP's CONNECTED leaves out the server's name and release",
    ),
    one("stomp_frame_max_bytes", "BYTES", Some("4194304"), "Largest STOMP frame"),
    one("stomp_frame_max_before_login_bytes", "BYTES", Some("65536"), "Largest STOMP frame before the login"),
    one("stomp_login_timeout_ms", "MS", Some("10000"), "How long a STOMP client may take to log in"),
    one(
        "tls_cert",
        "FILE",
        Some(""),
        "The certificate for clients, and those between it and its authority (PEM). Read again every few \
         seconds and on SIGHUP",
    ),
    one("tls_key", "FILE", Some(""), "That certificate's key (PEM)"),
    one("tls_ca", "FILE", Some(""), "The authority of AMQP clients' own certificates (PEM)"),
    one(
        "tls_verify_peer",
        "true|false",
        Some("false"),
        "Whether AMQP clients are asked for a certificate, which must then be by tls_ca",
    ),
    one(
        "tls_fail_if_no_peer_cert",
        "true|false",
        Some("false"),
        "Whether AMQP clients without a certificate are refused; only with tls_verify_peer",
    ),
    one(
        "tls_login_from",
        "distinguished_name|common_name|subject_alternative_name",
        Some("distinguished_name"),
        "What in a client's certificate is its user's name, for the mechanism EXTERNAL",
    ),
    one(
        "tls_handshake_timeout_ms",
        "MS",
        Some("5000"),
        "How long an AMQP client may take for the TLS handshake, in milliseconds",
    ),
    one(
        "proxy_protocol",
        "true|false",
        Some("false"),
        "Require a PROXY header (version 1 or 2) on every AMQP, MQTT, STOMP and WebSocket listener. The header is \
         trusted, so only load balancers may reach these ports",
    ),
    one("cluster_listen", "ADDR:PORT", Some("0.0.0.0:25672"), "Where the other nodes of the cluster connect"),
    one(
        "cluster_advertise",
        "HOST:PORT",
        None,
        "How the other nodes reach this node. Built-in: cluster_listen's address, or the host name if that \
         is every address",
    ),
    one(
        "http_listen",
        "ADDR:PORT",
        Some("[::]:15672"),
        "The HTTP API and the health paths; 'none' turns it off",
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
        "Prometheus metrics and the health paths; 'none' turns it off",
    ),
    one(
        "metrics_login",
        "none|objects|all",
        Some("none"),
        "Which metrics are shown only to users with the tag monitoring or administrator: objects, those with \
         names of queues and addresses of clients (/metrics/per-object and /metrics/detailed); all",
    ),
    one(
        "zone",
        "NAME",
        Some(""),
        "The zone (rack, data centre) that this node stands in: replicas of a shard are spread over zones",
    ),
    Setting {
        privacy: Privacy::Secret,
        ..one(
            "cluster_secret",
            "SECRET",
            Some(""),
            "What all nodes of the cluster know and nobody else, at least 16 bytes. Better in \
             cluster_secret_file",
        )
    },
    one(
        "cluster_secret_file",
        "FILE",
        Some(""),
        "The same in a file, read again every few seconds. To change it: put the new secret in a line before \
         the old one on each node in turn, then remove the old one",
    ),
    one(
        "cluster_tls_cert",
        "FILE",
        Some(""),
        "Instead of a secret: this node's certificate (PEM), by an authority that certifies nodes of this \
         cluster only",
    ),
    one("cluster_tls_key", "FILE", Some(""), "That certificate's key (PEM)"),
    one(
        "cluster_tls_ca",
        "FILE",
        Some(""),
        "The authority's certificate (PEM): whoever it has certified is a node",
    ),
    many(
        "cluster_tls_names",
        "HOST",
        Some(""),
        "Host names of which a node's certificate must have one. Needed where the authority certifies \
         clients as well (tls_ca)",
    ),
    one(
        "cluster_encrypt",
        "true|false",
        Some("true"),
        "Whether nodes encrypt what they say to each other; false on all nodes: they only prove who they are",
    ),
    one(
        "cluster_insecure",
        "true|false",
        Some("false"),
        "Without a secret or certificates the cluster port is open to whoever reaches it: true says that \
         this is meant",
    ),
    many(
        "seeds",
        "HOST:PORT",
        Some(""),
        "The cluster addresses of all first members, this node's may be among them. Empty: a cluster of one",
    ),
    one(
        "expect",
        "N",
        None,
        "How many nodes form the cluster at its first start, or more: never half of the seeds or fewer. \
         Built-in: the number of seeds, or 1",
    ),
    one(
        "bootstrap_wait_ms",
        "MS",
        None,
        "How long a node with an empty data directory waits to be contacted by an existing cluster before it \
         forms a new one, in milliseconds; 0 disables the check. Default: 2500, or 0 without any cluster setting",
    ),
    one("shards", "N", Some("16"), "How many shards the cluster is made with at its first start (1 to 1024)"),
    one(
        "replication_factor",
        "N",
        Some("3"),
        "How many nodes keep each shard, fewer while the cluster is smaller (1 to 9)",
    ),
    one(
        "announced_version",
        "VERSION",
        Some(warren_broker::RABBITMQ_VERSION),
        "The release of RabbitMQ that AMQP clients take the server for, such as 3.13.7: some choose by it \
         what they do. From 4.0 on kombu (Celery) gives up the prefetch of a whole channel, and tasks that \
         are due wait \
         behind those with an ETA",
    ),
    one(
        "heartbeat_s",
        "SECONDS",
        Some("60"),
        "The heartbeat offered to AMQP clients, in seconds; 0 offers none",
    ),
    one("frame_max_bytes", "BYTES", Some("131072"), "The largest AMQP frame, in bytes (4096 to 16777216)"),
    one("channel_max", "N", Some("2047"), "The most channels on one AMQP connection (1 to 65535)"),
    one(
        "max_message_size_bytes",
        "BYTES",
        Some("16777216"),
        "The largest message body, in bytes; above it a publish is refused with 406",
    ),
    one(
        "consumer_timeout_ms",
        "MS",
        Some("1800000"),
        "How long a consumer of a quorum queue may hold a delivery before it goes back, in milliseconds; 0 \
         is for ever",
    ),
    one(
        "handshake_timeout_ms",
        "MS",
        Some("10000"),
        "How long a client may take from its connect to connection.open, in milliseconds",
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
    one("max_connections", "N", Some("100000"), "The most AMQP connections on this node"),
    one("mqtt_vhost", "NAME", Some("/"), "The virtual host of MQTT clients that name none"),
    one("mqtt_exchange", "NAME", Some("amq.topic"), "The topic exchange that MQTT clients publish to"),
    one(
        "mqtt_allow_anonymous",
        "true|false",
        Some("true"),
        "Whether MQTT clients without a user name are let in as anonymous_login_user",
    ),
    one(
        "mqtt_certificate_login",
        "true|false",
        Some("false"),
        "Whether an MQTT client without a user name is who its certificate says",
    ),
    one(
        "mqtt_session_expiry_max_s",
        "SECONDS",
        Some("86400"),
        "The longest time for which an MQTT session outlives its connection, in seconds; 4294967295 is for \
         ever",
    ),
    one(
        "mqtt_prefetch",
        "N",
        Some("10"),
        "The most messages that an MQTT client gets before it acknowledges one",
    ),
    one(
        "mqtt_session_queues",
        "classic|quorum",
        Some("classic"),
        "The type of the queues of MQTT sessions that outlive their connection; both are replicated",
    ),
    one(
        "mqtt_packet_max_bytes_before_login",
        "BYTES",
        Some("65536"),
        "The largest first packet of an MQTT client, in bytes",
    ),
    one("mqtt_packet_max_bytes", "BYTES", Some("16777216"), "The largest MQTT packet, in bytes"),
    one(
        "mqtt_topic_alias_max",
        "N",
        Some("16"),
        "The most topic aliases of an MQTT connection in each direction",
    ),
    one(
        "mqtt_disconnect_on_unauthorized",
        "true|false",
        Some("true"),
        "Whether an MQTT client is disconnected that does what its user may not do",
    ),
    one(
        "mqtt_login_timeout_ms",
        "MS",
        Some("10000"),
        "How long an MQTT client may take for its first packet, in milliseconds",
    ),
    one(
        "mqtt_sparkplug",
        "true|false",
        Some("false"),
        "Whether the first level of Sparkplug topics, such as spBv1.0, stays one word in routing keys",
    ),
    one(
        "mqtt_retained_max",
        "N",
        Some("100000"),
        "The most topics of a virtual host with a retained message; others are refused",
    ),
    one(
        "mqtt_retained_max_bytes",
        "BYTES",
        Some("268435456"),
        "The most bytes of a virtual host's retained messages, which every node has in memory",
    ),
    one(
        "guest_loopback_only",
        "true|false",
        Some("true"),
        "Whether the user 'guest' may log in only from this machine",
    ),
    Setting {
        alias: Some("RABBITMQ_DEFAULT_USER"),
        ..one(
            "default_user",
            "NAME",
            Some("guest"),
            "The administrator that is created when the cluster forms",
        )
    },
    Setting {
        alias: Some("RABBITMQ_DEFAULT_PASS"),
        privacy: Privacy::Secret,
        ..one(
            "default_password",
            "PASSWORD",
            Some("guest"),
            "That administrator's password. Better as a variable or WARREN_DEFAULT_PASSWORD_FILE than as a \
             flag",
        )
    },
    Setting {
        alias: Some("RABBITMQ_DEFAULT_VHOST"),
        ..one(
            "default_vhost",
            "NAME",
            Some("/"),
            "The virtual host that is created when the cluster forms, where the administrator may do \
             everything",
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
        "Whom a client becomes that takes the mechanism ANONYMOUS, if the password below is this user's; \
         'none' does not offer it",
    ),
    Setting {
        privacy: Privacy::Secret,
        ..one("anonymous_login_password", "PASSWORD", Some("guest"), "The password of anonymous_login_user")
    },
    one(
        "definitions",
        "FILE",
        Some(""),
        "Definitions (JSON, as RabbitMQ exports them) that are taken over once the cluster serves, and again \
         whenever the file is another one at a start. What is there already stays or is overwritten, nothing \
         is deleted",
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
        "Bytes a second that this node sends of replicas that move to other nodes or are rebuilt there, in \
         bytes or with a unit; 0: as fast as it goes",
    ),
    one(
        "cache_bytes",
        "BYTES",
        Some("134217728"),
        "Memory for ready messages of all the shards this node leads, in bytes; the rest waits on disk",
    ),
    one(
        "commit_delay_ms",
        "MS",
        Some("2"),
        "How long publishes to durable queues may wait for each other, in milliseconds: one write then serves \
         several, which halves the CPU at 1000 messages a second. Publishers that wait for each confirm are \
         hardly slower. 0 turns it off",
    ),
    one(
        "spare_copy_delay_ms",
        "MS",
        Some("50"),
        "How much later than a majority of its replicas the others may get a message, in milliseconds: one write \
         then serves many, which saves a fifth of the CPU. 0: all at once",
    ),
    one(
        "shutdown_timeout_ms",
        "MS",
        Some("20000"),
        "How long a drain may take after SIGTERM, in milliseconds",
    ),
    one(
        "disk_free_limit",
        "SIZE",
        Some("50MB"),
        "Free disk space below which other nodes store and lead instead of this one, in bytes or with a unit \
         (kB, MB, GB, KiB, MiB, GiB), or as a multiple of the memory (1.5x); \
         what the store has yet to write, 70 to 250 MB, comes on top; 0 is no limit",
    ),
    Setting {
        alias: Some("RABBITMQ_VM_MEMORY_HIGH_WATERMARK"),
        ..one(
            "memory_high_watermark",
            "SHARE|SIZE",
            Some("0.6"),
            "Memory above which publishers that fill it are stopped: a share of the machine's or control group's \
             memory (0.6), or a size (2GB); 0 never stops them",
        )
    },
    one(
        "alarm_scope",
        "affected|cluster",
        Some("affected"),
        "Whose publishers wait while this node is short of disk or memory: those that need it, or all of the \
         cluster as with RabbitMQ",
    ),
    one(
        "kubernetes_statefulset",
        "NAME",
        Some(""),
        "The StatefulSet of this node's pod. The node then discovers its seeds and zone through the Kubernetes \
         API, and leaves the cluster before its pod is scaled away",
    ),
    one("log_format", "text|json", Some("text"), "How log lines are written to stderr"),
    one(
        "log_level",
        "LEVEL",
        Some("info"),
        "error, warn, info, debug or trace of Warren itself, or a list by target such as \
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
