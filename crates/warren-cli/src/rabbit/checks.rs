//! Health checks: each says yes with exit code 0, or names what is wrong with another.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use serde_json::{Value, json};

use super::answer::{Answer, Cell, Rows};
use super::cluster::{nodes, text};
use super::command::{Act, BOTH, Command, DIAGNOSTICS, Tool};
use super::line::{Kind, Line, flag, short};
use super::node::Node;
use super::status::{alarm_lines, alarm_maps, listener_lines, listener_maps};
use super::stop::{Stop, USAGE};
use crate::operator::api::encode;
use crate::operator::say;

/// How long all connections together may take, in seconds.
const CONNECT_S: u64 = 30;

pub(super) const COMMANDS: &[Command] = &[
    Command {
        name: "alarms",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Asking node {node} to report any known resource alarms ...",
        about: "Lists the alarms of all nodes",
        act: Act::Ask(|_, node| {
            let nodes = nodes(node)?;
            let lines = alarm_lines(&nodes);
            let none = format!("Node {} reported no alarms, local or clusterwide", node.name);
            let json = json!({ "result": "ok", "node": node.name, "alarms": alarm_maps(&nodes) });
            Ok(Answer::Both { text: if lines.is_empty() { none } else { lines.join("\n") }, json })
        }),
    },
    Command {
        name: "check_alarms",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Asking node {node} to report any local resource alarms ...",
        about: "Health check: has no node an alarm?",
        act: Act::Ask(|line, node| alarms(line, node, "alarms", "no alarms, local or clusterwide")),
    },
    Command {
        name: "check_local_alarms",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Asking node {node} to report any local resource alarms ...",
        about: "Health check: has this node no alarm?",
        act: Act::Ask(|line, node| alarms(line, node, "local-alarms", "no local alarms")),
    },
    Command {
        name: "check_virtual_hosts",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Checking if all vhosts are running on node {node} ...",
        about: "Health check: do all virtual hosts run?",
        act: Act::Ask(|line, node| ask(line, node, "virtual-hosts", "reported all vhosts as running")),
    },
    Command {
        name: "check_port_connectivity",
        tools: DIAGNOSTICS,
        usage: "[--address <target address>]",
        words: (0, 0),
        flags: &[short('a', "address", Kind::Text)],
        banner: "Testing TCP connections to all active listeners on node {node} ...",
        about: "Health check: can the node's ports be connected to?",
        act: Act::Ask(connect),
    },
    Command {
        name: "check_port_listener",
        tools: DIAGNOSTICS,
        usage: "<port>",
        words: (1, 1),
        flags: &[],
        banner: "Asking node {node} if there's an active listener on port {0} ...",
        about: "Health check: does the node listen on a port?",
        act: Act::Ask(port),
    },
    Command {
        name: "check_protocol_listener",
        tools: DIAGNOSTICS,
        usage: "<protocol>",
        words: (1, 1),
        flags: &[],
        banner: "Asking node {node} if there's an active listener for protocol {0} ...",
        about: "Health check: does the node speak a protocol?",
        act: Act::Ask(protocol),
    },
    Command {
        name: "listeners",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Asking node {node} to report its protocol listeners ...",
        about: "Lists what the node listens at",
        act: Act::Ask(|_, node| {
            let json = json!({ "result": "ok", "node": node.name, "listeners": listener_maps(node) });
            Ok(Answer::Both { text: listener_lines(node, "Interface").join("\n"), json })
        }),
    },
    Command {
        name: "check_certificate_expiration",
        tools: DIAGNOSTICS,
        usage: "[--within <period>] [--unit <unit>]",
        words: (0, 0),
        flags: &[flag("within", Kind::Whole), flag("unit", Kind::Text)],
        banner: "Checking certificate expiration for all certificates on node {node} ...",
        about: "Health check: are all certificates good for some time?",
        act: Act::Ask(certificates),
    },
    Command {
        name: "check_for_quorum_queues_without_an_elected_leader",
        tools: DIAGNOSTICS,
        usage: "[--vhost <vhost>] [--across-all-vhosts] <pattern>",
        words: (1, 1),
        flags: &[flag("across-all-vhosts", Kind::Truth)],
        banner: "Checking leader replicas of quorum queues ...",
        about: "Health check: has every group of queues a leader?",
        act: Act::Ask(|line, node| {
            let well = "reported all quorum queue as having responsive leader replicas";
            ask(line, node, "quorum-queues-without-elected-leaders/all-vhosts", well)
        }),
    },
    Command {
        name: "check_if_metadata_store_is_initialized",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Checking if metadata store on node {node} has finished initializing ...",
        about: "Health check: does the node know what is declared?",
        act: Act::Ask(metadata),
    },
    Command {
        name: "check_if_metadata_store_is_initialized_with_data",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Checking if metadata store on node {node} has finished initializing ...",
        about: "The same",
        act: Act::Ask(metadata),
    },
    Command {
        name: "check_if_any_deprecated_features_are_used",
        tools: BOTH,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Checking if any deprecated features are used ...",
        about: "Health check: is nothing used that RabbitMQ has deprecated?",
        act: Act::Ask(|_, node| {
            let used = node.api.get("/api/deprecated-features/used")?;
            let names: Vec<&str> =
                used.as_array().into_iter().flatten().map(|one| text(one, "name")).collect();
            match names.as_slice() {
                [] => Ok(Answer::Text("Cluster reported no deprecated features in use".to_owned())),
                [_, ..] => Err(Stop::no(names.join("\n"))),
            }
        }),
    },
    Command {
        name: "check_if_cluster_has_classic_queue_mirroring_policy",
        tools: &[Tool::Diagnostics, Tool::Queues],
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Checking if cluster has any classic queue mirroring policy ...",
        about: "Health check: does no policy ask for mirrored queues?",
        act: Act::Ask(|_, node| {
            let policies = node.api.get("/api/policies")?;
            let mirrors = |policy: &&Value| policy.pointer("/definition/ha-mode").is_some();
            let found: Vec<String> = policies
                .as_array()
                .into_iter()
                .flatten()
                .filter(mirrors)
                .map(|policy| format!("Policy {} enables classic queue mirroring", text(policy, "name")))
                .collect();
            match found.as_slice() {
                [] => Ok(Answer::Text(
                    "Cluster reported no policies that enable classic queue mirroring".to_owned(),
                )),
                [_, ..] => Err(Stop::no(found.join("\n"))),
            }
        }),
    },
    Command {
        name: "list_node_auth_attempt_stats",
        tools: BOTH,
        usage: "[--by-source]",
        words: (0, 0),
        flags: &[flag("by-source", Kind::Truth)],
        banner: "Listing authentication attempts for node \"{node}\" ...",
        about: "Counts logins at the node",
        act: Act::Ask(attempts),
    },
    Command {
        name: "server_version",
        tools: DIAGNOSTICS,
        usage: "",
        words: (0, 0),
        flags: &[],
        banner: "Asking node {node} for its RabbitMQ version...",
        about: "The RabbitMQ version whose behaviour the node has",
        act: Act::Ask(|_, node| {
            let version = node.api.get("/api/version")?;
            Ok(Answer::Text(version.as_str().unwrap_or_default().to_owned()))
        }),
    },
];

