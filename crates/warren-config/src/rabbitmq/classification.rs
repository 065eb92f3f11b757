//! Classifies the keys that Warren does not implement. A key is ignored only if a table in this module lists
//! it as unable to weaken the node's security. Any other key prevents startup.
//!
//! `schema_keys.txt` lists the resulting class of every key in RabbitMQ's schema files, and a test checks it.

use std::collections::BTreeMap;

use super::keys::{Entry, matches};
use super::tls::TLS_OPTION_GROUPS;
use super::translation::Translation;
use crate::origin::Origin;
use crate::plugins::is_built_in;

/// A group of keys that impose a restriction which Warren cannot enforce.
struct UnsupportedKeys {
    /// Key patterns, separated by whitespace.
    keys: &'static str,
    /// The values that impose no restriction, and are therefore accepted.
    harmless_values: &'static [&'static str],
    reason: &'static str,
}

const UNLIMITED_VALUES: &[&str] = &["infinity", "none"];

/// The keys that Warren cannot enforce. This table takes precedence over [`IGNORED_KEYS`].
const UNSUPPORTED_KEYS: &[UnsupportedKeys] = &[
    UnsupportedKeys {
        keys: "credential_validator.**",
        harmless_values: &["rabbit_credential_validator_accept_everything"],
        reason: "Warren does not validate new passwords; enforce the rule where users are created",
    },
    UnsupportedKeys { keys: "trust_store.**", harmless_values: &[], reason: NO_TRUST_STORE },
    UnsupportedKeys {
        keys: "management.restrictions.**",
        harmless_values: &["false", "none"],
        reason: "Warren's HTTP API cannot be restricted for administrators; withhold the tag instead",
    },
    UnsupportedKeys {
        keys: "default_limits.** vhost_max cluster_queue_limit cluster_exchange_limit channel_max_per_node \
               mqtt.max_connections web_mqtt.max_connections web_stomp.max_connections stream.max_connections \
               runtime_parameters.**",
        harmless_values: UNLIMITED_VALUES,
        reason: "Warren does not support this quota; use max_connections, or vhost and user limits (`warren limits`)",
    },
    UnsupportedKeys {
        keys: "default_policies.**",
        harmless_values: &["none"],
        reason: "Warren has no default policies; put operator policies in a definitions file",
    },
    UnsupportedKeys {
        keys: "queue_types.*.enabled classic_queues_enabled quorum_queues_enabled stream_queues_enabled",
        harmless_values: &["true"],
        reason: "Warren cannot disable a queue type",
    },
    UnsupportedKeys {
        keys: "definitions.https.url",
        harmless_values: &[],
        reason: "Warren does not download definitions; save them to a file and set definitions.local.path",
    },
];

const NO_TRUST_STORE: &str = "Warren has no allowlist of client certificates; issue them from a dedicated CA and set ssl_options.cacertfile";

/// TLS options that Warren lacks, on any listener.
const UNSUPPORTED_TLS: &[UnsupportedKeys] = &[
    UnsupportedKeys {
        keys: "crl_check crl_sources.** crl_cache.**",
        harmless_values: &["false"],
        reason: "Warren does not check certificate revocation lists; delete the revoked certificates' users",
    },
    UnsupportedKeys {
        keys: "cert cacerts.** key.**",
        harmless_values: &[],
        reason: "Warren reads certificates and keys only from files; use certfile, keyfile and cacertfile",
    },
    UnsupportedKeys {
        keys: "psk_identity",
        harmless_values: &[],
        reason: "Warren does not support pre-shared TLS keys",
    },
];

/// Socket options that are ignored on every listener, with or without TLS. Options that select an address are
/// not included.
const IGNORED_SOCKET_OPTIONS: &str = "
    backlog buffer delay_send dontroute exit_on_close fd high_msgq_watermark high_watermark keepalive linger.**
    low_msgq_watermark low_watermark nodelay packet port priority recbuf reuseaddr send_timeout
    send_timeout_close sndbuf tos 1
    compress cowboy_opts.** idle_timeout inactivity_timeout max_connections max_keepalive request_timeout server.**
    shutdown_timeout";

