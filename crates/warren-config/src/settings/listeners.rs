//! The addresses of all client listeners, and the HTTP settings.

use super::{Setting, list, scalar, switch};

pub(super) const LISTENERS: &[Setting] = &[
    list("amqp_listen", "ADDR:PORT").default("[::]:5672").help("Listen addresses for AMQP"),
    list("amqps_listen", "ADDR:PORT")
        .help("Listen addresses for AMQP over TLS, usually 0.0.0.0:5671. Requires tls_cert and tls_key"),
    list("mqtt_listen", "ADDR:PORT").help("Listen addresses for MQTT, usually 0.0.0.0:1883"),
    list("mqtts_listen", "ADDR:PORT")
        .help("Listen addresses for MQTT over TLS, usually 0.0.0.0:8883. Requires tls_cert and tls_key"),
    list("stomp_listen", "ADDR:PORT").help("Listen addresses for STOMP, usually 0.0.0.0:61613"),
    list("stomps_listen", "ADDR:PORT")
        .help("Listen addresses for STOMP over TLS, usually 0.0.0.0:61614. Requires tls_cert and tls_key"),
    list("stream_listen", "ADDR:PORT").help("Listen addresses for the stream protocol, usually 0.0.0.0:5552"),
    list("stream_tls_listen", "ADDR:PORT").help(
        "Listen addresses for the stream protocol over TLS, usually 0.0.0.0:5551. Requires tls_cert and \
         tls_key",
    ),
    list("web_mqtt_listen", "ADDR:PORT")
        .help("Listen addresses for MQTT over WebSocket (/ws), usually 0.0.0.0:15675"),
    list("web_mqtts_listen", "ADDR:PORT")
        .help("Listen addresses for MQTT over WebSocket with TLS, usually 0.0.0.0:15676"),
    list("web_stomp_listen", "ADDR:PORT")
        .help("Listen addresses for STOMP over WebSocket (/ws), usually 0.0.0.0:15674"),
    list("web_stomps_listen", "ADDR:PORT")
        .help("Listen addresses for STOMP over WebSocket with TLS, usually 0.0.0.0:15673"),
    scalar("http_listen", "ADDR:PORT")
        .default("[::]:15672")
        .help("Listen address for the HTTP API, the management UI and health checks; 'none' disables it"),
    scalar("https_listen", "ADDR:PORT").default("none").help(
        "Listen address for the HTTP API over TLS, usually 0.0.0.0:15671. Requires https_tls_cert or \
         tls_cert",
    ),
    scalar("metrics_listen", "ADDR:PORT")
        .default("[::]:15692")
        .help("Listen address for Prometheus metrics and health checks; 'none' disables it"),
    scalar("metrics_tls_listen", "ADDR:PORT")
        .default("none")
        .help("Listen address for Prometheus metrics over TLS, usually 0.0.0.0:15691"),
    scalar("max_connections", "N").default("100000").help(
        "Maximum number of client connections on this node, across all messaging protocols. A low open \
         file limit reduces it",
    ),
    switch("proxy_protocol", false).help(
        "Require a PROXY header (version 1 or 2) on every AMQP, MQTT, STOMP, stream and WebSocket \
         listener. The header is trusted, so only load balancers may reach these ports",
    ),
    list("proxy_protocol_for", "PROTOCOL").help(
        "Protocols whose listeners require a PROXY header: amqp, mqtt, stomp, stream, web_mqtt, \
         web_stomp",
    ),
];

pub(super) const HTTP: &[Setting] = &[
    scalar("http_path_prefix", "PATH").help("URL path prefix of the HTTP API and the management UI"),
    list("http_websocket_protocols", "PROTOCOL").default("amqp,mqtt,stomp").help(
        "Protocols that are served over WebSocket at /ws on the HTTP API's port. An empty list disables \
         /ws",
    ),
    list("web_origins", "ORIGIN").help(
        "Origins that may open a WebSocket, such as https://shop.example. If empty, the WebSocket \
         listeners accept any origin, and the HTTP API's port accepts only its own",
    ),
    scalar("metrics_login", "none|remote|objects|all").default("remote").help(
        "Metrics that require a user with the monitoring or administrator tag. 'objects' protects those \
         that contain queue names and client addresses (/metrics/per-object and /metrics/detailed), and \
         'remote' does so except for clients on localhost",
    ),
];
