//! The configuration of `warren server`. All settings are validated once at startup, and all errors are reported
//! together. From lowest to highest precedence, the sources are: defaults, RabbitMQ's files, the TOML file,
//! environment variables and flags.

mod access;
mod amqp10;
mod components;
mod data_dir;
pub mod data_files;
mod event_exchange;
mod exposure;
pub mod machine;
mod memory;
mod mqtt;
mod origin;
pub mod plugins;
mod rabbitmq;
mod reader;
pub mod reload;
mod security;
mod settings;
pub mod socket_path;
mod sources;
mod stomp;
mod stream;
mod stream_limits;
pub mod syntax;
#[cfg(test)]
mod tests;
mod text_file;
mod tls;
pub mod uri;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use warren_tls::server::{ClientCertificates, TlsFiles};
use warren_types::{DeduplicationScope, HeaderInterceptor};

pub use self::components::*;
pub use self::data_dir::DataDirectory;
pub use self::memory::available_memory;
pub use self::origin::{ConfigError, Origin};
pub use self::rabbitmq::{
    AdoptedSettings, KeyClass, default_plugins, enabled_plugins_file, enabled_plugins_variable,
    log_level_named, schema_keys,
};
use self::reader::{Reader, default_of};
pub use self::settings::{Arity, Privacy, SECTIONS, SETTINGS, Section, Setting, suggestion};
use self::sources::Sources;
pub use self::sources::{DEFAULT_FILE, Environment, Flags};

/// The highest value of `max_message_size_bytes`.
pub const MESSAGE_SIZE_MAX_BYTES: u64 = 512 << 20;

/// The start of the name of a directory that `warren dev` creates.
pub const DEV_DIRECTORY_PREFIX: &str = "warren-dev-";
/// File name of the admin socket in the data directory.
pub const ADMIN_SOCKET_NAME: &str = "admin.sock";
/// The header in which a starting node reports its escaped name on the admin socket.
pub const ADMIN_SOCKET_NODE_HEADER: &str = "warren-node";
/// The path of a request for AMQP on the admin socket. The escaped name of a virtual host follows it, unless the client
/// will log in with a password.
pub const ADMIN_SOCKET_AMQP_PATH: &str = "/amqp/";
/// The `Upgrade` header of that request.
pub const ADMIN_SOCKET_AMQP_PROTOCOL: &str = "amqp";

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// A validated configuration.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The node's settings.
    pub broker: BrokerConfig,
    /// The client listeners and their protocol settings.
    pub gateway: GatewayConfig,
    /// The addresses of the HTTP API.
    pub http_listen: Vec<SocketAddr>,
    /// The addresses of the HTTPS API.
    pub https_listen: Vec<SocketAddr>,
    /// The TLS options of `https_listen`, if that listener is enabled.
    pub https_tls: Option<TlsFiles>,
    /// The address of the metrics listener, if it is enabled.
    pub metrics_listen: Option<SocketAddr>,
    /// The address of the TLS metrics listener, if it is enabled.
    pub metrics_tls_listen: Option<SocketAddr>,
    /// The TLS options of `metrics_tls_listen`, if that listener is enabled.
    pub metrics_tls: Option<TlsFiles>,
    /// The path below which the HTTP API is served, or an empty string.
    pub http_path_prefix: String,
    /// A DNS name and port that resolves to the addresses of the seed nodes.
    pub seeds_dns: Option<String>,
    /// RabbitMQ's `cluster_formation.target_cluster_size_hint`.
    pub target_cluster_size: usize,
    /// Which metrics require authentication.
    pub metrics_login: MetricsLogin,
    /// The definitions file that is imported once the cluster is available.
    pub definitions: Option<PathBuf>,
    /// Files and directories of definitions that are imported before clients are accepted, as RabbitMQ does.
    pub load_definitions: Vec<PathBuf>,
    /// Whether to skip the import of `load_definitions` if the files have not changed.
    pub load_definitions_skip_if_unchanged: bool,
    /// `Some` if later changes to the default user's credentials are applied to the cluster. Holds the files
    /// that the credentials are read from, if any.
    pub default_user_sync: Option<CredentialFiles>,
    /// The name of the StatefulSet that this node's pod belongs to.
    pub kubernetes_statefulset: Option<String>,
    /// The entries of the authentication chains. `enabled_plugins` can change them.
    pub auth_chains: String,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// The log level, or a filter by target.
    pub log_level: String,
}