/// The key prefixes of socket options, in addition to the prefixes of TLS options.
const SOCKET_OPTION_PREFIXES: &[&str] = &[
    "tcp_listen_options",
    "mqtt.tcp_listen_options",
    "stomp.tcp_listen_options",
    "stream.tcp_listen_options",
    "management.tcp",
    "management.listener",
    "prometheus.tcp",
    "web_mqtt.tcp",
    "web_stomp.tcp",
];

/// TLS options that are safe to ignore, because Warren never renegotiates, has no finite-field key exchange,
/// and offers only strong cipher suites.
const IGNORED_TLS_OPTIONS: &str = "
    bypass_pem_cache client_renegotiation dh dhfile handshake_timeout hibernate_after honor_cipher_order
    honor_ecc_order log_alert log_level reuse_sessions secure_renegotiate session_tickets";

/// Patterns of keys that are safe to ignore, in groups. Names that exist only in Erlang terms are included.
const IGNORED_KEYS: &[&str] = &[
    // The Erlang VM and its libraries.
    "erlang.** kernel.** sasl.** os_mon.** mnesia.** ra.** aten.** osiris.** khepri.** sysmon_handler.** lager.**
     logger.** syslog.** nodename distributed_cookie net_ticktime hipe_compile hipe_modules ssl_apps
     background_gc_enabled background_gc_target_interval socket_writer.** writer_gc_threshold delegate_count
     default_worker_pool_size credentials_obfuscation.** config_entry_decoder.** ssl_allow_poodle_attack
     ssl.session_lifetime",
    // Storage, replication and flow control, which Warren does differently.
    "classic_queue.** classic_queue_default_version classic_queue_flow_control quorum_queue.** quorum_cluster_size
     quorum_membership_reconciliation_enabled quorum_membership_reconciliation_auto_remove
     quorum_membership_reconciliation_interval quorum_membership_reconciliation_trigger_interval
     quorum_membership_reconciliation_target_group_size
     quorum_commands_soft_limit raft.** metadata_store.** mirroring_sync_batch_size mirroring_sync_max_throughput
     mirroring_flow_control mnesia_table_loading_retry_limit mnesia_table_loading_retry_timeout
     mnesia_table_loading_timeout message_store_shutdown_timeout msg_store_shutdown_timeout msg_store_file_size_limit
     msg_store_index_module msg_store_credit_disc_bound msg_store_io_batch_size backing_queue_module
     queue_index_embed_msgs_below queue_index_max_journal_entries queue_explicit_gc_run_operation_threshold
     lazy_queue_explicit_gc_run_operation_threshold fhc_read_buffering fhc_write_buffering credit_flow_default_credit
     queue_leader_locator queue_master_locator vhost_restart_strategy memory_monitor_interval
     vm_memory_calculation_strategy vm_memory_high_watermark_paging_ratio
     disk_monitor_failure_retries disk_monitor_failure_retry_interval channel_operation_timeout channel_tick_interval
     consumer_disconnected_timeout channel_tx_message_max initial_frame_max default_consumer_prefetch
     dead_letter_worker_consumer_prefetch dead_letter_worker_publisher_confirm_timeout",
    // Cluster maintenance. `cluster` checks the peer discovery backend.
    "cluster_formation.** cluster_partition_handling.** cluster_keepalive_interval cluster_tags.** node_tags.** aws.**
     prevent_startup_if_node_was_reset",
    // Logs, statistics and labels.
    "log.** log_levels.** log_root collect_statistics collect_statistics_interval management_agent.** motd_file
     product.** product_name product_version server_properties.** reverse_dns_lookups trace_vhosts.** tracing.**
     track_auth_attempt_source http_dispatch.access_log_dir",
    // Accepting connections.
    "num_acceptors.** num_tcp_acceptors num_ssl_acceptors num_conns_sups listeners.startup_delay *.num_acceptors.**
     *.num_tcp_acceptors *.num_ssl_acceptors",
    // The hashing of new passwords.
    "password_hashing_module",
    // Features that Warren lacks. Ignoring them grants no access.
    "amqp1_0.** amqp10_client.** default_users.**
     message_interceptors.** incoming_message_interceptors.** channel_interceptor.** exchange_types.**
     message_deduplication.**
     deprecated_features.** permit_deprecated_features.** web_mqtt_examples.** web_stomp_examples.**",
    // Shovels and federation. Warren's links take their TLS options from the URI.
    "shovel.** federation.** amqp_client.**",
    // Options for loading definitions.
    "definitions.import_backend definitions.hashing.** definitions.tls.**",
    // The management UI. Warren sends its own security headers, and allows no cross-origin requests.
    "management.cors.** management.cors_allow_origins.** management.cors_max_age management.csp.**
     management.content_security_policy management.headers.** management.hsts.** management.strict_transport_security
     management.credential_encryption_secret management.db_cache_multiplier management.management_db_cache_multiplier
     management.definitions.** management.delegate_count management.disable_stats management.disable_management_stats
     management.enable_queue_totals management.http.** management.max_http_body_size management.http_log_dir
     management.rates_mode management.require_auth_for_api_reference management.sample_retention_policies.**
     management.stats_event_max_backlog management.process_stats_gc_timeout management.enable_uaa
     management.uaa_client_id management.uaa_client_secret management.uaa_location
     prometheus.filter_aggregated_queue_metrics_pattern prometheus.path prometheus.return_per_object_metrics",
    // Streams. RabbitMQ's stream plugin does not read `ssl_cert_login`; clients select SASL EXTERNAL themselves.
    "stream.credits_required_for_unblocking stream.data_dir stream.read_ahead stream.read_ahead_limit
     stream.replication.** stream.ssl_cert_login stream.connection_negotiation_step_timeout stream.request_timeout",
    // MQTT, STOMP and WebSocket.
    "mqtt.mailbox_soft_limit mqtt.message_interceptors.** mqtt.retained_message_store mqtt.subscription_ttl
     mqtt.retained_message_store_dets_sync_interval
     stomp.trailing_lf web_stomp.use_http_auth web_stomp.ws_frame *.cowboy_opts.** *.cowboy_ws_opts.** *.ws_opts.**
     *.ws_path *.hsts.policy *.use_file_handle_cache",
];

