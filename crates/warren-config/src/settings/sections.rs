//! Groups the settings under the headings of `warren server --help`.

/// Each heading with the key fragments that select it. The first match wins.
const SECTIONS: &[(&str, &[&str])] = &[
    (
        "Cluster",
        &["cluster_", "seeds", "expect", "shards", "replication_", "zone", "bootstrap_", "kubernetes_"],
    ),
    ("Listeners", &["_listen", "proxy_protocol", "web_origins", "max_connections"]),
    ("MQTT", &["mqtt"]),
    ("STOMP", &["stomp"]),
    ("TLS", &["tls_"]),
    ("HTTP API and metrics", &["http", "metrics_", "management_"]),
    ("Shovels and federation", &["link_"]),
    ("Queues", &["queue", "deduplication_", "consumer_timeout", "max_message_"]),
    ("Users and definitions", &["default_", "anonymous_", "loopback", "auth_", "definitions"]),
    ("AMQP", &["announced_", "heartbeat_", "frame_max", "channel_max", "handshake_"]),
    ("Resources", &["snapshot_", "cache_", "_delay_ms", "disk_", "memory_", "alarm_"]),
    ("Logging", &["log_"]),
];

/// The heading of the setting with this key.
pub(super) fn of(key: &str) -> &'static str {
    let section = SECTIONS.iter().find(|(_, parts)| parts.iter().any(|part| key.contains(part)));
    section.map_or("Node", |(heading, _)| heading)
}
