//! Translates the keys and variables that map directly to one of Warren's settings.

use self::Conversion::{Boolean, Identity, Keywords, Limit, Size};
use super::translation::Translation;
use crate::stream_limits;

/// How a key's value is converted to the value of a setting.
#[derive(Clone, Copy)]
enum Conversion {
    Identity,
    Boolean,
    /// A number that is capped at the setting's maximum. The listed values mean "no limit".
    Limit(u64, &'static [&'static str]),
    /// Like `Limit`, but the number may have the unit `KB`, `MB` or `GB`, which are powers of 1024.
    Size(u64, &'static [&'static str]),
    Keywords(&'static [(&'static str, &'static str)]),
}

const INFINITY: &[&str] = &["infinity"];
const ZERO_OR_INFINITY: &[&str] = &["0", "infinity"];
const OVERWRITE: Conversion = Keywords(&[("true", "overwrite"), ("false", "if-absent")]);
const DEFAULT_WATERMARK: f64 = 0.6;
const HOUR_MS: u64 = 3_600_000;
const LEVELS: &[(&str, &str)] = &[
    ("debug", "debug"),
    ("info", "info"),
    ("notice", "info"),
    ("warning", "warn"),
    ("error", "error"),
    ("critical", "error"),
    ("alert", "error"),
    ("emergency", "error"),
    ("none", "error"),
];

/// Returns Warren's log level for the name of one of its own or RabbitMQ's levels.
#[must_use]
pub fn log_level_named(name: &str) -> Option<&'static str> {
    let own = [("warn", "warn"), ("trace", "trace")];
    LEVELS.iter().chain(&own).find(|(known, _)| *known == name).map(|(_, level)| *level)
}

