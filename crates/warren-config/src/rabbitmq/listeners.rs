//! Decides which listeners RabbitMQ would open, and on which addresses.

use super::keys::Entry;
use super::translation::Translation;
use crate::origin::Origin;
use crate::plugins::DEFAULT_PLUGINS;

/// The addresses of one kind of listener, with the key that configures them.
type Addresses = Option<(Vec<String>, Origin)>;

/// Returns the origin of `RABBITMQ_ENABLED_PLUGINS_FILE` if the node also has its own AMQP port. Test fixtures start
/// several such nodes on a host, and rely on a missing file to enable no plugin, as it does in RabbitMQ.
pub(super) fn additional_node(translation: &Translation) -> Option<Origin> {
    let file = translation.variables.get("RABBITMQ_ENABLED_PLUGINS_FILE")?;
    (translation.variables.get("RABBITMQ_NODE_PORT")?.value != "5672").then(|| file.origin.clone())
}

/// Describes a plugin's plain and TLS listeners.
struct Plugin {
    name: &'static str,
    /// The prefix of the plugin's configuration keys.
    prefix: &'static str,
    settings: [&'static str; 2],
    ports: [u16; 2],
}

const fn plugin(
    name: &'static str,
    prefix: &'static str,
    settings: [&'static str; 2],
    ports: [u16; 2],
) -> Plugin {
    Plugin { name, prefix, settings, ports }
}

/// Plugins whose listeners are configured as lists, as in `mqtt.listeners.tcp.1`.
const SOCKET_PLUGINS: &[Plugin] = &[
    plugin("rabbitmq_mqtt", "mqtt", ["mqtt_listen", "mqtts_listen"], [1883, 8883]),
    plugin("rabbitmq_stomp", "stomp", ["stomp_listen", "stomps_listen"], [61613, 61614]),
    plugin("rabbitmq_stream", "stream", ["stream_listen", "stream_tls_listen"], [5552, 5551]),
];
/// Plugins with at most one plain and one TLS listener, configured as in `web_mqtt.tcp.port`.
const HTTP_PLUGINS: &[Plugin] = &[
    plugin("rabbitmq_web_mqtt", "web_mqtt", ["web_mqtt_listen", "web_mqtts_listen"], [15675, 15676]),
    plugin("rabbitmq_web_stomp", "web_stomp", ["web_stomp_listen", "web_stomps_listen"], [15674, 15673]),
    plugin("rabbitmq_prometheus", "prometheus", ["metrics_listen", "metrics_tls_listen"], [15692, 15691]),
];
const MANAGEMENT: Plugin =
    plugin("rabbitmq_management", "management", ["http_listen", "https_listen"], [15672, 15671]);

pub(super) fn translate(translation: &mut Translation) {
    amqp(translation);
    for plugin in SOCKET_PLUGINS {
        let addresses =
            ["tcp", "ssl"].map(|kind| list(translation, &format!("{}.listeners.{kind}", plugin.prefix)));
        open(translation, plugin, addresses);
    }
    if let Some(port) = translation.keys.take("web_stomp.port")
        && translation.keys.get("web_stomp.tcp.port").is_none()
    {
        translation.keys.set("web_stomp.tcp.port", port.value, port.origin);
    }
    for plugin in HTTP_PLUGINS {
        let addresses = http_pair(translation, plugin);
        open(translation, plugin, addresses);
    }
    management(translation);
    proxy_protocol(translation);
    web_origins(translation);
    http_websocket(translation);
}

fn amqp(translation: &mut Translation) {
    let [ip, port] =
        ["RABBITMQ_NODE_IP_ADDRESS", "RABBITMQ_NODE_PORT"].map(|name| translation.variables.get(name));
    let from_variables = ip.or(port).map(|entry| (vec![address(ip, port, 5672)], entry.origin.clone()));
    // As in RabbitMQ, the files win over the variables.
    let plain = list(translation, "listeners.tcp").or(from_variables);
    for (setting, addresses) in [("amqp_listen", plain), ("amqps_listen", list(translation, "listeners.ssl"))]
    {
        if let Some((addresses, origin)) = addresses {
            translation.set_list(setting, addresses, &origin);
        }
    }
}

fn management(translation: &mut Translation) {
    let [has_plain_address, has_tls_address, has_legacy_address] = ["tcp", "ssl", "listener"].map(|kind| {
        ["", ".listener", ".ip", ".port"]
            .iter()
            .any(|part| translation.keys.get(&format!("management.{kind}{part}")).is_some())
    });
    let [mut plain, mut secure] = http_pair(translation, &MANAGEMENT);
    // `management.listener` is the older notation for a listener of either kind.
    let is_tls = translation.keys.take("management.listener.ssl").is_some_and(|entry| entry.value != "false");
    let legacy = http(translation, "management.listener", 15672);
    let has_both_kinds = plain.is_some() && secure.is_some();
    let (slot, has_address) =
        if is_tls { (&mut secure, has_tls_address) } else { (&mut plain, has_plain_address) };
    let port = |addresses: &[String]| Some(addresses.first()?.rsplit_once(':')?.1.to_owned());
    match (&mut *slot, legacy) {
        // RabbitMQ opens up to two listeners, and kolla-ansible relies on this one.
        (Some((default, _)), Some((addresses, origin)))
            if has_legacy_address
                && !has_address
                && !has_both_kinds
                && port(&addresses).is_some_and(|own| Some(own) != port(&default[..])) =>
        {
            default.extend(addresses);
            translation.warnings.push(format!(
                "{origin}: the HTTP API listens on {}, because management.listener and a newer key each open a listener",
                default.join(" and ")
            ));
        }
        (Some(_), Some((_, origin))) => translation.warnings.push(format!(
            "{origin}: management.listener is ignored, because a newer key configures this listener"
        )),
        (None, legacy) => *slot = legacy,
        (Some(_), None) => {}
    }
    // Unlike the other plugins, the management plugin drops its default listener when only TLS is configured.
    if let (None, Some((_, origin))) = (&plain, &secure) {
        plain = Some((Vec::new(), origin.clone()));
    }
    open(translation, &MANAGEMENT, [plain, secure]);
}

/// Sets a plugin's listeners. If there is no list of enabled plugins, configuring a listener is enough to
/// open it.
fn open(translation: &mut Translation, plugin: &Plugin, [mut plain, mut secure]: [Addresses; 2]) {
    if let Some(list) = &translation.plugins {
        let default = |addresses| Some((addresses, list.origin.clone()));
        if list.contains(plugin.name) {
            plain = plain.or_else(|| default(vec![join("", &plugin.ports[0].to_string())]));
        } else {
            let configured = plain.iter().chain(&secure).find(|(addresses, _)| !addresses.is_empty());
            if let Some((_, origin)) = configured {
                let warning =
                    format!("{origin}: the listener stays closed, because {} is not enabled", plugin.name);
                translation.warnings.push(warning);
            }
            (plain, secure) = (default(Vec::new()), None);
        }
    } else if plain.is_none()
        && DEFAULT_PLUGINS.contains(&plugin.name)
        && let Some(origin) = additional_node(translation)
    {
        let warning =
            format!("{origin}: {} opens no default port, because the file does not exist", plugin.name);
        translation.warnings.push(warning);
        plain = Some((Vec::new(), origin));
    }
    for (setting, addresses) in plugin.settings.into_iter().zip([plain, secure]) {
        if let Some((addresses, origin)) = addresses {
            translation.set_list(setting, addresses, &origin);
        }
    }
}

fn list(translation: &mut Translation, key: &str) -> Addresses {
    let (entries, origin) = translation.keys.take_list(key)?;
    Some((entries.iter().map(|entry| listener(&entry.value)).collect(), origin))
}

fn http_pair(translation: &mut Translation, plugin: &Plugin) -> [Addresses; 2] {
    let [plain_port, tls_port] = plugin.ports;
    [("tcp", plain_port), ("ssl", tls_port)]
        .map(|(kind, port)| http(translation, &format!("{}.{kind}", plugin.prefix), port))
}

/// Reads the address of an HTTP listener. Any key below `prefix` enables the listener, even a tuning option.
fn http(translation: &mut Translation, prefix: &str, default_port: u16) -> Addresses {
    let any = translation.keys.descendants(prefix).next().map(|entry| entry.origin.clone());
    let [whole, ip, port] =
        ["listener", "ip", "port"].map(|part| translation.keys.take(&format!("{prefix}.{part}")));
    // `prefix` itself has a value if an Erlang term gives an empty list of options.
    let whole = whole.or(translation.keys.take(prefix));
    match (whole, ip.as_ref().or(port.as_ref())) {
        (Some(whole), _) if whole.value == "none" => Some((Vec::new(), whole.origin)),
        (Some(whole), _) => Some((vec![listener(&whole.value)], whole.origin)),
        (None, entry) => {
            let origin = entry.map(|entry| entry.origin.clone()).or(any)?;
            Some((vec![address(ip.as_ref(), port.as_ref(), default_port)], origin))
        }
    }
}

pub(super) fn address(ip: Option<&Entry>, port: Option<&Entry>, default_port: u16) -> String {
    let port = port.map_or(default_port.to_string(), |entry| entry.value.clone());
    join(ip.map_or("", |entry| &entry.value), &port)
}

/// Converts a listener given as `PORT` or `IP:PORT` to a socket address.
fn listener(value: &str) -> String {
    let (ip, port) = value.rsplit_once(':').unwrap_or(("", value));
    join(ip, port)
}

/// Joins an address and a port. RabbitMQ accepts an IPv6 address without brackets.
pub(super) fn join(ip: &str, port: &str) -> String {
    match ip.trim_start_matches('[').trim_end_matches(']') {
        "" | "auto" => format!("[::]:{port}"),
        ip if ip.contains(':') => format!("[{ip}]:{port}"),
        ip => format!("{ip}:{port}"),
    }
}

fn proxy_protocol(translation: &mut Translation) {
    let (mut protocols, mut origin) = (Vec::new(), None);
    for protocol in ["amqp", "mqtt", "stomp", "stream", "web_mqtt", "web_stomp"] {
        let key = format!("{protocol}.proxy_protocol");
        if let Some(entry) = translation.keys.take(key.trim_start_matches("amqp."))
            && translation.boolean(&entry) == Some(true)
        {
            protocols.push(protocol.to_owned());
            origin = Some(entry.origin);
        }
    }
    if let Some(origin) = origin {
        translation.set_list("proxy_protocol_for", protocols, &origin);
    }
}

fn web_origins(translation: &mut Translation) {
    let mut chosen: Option<Vec<String>> = None;
    for key in ["web_mqtt.allow_origins", "web_stomp.allow_origins"] {
        let Some((entries, origin)) = translation.keys.take_list(key) else { continue };
        let mut origins: Vec<String> = entries.iter().map(|entry| entry.value.clone()).collect();
        origins.sort();
        match (&chosen, entries.first()) {
            (Some(other), Some(entry)) if *other != origins => translation.reject(
                entry,
                "Warren has one list of origins for MQTT and STOMP; list the same origins for both",
            ),
            (None, Some(_)) => {
                translation.set_list("web_origins", origins.clone(), &origin);
                chosen = Some(origins);
            }
            (_, _) => {}
        }
    }
}

/// Restricts the messaging protocols that are served over WebSocket on the HTTP API's port.
///
/// RabbitMQ does not have this feature, so it must not bypass the restrictions in RabbitMQ's files. A list of
/// enabled plugins determines all open ports, so it disables the feature.
fn http_websocket(translation: &mut Translation) {
    let restriction = |setting: &str| {
        let given = translation.settings.get(setting)?;
        let is_everywhere =
            |address: &String| address.starts_with("[::]:") || address.starts_with("0.0.0.0:");
        (!given.values.iter().any(is_everywhere)).then(|| given.origin.clone())
    };
    // These restrictions disable all protocols.
    let mechanisms = translation.keys.descendants("auth_mechanisms").next().map(|entry| entry.origin.clone());
    let proxy = translation.settings.get("proxy_protocol_for").map(|given| given.origin.clone());
    let plugins = translation.plugins.as_ref().map(|plugins| plugins.origin.clone());
    let general = restriction("amqp_listen").or(mechanisms).or(proxy).or(plugins);
    let (mut allowed, mut origin) = (Vec::new(), None);
    for (protocol, settings) in [
        ("amqp", &[][..]),
        ("mqtt", &["mqtt_listen", "web_mqtt_listen"]),
        ("stomp", &["stomp_listen", "web_stomp_listen"]),
    ] {
        match general.clone().or_else(|| settings.iter().find_map(|setting| restriction(setting))) {
            Some(restricted) => origin = Some(restricted),
            None => allowed.push(protocol.to_owned()),
        }
    }
    if let Some(origin) = origin {
        translation.set_list("http_websocket_protocols", allowed, &origin);
    }
}
