//! Health checks. Each exits with 0 if it passes, and otherwise prints the problem.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use serde_json::{Value, json};
use warren_api::{DeprecatedFeature, Listener, Policy};

use super::cluster::nodes;
use super::status::{alarm_lines, alarms_json, listener_lines, listeners_json};
use crate::operator::api::encode;
use crate::operator::print_stdout;
use crate::rabbit::command::{Action, CTL_AND_DIAGNOSTICS, Command, DIAGNOSTICS, Tool};
use crate::rabbit::command_line::{CommandLine, Kind, flag, short};
use crate::rabbit::error::{CommandError, EX_USAGE};
use crate::rabbit::node::Target;
use crate::rabbit::output::{Output, Rows};

/// The total timeout of `check_port_connectivity`, in seconds.
const CONNECT_TIMEOUT_S: u64 = 30;

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("alarms", DIAGNOSTICS)
        .about("Lists the alarms of all nodes")
        .banner("Asking node {node} to report any known resource alarms ...")
        .action(Action::OnNode(|_, node| {
            let nodes = nodes(node)?;
            let lines = alarm_lines(&nodes);
            let none = format!("Node {} reported no alarms, local or clusterwide", node.name);
            let json = json!({ "result": "ok", "node": node.name, "alarms": alarms_json(&nodes) });
            Ok(Output::Structured { text: if lines.is_empty() { none } else { lines.join("\n") }, json })
        })),
    Command::new("check_alarms", DIAGNOSTICS)
        .about("Health check that fails if any node has an alarm")
        .banner("Asking node {node} to report any local resource alarms ...")
        .action(Action::OnNode(|line, node| alarms(line, node, "alarms", "no alarms, local or clusterwide"))),
    Command::new("check_local_alarms", DIAGNOSTICS)
        .about("Health check that fails if this node has an alarm")
        .banner("Asking node {node} to report any local resource alarms ...")
        .action(Action::OnNode(|line, node| alarms(line, node, "local-alarms", "no local alarms"))),
    Command::new("check_virtual_hosts", DIAGNOSTICS)
        .about("Health check that fails if a virtual host is not running")
        .banner("Checking if all vhosts are running on node {node} ...")
        .action(Action::OnNode(|line, node| {
            run_check(line, node, "virtual-hosts", "reported all vhosts as running")
        })),
    Command::new("check_port_connectivity", DIAGNOSTICS)
        .about("Health check that connects to each of the node's listeners")
        .usage("[--address <target address>]")
        .flags(&[short('a', "address", Kind::Text)])
        .banner("Testing TCP connections to all active listeners on node {node} ...")
        .action(Action::OnNode(connect)),
    Command::new("check_port_listener", DIAGNOSTICS)
        .about("Health check that fails unless the node listens on the given port")
        .usage("<port>")
        .arity(1, 1)
        .banner("Asking node {node} if there's an active listener on port {0} ...")
        .action(Action::OnNode(port)),
    Command::new("check_protocol_listener", DIAGNOSTICS)
        .about("Health check that fails unless the node has a listener for the given protocol")
        .usage("<protocol>")
        .arity(1, 1)
        .banner("Asking node {node} if there's an active listener for protocol {0} ...")
        .action(Action::OnNode(protocol)),
    Command::new("listeners", DIAGNOSTICS)
        .about("Lists the node's listeners")
        .banner("Asking node {node} to report its protocol listeners ...")
        .action(Action::OnNode(|_, node| {
            let json = json!({ "result": "ok", "node": node.name, "listeners": listeners_json(node) });
            Ok(Output::Structured { text: listener_lines(node, "Interface").join("\n"), json })
        })),
    Command::new("check_certificate_expiration", DIAGNOSTICS)
        .about("Health check that fails if a certificate expires within the given period")
        .usage("[--within <period>] [--unit <unit>]")
        .flags(&[flag("within", Kind::Integer), flag("unit", Kind::Text)])
        .banner("Checking certificate expiration for all certificates on node {node} ...")
        .action(Action::OnNode(check_certificates)),
    Command::new("check_for_quorum_queues_without_an_elected_leader", DIAGNOSTICS)
        .about("Health check that fails if any shard has no leader")
        .usage("[--vhost <vhost>] [--across-all-vhosts] <pattern>")
        .arity(1, 1)
        .flags(&[flag("across-all-vhosts", Kind::Switch)])
        .banner("Checking leader replicas of quorum queues ...")
        .action(Action::OnNode(|line, node| {
            let success = "reported all quorum queue as having responsive leader replicas";
            run_check(line, node, "quorum-queues-without-elected-leaders/all-vhosts", success)
        })),
    Command::new("check_if_metadata_store_is_initialized", DIAGNOSTICS)
        .about("Health check that fails until the node has loaded the cluster's metadata")
        .banner("Checking if metadata store on node {node} has finished initializing ...")
        .action(Action::OnNode(metadata)),
    Command::new("check_if_metadata_store_is_initialized_with_data", DIAGNOSTICS)
        .about("Same as check_if_metadata_store_is_initialized")
        .banner("Checking if metadata store on node {node} has finished initializing ...")
        .action(Action::OnNode(metadata)),
    Command::new("check_if_any_deprecated_features_are_used", CTL_AND_DIAGNOSTICS)
        .about("Health check that fails if a deprecated feature is in use")
        .banner("Checking if any deprecated features are used ...")
        .action(Action::OnNode(|_, node| {
            let used: Vec<DeprecatedFeature> = node.api.get_as("/api/deprecated-features/used")?;
            let names: Vec<String> = used.into_iter().map(|feature| feature.name).collect();
            match names.as_slice() {
                [] => Ok(Output::Text("Cluster reported no deprecated features in use".to_owned())),
                [_, ..] => Err(CommandError::plain(names.join("\n"))),
            }
        })),
    Command::new("check_if_cluster_has_classic_queue_mirroring_policy", &[Tool::Diagnostics, Tool::Queues])
        .about("Health check that fails if a policy enables classic queue mirroring")
        .banner("Checking if cluster has any classic queue mirroring policy ...")
        .action(Action::OnNode(|_, node| {
            let policies: Vec<Policy> = node.api.get_as("/api/policies")?;
            let found: Vec<String> = policies
                .iter()
                .filter(|policy| policy.definition.contains_key("ha-mode"))
                .map(|policy| format!("Policy {} enables classic queue mirroring", policy.name))
                .collect();
            match found.as_slice() {
                [] => Ok(Output::Text(
                    "Cluster reported no policies that enable classic queue mirroring".to_owned(),
                )),
                [_, ..] => Err(CommandError::plain(found.join("\n"))),
            }
        })),
    Command::new("list_node_auth_attempt_stats", CTL_AND_DIAGNOSTICS)
        .about("Lists the node's authentication attempts")
        .usage("[--by-source]")
        .flags(&[flag("by-source", Kind::Switch)])
        .banner("Listing authentication attempts for node \"{node}\" ...")
        .action(Action::OnNode(auth_attempts)),
    Command::new("server_version", DIAGNOSTICS)
        .about("Shows the RabbitMQ version that the node is compatible with")
        .banner("Asking node {node} for its RabbitMQ version...")
        .action(Action::OnNode(|_, node| {
            let text: String = node.api.get_as("/api/version")?;
            // Scripts for earlier releases of Warren read `message`.
            let json = serde_json::json!({ "result": "ok", "value": text, "message": text });
            Ok(Output::Structured { text, json })
        })),
];