/// Maps each RabbitMQ key to a Warren setting and a conversion. If several keys map to the same setting, the
/// last one in this table wins.
const KEY_MAPPINGS: &[(&str, &str, Conversion)] = &[
    ("default_user", "default_user", Identity),
    ("default_pass", "default_password", Identity),
    ("default_vhost", "default_vhost", Identity),
    ("event_exchange.vhost", "event_exchange_vhost", Identity),
    ("event_exchange.protocol", "event_exchange_protocol", Identity),
    ("default_permissions.configure", "default_permissions_configure", Identity),
    ("default_permissions.write", "default_permissions_write", Identity),
    ("default_permissions.read", "default_permissions_read", Identity),
    ("anonymous_login_user", "anonymous_login_user", Identity),
    ("anonymous_login_pass", "anonymous_login_password", Identity),
    ("ssl_cert_login_from", "tls_login_from", Identity),
    ("ssl_cert_login_san_type", "tls_login_san_type", Identity),
    ("ssl_cert_login_san_index", "tls_login_san_index", Identity),
    ("ssl_handshake_timeout", "tls_handshake_timeout_ms", Limit(600_000, INFINITY)),
    ("definitions.skip_if_unchanged", "load_definitions_skip_if_unchanged", Boolean),
    ("cluster_name", "cluster_name", Identity),
    (
        "default_queue_type",
        "default_queue_type",
        Keywords(&[
            ("classic", "classic"),
            ("quorum", "quorum"),
            ("stream", "stream"),
            ("rabbit_classic_queue", "classic"),
            ("rabbit_quorum_queue", "quorum"),
            ("rabbit_stream_queue", "stream"),
        ]),
    ),
    (
        "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration",
        "relaxed_checks_on_redeclaration",
        Boolean,
    ),
    ("vm_memory_high_watermark", "memory_high_watermark", Identity),
    ("vm_memory_high_watermark.relative", "memory_high_watermark", Identity),
    ("vm_memory_high_watermark.absolute", "memory_high_watermark", Identity),
    ("disk_free_limit.absolute", "disk_free_limit", Identity),
    ("heartbeat", "heartbeat_s", Limit(65_535, &[])),
    ("frame_max", "frame_max_bytes", Size(16_777_216, ZERO_OR_INFINITY)),
    ("channel_max", "channel_max", Limit(65_535, ZERO_OR_INFINITY)),
    ("max_channels_per_connection", "channel_max", Limit(65_535, ZERO_OR_INFINITY)),
    ("consumer_max_per_channel", "consumer_max_per_channel", Limit(u32::MAX as u64, INFINITY)),
    ("session_max_per_connection", "amqp10_sessions_max", Limit(65_535, &[])),
    ("link_max_per_session", "amqp10_links_max", Limit(u32::MAX as u64, &[])),
    ("deprecated_features.permit.amqp_address_v1", "amqp10_address_v1", Boolean),
    ("ranch_connection_max", "max_connections", Limit(10_000_000, INFINITY)),
    ("connection_max", "max_connections", Limit(10_000_000, INFINITY)),
    ("max_connections", "max_connections", Limit(10_000_000, INFINITY)),
    ("max_message_size", "max_message_size_bytes", Limit(536_870_912, &[])),
    ("consumer_timeout", "consumer_timeout_ms", Limit(31_536_000_000, &["infinity", "undefined", "false"])),
    ("message_interceptors.incoming.set_header_timestamp.overwrite", "set_header_timestamp", OVERWRITE),
    ("message_interceptors.incoming.set_header_routing_node.overwrite", "set_header_routing_node", OVERWRITE),
    ("handshake_timeout", "handshake_timeout_ms", Limit(HOUR_MS, INFINITY)),
    ("management.path_prefix", "http_path_prefix", Identity),
    ("prometheus.authentication.enabled", "metrics_login", Keywords(&[("true", "all"), ("false", "none")])),
    ("stomp.default_user", "stomp_default_user", Identity),
    ("stomp.default_pass", "stomp_default_password", Identity),
    ("stomp.default_vhost", "stomp_default_vhost", Identity),
    ("stomp.default_topic_exchange", "stomp_topic_exchange", Identity),
    ("stomp.default_nack_requeue", "stomp_nack_requeue", Boolean),
    ("stomp.implicit_connect", "stomp_implicit_connect", Boolean),
    ("stomp.ssl_cert_login", "stomp_cert_login", Boolean),
    ("stomp.hide_server_info", "stomp_hide_server_info", Boolean),
    ("stomp.max_frame_size", "stomp_frame_max_bytes", Limit(536_870_912, INFINITY)),
    ("stomp.max_frame_size_unauthenticated", "stomp_frame_max_before_login_bytes", Limit(1 << 24, &[])),
    ("stomp.login_timeout", "stomp_login_timeout_ms", Limit(HOUR_MS, INFINITY)),
    ("stream.advertised_host", "stream_advertised_host", Identity),
    ("stream.advertised_port", "stream_advertised_port", Identity),
    ("stream.advertised_tls_host", "stream_advertised_tls_host", Identity),
    ("stream.advertised_tls_port", "stream_advertised_tls_port", Identity),
    ("stream.frame_max", "stream_frame_max", Limit(stream_limits::FRAME_MAX_BYTES, &["0"])),
    (
        "stream.initial_frame_max",
        "stream_initial_frame_max",
        Limit(stream_limits::INITIAL_FRAME_MAX_BYTES, &["0"]),
    ),
    ("stream.heartbeat", "stream_heartbeat", Limit(65_535, &[])),
    ("stream.initial_credits", "stream_max_unconfirmed", Limit(stream_limits::LIMIT_MAX, &[])),
    (
        "stream.max_super_stream_partitions",
        "stream_max_super_stream_partitions",
        Limit(stream_limits::LIMIT_MAX, INFINITY),
    ),
    (
        "stream.max_uncompressed_sub_entry_batch_size",
        "stream_max_batch_bytes",
        Limit(stream_limits::LIMIT_MAX, &[]),
    ),
    ("mqtt.vhost", "mqtt_vhost", Identity),
    ("mqtt.exchange", "mqtt_exchange", Identity),
    ("mqtt.allow_anonymous", "mqtt_allow_anonymous", Boolean),
    ("mqtt.ssl_cert_client_id_from", "mqtt_client_id_from", Identity),
    ("mqtt.ssl_cert_login_san_type", "mqtt_client_id_san_type", Identity),
    ("mqtt.ssl_cert_login_san_index", "mqtt_client_id_san_index", Identity),
    ("mqtt.ssl_cert_login", "mqtt_certificate_login", Boolean),
    (
        "mqtt.max_session_expiry_interval_seconds",
        "mqtt_session_expiry_max_s",
        Limit(u32::MAX as u64, INFINITY),
    ),
    ("mqtt.prefetch", "mqtt_prefetch", Limit(65_535, ZERO_OR_INFINITY)),
    ("mqtt.durable_queue_type", "mqtt_session_queues", Identity),
    ("mqtt.max_packet_size_unauthenticated", "mqtt_packet_max_bytes_before_login", Limit(1 << 20, &[])),
    ("mqtt.max_packet_size_authenticated", "mqtt_packet_max_bytes", Limit(1 << 28, &[])),
    ("mqtt.topic_alias_maximum", "mqtt_topic_alias_max", Identity),
    ("mqtt.disconnect_on_unauthorized", "mqtt_disconnect_on_unauthorized", Boolean),
    ("mqtt.login_timeout", "mqtt_login_timeout_ms", Limit(HOUR_MS, INFINITY)),
    ("mqtt.sparkplug", "mqtt_sparkplug", Boolean),
    ("mqtt.retained_message_store.max_messages", "mqtt_retained_max", Limit(10_000_000, INFINITY)),
    ("mqtt.retained_message_store.max_size_bytes", "mqtt_retained_max_bytes", Limit(1 << 36, INFINITY)),
    ("log.level", "log_level", Keywords(LEVELS)),
    ("log.file.level", "log_level", Keywords(LEVELS)),
    ("log.console.level", "log_level", Keywords(LEVELS)),
];

