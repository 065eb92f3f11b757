//! Applies a changed `enabled_plugins` file to a running node, and verifies the result.

use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};
use serde_json::Value;

use super::cluster::text;
use super::node::Node;
use super::stop::Stop;
use crate::operator::api::{Failure, encode};

/// How long a node may take to open or close a listener.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Plugins with listeners: the protocols of these in listings, and how their connections' protocols begin.
const LISTENERS: &[(&str, [&str; 2], Option<&str>)] = &[
    ("rabbitmq_management", ["http", "https"], None),
    ("rabbitmq_prometheus", ["http/prometheus", "https/prometheus"], None),
    ("rabbitmq_mqtt", ["mqtt", "mqtt/ssl"], Some("MQTT")),
    ("rabbitmq_stomp", ["stomp", "stomp/ssl"], Some("STOMP")),
    ("rabbitmq_web_mqtt", ["http/web-mqtt", "https/web-mqtt"], Some("Web MQTT")),
    ("rabbitmq_web_stomp", ["http/web-stomp", "https/web-stomp"], Some("Web STOMP")),
];

pub(super) fn has_listeners(plugin: &str) -> bool {
    LISTENERS.iter().any(|(name, ..)| *name == plugin)
}

/// Whether the node had one of the plugin's listeners open when it was found.
pub(super) fn is_listening(node: &Node, plugin: &str) -> bool {
    is_among(&node.listeners, plugin)
}

fn is_among(listeners: &[Value], plugin: &str) -> bool {
    let mut protocols =
        LISTENERS.iter().filter(|(name, ..)| *name == plugin).flat_map(|(_, protocols, _)| protocols);
    protocols.any(|protocol| listeners.iter().any(|listener| text(listener, "protocol") == *protocol))
}

/// Has the node read `enabled_plugins` again, and waits until each plugin is listening or not, as `expected` says.
pub(super) fn reload(node: &Node, expected: &[(&str, bool)]) -> Result<(), Stop> {
    let mismatch = |listeners: &[Value]| {
        expected.iter().copied().find(|(plugin, is_on)| is_among(listeners, plugin) != *is_on)
    };
    if mismatch(&node.listeners).is_none() {
        return Ok(());
    }
    let restart = |problem: String| {
        Stop::failed(format!(
            "enabled_plugins was updated, but {problem}. Restart {} to apply it.",
            node.name
        ))
    };
    let socket =
        node.api.socket().ok_or_else(|| restart("the node was not reached on this machine".to_owned()))?;
    socket
        .process()
        .and_then(|process| Ok(kill_process(process, Signal::HUP)?))
        .map_err(|error| restart(format!("the node could not be signalled ({error})")))?;
    let began = Instant::now();
    loop {
        let whoami = node.api.get("/api/whoami")?;
        let listeners = whoami.get("listeners").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        match mismatch(listeners) {
            None => break,
            Some((plugin, is_on)) if began.elapsed() >= TIMEOUT => {
                return Err(restart(format!(
                    "the node did not {} the listener of {plugin}: see its log, and check that it reads this file \
                     and that no setting overrides it",
                    if is_on { "open" } else { "close" }
                )));
            }
            Some(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
    expected.iter().filter(|(_, is_on)| !is_on).try_for_each(|(plugin, _)| close_connections(node, plugin))
}

/// Disconnects the clients of a disabled plugin, as RabbitMQ does.
fn close_connections(node: &Node, plugin: &str) -> Result<(), Stop> {
    let Some((.., Some(protocol))) = LISTENERS.iter().find(|(name, ..)| *name == plugin) else {
        return Ok(());
    };
    let connections = node.api.get("/api/connections?columns=name,node,protocol")?;
    for connection in connections.as_array().into_iter().flatten() {
        if text(connection, "node") == node.name && text(connection, "protocol").starts_with(protocol) {
            let path = format!("/api/connections/{}", encode(text(connection, "name")));
            match node.api.close(&path, "the plugin was disabled") {
                Ok(()) | Err(Failure::NotFound { .. }) => {}
                Err(failure) => return Err(failure.into()),
            }
        }
    }
    Ok(())
}