/// Asks one of the node's own health checks.
fn ask(line: &Line, node: &Node, check: &str, well: &str) -> Result<Answer, Stop> {
    let (is_well, said) = node.api.verdict(&format!("/api/health/checks/{check}"))?;
    if is_well {
        return Ok(passed(line, format!("Node {} {well}", node.name)));
    }
    Err(Stop::no(text(&said, "reason")))
}

/// A check that says yes; silently if that is wanted.
pub(super) fn passed(line: &Line, text: String) -> Answer {
    match line.is("silent") && !line.is_json() {
        true => Answer::Done,
        false => Answer::Both { json: json!({ "result": "ok", "message": text }), text },
    }
}

fn alarms(line: &Line, node: &Node, check: &str, none: &str) -> Result<Answer, Stop> {
    let (is_well, said) = node.api.verdict(&format!("/api/health/checks/{check}"))?;
    if is_well {
        return Ok(passed(line, format!("Node {} reported {none}", node.name)));
    }
    let told = said.get("alarms").and_then(Value::as_array).into_iter().flatten().map(|alarm| {
        let what = if text(alarm, "resource") == "memory" { "Memory" } else { "Free disk space" };
        format!("{what} alarm on node {}", text(alarm, "node"))
    });
    Err(Stop::no(told.collect::<Vec<_>>().join("\n")))
}

fn metadata(line: &Line, node: &Node) -> Result<Answer, Stop> {
    if !node.is_up {
        return Err(Stop::failed(format!(
            "Metadata store on node {} reports to not yet have finished initialization",
            node.name
        )));
    }
    let well = format!("Metadata store on node {} has completed its initialization", node.name);
    ask(line, node, "metadata-store/initialized", "").map(|_| passed(line, well))
}

fn port_of(listener: &Value) -> u16 {
    listener.get("port").and_then(Value::as_u64).and_then(|port| u16::try_from(port).ok()).unwrap_or_default()
}

/// Where a listener can be reached from here.
fn address_of(listener: &Value, given: Option<&str>) -> (String, u16) {
    let own = text(listener, "ip_address");
    let host = match (given, own) {
        (Some(given), _) => given,
        (None, "0.0.0.0") => "127.0.0.1",
        (None, "::") => "localhost",
        (None, own) => own,
    };
    (host.to_owned(), port_of(listener))
}

fn connects(host: &str, port: u16, patience: Duration) -> bool {
    let addresses: Vec<SocketAddr> = (host, port).to_socket_addrs().into_iter().flatten().collect();
    addresses.iter().any(|address| TcpStream::connect_timeout(address, patience).is_ok())
}