/// Variables that override the files.
const VARIABLES: &[(&str, &str)] = &[
    ("RABBITMQ_DEFAULT_USER", "default_user"),
    ("RABBITMQ_DEFAULT_PASS", "default_password"),
    ("RABBITMQ_DEFAULT_VHOST", "default_vhost"),
];

pub(super) fn translate(translation: &mut Translation) {
    // Handle this key before the table, so that an absolute limit overrides a relative one.
    if let Some(entry) = translation.keys.take("disk_free_limit.relative") {
        translation.set("disk_free_limit", format!("{}x", entry.value), &entry.origin);
    }
    for (key, setting, conversion) in KEY_MAPPINGS {
        let Some(entry) = translation.keys.take(key) else { continue };
        let value = match *conversion {
            Identity => Some(entry.value.clone()),
            Boolean => translation.boolean(&entry).map(|value| value.to_string()),
            Limit(max, unlimited) | Size(max, unlimited) if unlimited.contains(&entry.value.as_str()) => {
                Some(max.to_string())
            }
            Limit(max, _) => Some(format_capped(entry.value.parse().ok(), max, &entry.value)),
            Size(max, _) => Some(format_capped(byte_size(&entry.value), max, &entry.value)),
            Keywords(words) => translation.word(&entry, words).map(str::to_owned),
        };
        if let Some(value) = value {
            translation.set(setting, value, &entry.origin);
        }
    }
    // In Erlang terms, this option accompanies `overwrite`.
    translation.keys.take("message_interceptors.incoming.set_header_timestamp.incoming");
    apply_total_memory(translation);
    // RabbitMQ imports the files of all of these keys.
    let definitions = ["load_definitions", "definitions.local.path", "management.load_definitions"];
    let definitions: Vec<_> = definitions.into_iter().filter_map(|key| translation.keys.take(key)).collect();
    if let Some(first) = definitions.first() {
        let mut paths: Vec<String> = definitions.iter().map(|entry| entry.value.clone()).collect();
        paths.dedup();
        translation.set_list("load_definitions", paths, &first.origin);
    }
    // In Erlang terms, the formatter is a module with options.
    if let Some(entry) = translation.keys.take("log.console.formatter") {
        translation.set(
            "log_format",
            if entry.value.contains("json") { "json" } else { "text" },
            &entry.origin,
        );
    }
    for (name, setting) in VARIABLES {
        if let Some(entry) = translation.variables.take(name) {
            translation.set(setting, entry.value, &entry.origin);
        }
    }
    if let Some(plugins) = translation.plugins.as_ref()
        && plugins.contains("rabbitmq_message_deduplication")
    {
        let origin = plugins.origin.clone();
        translation.set("deduplication_scope", "queue", &origin);
    }
    if let Some(plugins) = translation.plugins.as_ref()
        && plugins.contains("rabbitmq_event_exchange")
    {
        let origin = plugins.origin.clone();
        translation.set("event_exchange", "true", &origin);
    }
}

/// If the files override the amount of memory, converts the limits that are relative to it to bytes.
fn apply_total_memory(translation: &mut Translation) {
    let entry = translation.keys.take("total_memory_available_override_value");
    let Some(entry) = entry.filter(|entry| entry.value != "undefined") else { return };
    let total = match warren_types::size::parse_size(&entry.value) {
        Ok(total) => total,
        Err(reason) => return translation.invalid(&entry, &reason),
    };
    translation.total_memory = Some(total);
    let value = |setting| translation.settings.get(setting).and_then(|raw| raw.values.first());
    let watermark = value("memory_high_watermark").map_or(Some(DEFAULT_WATERMARK), |text| text.parse().ok());
    let watermark = watermark.filter(|fraction| (0.0..=1.0).contains(fraction));
    let disk = value("disk_free_limit").and_then(|text| text.strip_suffix('x')?.parse::<f64>().ok());
    for (setting, factor) in [("memory_high_watermark", watermark), ("disk_free_limit", disk)] {
        if let Some(factor) = factor {
            translation.set(setting, format!("{:.0}", total as f64 * factor), &entry.origin);
        }
    }
}

/// Formats `number`, capped at `max`. If the value is not a number, returns `text` unchanged, so that the
/// setting's parser reports the error.
fn format_capped(number: Option<u64>, max: u64, text: &str) -> String {
    number.map_or_else(|| text.to_owned(), |number| number.min(max).to_string())
}

fn byte_size(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    [("KB", 1 << 10), ("MB", 1 << 20), ("GB", 1 << 30), ("", 1)]
        .into_iter()
        .find_map(|(unit, factor)| text.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(factor))
}
