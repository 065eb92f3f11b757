//! Commands that inspect TLS and name resolution.

use std::collections::BTreeSet;
use std::net::ToSocketAddrs;

use serde_json::json;

use crate::rabbit::command::{Action, Command, DIAGNOSTICS};
use crate::rabbit::command_line::{CommandLine, Kind, flag, short};
use crate::rabbit::error::{CommandError, EX_DATAERR};
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("certificates", DIAGNOSTICS)
        .about("Shows the certificates of the node's TLS listeners")
        .banner("Certificates of node {node} ...")
        .action(Action::OnNode(certificates)),
    Command::new("tls_versions", DIAGNOSTICS)
        .about("Lists the supported TLS versions, which a listener may restrict")
        .banner("Listing all TLS versions supported by the runtime...")
        .action(Action::OnNode(|_, _| {
            let name =
                |version: rustls::ProtocolVersion| format!("{version:?}").to_lowercase().replace('_', ".");
            let versions: Vec<String> = rustls::ALL_VERSIONS.iter().map(|tls| name(tls.version)).collect();
            Ok(Output::Structured { text: versions.join("\n"), json: json!({ "versions": versions }) })
        })),
    Command::new("cipher_suites", DIAGNOSTICS)
        .about("Lists the supported cipher suites, which a listener may restrict")
        .usage("[--format openssl] [--all]")
        .flags(&[flag("format", Kind::Text), flag("all", Kind::Switch)])
        .banner("Listing available cipher suites in OpenSSL format")
        .action(Action::OnNode(cipher_suites)),
    Command::new("resolve_hostname", DIAGNOSTICS)
        .about("Resolves a host name on this host")
        .usage("<hostname> [--address-family <ipv4 | ipv6>]")
        .arity(1, 1)
        .flags(&[short('a', "address-family", Kind::Text), flag("offline", Kind::Switch)])
        .action(Action::Local(resolve)),
];

fn certificates(_line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    if node.api.socket().is_none() {
        return Err(CommandError::failed(
            "run this command on the node's host, because it reads the node's files",
        ));
    }
    // Every certificate expires within this period, so the check names the files of all listeners.
    let check = node.api.health("/api/health/checks/certificate-expiration/10000/years")?;
    let (mut text, mut listeners) = (String::new(), Vec::new());
    for listener in check.expired.unwrap_or_default() {
        let (certificate, ca) =
            (read_certificates(&listener.certfile)?, read_certificates(&listener.cacertfile)?);
        let (interface, port, protocol) = (listener.interface, listener.port, listener.protocol);
        text += &format!("Interface: {interface}, port: {port}, protocol: {protocol}\n");
        text += &format!("certfile:\n{certificate}cacertfile:\n{ca}");
        listeners.push(json!({
            "node": node.name, "interface": interface, "port": port, "protocol": protocol,
            "certfile": certificate, "cacertfile": ca,
        }));
    }
    Ok(Output::Structured { text, json: listeners.into() })
}

/// Returns only the certificates of a PEM file, because the file may also hold the private key.
fn read_certificates(path: &str) -> Result<String, CommandError> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    if path.is_empty() {
        return Ok(String::new());
    }
    let bytes = std::fs::read(path)
        .map_err(|error| CommandError::failed(format!("failed to read {path}: {error}")))?;
    let text = warren_types::text::decode(&bytes).unwrap_or_default();
    let bodies = text.split(BEGIN).skip(1).filter_map(|block| block.split_once("-----"));
    Ok(bodies.flat_map(|(body, _)| [BEGIN, body, END, "\n"]).collect())
}

fn cipher_suites(line: &CommandLine, _node: &Target) -> Result<Output, CommandError> {
    if line.option("format").is_some_and(|format| !format.eq_ignore_ascii_case("openssl")) {
        return Err(CommandError::bad_argument("the only supported format is openssl"));
    }
    let suites = rustls::crypto::ring::default_provider().cipher_suites;
    let names: Vec<String> =
        suites.iter().map(|suite| openssl_name(&format!("{:?}", suite.suite()))).collect();
    Ok(Output::Structured { text: names.join("\n"), json: json!(names) })
}

fn openssl_name(rustls_name: &str) -> String {
    match rustls_name.strip_prefix("TLS_") {
        Some(tls12) => {
            tls12.replace("WITH_", "").replace("AES_", "AES").replace("1305_SHA256", "1305").replace('_', "-")
        }
        None => rustls_name.replace("TLS13_", "TLS_"),
    }
}

fn resolve(line: &CommandLine) -> Result<Output, CommandError> {
    let (host, family) = (line.argument(0), line.option("address-family").unwrap_or("IPv4"));
    let is_ipv4 = match family.to_lowercase().as_str() {
        "ipv4" | "inet" => true,
        "ipv6" | "inet6" => false,
        _ => return Err(CommandError::bad_argument("the address family must be ipv4 or ipv6")),
    };
    let failed = |cause: String| CommandError::Failed {
        code: EX_DATAERR,
        text: format!("failed to resolve {host}: {cause}"),
    };
    let found = (host, 0).to_socket_addrs().map_err(|error| failed(error.to_string()))?;
    let addresses: BTreeSet<String> = found
        .filter(|address| address.is_ipv4() == is_ipv4)
        .map(|address| address.ip().to_string())
        .collect();
    if addresses.is_empty() {
        return Err(failed(format!("it has no {family} address")));
    }
    let json = json!({ "result": "ok", "hostname": host, "address_family": family, "addresses": addresses });
    Ok(Output::Structured { text: Vec::from_iter(addresses).join("\n"), json })
}