/// Runs one of the node's health checks.
fn run_check(line: &CommandLine, node: &Target, check: &str, success: &str) -> Result<Output, CommandError> {
    let result = node.api.health(&format!("/api/health/checks/{check}"))?;
    if result.is_ok() {
        return Ok(success_output(line, format!("Node {} {success}", node.name)));
    }
    Err(CommandError::plain(result.reason.unwrap_or_default()))
}

/// Builds the output of a successful check. `--silent` suppresses it unless the format is JSON.
pub(crate) fn success_output(line: &CommandLine, text: String) -> Output {
    match line.is_set("silent") && !line.is_json() {
        true => Output::Done,
        false => Output::Structured { json: json!({ "result": "ok", "message": text }), text },
    }
}

fn alarms(line: &CommandLine, node: &Target, check: &str, none: &str) -> Result<Output, CommandError> {
    let result = node.api.health(&format!("/api/health/checks/{check}"))?;
    if result.is_ok() {
        return Ok(success_output(line, format!("Node {} reported {none}", node.name)));
    }
    let lines = result.alarms.iter().flatten().map(|alarm| {
        let resource = if alarm.resource == "memory" { "Memory" } else { "Free disk space" };
        format!("{resource} alarm on node {}", alarm.node)
    });
    Err(CommandError::plain(lines.collect::<Vec<_>>().join("\n")))
}

fn metadata(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    if !node.is_up {
        return Err(CommandError::failed(format!(
            "Metadata store on node {} reports to not yet have finished initialization",
            node.name
        )));
    }
    let success = format!("Metadata store on node {} has completed its initialization", node.name);
    run_check(line, node, "metadata-store/initialized", "").map(|_| success_output(line, success))
}

/// Returns the address at which this host can reach a listener.
fn address_of(listener: &Listener, given: Option<&str>) -> (String, u16) {
    let own = listener.ip_address.as_str();
    let host = match (given, own) {
        (Some(given), _) => given,
        (None, "0.0.0.0") => "127.0.0.1",
        (None, "::") => "localhost",
        (None, own) => own,
    };
    (host.to_owned(), listener.port)
}

fn can_connect(host: &str, port: u16, timeout: Duration) -> bool {
    let addresses: Vec<SocketAddr> = (host, port).to_socket_addrs().into_iter().flatten().collect();
    addresses.iter().any(|address| TcpStream::connect_timeout(address, timeout).is_ok())
}

