//! The settings of queues, links and the messaging protocols.

use super::{Setting, list, scalar, switch};

pub(super) const QUEUES: &[Setting] = &[
    scalar("default_queue_type", "classic|quorum|stream")
        .default("classic")
        .help("Default queue type of virtual hosts that have none of their own"),
    switch("relaxed_checks_on_redeclaration", false).help(
        "Let clients declare an existing quorum queue as a classic queue. Only the arguments for \
         dead-lettering, expiry, length limits and a single active consumer must match",
    ),
    scalar("max_message_size_bytes", "BYTES")
        .default("16777216")
        .help("Maximum size of a message body. A larger publish is refused with 406"),
    scalar("set_header_timestamp", "off|if-absent|overwrite").default("off").help(
        "Set the timestamp property and the header timestamp_in_ms of incoming messages to the time of their arrival",
    ),
    scalar("set_header_routing_node", "off|if-absent|overwrite")
        .default("off")
        .help("Set the header x-routed-by of incoming messages to this node's name"),
    scalar("consumer_timeout_ms", "MS").default("1800000").help(
        "Time that a consumer of a quorum queue may hold an unacknowledged delivery before it is \
         requeued; 0 disables the timeout",
    ),
    scalar("deduplication_scope", "auto|window|queue").default("auto").help(
        "Default scope for new queues with x-message-deduplication. window remembers the most recent \
         keys; queue drops a duplicate only while the original is queued, like RabbitMQ's plugin; auto is queue, \
         unless the queue has x-cache-size or x-cache-ttl",
    ),
];

pub(super) const AMQP: &[Setting] = &[
    scalar("announced_version", "VERSION").default(warren_types::RABBITMQ_VERSION).help(
        "RabbitMQ version reported to AMQP clients, such as 3.13.7. Some clients adapt to it: from 4.0 \
         on, kombu (Celery) stops using a global prefetch, so due tasks wait behind tasks with an ETA",
    ),
    scalar("heartbeat_s", "SECONDS")
        .default("60")
        .help("Heartbeat timeout proposed to AMQP clients; 0 proposes no heartbeats"),
    scalar("frame_max_bytes", "BYTES")
        .default("131072")
        .help("Maximum size of an AMQP frame (4096 to 16777216)"),
    scalar("channel_max", "N")
        .default("2047")
        .help("Maximum number of channels per AMQP connection (1 to 65535)"),
    scalar("consumer_max_per_channel", "N")
        .default("4294967295")
        .help("Maximum number of consumers per AMQP channel"),
    scalar("handshake_timeout_ms", "MS")
        .default("10000")
        .help("Timeout for the AMQP handshake, from connect to connection.open"),
    scalar("amqp10_sessions_max", "N")
        .default("64")
        .help("Maximum number of sessions per AMQP 1.0 connection"),
    scalar("amqp10_links_max", "N").default("256").help("Maximum number of links per AMQP 1.0 session"),
    switch("amqp10_address_v1", false)
        .help("Accept the version 1 addresses of AMQP 1.0, such as /queue/NAME"),
];

pub(super) const MQTT: &[Setting] = &[
    scalar("mqtt_vhost", "NAME").default("/").help("Virtual host for MQTT clients that do not specify one"),
    scalar("mqtt_exchange", "NAME").default("amq.topic").help("Topic exchange that MQTT clients publish to"),
    switch("mqtt_allow_anonymous", true)
        .help("Authenticate MQTT clients that send no user name as anonymous_login_user"),
    switch("mqtt_certificate_login", false)
        .help("Authenticate MQTT clients that send no user name by their TLS certificate"),
    scalar("mqtt_session_expiry_max_s", "SECONDS")
        .default("4294967295")
        .help("Maximum time for which an MQTT session outlasts its connection; 4294967295 means no maximum"),
    scalar("mqtt_prefetch", "N")
        .default("10")
        .help("Maximum number of unacknowledged messages per MQTT client"),
    scalar("mqtt_session_queues", "classic|quorum")
        .default("classic")
        .help("Queue type for persistent MQTT sessions; both types are replicated"),
    scalar("mqtt_packet_max_bytes_before_login", "BYTES")
        .default("65536")
        .help("Maximum size of an MQTT CONNECT packet"),
    scalar("mqtt_packet_max_bytes", "BYTES").default("16777216").help("Maximum size of an MQTT packet"),
    scalar("mqtt_topic_alias_max", "N")
        .default("16")
        .help("Maximum number of topic aliases per MQTT connection, in each direction"),
    switch("mqtt_disconnect_on_unauthorized", true)
        .help("Disconnect an MQTT client that attempts an unauthorized operation"),
    scalar("mqtt_login_timeout_ms", "MS")
        .default("10000")
        .help("Timeout for receiving an MQTT CONNECT packet"),
    switch("mqtt_sparkplug", false)
        .help("Keep the first level of Sparkplug topics, such as spBv1.0, as one word in routing keys"),
    scalar("mqtt_client_id_from", "none|distinguished_name|subject_alternative_name")
        .default("none")
        .help("Field of the client certificate that an MQTT client identifier must match"),
    scalar("mqtt_client_id_san_type", "dns|ip|email|uri|other_name")
        .default("dns")
        .help("Type of the subject alternative name that mqtt_client_id_from uses"),
    scalar("mqtt_client_id_san_index", "N")
        .default("0")
        .help("Zero-based index among the subject alternative names of type mqtt_client_id_san_type"),
    scalar("mqtt_subscriptions_max", "N")
        .default("100000")
        .help("Maximum number of subscriptions per MQTT session"),
    scalar("mqtt_retained_max", "N")
        .default("100000")
        .help("Maximum number of retained messages per virtual host; further topics are refused"),
    scalar("mqtt_retained_max_bytes", "BYTES").default("268435456").help(
        "Maximum total size of the retained messages of a virtual host. Every node keeps them in memory",
    ),
];

