//! RabbitMQ's own configuration: `rabbitmq.conf`, the files in `conf.d`, and the variables of its image, as far
//! as people really set them. Each key that means something here becomes a setting; the others are named in one
//! warning.

use std::collections::BTreeMap;
use std::path::Path;

use super::settings::{Arity, SETTINGS};
use super::sources::Origin;

/// A key with its value, as the file has it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Line {
    key: String,
    value: String,
    number: usize,
}

/// A setting of Warren's that the file gives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Meant {
    pub(super) key: &'static str,
    pub(super) values: Vec<String>,
    pub(super) origin: Origin,
}

/// What a file says.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Translated {
    pub(super) meant: Vec<Meant>,
    /// Keys that are not read.
    pub(super) rest: Vec<String>,
    /// Lines that are no `key = value`, and values that cannot be read, with their places.
    pub(super) mistakes: Vec<(Origin, String)>,
}

/// How a key's value becomes that of a setting.
#[derive(Clone, Copy)]
enum Way {
    /// As it is.
    Same,
    /// A number, of which `infinity` is the largest of 32 bits.
    Count,
    /// A port, or an address with a port, where clients connect.
    Listener,
    /// One of several words, with what they mean here.
    Word(&'static [(&'static str, &'static str)]),
    /// The address of another node's cluster port, from its name.
    Node,
}

const TRUTH: &[(&str, &str)] = &[("true", "true"), ("false", "false"), ("on", "true"), ("off", "false")];
const VERIFY: &[(&str, &str)] = &[("verify_peer", "true"), ("verify_none", "false")];
const LEVEL: &[(&str, &str)] = &[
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
const FORMAT: &[(&str, &str)] = &[("json", "json"), ("plaintext", "text")];

/// RabbitMQ's keys and the settings that they mean. A `*` stands for one part of the key.
const KEYS: &[(&str, &str, Way)] = &[
    ("listeners.tcp.*", "amqp_listen", Way::Listener),
    ("listeners.ssl.*", "amqps_listen", Way::Listener),
    ("mqtt.listeners.tcp.*", "mqtt_listen", Way::Listener),
    ("mqtt.listeners.ssl.*", "mqtts_listen", Way::Listener),
    ("stomp.listeners.tcp.*", "stomp_listen", Way::Listener),
    ("stomp.listeners.ssl.*", "stomps_listen", Way::Listener),
    ("web_mqtt.tcp.port", "web_mqtt_listen", Way::Listener),
    ("web_stomp.tcp.port", "web_stomp_listen", Way::Listener),
    ("web_stomp.port", "web_stomp_listen", Way::Listener),
    ("web_stomp.tcp.listener", "web_stomp_listen", Way::Listener),
    ("web_mqtt.tcp.listener", "web_mqtt_listen", Way::Listener),
    ("web_stomp.allow_origins.*", "web_origins", Way::Same),
    ("web_mqtt.allow_origins.*", "web_origins", Way::Same),
    ("stomp.default_user", "stomp_default_user", Way::Same),
    ("stomp.default_pass", "stomp_default_password", Way::Same),
    ("stomp.default_vhost", "stomp_default_vhost", Way::Same),
    ("stomp.default_topic_exchange", "stomp_topic_exchange", Way::Same),
    ("stomp.default_nack_requeue", "stomp_nack_requeue", Way::Word(TRUTH)),
    ("stomp.implicit_connect", "stomp_implicit_connect", Way::Word(TRUTH)),
    ("stomp.ssl_cert_login", "stomp_cert_login", Way::Word(TRUTH)),
    ("stomp.hide_server_info", "stomp_hide_server_info", Way::Word(TRUTH)),
    ("stomp.max_frame_size", "stomp_frame_max_bytes", Way::Same),
    ("stomp.max_frame_size_unauthenticated", "stomp_frame_max_before_login_bytes", Way::Same),
    ("stomp.login_timeout", "stomp_login_timeout_ms", Way::Same),
    ("ssl_options.cacertfile", "tls_ca", Way::Same),
    ("ssl_options.certfile", "tls_cert", Way::Same),
    ("ssl_options.keyfile", "tls_key", Way::Same),
    ("ssl_options.verify", "tls_verify_peer", Way::Word(VERIFY)),
    ("ssl_options.fail_if_no_peer_cert", "tls_fail_if_no_peer_cert", Way::Word(TRUTH)),
    ("ssl_cert_login_from", "tls_login_from", Way::Same),
    ("ssl_handshake_timeout", "tls_handshake_timeout_ms", Way::Same),
    ("proxy_protocol", "proxy_protocol", Way::Word(TRUTH)),
    ("loopback_users.guest", "guest_loopback_only", Way::Word(TRUTH)),
    ("loopback_users", "guest_loopback_only", Way::Word(&[("none", "false"), ("guest", "true")])),
    ("default_user", "default_user", Way::Same),
    ("default_pass", "default_password", Way::Same),
    ("default_vhost", "default_vhost", Way::Same),
    ("anonymous_login_user", "anonymous_login_user", Way::Same),
    ("anonymous_login_pass", "anonymous_login_password", Way::Same),
    ("load_definitions", "definitions", Way::Same),
    ("management.load_definitions", "definitions", Way::Same),
    ("definitions.local.path", "definitions", Way::Same),
    ("vm_memory_high_watermark", "memory_high_watermark", Way::Same),
    ("vm_memory_high_watermark.relative", "memory_high_watermark", Way::Same),
    ("vm_memory_high_watermark.absolute", "memory_high_watermark", Way::Same),
    ("disk_free_limit.absolute", "disk_free_limit", Way::Same),
    ("heartbeat", "heartbeat_s", Way::Same),
    ("frame_max", "frame_max_bytes", Way::Same),
    ("channel_max", "channel_max", Way::Same),
    ("connection_max", "max_connections", Way::Same),
    ("max_message_size", "max_message_size_bytes", Way::Same),
    ("consumer_timeout", "consumer_timeout_ms", Way::Same),
    ("handshake_timeout", "handshake_timeout_ms", Way::Same),
    ("mqtt.vhost", "mqtt_vhost", Way::Same),
    ("mqtt.exchange", "mqtt_exchange", Way::Same),
    ("mqtt.allow_anonymous", "mqtt_allow_anonymous", Way::Word(TRUTH)),
    ("mqtt.ssl_cert_login", "mqtt_certificate_login", Way::Word(TRUTH)),
    ("mqtt.max_session_expiry_interval_seconds", "mqtt_session_expiry_max_s", Way::Count),
    ("mqtt.prefetch", "mqtt_prefetch", Way::Same),
    ("mqtt.durable_queue_type", "mqtt_session_queues", Way::Same),
    ("mqtt.max_packet_size_unauthenticated", "mqtt_packet_max_bytes_before_login", Way::Same),
    ("mqtt.max_packet_size_authenticated", "mqtt_packet_max_bytes", Way::Same),
    ("mqtt.topic_alias_maximum", "mqtt_topic_alias_max", Way::Same),
    ("mqtt.disconnect_on_unauthorized", "mqtt_disconnect_on_unauthorized", Way::Word(TRUTH)),
    ("mqtt.login_timeout", "mqtt_login_timeout_ms", Way::Same),
    ("mqtt.sparkplug", "mqtt_sparkplug", Way::Word(TRUTH)),
    ("management.tcp.port", "http_listen", Way::Listener),
    ("management.ssl.port", "https_listen", Way::Listener),
    ("prometheus.tcp.port", "metrics_listen", Way::Listener),
    ("cluster_formation.classic_config.nodes.*", "seeds", Way::Node),
    ("log.level", "log_level", Way::Word(LEVEL)),
    ("log.file.level", "log_level", Way::Word(LEVEL)),
    ("log.console.level", "log_level", Way::Word(LEVEL)),
    ("log.console.formatter", "log_format", Way::Word(FORMAT)),
];

/// Variables of RabbitMQ's image that have no setting with the same meaning, and what they become.
const VARIABLES: &[(&str, &str, Way)] =
    &[("RABBITMQ_NODENAME", "node_name", Way::Same), ("RABBITMQ_NODE_PORT", "amqp_listen", Way::Listener)];

/// The keys that give an address for one of the listeners, whose port another key gives.
const ADDRESSES: &[(&str, &str)] = &[
    ("management.tcp.ip", "http_listen"),
    ("management.ssl.ip", "https_listen"),
    ("prometheus.tcp.ip", "metrics_listen"),
];

/// Plugins that open ports, with the settings that do so here.
const PLUGINS: &[(&str, &str, &str)] = &[
    ("rabbitmq_mqtt", "mqtt_listen", "0.0.0.0:1883"),
    ("rabbitmq_stomp", "stomp_listen", "0.0.0.0:61613"),
    ("rabbitmq_web_mqtt", "web_mqtt_listen", "0.0.0.0:15675"),
    ("rabbitmq_web_stomp", "web_stomp_listen", "0.0.0.0:15674"),
];

/// Reads a list of enabled plugins, an Erlang term: `[rabbitmq_management,rabbitmq_mqtt].`
pub(super) fn enabled_plugins(text: &str, path: &Path) -> Vec<Meant> {
    let mut meant = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.split('%').next().unwrap_or_default();
        let names = line.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        for name in names {
            let opened = PLUGINS.iter().find(|(plugin, ..)| *plugin == name);
            meant.extend(opened.map(|(_, key, address)| Meant {
                key,
                values: vec![(*address).to_owned()],
                origin: Origin::File { path: path.to_path_buf(), line: index + 1 },
            }));
        }
    }
    meant
}

/// Reads a file. `variables` are those that its values may name, as `$(NAME)`.
pub(super) fn translate(text: &str, path: &Path, variables: &BTreeMap<String, String>) -> Translated {
    let mut all = Translated::default();
    let place = |line: usize| Origin::File { path: path.to_path_buf(), line };
    let mut lines: Vec<Line> = Vec::new();
    for (index, text) in text.lines().enumerate() {
        match parse(text, index + 1, variables) {
            Ok(Some(line)) => {
                // The last one counts.
                lines.retain(|earlier| earlier.key != line.key);
                lines.push(line);
            }
            Ok(None) => {}
            Err(reason) => all.mistakes.push((place(index + 1), reason)),
        }
    }
    for line in &lines {
        if line.value == "none" && line.key.split('.').any(|part| part == "listeners") {
            match KEYS.iter().find(|(key, ..)| key.strip_suffix(".*") == Some(&line.key)) {
                Some((_, setting, _)) => all.put(setting, None, place(line.number)),
                None => all.rest.push(line.key.clone()),
            }
            continue;
        }
        if ADDRESSES.iter().any(|(key, _)| *key == line.key) {
            continue;
        }
        let Some((_, setting, way)) = KEYS.iter().find(|(key, ..)| matches_key(key, &line.key)) else {
            all.rest.push(line.key.clone());
            continue;
        };
        match convert(*way, &line.value) {
            Ok(value) => all.put(setting, Some(value), place(line.number)),
            Err(reason) => all.mistakes.push((place(line.number), format!("{}: {reason}", line.key))),
        }
    }
    for (key, setting) in ADDRESSES {
        if let Some(line) = lines.iter().find(|line| line.key == *key) {
            all.listen_at(setting, &line.value, place(line.number));
        }
    }
    all
}

/// What RabbitMQ's variables say.
pub(super) fn from_variables(variables: &BTreeMap<String, String>) -> Vec<Meant> {
    let origin = |name: &str| Origin::Variable(name.to_owned());
    let plain = VARIABLES.iter().filter_map(|(name, key, way)| {
        let value = variables.get(*name).filter(|value| !value.is_empty())?;
        Some(Meant { key, values: vec![convert(*way, value).ok()?], origin: origin(name) })
    });
    // RabbitMQ takes a cookie of any length, and whoever has it is a node there as well.
    let cookie = variables.get("RABBITMQ_ERLANG_COOKIE").filter(|cookie| !cookie.is_empty()).map(|cookie| {
        let name = "RABBITMQ_ERLANG_COOKIE";
        Meant { key: "cluster_secret", values: vec![format!("{name}={cookie}")], origin: origin(name) }
    });
    plain.chain(cookie).collect()
}

impl Translated {
    /// Gives a setting a value, or one more where it takes several. Without a value: an empty list.
    fn put(&mut self, key: &'static str, value: Option<String>, origin: Origin) {
        let takes_many = SETTINGS.iter().any(|setting| setting.key == key && setting.arity == Arity::Many);
        match self.meant.iter_mut().find(|meant| meant.key == key) {
            Some(meant) if takes_many => meant.values.extend(value),
            Some(meant) => *meant = Meant { key, values: value.into_iter().collect(), origin },
            None => self.meant.push(Meant { key, values: value.into_iter().collect(), origin }),
        }
    }

