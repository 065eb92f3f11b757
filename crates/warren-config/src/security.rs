//! Secures the cluster port. Decides how nodes authenticate each other, and which address the port is bound
//! to if there is no authentication.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use warren_tls::cluster::{Credentials, Encryption, Secrets};

use super::data_files::{CLOSED_PORT_MARKER, GENERATED_SECRET_FILE, has_run};
use super::reader::{HostPort, Reader};

/// The warning for a cluster port without authentication.
const INSECURE_WARNING: &str =
    "the cluster port is not authenticated, so any host that can reach it can read and change all data";

/// The steps that a new node's operator can take instead.
const CREDENTIAL_STEPS: &str = "Give it the cluster's secret:
  For a new cluster, create one and copy it to every node:   (umask 077; openssl rand -base64 32 > secret)
  If the cluster has generated its own, run on a member:     warren nodes secret > secret
  Then start the node with:                                  --cluster-secret-file secret
Or set cluster_tls_cert, cluster_tls_key and cluster_tls_ca. If a firewall admits only the nodes, you can set \
cluster_insecure = true instead. See docs/reference/upgrading.md, section 0.5.0";

/// The effective configuration of the cluster port.
pub(super) struct ClusterPort {
    pub(super) listen: SocketAddr,
    pub(super) advertise: String,
    pub(super) credentials: Credentials,
    pub(super) encryption: Encryption,
    /// Whether other hosts can connect without authentication, although `cluster_insecure` is not set.
    pub(super) is_exposed: bool,
    /// The warnings to log at startup.
    pub(super) warnings: Vec<String>,
}

/// Reads the settings of the cluster port. A new node does not open it beyond loopback without credentials or
/// `cluster_insecure`. A member whose port was already open does, because it needs its peers to agree on a generated
/// secret.
pub(super) fn cluster_port(
    reader: &mut Reader<'_>,
    seeds: &[HostPort],
    host_name: &str,
    clients: Option<PathBuf>,
    data_dir: &Path,
) -> ClusterPort {
    let credentials = credentials(reader, clients);
    let insecure = reader.boolean("cluster_insecure");
    let encryption = match reader.boolean("cluster_encrypt") {
        true => Encryption::Always,
        false => Encryption::AuthenticateOnly,
    };
    let configured = reader.address("cluster_listen");
    let given = reader
        .is_set("cluster_advertise")
        .then(|| reader.advertised_address("cluster_advertise", configured, host_name));
    let is_unauthenticated = credentials == Credentials::None;
    let addresses: Vec<&HostPort> = seeds.iter().chain(&given).collect();
    let listen = match is_unauthenticated {
        true => unauthenticated_address(reader, configured, &addresses, insecure),
        false => configured,
    };
    reader.set_effective("cluster_listen", [listen.to_string()]);
    let is_open = is_unauthenticated && !listen.ip().to_canonical().is_loopback();
    let mut warnings = Vec::new();
    // An invalid setting has its own error, and its default would cause a misleading one.
    let keys =
        ["cluster_secret", "cluster_tls_cert", "cluster_insecure", "cluster_listen", "cluster_advertise"];
    match (is_open && !keys.iter().any(|key| reader.has_error(key)), has_run(data_dir)) {
        (false, _) => {}
        (true, true) if data_dir.join(GENERATED_SECRET_FILE).exists() => {}
        (true, _) if insecure => warnings.push(INSECURE_WARNING.to_owned()),
        (true, true) if !data_dir.join(CLOSED_PORT_MARKER).exists() => warnings.push(format!(
            "{INSECURE_WARNING}; the cluster generates a secret once all nodes are upgraded and no upgrade hold is set"
        )),
        (true, _) => reader.reject_combination(&format!(
            "this node has no cluster secret, so any host that reaches its cluster port {listen} could read and \
             change all data. {CREDENTIAL_STEPS}"
        )),
    }
    if given.is_none()
        && listen.ip().is_unspecified()
        && let Some(seed) = seeds.iter().find(|seed| seed.is_qualified_form_of(host_name))
    {
        warnings.push(format!(
            "this node advertises its short host name {host_name}; if the other nodes cannot resolve that, set \
             cluster_advertise = \"{seed}\""
        ));
    }
    // A node without seeds advertises its host name even while it listens on loopback, so that its address stays
    // the same when it later gets a secret and peers.
    let public_address = if seeds.is_empty() { configured } else { listen };
    let advertise = given
        .unwrap_or_else(|| reader.advertised_address("cluster_advertise", public_address, host_name))
        .to_string();
    let is_exposed = is_open && !insecure;
    ClusterPort { listen, advertise, credentials, encryption, is_exposed, warnings }
}

/// Narrows the default address of a port without credentials. `addresses` are the seeds and the advertised address.
fn unauthenticated_address(
    reader: &Reader<'_>,
    configured: SocketAddr,
    addresses: &[&HostPort],
    insecure: bool,
) -> SocketAddr {
    let is_wildcard = configured.ip().is_unspecified() && !reader.is_set("cluster_listen");
    let is_local = is_wildcard && !insecure && addresses.iter().all(|address| address.is_loopback());
    let v6 = addresses.iter().filter(|address| address.is_v6()).count();
    let ip = match is_local {
        true if v6 > 0 && v6 == addresses.len() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        true => IpAddr::V4(Ipv4Addr::LOCALHOST),
        // The firewall that protects such a port may cover only IPv4.
        false if v6 == 0 && !reader.is_given("cluster_listen") => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        false => return configured,
    };
    SocketAddr::new(ip, configured.port())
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
            reader.reject("cluster_tls_cert", "must be set together with cluster_tls_key and cluster_tls_ca");
            None
        }
    };
    if [secret.is_some(), file.is_some(), certificates.is_some()].iter().filter(|given| **given).count() > 1 {
        reader.reject_combination(
            "only one of cluster_secret, cluster_secret_file and cluster_tls_cert may be set",
        );
    }
    if let Some(certificates) = certificates {
        return validate_credentials(reader, "cluster_tls_cert", certificates);
    }
    if let Some(file) = file {
        return validate_credentials(reader, "cluster_secret_file", Credentials::SecretFile(file));
    }
    match secret.map(|secret| Secrets::parse(secret.as_bytes())) {
        Some(Ok(secrets)) => Credentials::Secret(secrets),
        Some(Err(error)) => {
            reader.reject("cluster_secret", &error.to_string());
            Credentials::None
        }
        None => Credentials::None,
    }
}

/// Rejects a CA that issues both client and node certificates, unless `cluster_tls_names` distinguishes them.
pub(super) fn reject_shared_ca(reader: &mut Reader<'_>, credentials: &Credentials, ca: Option<&Path>) {
    let mut credentials = credentials.clone();
    if let (Credentials::Certificate { clients, .. }, Some(ca)) = (&mut credentials, ca) {
        *clients = Some(ca.to_owned());
        validate_credentials(reader, "cluster_tls_cert", credentials);
    }
}

fn validate_credentials(reader: &mut Reader<'_>, key: &str, credentials: Credentials) -> Credentials {
    if let Err(error) = credentials.check() {
        reader.reject(key, &error.to_string());
    }
    credentials
}
