//! Settings for logins, further listeners, and the defaults of a new cluster.

use super::{Setting, many, one};

pub(super) const SETTINGS: &[Setting] = &[
    many(
        "auth_mechanisms",
        "NAME",
        Some("PLAIN,AMQPLAIN,EXTERNAL,ANONYMOUS"),
        "SASL mechanisms that AMQP clients may use. MQTT, STOMP and HTTP logins are not affected",
    ),
    many("loopback_users", "USER", Some(""), "Users besides guest that may log in only from this machine"),
    one(
        "tls_login_san_type",
        "dns|ip|email|uri|other_name",
        Some("dns"),
        "Type of the subject alternative name that tls_login_from uses",
    ),
    one("tls_login_san_index", "N", Some("0"), "Index of that name among those of its type, from 0"),
    many("default_user_tags", "TAG", Some("administrator"), "Tags of default_user"),
    one(
        "default_permissions_configure",
        "REGEX",
        Some(".*"),
        "Resources of default_vhost that default_user may configure",
    ),
    one(
        "default_permissions_write",
        "REGEX",
        Some(".*"),
        "Resources of default_vhost that default_user may write to",
    ),
    one(
        "default_permissions_read",
        "REGEX",
        Some(".*"),
        "Resources of default_vhost that default_user may read from",
    ),
    one(
        "default_queue_type",
        "classic|quorum|stream",
        Some("classic"),
        "Default queue type of virtual hosts that have none of their own",
    ),
    one(
        "cluster_name",
        "NAME",
        Some(""),
        "Name of the cluster, unless the global parameter cluster_name is set",
    ),
    one(
        "consumer_max_per_channel",
        "N",
        Some("4294967295"),
        "Maximum number of consumers on an AMQP channel",
    ),
    one(
        "seeds_dns",
        "HOST:PORT",
        Some(""),
        "A DNS name whose addresses are the seeds. A new node waits until it has at least `expect` of them",
    ),
    many(
        "proxy_protocol_for",
        "PROTOCOL",
        Some(""),
        "Like proxy_protocol, for some protocols only: amqp, mqtt, stomp, web_mqtt, web_stomp",
    ),
    one(
        "http_path_prefix",
        "PATH",
        Some(""),
        "Path below which the HTTP API and the management UI are served",
    ),
    many(
        "http_websocket_protocols",
        "PROTOCOL",
        Some("amqp,mqtt,stomp"),
        "Protocols that are served over WebSocket at /ws on the HTTP API's port. Empty turns /ws off",
    ),
    many("web_mqtts_listen", "ADDR:PORT", Some(""), "Addresses for MQTT over WebSocket with TLS"),
    many("web_stomps_listen", "ADDR:PORT", Some(""), "Addresses for STOMP over WebSocket with TLS"),
    one("metrics_tls_listen", "ADDR:PORT", Some("none"), "Address for Prometheus metrics with TLS"),
    many(
        "ignore_rabbitmq_keys",
        "KEY",
        Some(""),
        "RabbitMQ keys, variables or plugins to ignore although they may restrict access. A key includes the keys \
         below it",
    ),
];