pub(super) const STOMP: &[Setting] = &[
    scalar("stomp_default_user", "NAME")
        .help("User for STOMP clients that send no login [default: anonymous_login_user]"),
    scalar("stomp_default_password", "PASSWORD").secret().help("Password of stomp_default_user"),
    scalar("stomp_default_vhost", "NAME")
        .default("/")
        .help("Virtual host for STOMP clients that send no host header"),
    scalar("stomp_topic_exchange", "NAME")
        .default("amq.topic")
        .help("Exchange for STOMP /topic/ destinations"),
    switch("stomp_nack_requeue", true).help("Requeue the message when a STOMP NACK has no requeue header"),
    switch("stomp_implicit_connect", false).help("Allow STOMP clients to omit the CONNECT frame"),
    switch("stomp_cert_login", false)
        .help("Authenticate STOMP clients that send no login by their TLS certificate"),
    switch("stomp_hide_server_info", false)
        .help("Omit the server name and version from the STOMP CONNECTED frame"),
    scalar("stomp_frame_max_bytes", "BYTES").default("4194304").help("Maximum size of a STOMP frame"),
    scalar("stomp_frame_max_before_login_bytes", "BYTES")
        .default("65536")
        .help("Maximum size of a STOMP frame before login"),
    scalar("stomp_login_timeout_ms", "MS").default("10000").help("Timeout for a STOMP login"),
];

pub(super) const STREAM: &[Setting] = &[
    scalar("stream_advertised_host", "HOST").help(
        "Host name at which stream clients reach this node [default: the address that the client \
         connected to]",
    ),
    scalar("stream_advertised_port", "PORT").default("0").help(
        "Port at which stream clients reach this node; 0 advertises the port that the client connected \
         to",
    ),
    scalar("stream_advertised_tls_host", "HOST")
        .help("Host name at which stream clients reach this node over TLS [default: stream_advertised_host]"),
    scalar("stream_advertised_tls_port", "PORT").default("0").help(
        "Port at which stream clients reach this node over TLS; 0 advertises the port that the client \
         connected to",
    ),
    scalar("stream_frame_max", "BYTES")
        .default("1048576")
        .help("Maximum frame size proposed to stream clients"),
    scalar("stream_initial_frame_max", "BYTES")
        .default("8192")
        .help("Maximum frame size during a stream client's handshake"),
    scalar("stream_heartbeat", "SECONDS")
        .default("60")
        .help("Heartbeat interval proposed to stream clients; 0 disables heartbeats"),
    scalar("stream_max_unconfirmed", "N")
        .default("50000")
        .help("Number of unconfirmed messages at which the node stops reading from a stream connection"),
    scalar("stream_max_super_stream_partitions", "N")
        .default("1000")
        .help("Maximum number of partitions of a super stream"),
    scalar("stream_max_batch_bytes", "BYTES")
        .default("67108864")
        .help("Maximum uncompressed size of a sub-entry batch"),
];

pub(super) const LINKS: &[Setting] = &[
    list("link_allowed_hosts", "HOST[:PORT]").default("*").help(
        "Hosts that shovels, federation and migration may connect to: names, *.domain, addresses or \
         CIDR ranges. '*' covers loopback and link-local addresses only for administrators. An empty list \
         allows none",
    ),
    list("link_allowed_files", "PATH").default("*").help(
        "Directories and files from which links may load certificates and keys. '*' applies only to \
         administrators. An empty list allows none",
    ),
];