    /// Replaces the address of a listener, and keeps the port.
    fn listen_at(&mut self, key: &'static str, address: &str, origin: Origin) {
        let port = match key {
            "http_listen" => "15672",
            "https_listen" => "15671",
            _ => "15692",
        };
        let given = self.meant.iter().find(|meant| meant.key == key).and_then(|meant| meant.values.first());
        let port = given.and_then(|given| given.rsplit_once(':')).map_or(port, |(_, port)| port).to_owned();
        self.put(key, Some(join(address, &port)), origin);
    }
}

/// One line: nothing for a blank one or a comment.
fn parse(text: &str, number: usize, variables: &BTreeMap<String, String>) -> Result<Option<Line>, String> {
    let text = text.trim();
    if text.is_empty() || text.starts_with('#') {
        return Ok(None);
    }
    let Some((key, value)) = text.split_once('=') else {
        return Err(format!("{text:?} is no key = value"));
    };
    let value = value.trim();
    let value = match value.strip_prefix('\'').and_then(|rest| rest.split_once('\'')) {
        Some((quoted, _)) => quoted,
        None => value.split('#').next().unwrap_or_default().trim_end(),
    };
    Ok(Some(Line { key: key.trim().to_owned(), value: with_variables(value, variables)?, number }))
}

/// Replaces `$(NAME)` by that variable's value.
fn with_variables(value: &str, variables: &BTreeMap<String, String>) -> Result<String, String> {
    let mut parts = value.split("$(");
    let mut all = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(')').ok_or_else(|| format!("{value:?} has no end of $("))?;
        let found = variables.get(name).ok_or_else(|| format!("the variable {name} is not set"))?;
        all.extend([found, rest]);
    }
    Ok(all)
}