/// Ignored keys whose effect clients or operators would miss: the patterns, the values with which RabbitMQ behaves like
/// Warren, and the advice. Each row gets a separate warning.
#[rustfmt::skip]
const IGNORED_KEY_WARNINGS: &[(&str, &[&str], &str)] = &[
    ("shovel.shovels.**", OFF, "static shovels do not run; define them as dynamic shovels"),
    ("shovel.topology.**", OFF, "shovels declare their queues; set src-predeclared and dest-predeclared on each"),
    ("default_users.**", OFF, "these users are not created; put them in a definitions file"),
    ("prometheus.path", &["/metrics"], "Prometheus must scrape /metrics"),
    ("prometheus.return_per_object_metrics", OFF, "Prometheus must scrape /metrics/per-object for those metrics"),
    ("*.ws_path", &["/ws"], "WebSocket clients must connect to /ws"),
    ("*.ws_opts.max_frame_size *.ws_opts.idle_timeout", UNLIMITED_VALUES,
        "WebSocket clients have the size limits and heartbeats of their protocol"),
    ("quorum_queue.initial_cluster_size quorum_cluster_size", &["3"], "replication_factor sets the number of replicas"),
    ("message_interceptors.** incoming_message_interceptors.** mqtt.message_interceptors.**", &["none"],
        "messages do not get this interceptor's header or annotation"),
    ("quorum_queue.member_placement_tag quorum_queue_member_placement_tag", &[],
        "replicas are spread by the setting zone; set it on each node"),
    ("deprecated_features.permit.** permit_deprecated_features.**", &["true", "none"],
        "clients can still use the features that these keys disable"),
    ("exchange_types.**", &["true"], "clients can still declare exchanges of that type"),
    ("default_consumer_prefetch.**", &["0", "false"], "consumers have no prefetch limit unless they set one"),
    ("amqp1_0.convert_amqp091_headers_to_app_props amqp1_0.convert_app_props_to_amqp091_headers", &["true"],
        "headers and application properties are always converted, as in RabbitMQ 4"),
    ("amqp1_0.default_user", &["guest"], "anonymous_login_user decides how anonymous clients log in"),
    ("amqp1_0.default_vhost", &["/"], "AMQP 1.0 clients that name no virtual host use default_vhost"),
    ("management.cors.allow_origins.** management.cors_allow_origins.**", OFF,
        "pages of other origins cannot call the HTTP API; add the CORS headers in a proxy"),
    ("log.exchange", OFF, "there is no amq.rabbitmq.log exchange; collect the log from the node's output"),
    ("mqtt.subscription_ttl", &[], "mqtt.max_session_expiry_interval_seconds limits how long a session lasts"),
    ("web_stomp.use_http_auth", OFF, "STOMP clients must send their credentials in the CONNECT frame"),
];

