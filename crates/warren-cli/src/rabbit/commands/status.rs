//! Commands that report a node's status and configuration.

use std::path::Path;

use serde_json::{Value, json};
use warren_api::{Listener, Node, Overview};
use warren_config::{self as config, DEFAULT_FILE, Environment, Flags};

use super::cluster::nodes;
use super::lists::{self, QUEUE_COLUMNS};
use crate::operator::api::encode;
use crate::rabbit::command::{Action, CTL_AND_DIAGNOSTICS, Command, DIAGNOSTICS};
use crate::rabbit::command_line::{CommandLine, Kind, flag};
use crate::rabbit::error::{CommandError, EX_USAGE};
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("status", CTL_AND_DIAGNOSTICS)
        .about("Shows a node's process, memory, disk, alarms and listeners")
        .usage("[--unit <unit>] [--timeout <timeout>]")
        .flags(&[flag("unit", Kind::Text)])
        .banner("Status of node {node} ...")
        .action(Action::OnNode(status)),
    Command::new("memory_breakdown", DIAGNOSTICS)
        .about("Shows the node's total memory usage")
        .usage("[--unit <unit>]")
        .flags(&[flag("unit", Kind::Text)])
        .banner("Reporting memory breakdown on node {node}...")
        .action(Action::OnNode(|line, node| {
            let unit = Unit::of(line)?;
            let used = own(node, &nodes(node)?)?.mem_used;
            let json =
                json!({ "total": { "rss": used, "allocated": used, "erlang": used }, "strategy": "rss" });
            Ok(Output::Structured { text: format!("total: {} (100.0%)", unit.format(used)), json })
        })),
    Command::new("environment", CTL_AND_DIAGNOSTICS)
        .about("Shows the settings from this host's configuration files and environment")
        .action(Action::Local(environment)),
    Command::new("reset_node_auth_attempt_metrics", DIAGNOSTICS)
        .about("Resets the node's counters of login attempts")
        .banner("Reset failed authentication attempts on node {node} ...")
        .action(Action::OnNode(|_, node| {
            node.api.delete(&format!("/api/auth/attempts/{}", encode(&node.name)))?;
            Ok(Output::Done)
        })),
    Command::new("report", CTL_AND_DIAGNOSTICS)
        .about("Combines the status and list commands into one report")
        .banner("Reporting server status of node {node} ...")
        .action(Action::OnNode(report)),
];

/// A unit of memory.
#[derive(Clone, Copy)]
struct Unit {
    name: &'static str,
    bytes: f64,
}

const UNITS: &[Unit] = &[
    Unit { name: "bytes", bytes: 1.0 },
    Unit { name: "mb", bytes: 1e6 },
    Unit { name: "mib", bytes: 1_048_576.0 },
    Unit { name: "gb", bytes: 1e9 },
    Unit { name: "gib", bytes: 1_073_741_824.0 },
    Unit { name: "tb", bytes: 1e12 },
    Unit { name: "tib", bytes: 1_099_511_627_776.0 },
];

impl Unit {
    fn of(line: &CommandLine) -> Result<Self, CommandError> {
        let wanted = line.option("unit").unwrap_or("gb").to_lowercase();
        let invalid = || CommandError::Argument {
            code: EX_USAGE,
            text: format!(
                "unit '{wanted}' is not supported. Please use one of: bytes, mb, mib, gb, gib, tb, tib"
            ),
        };
        UNITS.iter().find(|unit| unit.name == wanted).copied().ok_or_else(invalid)
    }

    #[expect(clippy::cast_precision_loss, reason = "only four decimal places are shown")]
    fn format(self, bytes: u64) -> String {
        let text = format!("{:.4}", bytes as f64 / self.bytes);
        let text = text.trim_end_matches('0');
        let text = if text.ends_with('.') { format!("{text}0") } else { text.to_owned() };
        format!("{text} {}", self.name)
    }
}

/// Formats a heading with its lines.
pub(crate) fn section(title: &str, lines: &[String]) -> String {
    let text = if lines.is_empty() { "(none)".to_owned() } else { lines.join("\n") };
    format!("{title}\n\n{text}\n")
}

/// Returns the nodes' alarms as `(resource, node name)` pairs.
fn alarms(nodes: &[Node]) -> Vec<(&'static str, &str)> {
    let mut alarms = Vec::new();
    for node in nodes {
        alarms.extend(node.mem_alarm.then_some(("memory", node.name.as_str())));
        alarms.extend(node.disk_free_alarm.then_some(("disk", node.name.as_str())));
    }
    alarms
}