fn connect(line: &Line, node: &Node) -> Result<Answer, Stop> {
    if !node.is_up {
        return Err(Stop::failed(format!("node {} is starting", node.name)));
    }
    let all = u32::try_from(node.listeners.len()).unwrap_or(u32::MAX).saturating_add(1);
    let patience = Duration::from_secs(line.timeout_s().unwrap_or(CONNECT_S).max(1)) / all;
    let given = line.text("address").or_else(|| node.api.host());
    let mut failed = Vec::new();
    line.begin();
    for (listener, told) in node.listeners.iter().zip(listener_lines(node, "Interface")) {
        let (host, port) = address_of(listener, given);
        if !line.is_for_programs() {
            say(&format!("Will connect to {host}:{port}\n"));
        }
        if !connects(&host, port, patience) {
            failed.push(told);
        }
    }
    if !failed.is_empty() {
        return Err(Stop::failed(format!(
            "Connection to ports of the following listeners on node {} failed: \n{}",
            node.name,
            failed.join("\n")
        )));
    }
    let (ports, how) = (ports(node), given.unwrap_or("the addresses that it listens at"));
    let text = format!("Successfully connected to ports {ports} on node {} (using {how})", node.name);
    let json = json!({ "result": "ok", "node": node.name, "listeners": listener_maps(node) });
    Ok(Answer::Both { text, json })
}

fn ports(node: &Node) -> String {
    let mut ports: Vec<u16> = node.listeners.iter().map(port_of).collect();
    ports.sort_unstable();
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ")
}

fn port(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let bad = || Stop::bad_argument("Argument must be a positive integer");
    let wanted: u16 = line.word(0).parse().map_err(|_| bad())?;
    if node.listeners.iter().any(|listener| port_of(listener) == wanted) {
        let text = format!("A listener for port {wanted} is running on node {}.", node.name);
        return Ok(Answer::Both { text, json: json!({ "result": "ok", "node": node.name, "port": wanted }) });
    }
    Err(Stop::no(format!(
        "No listener for port {wanted} is active on node {}. Found listeners that use the following ports: {}",
        node.name,
        ports(node)
    )))
}

fn protocol(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let wanted = line.word(0);
    let (is_well, said) =
        node.api.verdict(&format!("/api/health/checks/protocol-listener/{}", encode(wanted)))?;
    if is_well {
        let text = format!("A listener for protocol {wanted} is running on node {}.", node.name);
        return Ok(Answer::Both {
            text,
            json: json!({ "result": "ok", "node": node.name, "protocol": wanted }),
        });
    }
    let active: Vec<&str> = said
        .get("protocols")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    Err(Stop::failed(format!(
        "No listener for protocol {wanted} is active on node {}. Found listeners for the following protocols: {}",
        node.name,
        active.join(", ")
    )))
}

fn certificates(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let (within, unit) = (line.text("within").unwrap_or("4"), line.text("unit").unwrap_or("weeks"));
    if !matches!(unit, "days" | "weeks" | "months" | "years") {
        let text = format!("unit '{unit}' is not supported. Please use one of: days, weeks, months, years");
        return Err(Stop::Argument { code: USAGE, text });
    }
    let (is_well, said) =
        node.api.verdict(&format!("/api/health/checks/certificate-expiration/{}/{unit}", encode(within)))?;
    if is_well {
        return Ok(passed(line, format!("No certificates are expiring within {within} {unit}.")));
    }
    let told = said.get("expired").and_then(Value::as_array).into_iter().flatten().map(|one| {
        format!(
            "{} on port {}: {} expires on {}",
            text(one, "protocol"),
            one.get("port").cloned().unwrap_or_default(),
            text(one, "certfile"),
            one.get("certfile_expires_on").cloned().unwrap_or_default()
        )
    });
    Err(Stop::no(told.collect::<Vec<_>>().join("\n")))
}

fn attempts(line: &Line, node: &Node) -> Result<Answer, Stop> {
    let path = format!("/api/auth/attempts/{}", encode(&node.name));
    let by_source = line.is("by-source");
    let found = node.api.get(&if by_source { path + "/source" } else { path })?;
    let mut columns = vec!["protocol", "auth_attempts", "auth_attempts_failed", "auth_attempts_succeeded"];
    if by_source {
        columns.splice(0..0, ["remote_address", "username"]);
    }
    let cell = |one: &Value, name: &str| Cell::Plain(one.get(name).cloned().unwrap_or_default());
    let row = |one: &Value| columns.iter().map(|name| cell(one, name)).collect();
    let rows = found.as_array().into_iter().flatten().map(row).collect();
    Ok(Answer::Rows(Rows { columns, rows, drawn: false }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_at_all_addresses_is_reached_on_this_machine() {
        for (own, given, host) in [
            ("0.0.0.0", None, "127.0.0.1"),
            ("::", None, "localhost"),
            ("10.0.0.5", None, "10.0.0.5"),
            ("0.0.0.0", Some("b.example"), "b.example"),
        ] {
            let listener = json!({ "ip_address": own, "port": 5672 });
            assert_eq!(address_of(&listener, given), (host.to_owned(), 5672));
        }
    }

    #[test]
    fn a_port_where_nobody_listens_does_not_connect() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(connects("127.0.0.1", port, Duration::from_secs(5)));
        drop(listener);
        assert!(!connects("127.0.0.1", port, Duration::from_secs(5)));
    }
}