impl Default for BrokerConfig {
    fn default() -> Self {
        defaults().broker
    }
}

impl Default for GatewayConfig {
    fn default() -> Self {
        defaults().gateway
    }
}

/// Returns the configuration of a node without any settings.
fn defaults() -> ServerConfig {
    read_all(&mut Reader::new(&Sources::default()), "localhost", Path::new("warren-data")).0
}

/// The result of reading the configuration.
#[derive(Debug)]
pub struct LoadedConfig {
    /// The configuration. An invalid setting has its default value.
    pub config: ServerConfig,
    /// All errors. The server starts only if there are none.
    pub errors: Vec<ConfigError>,
    /// Problems that do not prevent the startup.
    pub warnings: Vec<String>,
    /// The file that was read, if any.
    pub file: Option<PathBuf>,
    /// The effective values as TOML: one setting per line, with its source. Secrets are masked.
    pub printed: String,
    /// The cluster settings that a new node takes from RabbitMQ's configuration, and must record.
    pub adoption: AdoptedSettings,
    /// The choice of the data directory, which the node must record.
    pub data_dir: DataDirectory,
}

/// Reads and validates the configuration. `config` is the argument of `--config`.
pub fn load(
    config: Option<&Path>,
    flags: &Flags,
    process: &Environment<'_>,
    host_name: &str,
) -> LoadedConfig {
    let mut sources = Sources::read(config, flags, process, host_name);
    let data_dir = DataDirectory::choose(&mut sources, process);
    sources.warnings.extend(data_dir.warning.clone());
    sources.errors.extend(data_dir.error.clone());
    let adoption = sources.adopt_cluster_keys(&data_dir.path);
    let auth = sources.build_auth(process.variables);
    let mut reader = Reader::new(&sources);
    let (mut config, warnings) = read_all(&mut reader, host_name, &data_dir.path);
    config.target_cluster_size = sources.target_cluster_size.unwrap_or(config.target_cluster_size);
    config.broker.total_memory_bytes = sources.total_memory;
    if let Some(files) = &mut config.default_user_sync {
        let file_of = |key| match &sources.given.get(key)?.origin {
            Origin::Variable(name) if name.ends_with("_FILE") => {
                process.variables.get(name).map(PathBuf::from)
            }
            Origin::Variable(_) | Origin::File { .. } | Origin::Flag(_) | Origin::Default => None,
        };
        (files.user, files.password) = (file_of("default_user"), file_of("default_password"));
    }
    let (effective, mut errors) = reader.finish();
    errors.splice(0..0, sources.errors.iter().cloned());
    let printed = print(&sources, &effective) + &auth.printed;
    let exposed = exposure::warnings(&sources, &auth, process.variables);
    (config.broker.auth, config.auth_chains) = (auth.backends, auth.chains);
    errors.extend(auth.errors);
    let warnings = [sources.warnings, auth.warnings, warnings, exposed].concat();
    LoadedConfig { config, errors, warnings, file: sources.file, printed, adoption, data_dir }
}

/// Returns the environment variables that are valid UTF-8.
pub fn variables() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// Returns the data directory of a node on this host, if a variable or the configuration file sets `data_dir`.
pub fn configured_data_dir(variables: &BTreeMap<String, String>) -> Option<PathBuf> {
    let chosen = choose_local_data_dir(variables);
    chosen.is_configured.then_some(chosen.path)
}

/// Returns the data directory of a node on this host that was started with these variables and without flags.
pub fn local_data_dir(variables: &BTreeMap<String, String>) -> PathBuf {
    choose_local_data_dir(variables).path
}

/// Like [`configured_data_dir`], but `RABBITMQ_MNESIA_BASE` and `RABBITMQ_MNESIA_DIR` count too.
pub fn named_data_dir(variables: &BTreeMap<String, String>) -> Option<PathBuf> {
    let (mut sources, process) = read_local_sources(variables);
    let chosen = DataDirectory::choose(&mut sources, &process);
    let paths = &sources.data_paths;
    (chosen.is_configured || paths.base.is_some() || paths.directory.is_some()).then_some(chosen.path)
}