fn connect(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    if !node.is_up {
        return Err(CommandError::failed(format!("node {} is starting", node.name)));
    }
    let all = u32::try_from(node.listeners.len()).unwrap_or(u32::MAX).saturating_add(1);
    let timeout = Duration::from_secs(line.timeout_s().unwrap_or(CONNECT_TIMEOUT_S).max(1)) / all;
    let given = line.option("address").or_else(|| node.api.host());
    let mut failed = Vec::new();
    line.print_banner();
    for (listener, description) in node.listeners.iter().zip(listener_lines(node, "Interface")) {
        let (host, port) = address_of(listener, given);
        if !line.is_machine_readable() {
            print_stdout(&format!("Will connect to {host}:{port}\n"));
        }
        if !can_connect(&host, port, timeout) {
            failed.push(description);
        }
    }
    if !failed.is_empty() {
        return Err(CommandError::failed(format!(
            "Connection to ports of the following listeners on node {} failed: \n{}",
            node.name,
            failed.join("\n")
        )));
    }
    let (ports, how) = (ports(node), given.unwrap_or("the listeners' own addresses"));
    let text = format!("Successfully connected to ports {ports} on node {} (using {how})", node.name);
    let json = json!({ "result": "ok", "node": node.name, "listeners": listeners_json(node) });
    Ok(Output::Structured { text, json })
}

fn ports(node: &Target) -> String {
    let mut ports: Vec<u16> = node.listeners.iter().map(|listener| listener.port).collect();
    ports.sort_unstable();
    ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ")
}

fn port(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let invalid = || CommandError::bad_argument("Argument must be a positive integer");
    let wanted: u16 = line.argument(0).parse().map_err(|_| invalid())?;
    if node.listeners.iter().any(|listener| listener.port == wanted) {
        let text = format!("A listener for port {wanted} is running on node {}.", node.name);
        return Ok(Output::Structured {
            text,
            json: json!({ "result": "ok", "node": node.name, "port": wanted }),
        });
    }
    Err(CommandError::plain(format!(
        "No listener for port {wanted} is active on node {}. Found listeners that use the following ports: {}",
        node.name,
        ports(node)
    )))
}

fn protocol(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let wanted = line.argument(0);
    let result = node.api.health(&format!("/api/health/checks/protocol-listener/{}", encode(wanted)))?;
    if result.is_ok() {
        let text = format!("A listener for protocol {wanted} is running on node {}.", node.name);
        return Ok(Output::Structured {
            text,
            json: json!({ "result": "ok", "node": node.name, "protocol": wanted }),
        });
    }
    let active = result.protocols.unwrap_or_default();
    Err(CommandError::failed(format!(
        "No listener for protocol {wanted} is active on node {}. Found listeners for the following protocols: {}",
        node.name,
        active.join(", ")
    )))
}

fn check_certificates(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let (within, unit) = (line.option("within").unwrap_or("4"), line.option("unit").unwrap_or("weeks"));
    if !matches!(unit, "days" | "weeks" | "months" | "years") {
        let text = format!("unit '{unit}' is not supported. Please use one of: days, weeks, months, years");
        return Err(CommandError::Argument { code: EX_USAGE, text });
    }
    let result =
        node.api.health(&format!("/api/health/checks/certificate-expiration/{}/{unit}", encode(within)))?;
    if result.is_ok() {
        return Ok(success_output(line, format!("No certificates are expiring within {within} {unit}.")));
    }
    let lines = result.expired.iter().flatten().map(|certificate| {
        format!(
            "{} on port {}: {} expires on {}",
            certificate.protocol,
            certificate.port,
            certificate.certfile,
            json!(certificate.certfile_expires_on)
        )
    });
    Err(CommandError::plain(lines.collect::<Vec<_>>().join("\n")))
}

fn auth_attempts(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let path = format!("/api/auth/attempts/{}", encode(&node.name));
    let by_source = line.is_set("by-source");
    let found: Vec<Value> = node.api.get_as(&if by_source { path + "/source" } else { path })?;
    let mut columns = vec!["protocol", "auth_attempts", "auth_attempts_failed", "auth_attempts_succeeded"];
    if by_source {
        columns.splice(0..0, ["remote_address", "username"]);
    }
    Ok(Output::Rows(Rows::select(&found, &columns)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_listener_is_reached_on_loopback() {
        for (own, given, host) in [
            ("0.0.0.0", None, "127.0.0.1"),
            ("::", None, "localhost"),
            ("10.0.0.5", None, "10.0.0.5"),
            ("0.0.0.0", Some("b.example"), "b.example"),
        ] {
            let listener = Listener { ip_address: own.to_owned(), port: 5672, ..Listener::default() };
            assert_eq!(address_of(&listener, given), (host.to_owned(), 5672));
        }
    }

    #[test]
    fn connecting_to_a_closed_port_fails() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(can_connect("127.0.0.1", port, Duration::from_secs(5)));
        drop(listener);
        assert!(!can_connect("127.0.0.1", port, Duration::from_secs(5)));
    }
}
