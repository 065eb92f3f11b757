//! Applies a changed `enabled_plugins` file to a running node, and verifies the result.

use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process};
use warren_api::{CurrentUser, Listener};

use super::clients::close_local_connections;
use crate::rabbit::error::CommandError;
use crate::rabbit::node::Target;

/// How long a node may take to open or close a listener.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The plugins that have listeners. Each entry holds the plugin's name, the protocol names of its listeners,
/// and the protocol prefix that identifies its connections.
const LISTENERS: &[(&str, [&str; 2], Option<&str>)] = &[
    ("rabbitmq_management", ["http", "https"], None),
    ("rabbitmq_prometheus", ["http/prometheus", "https/prometheus"], None),
    ("rabbitmq_mqtt", ["mqtt", "mqtt/ssl"], Some("MQTT")),
    ("rabbitmq_stomp", ["stomp", "stomp/ssl"], Some("STOMP")),
    ("rabbitmq_stream", ["stream", "stream/ssl"], Some("stream")),
    ("rabbitmq_web_mqtt", ["http/web-mqtt", "https/web-mqtt"], Some("Web MQTT")),
    ("rabbitmq_web_stomp", ["http/web-stomp", "https/web-stomp"], Some("Web STOMP")),
];

pub(crate) fn has_listeners(plugin: &str) -> bool {
    LISTENERS.iter().any(|(name, ..)| *name == plugin)
}

/// Whether one of the plugin's listeners was open when the command first contacted the node.
pub(crate) fn is_listening(node: &Target, plugin: &str) -> bool {
    has_plugin_listener(&node.listeners, plugin)
}

fn has_plugin_listener(listeners: &[Listener], plugin: &str) -> bool {
    let mut protocols =
        LISTENERS.iter().filter(|(name, ..)| *name == plugin).flat_map(|(_, protocols, _)| protocols);
    protocols.any(|protocol| listeners.iter().any(|listener| listener.protocol == *protocol))
}

/// Makes the node reload `enabled_plugins`, and waits until each plugin's listeners are open or closed as expected.
pub(crate) fn reload(node: &Target, expected: &[(&str, bool)]) -> Result<(), CommandError> {
    let mismatch = |listeners: &[Listener]| {
        expected.iter().copied().find(|(plugin, is_on)| has_plugin_listener(listeners, plugin) != *is_on)
    };
    if mismatch(&node.listeners).is_none() {
        return Ok(());
    }
    let restart = |problem: String| {
        CommandError::failed(format!(
            "enabled_plugins was updated, but {problem}. Restart {} to apply it.",
            node.name
        ))
    };
    let socket =
        node.api.socket().ok_or_else(|| restart("the node's admin socket is not available".to_owned()))?;
    socket
        .process()
        .and_then(|process| Ok(kill_process(process, Signal::HUP)?))
        .map_err(|error| restart(format!("the node could not be signalled ({error})")))?;
    let started = Instant::now();
    loop {
        let user: CurrentUser = node.api.get_as("/api/whoami")?;
        match mismatch(&user.listeners.unwrap_or_default()) {
            None => break,
            Some((plugin, is_on)) if started.elapsed() >= TIMEOUT => {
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
fn close_connections(node: &Target, plugin: &str) -> Result<(), CommandError> {
    match LISTENERS.iter().find(|(name, ..)| *name == plugin) {
        Some((.., Some(protocol))) => close_local_connections(node, protocol, "the plugin was disabled"),
        Some((.., None)) | None => Ok(()),
    }
}