/// Returns the name that the environment variable `RABBITMQ_NODENAME` gives a node, unless a setting overrides it.
pub fn rabbitmq_node_name(variables: &BTreeMap<String, String>) -> Option<String> {
    let origin = Origin::Variable(variables.get_key_value("RABBITMQ_NODENAME")?.0.clone());
    let given = read_local_sources(variables).0.given.remove("node_name")?;
    (given.origin == origin).then_some(given.values)?.pop()
}

fn choose_local_data_dir(variables: &BTreeMap<String, String>) -> DataDirectory {
    let (mut sources, process) = read_local_sources(variables);
    DataDirectory::choose(&mut sources, &process)
}

fn read_local_sources(variables: &BTreeMap<String, String>) -> (Sources, Environment<'_>) {
    let process = Environment { variables, default_file: Path::new(DEFAULT_FILE) };
    (Sources::read(None, &Flags::new(), &process, &host_name()), process)
}

/// Returns the host name, which is part of the default node name.
pub fn host_name() -> String {
    // The kernel's value is also correct in containers, whereas only shells set HOSTNAME.
    std::fs::read_to_string("/proc/sys/kernel/hostname")
        .ok()
        .or_else(|| std::env::var("HOSTNAME").ok())
        .map(|name| name.trim().to_owned())
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| "localhost".to_owned())
}