/// Formats the nodes' alarms, one per line.
pub(crate) fn alarm_lines(nodes: &[Node]) -> Vec<String> {
    let line = |(kind, node): (&str, &str)| match kind {
        "memory" => format!("Memory alarm on node {node}"),
        _ => format!("Free disk space alarm on node {node}"),
    };
    alarms(nodes).into_iter().map(line).collect()
}

/// Returns the nodes' alarms as JSON.
pub(crate) fn alarms_json(nodes: &[Node]) -> Value {
    let map =
        |(kind, node): (&str, &str)| json!({ "type": "resource_limit", "resource": kind, "node": node });
    alarms(nodes).into_iter().map(map).collect()
}

fn purpose(protocol: &str) -> &str {
    match protocol {
        "amqp" => "AMQP 0-9-1",
        "amqp/ssl" => "AMQP 0-9-1 over TLS",
        "mqtt" => "MQTT",
        "mqtt/ssl" => "MQTT over TLS",
        "stomp" => "STOMP",
        "stomp/ssl" => "STOMP over TLS",
        "stream/ssl" => "stream over TLS",
        "http/web-mqtt" => "MQTT over WebSockets",
        "http/web-stomp" => "STOMP over WebSockets",
        "http" => "HTTP API",
        "https" => "HTTP API over TLS (HTTPS)",
        "http/prometheus" => "Prometheus exporter API over HTTP",
        "clustering" => "inter-node communication",
        other => other,
    }
}

/// Formats the listener's IP address, with brackets for IPv6.
fn interface(Listener { ip_address, .. }: &Listener) -> String {
    if ip_address.contains(':') { format!("[{ip_address}]") } else { ip_address.clone() }
}

/// Returns the node's listeners as JSON.
pub(crate) fn listeners_json(node: &Target) -> Vec<Value> {
    let map = |listener: &Listener| {
        json!({
            "node": node.name,
            "port": listener.port,
            "protocol": listener.protocol,
            "interface": interface(listener),
            "purpose": purpose(&listener.protocol),
        })
    };
    node.listeners.iter().map(map).collect()
}

/// Formats the node's listeners, one per line. Each line starts with `label`.
pub(crate) fn listener_lines(node: &Target, label: &str) -> Vec<String> {
    let line = |listener @ Listener { port, protocol, .. }: &Listener| {
        format!(
            "{label}: {}, port: {port}, protocol: {protocol}, purpose: {}",
            interface(listener),
            purpose(protocol)
        )
    };
    node.listeners.iter().map(line).collect()
}

/// Finds the queried node among the cluster's members.
fn own<'a>(node: &Target, members: &'a [Node]) -> Result<&'a Node, CommandError> {
    // A replaced node that is down may have the same name.
    let own = members.iter().find(|member| member.running && member.name == node.name);
    own.ok_or_else(|| CommandError::failed(format!("node {} has not joined a cluster yet", node.name)))
}

