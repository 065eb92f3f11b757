//! Certificates and secrets. Decides how nodes authenticate each other on the cluster port, and on which
//! address the port is opened when they do not.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use warren_broker::security::{Credentials, Encryption, Secrets};

use super::reader::{HostPort, Reader};

/// The consequence of running without authentication.
const INSECURE: &str = "whoever reaches the cluster port can read and change everything";

const HOW: &str = "give all nodes the same secret in cluster_secret_file (`openssl rand -base64 32` makes \
     one), or certificates in cluster_tls_cert, cluster_tls_key and cluster_tls_ca; cluster_insecure = \
                   true does without and without this advice";

/// The cluster port as it will be opened.
pub(super) struct ClusterPort {
    pub(super) listen: SocketAddr,
    pub(super) advertise: String,
    pub(super) credentials: Credentials,
    pub(super) encryption: Encryption,
    /// The warning to log at the start.
    pub(super) warning: Option<String>,
}

/// Reads everything about the cluster port. Without authentication it is opened on loopback only, unless an
/// address or nodes on other machines were configured: then it is open to them, and a warning says what that
/// means.
pub(super) fn cluster_port(
    reader: &mut Reader<'_>,
    seeds: &[HostPort],
    host_name: &str,
    clients: Option<PathBuf>,
) -> ClusterPort {
    let credentials = credentials(reader, clients);
    let insecure = reader.truth("cluster_insecure", false);
    let encryption = match reader.truth("cluster_encrypt", true) {
        true => Encryption::Always,
        false => Encryption::ProofOnly,
    };
    let asked = reader.address("cluster_listen");
    let given = reader
        .is_given("cluster_advertise")
        .then(|| reader.advertised("cluster_advertise", asked, host_name));
    let unproved = credentials == Credentials::None;
    let mut listen = asked;
    let mut warning = None;
    if unproved && !asked.ip().is_loopback() {
        let local = seeds.iter().chain(&given).all(HostPort::is_loopback);
        if asked.ip().is_unspecified() && local && !insecure && !reader.is_given("cluster_listen") {
            // No address was configured, and no node from another machine is expected.
            let v4 = asked.is_ipv4() || seeds.iter().any(|seed| !seed.is_v6());
            let ip = if v4 { IpAddr::V4(Ipv4Addr::LOCALHOST) } else { IpAddr::V6(Ipv6Addr::LOCALHOST) };
            listen = SocketAddr::new(ip, asked.port());
            reader.reshow("cluster_listen", listen.to_string());
        } else if insecure {
            warning = Some(INSECURE.to_owned());
        } else {
            warning = Some(format!("{INSECURE}: {HOW}"));
        }
    }
    // A node without seeds keeps the name under which other nodes will know it once it gets a secret and
    // joins them.
    let known_as = if seeds.is_empty() { asked } else { listen };
    let advertise =
        given.unwrap_or_else(|| reader.advertised("cluster_advertise", known_as, host_name)).to_string();
    ClusterPort { listen, advertise, credentials, encryption, warning }
}

fn credentials(reader: &mut Reader<'_>, clients: Option<PathBuf>) -> Credentials {
    let secret = reader.optional_text("cluster_secret");
    let file = reader.optional_path("cluster_secret_file");
    let [certificate, key, authority] =
        ["cluster_tls_cert", "cluster_tls_key", "cluster_tls_ca"].map(|name| reader.optional_path(name));
    let names = reader.texts("cluster_tls_names");
    let certificates = match (certificate, key, authority) {
        (Some(certificate), Some(key), Some(authority)) => {
            Some(Credentials::Certificate { certificate, key, authority, clients, names })
        }
        (None, None, None) => None,
        (_, _, _) => {
            reader.refuse("cluster_tls_cert", "goes together with cluster_tls_key and cluster_tls_ca");
            None
        }
    };
    if [secret.is_some(), file.is_some(), certificates.is_some()].iter().filter(|given| **given).count() > 1 {
        reader.refuse_all(
            "only one of cluster_secret, cluster_secret_file and cluster_tls_cert can prove a node",
        );
    }
    if let Some(certificates) = certificates {
        return checked(reader, "cluster_tls_cert", certificates);
    }
    if let Some(file) = file {
        return checked(reader, "cluster_secret_file", Credentials::SecretFile(file));
    }
    match secret.map(|secret| Secrets::parse(secret.as_bytes())) {
        Some(Ok(secrets)) => Credentials::Secret(secrets),
        Some(Err(error)) => {
            reader.refuse("cluster_secret", &error.to_string());
            Credentials::None
        }
        None => Credentials::None,
    }
}

/// Refuses a CA of client certificates that also certifies nodes, unless `cluster_tls_names` tells them apart.
pub(super) fn refuse_shared_ca(reader: &mut Reader<'_>, credentials: &Credentials, ca: Option<&Path>) {
    let mut credentials = credentials.clone();
    if let (Credentials::Certificate { clients, .. }, Some(ca)) = (&mut credentials, ca) {
        *clients = Some(ca.to_owned());
        checked(reader, "cluster_tls_cert", credentials);
    }
}

fn checked(reader: &mut Reader<'_>, key: &str, credentials: Credentials) -> Credentials {
    if let Err(error) = credentials.check() {
        reader.refuse(key, &error.to_string());
    }
    credentials
}