/// Reads all settings, and returns the configuration with the warnings to log at startup.
fn read_all(reader: &mut Reader<'_>, host_name: &str, data_dir: &Path) -> (ServerConfig, Vec<String>) {
    let seeds = reader.host_ports("seeds");
    let http_listen = reader.api_addresses("http_listen");
    let metrics_listen = reader.optional_address("metrics_listen");
    let amqp_listen = reader.addresses("amqp_listen");
    let amqps_listen = reader.addresses("amqps_listen");
    let [mqtt_listen, mqtts_listen, stomp_listen, stomps_listen, web_mqtt_listen, web_stomp_listen] = [
        "mqtt_listen",
        "mqtts_listen",
        "stomp_listen",
        "stomps_listen",
        "web_mqtt_listen",
        "web_stomp_listen",
    ]
    .map(|key| reader.addresses(key));
    let [stream_listen, stream_tls_listen] =
        ["stream_listen", "stream_tls_listen"].map(|key| reader.addresses(key));
    if amqp_listen.is_empty() && amqps_listen.is_empty() {
        reader.reject("amqp_listen", "at least one address is required, unless amqps_listen is set");
    }
    let https_listen = reader.api_addresses("https_listen");
    let secured = [
        ("amqps_listen", &amqps_listen),
        ("mqtts_listen", &mqtts_listen),
        ("stomps_listen", &stomps_listen),
        ("stream_tls_listen", &stream_tls_listen),
    ];
    let secured = secured.into_iter().find(|(_, addresses)| !addresses.is_empty()).map(|(key, _)| key);
    let [web_mqtts_listen, web_stomps_listen] =
        ["web_mqtts_listen", "web_stomps_listen"].map(|key| reader.addresses(key));
    let metrics_tls_listen = reader.optional_address("metrics_tls_listen");
    let (shared, messaging_tls) = tls::read(reader, &settings::tls::MESSAGING, secured, None);
    let [https_tls, metrics_tls, web_mqtt_tls, web_stomp_tls] = [
        (&settings::tls::HTTPS, "https_listen", !https_listen.is_empty()),
        (&settings::tls::METRICS, "metrics_tls_listen", metrics_tls_listen.is_some()),
        (&settings::tls::WEB_MQTT, "web_mqtts_listen", !web_mqtts_listen.is_empty()),
        (&settings::tls::WEB_STOMP, "web_stomps_listen", !web_stomps_listen.is_empty()),
    ]
    .map(|(keys, listener, is_open)| tls::read(reader, keys, is_open.then_some(listener), Some(&shared)).1);
    // The CA file does not have to exist unless a TLS listener is enabled.
    let clients = shared.authority.filter(|_| secured.is_some() || !https_listen.is_empty());
    let seeds_dns = reader.optional_host_port("seeds_dns");
    if seeds_dns.is_some() && !seeds.is_empty() {
        reader.reject("seeds_dns", "cannot be combined with seeds");
    }
    let peers: Vec<_> = seeds.iter().chain(&seeds_dns).cloned().collect();
    let cluster = security::cluster_port(reader, &peers, host_name, clients, data_dir);
    // A client certificate that any listener accepts must not be valid as a node certificate.
    for files in [&https_tls, &metrics_tls, &web_mqtt_tls, &web_stomp_tls].into_iter().flatten() {
        security::reject_shared_ca(reader, &cluster.credentials, files.authority.as_deref());
    }
    let others = [Some(cluster.listen), metrics_listen, metrics_tls_listen];
    reject_shared_ports(
        reader,
        &amqp_listen
            .iter()
            .chain(&amqps_listen)
            .chain(&mqtt_listen)
            .chain(&mqtts_listen)
            .chain(&stomp_listen)
            .chain(&stomps_listen)
            .chain(&stream_listen)
            .chain(&stream_tls_listen)
            .chain(&web_mqtt_listen)
            .chain(&web_stomp_listen)
            .chain(&web_mqtts_listen)
            .chain(&web_stomps_listen)
            .chain(&http_listen)
            .chain(&https_listen)
            .copied()
            .chain(others.into_iter().flatten())
            .collect::<Vec<_>>(),
    );
    let expect = reader.number_or("expect", 1..=99, seeds.len().max(1) as u64);
    if peers.is_empty() && expect > 1 {
        reader.reject(
            "expect",
            "more than one node is expected, but seeds is empty; list the nodes' addresses in seeds",
        );
    }
    let data_dir = reader.path("data_dir", || data_dir.to_owned());
    let (default_user_credentials, password_warning) = default_user_credentials(reader, &data_dir);
    let verifies_clients =
        messaging_tls.as_ref().is_some_and(|files| files.clients != ClientCertificates::NotRequested);
    let gateway = GatewayConfig {
        amqp_listen,
        amqps_listen,
        mqtt_listen,
        mqtts_listen,
        stomp_listen,
        stomps_listen,
        stream_listen,
        stream_tls_listen,
        web_mqtt_listen,
        web_stomp_listen,
        web_mqtts_listen,
        web_stomps_listen,
        http_websocket_protocols: reader.choices("http_websocket_protocols", access::WEBSOCKET_PROTOCOLS),
        web_origins: reader.texts("web_origins"),
        amqp10: amqp10::read(reader),
        stomp: stomp::read(reader),
        mqtt: mqtt::read(reader),
        stream: stream::read(reader),
        tls: messaging_tls,
        web_mqtt_tls,
        web_stomp_tls,
        login_from: access::login_from(reader),
        tls_handshake_timeout_ms: reader.number("tls_handshake_timeout_ms", 100..=600_000),
        proxy_protocol: access::proxy_protocol(reader),
        announced_version: reader.rabbitmq_version("announced_version"),
        heartbeat_s: reader.number("heartbeat_s", 0..=65_535),
        frame_max_bytes: reader.number("frame_max_bytes", 4096..=16_777_216),
        channel_max: reader.number("channel_max", 1..=65_535),
        consumer_max_per_channel: Some(reader.number("consumer_max_per_channel", 0..=u32::MAX.into()))
            .filter(|max| *max != u32::MAX),
        handshake_timeout_ms: reader.number("handshake_timeout_ms", 100..=3_600_000),
    };
    let broker = BrokerConfig {
        data_dir,
        node_name: reader.name_or("node_name", &format!("warren@{host_name}")),
        cluster_listen: cluster.listen,
        cluster_advertise: cluster.advertise,
        cluster_credentials: cluster.credentials,
        cluster_encryption: cluster.encryption,
        is_cluster_port_exposed: cluster.is_exposed,
        zone: reader.optional_text("zone"),
        seeds: seeds.iter().map(ToString::to_string).collect(),
        expect,
        discovers_seeds: false,
        bootstrap_wait_ms: bootstrap_wait_ms(reader),
        standby: reader.boolean("standby"),
        shards: reader.number("shards", 1..=1024),
        replication_factor: reader.number("replication_factor", 1..=warren_catalogue::COPIES_MAX.into()),
        is_replication_factor_explicit: reader.is_set("replication_factor"),
        repair_delay_s: reader.number("repair_delay_s", 0..=u32::MAX.into()),
        default_user: default_user_credentials.0,
        default_password: default_user_credentials.1,
        default_user_tags: reader.texts("default_user_tags"),
        default_permissions: access::default_permissions(reader),
        default_queue_type: reader.choice(
            "default_queue_type",
            &[("classic", None), ("quorum", Some("quorum")), ("stream", Some("stream"))],
            None,
        ),
        relaxed_checks_on_redeclaration: reader.boolean("relaxed_checks_on_redeclaration"),
        cluster_name: reader.optional_text("cluster_name"),
        loopback_users: reader.texts("loopback_users"),
        // `load` sets the backends.
        auth: warren_auth::Backends::default(),
        auth_mechanisms: access::auth_mechanisms(reader),
        default_vhost: reader.name("default_vhost"),
        mqtt_exchange: reader.text("mqtt_exchange"),
        anonymous_login: anonymous_login(reader),
        certificate_login: verifies_clients,
        guest_loopback_only: reader.boolean("guest_loopback_only"),
        guest_private_networks: reader.boolean("guest_private_networks")
            && !reader.is_set("guest_loopback_only"),
        max_message_size_bytes: reader.number("max_message_size_bytes", 1..=MESSAGE_SIZE_MAX_BYTES),
        set_header_timestamp: header_interceptor(reader, "set_header_timestamp"),
        set_header_routing_node: header_interceptor(reader, "set_header_routing_node"),
        consumer_timeout_ms: reader.number("consumer_timeout_ms", 0..=31_536_000_000),
        deduplication_scope: reader.choice(
            "deduplication_scope",
            &[
                ("auto", None),
                ("window", Some(DeduplicationScope::Window)),
                ("queue", Some(DeduplicationScope::Queue)),
            ],
            None,
        ),
        link_limits: LinkLimits {
            hosts: reader.list_of("link_allowed_hosts"),
            files: reader.list_of("link_allowed_files"),
        },
        max_connections: reader.number("max_connections", 1..=10_000_000),
        // The server derives these from the open file limit.
        cluster_connections_max: 2048,
        store_open_files: 512,
        snapshot_bytes_per_s: reader.size("snapshot_bandwidth"),
        cache_bytes: reader.number("cache_bytes", 1_048_576..=1 << 40),
        commit_delay_ms: reader.number("commit_delay_ms", 0..=1000),
        spare_copy_delay_ms: reader.number("spare_copy_delay_ms", 0..=1000),
        leader_locality: reader.boolean("leader_locality"),
        shutdown_timeout_ms: reader.number("shutdown_timeout_ms", 100..=3_600_000),
        disk_free_limit_bytes: reader.size_or_memory_multiple("disk_free_limit"),
        memory_high_watermark: reader.watermark("memory_high_watermark", MemoryWatermark::Percent(60)),
        // `load` sets it.
        total_memory_bytes: None,
        alarm_scope: reader.choice(
            "alarm_scope",
            &[("affected", AlarmScope::Affected), ("cluster", AlarmScope::Cluster)],
            AlarmScope::Affected,
        ),
        event_exchange: event_exchange::read(reader),
    };
    let config = ServerConfig {
        broker,
        gateway,
        http_listen,
        https_listen,
        https_tls,
        metrics_listen,
        metrics_tls_listen,
        metrics_tls,
        http_path_prefix: access::path_prefix(reader),
        seeds_dns: seeds_dns.as_ref().map(ToString::to_string),
        target_cluster_size: 1,
        metrics_login: reader.choice(
            "metrics_login",
            &[
                ("none", MetricsLogin::None),
                ("remote", MetricsLogin::Remote),
                ("objects", MetricsLogin::Objects),
                ("all", MetricsLogin::All),
            ],
            MetricsLogin::Remote,
        ),
        definitions: reader.optional_path("definitions"),
        load_definitions: reader
            .texts("load_definitions")
            .into_iter()
            .filter(|path| path != "none")
            .map(PathBuf::from)
            .collect(),
        load_definitions_skip_if_unchanged: reader.boolean("load_definitions_skip_if_unchanged"),
        default_user_sync: reader.boolean("default_user_sync").then(Default::default),
        kubernetes_statefulset: reader.optional_text("kubernetes_statefulset"),
        auth_chains: String::new(),
        log_format: reader.choice(
            "log_format",
            &[("text", LogFormat::Text), ("json", LogFormat::Json)],
            LogFormat::Text,
        ),
        log_level: reader.log_level("log_level"),
    };
    // `Sources` has already applied these settings. Reading them adds them to the printed configuration.
    reader.optional_text("auth_config");
    reader.texts("ignore_rabbitmq_keys");
    (config, cluster.warnings.into_iter().chain(password_warning).collect())
}