const OFF: &[&str] = &["false", "none"];

enum Class {
    Ignored,
    Refused(&'static str),
    Unknown,
}

/// Reports all remaining keys, and all plugins that Warren lacks.
pub(super) fn check_remaining(translation: &mut Translation) {
    let mut ignored: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let remaining = std::mem::take(&mut translation.keys);
    for (patterns, equivalent, advice) in IGNORED_KEY_WARNINGS {
        let is_relevant =
            |entry: &&Entry| is_listed(patterns, &entry.key) && !equivalent.contains(&&*entry.value);
        if let Some(Entry { key, origin, .. }) = remaining.entries().find(is_relevant) {
            translation.warnings.push(format!("{origin}: {key} is not supported, so {advice}"));
        }
    }
    for entry in remaining.entries() {
        match classify(entry) {
            Class::Ignored => ignored.entry(source(&entry.origin)).or_default().push(entry.key.clone()),
            Class::Refused(reason) => translation.reject(entry, reason),
            Class::Unknown => {
                translation.reject(entry, "unknown key, which might restrict access; check its spelling");
            }
        }
    }
    for (source, keys) in ignored {
        translation
            .warnings
            .push(format!("{source}: ignoring keys that have no effect on Warren: {}", keys.join(", ")));
    }
    let Some(plugins) = translation.plugins.take() else { return };
    let mut missing = Vec::new();
    for plugin in plugins.listed.iter().filter(|plugin| !is_built_in(&plugin.key)) {
        match plugin.key.as_str() {
            "rabbitmq_trust_store" => translation.reject(plugin, NO_TRUST_STORE),
            name => missing.push(name),
        }
    }
    if !missing.is_empty() {
        let source = source(&plugins.origin);
        translation.warnings.push(format!("{source}: ignoring unsupported plugins: {}", missing.join(", ")));
    }
}

fn classify(entry: &Entry) -> Class {
    let key = entry.key.as_str();
    let option_of = |prefix: &str| match key.strip_prefix(prefix)? {
        "" => Some(""),
        rest => rest.strip_prefix('.'),
    };
    let tls_option = TLS_OPTION_GROUPS.iter().find_map(|(prefix, _)| option_of(prefix));
    let socket_option =
        tls_option.or_else(|| SOCKET_OPTION_PREFIXES.iter().find_map(|prefix| option_of(prefix)));
    let unsupported = UNSUPPORTED_KEYS.iter().find(|rule| is_listed(rule.keys, key)).or_else(|| {
        UNSUPPORTED_TLS.iter().find(|rule| tls_option.is_some_and(|option| is_listed(rule.keys, option)))
    });
    if let Some(rule) = unsupported {
        let is_harmless = rule.harmless_values.contains(&entry.value.as_str());
        return if is_harmless { Class::Ignored } else { Class::Refused(rule.reason) };
    }
    let is_ignored = match socket_option {
        // `ssl_options = none`, or an empty list of options.
        Some("") => true,
        Some(option) => is_listed(IGNORED_SOCKET_OPTIONS, option) || is_listed(IGNORED_TLS_OPTIONS, option),
        None => IGNORED_KEYS.iter().any(|patterns| is_listed(patterns, key)),
    };
    if is_ignored { Class::Ignored } else { Class::Unknown }
}

fn is_listed(patterns: &str, key: &str) -> bool {
    patterns.split_whitespace().any(|pattern| matches(pattern, key))
}

/// Formats the file or variable of an origin, without the line number.
fn source(origin: &Origin) -> String {
    match origin {
        Origin::File { path, .. } => path.display().to_string(),
        Origin::Default | Origin::Variable(_) | Origin::Flag(_) => origin.to_string(),
    }
}