fn matches_key(pattern: &str, key: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => key.strip_prefix(start).is_some_and(|rest| !rest.is_empty() && !rest.contains('.')),
        None => pattern == key,
    }
}

fn convert(way: Way, value: &str) -> Result<String, String> {
    match way {
        Way::Same => Ok(value.to_owned()),
        Way::Count if value == "infinity" => Ok(u32::MAX.to_string()),
        Way::Count => Ok(value.to_owned()),
        Way::Listener => Ok(match value.rsplit_once(':') {
            Some((address, port)) => join(address, port),
            None => join("0.0.0.0", value),
        }),
        Way::Word(words) => match words.iter().find(|(word, _)| *word == value) {
            Some((_, meaning)) => Ok((*meaning).to_owned()),
            None => {
                let known: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
                Err(format!("{value:?} is none of {}", known.join(", ")))
            }
        },
        Way::Node => match value.rsplit_once('@') {
            Some((_, host)) if !host.is_empty() => Ok(format!("{host}:25672")),
            Some(_) | None => Err(format!("{value:?} is no name of a node such as rabbit@host")),
        },
    }
}

/// An address and a port; IPv6 addresses may come with or without brackets.
fn join(address: &str, port: &str) -> String {
    let bare = address.trim_start_matches('[').trim_end_matches(']');
    if bare.contains(':') { format!("[{bare}]:{port}") } else { format!("{bare}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_enabled_plugin_opens_its_usual_port() {
        let text =
            "% plugins\n[rabbitmq_management,rabbitmq_mqtt, % rabbitmq_stomp\n 'rabbitmq_web_stomp'].\n";
        let meant = enabled_plugins(text, Path::new("enabled_plugins"));
        let shown: Vec<(&str, &str)> = meant.iter().map(|one| (one.key, one.values[0].as_str())).collect();
        assert_eq!(shown, [("mqtt_listen", "0.0.0.0:1883"), ("web_stomp_listen", "0.0.0.0:15674")]);
        assert_eq!(enabled_plugins("[].", Path::new("enabled_plugins")), []);
    }

    fn read(text: &str) -> Translated {
        let variables = BTreeMap::from([("PLACE".to_owned(), "here".to_owned())]);
        translate(text, Path::new("rabbitmq.conf"), &variables)
    }

    fn values(translated: &Translated, key: &str) -> Option<Vec<String>> {
        translated.meant.iter().find(|meant| meant.key == key).map(|meant| meant.values.clone())
    }

    #[test]
    fn what_people_set_has_its_meaning_here() {
        for (text, key, expected) in [
            ("listeners.tcp.default = 5673", "amqp_listen", "0.0.0.0:5673"),
            ("listeners.tcp.local = 127.0.0.1:5673", "amqp_listen", "127.0.0.1:5673"),
            ("listeners.tcp.1 = :::5672", "amqp_listen", "[::]:5672"),
            ("listeners.ssl.default = 5671", "amqps_listen", "0.0.0.0:5671"),
            ("  default_pass=a b  # not this", "default_password", "a b"),
            ("default_pass = 'p#4='", "default_password", "p#4="),
            ("loopback_users.guest = false", "guest_loopback_only", "false"),
            ("loopback_users = none", "guest_loopback_only", "false"),
            ("vm_memory_high_watermark.relative = 0.4", "memory_high_watermark", "0.4"),
            ("ssl_options.verify = verify_peer", "tls_verify_peer", "true"),
            ("load_definitions = /etc/$(PLACE).json", "definitions", "/etc/here.json"),
            ("management.tcp.port = 8080\nmanagement.tcp.ip = ::1", "http_listen", "[::1]:8080"),
            ("prometheus.tcp.ip = 127.0.0.1", "metrics_listen", "127.0.0.1:15692"),
            ("cluster_formation.classic_config.nodes.1 = rabbit@one", "seeds", "one:25672"),
            ("log.console.level = warning", "log_level", "warn"),
            ("stomp.listeners.tcp.1 = 61613", "stomp_listen", "0.0.0.0:61613"),
            ("stomp.default_nack_requeue = false", "stomp_nack_requeue", "false"),
            ("web_stomp.allow_origins.1 = https://a.example", "web_origins", "https://a.example"),
            ("heartbeat = 60\nheartbeat = 30", "heartbeat_s", "30"),
        ] {
            let translated = read(text);
            assert_eq!(values(&translated, key), Some(vec![expected.to_owned()]), "{text}");
            assert_eq!((translated.rest.len(), translated.mistakes.len()), (0, 0), "{text}");
        }
    }

    #[test]
    fn listeners_add_up_and_none_takes_them_away() {
        let both = read("listeners.tcp.1 = 5672\nlisteners.tcp.2 = 5673");
        assert_eq!(values(&both, "amqp_listen").map(|values| values.len()), Some(2));
        assert_eq!(values(&read("listeners.tcp = none"), "amqp_listen"), Some(Vec::new()));
    }

    #[test]
    fn what_is_not_read_is_named_and_what_is_wrong_has_its_line() {
        let translated = read("# all\nnet_ticktime = 60\nqueue_master_locator = min-masters\nnonsense\n");
        assert_eq!(translated.rest, ["net_ticktime", "queue_master_locator"]);
        let origin = Origin::File { path: "rabbitmq.conf".into(), line: 4 };
        assert_eq!(translated.mistakes, [(origin, "\"nonsense\" is no key = value".to_owned())]);
        for (text, part) in [
            ("default_user = $(NOBODY)", "the variable NOBODY is not set"),
            ("default_user = $(NOBODY", "has no end"),
            ("ssl_options.verify = maybe", "none of verify_peer, verify_none"),
            ("cluster_formation.classic_config.nodes.1 = one", "no name of a node"),
        ] {
            let translated = read(text);
            let mistake = translated.mistakes.first().map(|(_, text)| text.as_str()).unwrap_or_default();
            assert!(mistake.contains(part), "{text}: {mistake}");
        }
    }

    #[test]
    fn variables_of_its_image_count() {
        let variables = [
            ("RABBITMQ_NODENAME", "rabbit@one"),
            ("RABBITMQ_NODE_PORT", "5673"),
            ("RABBITMQ_ERLANG_COOKIE", "short"),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let meant = from_variables(&variables);
        let all: Vec<(&str, &str)> =
            meant.iter().map(|meant| (meant.key, meant.values[0].as_str())).collect();
        assert_eq!(
            all,
            [
                ("node_name", "rabbit@one"),
                ("amqp_listen", "0.0.0.0:5673"),
                ("cluster_secret", "RABBITMQ_ERLANG_COOKIE=short")
            ]
        );
    }
}