/// Reads the default user's name and password, and returns a warning if the password may be the well-known
/// default. That is acceptable only for `guest`, because other users can log in from any host.
fn default_user_credentials(reader: &mut Reader<'_>, data_dir: &Path) -> ((String, String), Option<String>) {
    let name = reader.name("default_user");
    let password = reader.text("default_password");
    let mut warning = None;
    if name != default_of("default_user") && !reader.is_set("default_password") {
        if crate::data_files::has_store(data_dir) {
            // The user is created only at the first start, so refusing now would not help.
            warning = Some(format!(
                "the user {name:?} may have been created with the password {:?}, because default_password \
                 is not set; change it with `warren users set {name} --password-file -`, and set \
                 default_password",
                default_of("default_password")
            ));
        } else {
            reader.reject(
                "default_user",
                &format!(
                    "{name:?} needs a password; set default_password, preferably with \
                     WARREN_DEFAULT_PASSWORD or WARREN_DEFAULT_PASSWORD_FILE"
                ),
            );
        }
    }
    ((name, password), warning)
}

/// Reads `bootstrap_wait_ms`. The default is slightly longer than two seconds, the maximum interval at which
/// members reconnect to a lost member. A node without any cluster setting is a standalone broker, and starts
/// immediately.
fn bootstrap_wait_ms(reader: &mut Reader<'_>) -> u64 {
    let is_cluster_setting =
        |key: &str| key == "seeds" || (key.starts_with("cluster_") && key != "cluster_name");
    let is_clustered =
        SETTINGS.iter().any(|setting| is_cluster_setting(setting.key) && reader.is_set(setting.key));
    reader.number_or("bootstrap_wait_ms", 0..=3_600_000, if is_clustered { 2500 } else { 0 })
}