fn status(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let unit = Unit::of(line)?;
    let overview: Overview = node.api.get_as("/api/overview")?;
    let vhosts = super::vhosts::names(node)?.len();
    let nodes = nodes(node)?;
    let own = own(node, &nodes)?;
    let (totals, is_drained, plugins) = (&overview.object_totals, own.being_drained, &own.enabled_plugins);
    let directory =
        node.api.socket().and_then(|socket| socket.path.parent()).map(|path| path.display().to_string());
    let directory = directory.unwrap_or_default();
    let (used, limit) = (own.mem_used, own.mem_limit);
    let (free, free_limit) = (own.disk_free, own.disk_free_limit);
    let (version, product) = (&overview.rabbitmq_version, &overview.product_version);
    let plugin_lines: Vec<String> = plugins.iter().map(|plugin| format!(" * {plugin}")).collect();
    let text = [
        section(
            "Runtime",
            &[
                format!("OS PID: {}", own.os_pid),
                "OS: Linux".to_owned(),
                format!("Uptime (seconds): {}", own.uptime / 1000),
                format!("Is under maintenance?: {is_drained}"),
                "Product name: Warren".to_owned(),
                format!("Product version: {product}"),
                format!("RabbitMQ version: {version}"),
                format!("Node name: {}", node.name),
            ],
        ),
        section("Plugins", &plugin_lines),
        section("Data directory", &[format!("Node data directory: {directory}")]),
        section("Log file(s)", &[" * <stdout>".to_owned()]),
        section("Alarms", &alarm_lines(&nodes)),
        section(
            "Memory",
            &[
                format!("Total memory used: {}", unit.format(used)),
                "Calculation strategy: rss".to_owned(),
                format!("Memory high watermark: {}", unit.format(limit)),
            ],
        ),
        section(
            "Free Disk Space",
            &[
                format!("Low free disk space watermark: {}", unit.format(free_limit)),
                format!("Free disk space: {}", unit.format(free)),
            ],
        ),
        section(
            "Totals",
            &[
                format!(
                    "Connection count: {}",
                    totals.connections.map_or_else(|| "unknown".to_owned(), |count| count.to_string())
                ),
                format!("Queue count: {}", totals.queues),
                format!("Virtual host count: {vhosts}"),
            ],
        ),
        section("Listeners", &listener_lines(node, "Interface")),
    ]
    .join("\n");
    let json = json!({
        "os": "Linux",
        "pid": own.os_pid.parse::<u64>().unwrap_or_default(),
        "product_name": "Warren",
        "product_version": product,
        "rabbitmq_version": version,
        "erlang_version": own.erlang_version,
        "uptime": own.uptime / 1000,
        "is_under_maintenance": is_drained,
        "processes": { "used": 0, "limit": own.proc_total },
        "run_queue": 0,
        "net_ticktime": 0,
        "vm_memory_calculation_strategy": "rss",
        "vm_memory_high_watermark_setting": { "absolute": limit },
        "vm_memory_high_watermark_limit": limit,
        "memory": { "total": { "rss": used, "allocated": used, "erlang": used }, "strategy": "rss" },
        "disk_free": free,
        "disk_free_limit": free_limit,
        "alarms": alarms_json(&nodes),
        "tags": [],
        "listeners": listeners_json(node),
        "data_directory": directory,
        "raft_data_directory": directory,
        "config_files": [],
        "log_files": ["<stdout>"],
        "active_plugins": plugins,
        "enabled_plugin_file": "",
        "totals": {
            "connection_count": totals.connections,
            "queue_count": totals.queues,
            "virtual_host_count": vhosts,
        },
    });
    Ok(Output::Structured { text, json })
}

/// Shows the settings that a node would use if started here without flags, with their sources. Secrets are hidden.
fn environment(_line: &CommandLine) -> Result<Output, CommandError> {
    let variables = config::variables();
    let environment = Environment { variables: &variables, default_file: Path::new(DEFAULT_FILE) };
    let loaded = config::load(None, &Flags::new(), &environment, &config::host_name());
    Ok(Output::Text(loaded.printed))
}

fn report(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let all = [lists::COMMANDS, COMMANDS, super::cluster::COMMANDS, super::policies::COMMANDS];
    let mut page = String::new();
    let mut add = |name: &str, arguments: &[&str]| -> Result<(), CommandError> {
        let given: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        let found = all.iter().copied().flatten().find(|command| command.name == name);
        if let Some(Command { action: Action::OnNode(handler), flags, .. }) = found {
            let line = CommandLine::parse(&given, flags);
            let banner = found.map(|command| command.banner(&line, &node.name)).unwrap_or_default();
            page += &format!("\n{banner}\n{}", handler(&line, node)?.render(&line, &node.name));
        }
        Ok(())
    };
    for name in ["status", "cluster_status", "list_connections", "list_channels"] {
        add(name, &[])?;
    }
    for vhost in super::vhosts::names(node)? {
        let vhost_option = format!("--vhost={vhost}");
        add("list_queues", &[&[vhost_option.as_str()], QUEUE_COLUMNS].concat())?;
        for name in ["list_exchanges", "list_bindings", "list_consumers", "list_policies"] {
            add(name, &[&vhost_option])?;
        }
    }
    Ok(Output::Raw(page))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_shown_in_the_requested_unit() {
        let format = |unit: &str, bytes| {
            Unit::of(&CommandLine::parse(&[format!("--unit={unit}")], &[flag("unit", Kind::Text)]))
                .unwrap()
                .format(bytes)
        };
        assert_eq!(format("gb", 123_100_000), "0.1231 gb");
        assert_eq!(format("MB", 50_000_000), "50.0 mb");
        assert_eq!(format("bytes", 12), "12.0 bytes");
        assert_eq!(Unit::of(&CommandLine::default()).unwrap().name, "gb");
        let invalid = CommandLine::parse(&["--unit=stones".to_owned()], &[flag("unit", Kind::Text)]);
        assert_eq!(Unit::of(&invalid).err().unwrap().code(), 64);
    }

    #[test]
    fn alarms_name_their_node() {
        let nodes = [
            Node { name: "a".to_owned(), mem_alarm: true, disk_free_alarm: true, ..Node::default() },
            Node::default(),
        ];
        assert_eq!(alarm_lines(&nodes), ["Memory alarm on node a", "Free disk space alarm on node a"]);
    }
}