fn header_interceptor(reader: &mut Reader<'_>, key: &'static str) -> HeaderInterceptor {
    use HeaderInterceptor::{IfAbsent, Off, Overwrite};
    reader.choice(key, &[("off", Off), ("if-absent", IfAbsent), ("overwrite", Overwrite)], Off)
}

fn anonymous_login(reader: &mut Reader<'_>) -> Option<(String, String)> {
    let user = reader.name("anonymous_login_user");
    let password = reader.text("anonymous_login_password");
    (user != "none").then_some((user, password))
}

/// Rejects two listeners on the same port. Binding would fail much later, and would name only one of them.
fn reject_shared_ports(reader: &mut Reader<'_>, all: &[SocketAddr]) {
    for (i, one) in all.iter().enumerate() {
        // `[::]` covers both IPv4 and IPv6, whereas `0.0.0.0` covers only IPv4.
        let covers = |wide: &SocketAddr, other: &SocketAddr| {
            wide.ip() == other.ip() || (wide.ip().is_unspecified() && (wide.is_ipv6() || other.is_ipv4()))
        };
        let shared =
            |other: &&SocketAddr| one.port() == other.port() && (covers(one, other) || covers(other, one));
        if one.port() != 0 && all.iter().skip(i + 1).any(|other| shared(&other)) {
            reader.reject_combination(&format!("two listeners share port {}", one.port()));
        }
    }
}

fn print(sources: &Sources, effective: &BTreeMap<&'static str, Vec<String>>) -> String {
    let mut out = String::new();
    for setting in SETTINGS {
        let values = effective.get(setting.key).map(Vec::as_slice).unwrap_or_default();
        let quoted = |value: &String| match setting.privacy {
            Privacy::Secret if !value.is_empty() => "\"***\"".to_owned(),
            Privacy::Public if value.parse::<u64>().is_ok() || value == "true" || value == "false" => {
                value.clone()
            }
            Privacy::Public | Privacy::Secret => toml::Value::from(value.as_str()).to_string(),
        };
        let text = match (setting.arity, values.first()) {
            (Arity::Many, _) => format!("[{}]", values.iter().map(quoted).collect::<Vec<_>>().join(", ")),
            (Arity::One, Some(value)) => quoted(value),
            (Arity::One, None) => continue,
        };
        let origin = sources.given.get(setting.key).map_or(&Origin::Default, |given| &given.origin);
        // Writing to a string cannot fail.
        let _infallible = writeln!(out, "{} = {text}  # {origin}", setting.key);
    }
    out
}
