//! Translates the Erlang cookie, the distribution port and the peer discovery keys.
//!
//! A node adopts these settings only if they were present at its first start, because a member that changed
//! its secret or address during a rolling upgrade would lose contact with the others. A file in the data
//! directory records which settings were adopted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::keys::Entry;
use super::listeners::join;
use super::translation::Translation;
use super::variables::SETCOOKIE;
use crate::origin::{ConfigError, Origin, RawValue};
use crate::text_file::read_text;

/// The file in the data directory that lists the adopted settings, one per line.
const ADOPTED_SETTINGS_FILE: &str = "adopted-rabbitmq-settings";
const COOKIE: &str = "cookie";
const ADDRESS: &str = "distribution-port";
const DISCOVERY: &str = "peer-discovery";
/// If this marker is recorded, RabbitMQ's keys expose the cluster port only when it has authentication.
const AUTHENTICATION: &str = "authentication";
const DEFAULT_PORT: &str = "25672";

/// The cluster settings that a new node takes from RabbitMQ's configuration.
#[derive(Debug, Default)]
pub struct AdoptedSettings(BTreeSet<&'static str>);

impl AdoptedSettings {
    /// Records the adopted settings in the data directory, so that later starts use them too. Must be called
    /// before the node starts. Does nothing for an existing member.
    ///
    /// # Errors
    /// Returns an error if the file cannot be written.
    pub fn record(&self, data_dir: &Path) -> std::io::Result<()> {
        if crate::data_files::has_identity(data_dir)
            || (self.0.is_empty() && !data_dir.join(ADOPTED_SETTINGS_FILE).exists())
        {
            return Ok(());
        }
        crate::data_files::write_data_file(
            data_dir,
            ADOPTED_SETTINGS_FILE,
            &Vec::from_iter(self.0.iter().copied()).join("\n"),
        )
    }
}

/// The cluster keys of RabbitMQ's configuration. They are applied last, once the data directory is known.
#[derive(Debug, Default)]
pub(crate) struct ClusterKeys {
    /// The number of members that the cluster is meant to have.
    pub(crate) target_size: Option<usize>,
    cookie: Option<Entry>,
    cookie_files: Vec<PathBuf>,
    interface: Option<Entry>,
    port: Option<Entry>,
    amqp_port: Option<Entry>,
    /// The hosts of `classic_config`.
    hosts: Vec<Entry>,
    /// The host part of this node's name.
    own_host: String,
    /// The key that selects a backend other than `classic_config`, and that backend's result.
    discovery: Option<(Entry, Result<Discovery, String>)>,
}

const CREDENTIALS: &[&str] = &["cluster_secret", "cluster_secret_file", "cluster_tls_cert"];

#[derive(Debug)]
enum Discovery {
    /// The first pod forms the cluster and the others join it, as in RabbitMQ 4.1.
    Kubernetes {
        seed: String,
        own: String,
    },
    Dns {
        name: String,
        expect: Option<String>,
    },
}

/// The collections that [`ClusterKeys::apply`] writes its results to.
pub(crate) struct Output<'a> {
    pub(crate) given: &'a mut BTreeMap<&'static str, RawValue>,
    pub(crate) replaced_defaults: &'a mut BTreeSet<&'static str>,
    pub(crate) errors: &'a mut Vec<ConfigError>,
    pub(crate) warnings: &'a mut Vec<String>,
}

impl ClusterKeys {
    pub(super) fn take(translation: &mut Translation, cookie_files: Vec<PathBuf>, host_name: &str) -> Self {
        let mut host = host_name.to_owned();
        if let Some(name) = translation.variables.take("RABBITMQ_NODENAME") {
            let (prefix, named_host) = name.value.split_once('@').unwrap_or((&name.value, host_name));
            translation.set("node_name", format!("{prefix}@{named_host}"), &name.origin);
            named_host.clone_into(&mut host);
        }
        // RabbitMQ accepts a cookie of any length; the prefix makes it long enough for a secret.
        if let Some(cookie) = translation.variables.take("RABBITMQ_ERLANG_COOKIE") {
            translation.set("cluster_secret", secret(&cookie.value), &cookie.origin);
        }
        let mut first_of = |keys: &[&str]| {
            keys.iter().filter_map(|key| translation.keys.take(key)).collect::<Vec<_>>().into_iter().next()
        };
        let interface = first_of(&["distribution.listener.interface", "erlang.distribution.interface"]);
        let port = first_of(&[
            "distribution.listener.port_range.min",
            "erlang.distribution.port_range.minimum",
            "distribution.listener.port_range.max",
            "erlang.distribution.port_range.maximum",
        ]);
        let mut hosts = Vec::new();
        let nodes = translation.keys.take_list("cluster_formation.classic_config.nodes");
        for node in nodes.into_iter().flat_map(|(nodes, _)| nodes) {
            match host_of(&node.value) {
                Some(host) => hosts.push(Entry { value: host.to_owned(), ..node }),
                None => translation
                    .invalid(&node, &format!("{:?} is not a node name such as rabbit@host", node.value)),
            }
        }
        let target_size = translation.keys.get("cluster_formation.target_cluster_size_hint");
        Self {
            target_size: target_size.and_then(|entry| entry.value.parse().ok()),
            cookie: translation.variables.take(SETCOOKIE),
            cookie_files,
            interface,
            port: port.or(translation.variables.take("RABBITMQ_DIST_PORT")),
            amqp_port: translation.variables.take("RABBITMQ_NODE_PORT"),
            hosts,
            discovery: discovery(translation, &host, host_name),
            own_host: host,
        }
    }

    /// Adds the settings that Warren's own sources do not set.
    pub(crate) fn apply(self, data_dir: &Path, output: Output<'_>) -> AdoptedSettings {
        let recorded = crate::data_files::has_identity(data_dir).then(|| {
            let path = data_dir.join(ADOPTED_SETTINGS_FILE);
            if !path.exists() {
                return String::new();
            }
            read_text(&path).unwrap_or_else(|reason| {
                let text = format!("failed to read {}: {reason}", path.display());
                output.errors.push(ConfigError { origin: Origin::Default, text });
                String::new()
            })
        });
        let mut resolver = Resolver { output, recorded, adoption: AdoptedSettings::default() };
        resolver.cookie(&self);
        let port = resolver.address(&self);
        resolver.peers(self, &port);
        resolver.adoption
    }
}

struct Resolver<'a> {
    output: Output<'a>,
    /// The contents of the file of adopted settings, or `None` for a new node.
    recorded: Option<String>,
    adoption: AdoptedSettings,
}

impl Resolver<'_> {
    fn cookie(&mut self, keys: &ClusterKeys) {
        if self.has_access_policy() {
            return;
        }
        let (cookie, origin) = match (&keys.cookie, keys.cookie_files.iter().find(|path| path.exists())) {
            (Some(cookie), _) => (Ok(cookie.value.clone()), cookie.origin.clone()),
            (None, Some(path)) => (read_text(path), Origin::File { path: path.clone(), line: 1 }),
            (None, None) => return,
        };
        if !self.adopt(COOKIE, &origin, "set cluster_secret_file on all nodes and restart them together") {
            return;
        }
        match cookie.as_deref().map(str::trim) {
            Ok("") => self.error(origin, "the Erlang cookie is empty".to_owned()),
            Ok(cookie) => self.set("cluster_secret", secret(cookie), &origin),
            Err(reason) => {
                self.error(
                    origin,
                    format!("failed to read the Erlang cookie: {reason}; or set cluster_secret_file"),
                );
            }
        }
    }

    /// Sets `cluster_listen` from RabbitMQ's distribution keys. Returns the cluster port, which the other
    /// nodes are assumed to use as well.
    fn address(&mut self, keys: &ClusterKeys) -> String {
        // RabbitMQ's default is the AMQP port plus 20000. Peers could not know it, as Warren has no port mapper.
        let is_alone =
            keys.hosts.is_empty() && keys.discovery.is_none() && !self.has_any(&["seeds", "seeds_dns"]);
        let derived =
            keys.amqp_port.as_ref().filter(|_| is_alone && self.may_adopt(ADDRESS)).and_then(|amqp| {
                let port = amqp.value.parse::<u16>().ok()?.checked_add(20_000)?;
                Some(Entry { value: port.to_string(), ..amqp.clone() })
            });
        let port = keys.port.as_ref().or(derived.as_ref());
        let address = keys.interface.as_ref().or(port).filter(|_| !self.has_any(&["cluster_listen"]));
        let Some(entry) = address.filter(|entry| self.adopt(ADDRESS, &entry.origin, "set cluster_listen"))
        else {
            return DEFAULT_PORT.to_owned();
        };
        let port = port.map_or(DEFAULT_PORT, |port| &port.value);
        let interface = keys.interface.as_ref().filter(|ip| {
            ip.value.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
                || !is_alone
                || !self.must_stay_closed()
        });
        // Like the default, a port without authentication does not accept IPv6.
        let wildcard = if self.has_any(CREDENTIALS) { "::" } else { "0.0.0.0" };
        let ip = interface.map_or(wildcard, |ip| &ip.value);
        self.set("cluster_listen", join(ip, port), &entry.origin);
        // Setting a port must not open it to other hosts without a secret.
        self.output.replaced_defaults.insert("cluster_listen");
        port.to_owned()
    }

    fn peers(&mut self, keys: ClusterKeys, port: &str) {
        if self.has_any(&["seeds", "seeds_dns"]) {
            return;
        }
        let discovery = keys.discovery.filter(|(entry, _)| self.adopt(DISCOVERY, &entry.origin, "set seeds"));
        let is_remote = |host: &&Entry| {
            host.value != "localhost" && !host.value.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        };
        let remote: Vec<&Entry> = keys.hosts.iter().filter(is_remote).collect();
        // RabbitMQ names a node after the short form of the host name.
        let is_own = |host: &Entry| {
            host.value == keys.own_host || keys.own_host.split('.').next() == Some(host.value.as_str())
        };
        let usable = discovery.as_ref().filter(|(_, result)| result.is_ok()).map(|(entry, _)| entry);
        if (usable.is_some() || !remote.is_empty()) && self.must_stay_closed() {
            // A node that lists only itself needs no open port.
            let Some(peer) = usable.or_else(|| remote.iter().copied().find(|host| !is_own(host))) else {
                return;
            };
            let text = format!(
                "{}: the cluster has no secret, so its port would be open to any host; give all nodes the same \
                 Erlang cookie or cluster_secret_file, or set cluster_insecure = true",
                peer.key
            );
            return self.error(peer.origin.clone(), text);
        }
        let Some((Entry { key, origin, .. }, discovery)) = discovery else {
            // A node that lists only itself has no seed. It may advertise another spelling of its address, and
            // would then wait for itself. An old member without a secret needs the seed to keep its port open.
            let is_alone = matches!(keys.hosts.as_slice(), [only] if is_own(only))
                && (remote.is_empty() || self.has_access_policy());
            if let Some(first) = keys.hosts.first().filter(|_| !is_alone) {
                let values = keys.hosts.iter().map(|host| format!("{}:{port}", host.value)).collect();
                self.output.given.insert("seeds", RawValue { values, origin: first.origin.clone() });
            }
            return;
        };
        match discovery {
            Ok(Discovery::Kubernetes { seed, own }) => {
                self.set("seeds", format!("{seed}:{port}"), &origin);
                self.set("cluster_advertise", format!("{own}:{port}"), &origin);
            }
            Ok(Discovery::Dns { name, expect }) => {
                self.set("seeds_dns", format!("{name}:{port}"), &origin);
                if let Some(expect) = expect {
                    self.set("expect", expect, &origin);
                }
            }
            Err(reason) => self.error(origin, format!("{key}: {reason}")),
        }
    }

    /// Whether the cluster port has a secret or certificates, or the operator has chosen to do without them.
    fn has_access_policy(&self) -> bool {
        let insecure = self.output.given.get("cluster_insecure").and_then(|given| given.values.first());
        insecure.is_some_and(|value| value.eq_ignore_ascii_case("true")) || self.has_any(CREDENTIALS)
    }

    /// Whether RabbitMQ's keys must not open the cluster port, because it would have no authentication. RabbitMQ
    /// generates a cookie in that case. A member from an earlier release keeps its open port.
    fn must_stay_closed(&mut self) -> bool {
        let applies = self.may_adopt(AUTHENTICATION);
        if applies {
            self.adoption.0.insert(AUTHENTICATION);
        }
        applies && !self.has_access_policy()
    }

    fn may_adopt(&self, name: &str) -> bool {
        self.recorded.as_ref().is_none_or(|recorded| recorded.lines().any(|line| line == name))
    }

    fn adopt(&mut self, name: &'static str, origin: &Origin, remedy: &str) -> bool {
        let may_adopt = self.may_adopt(name);
        if may_adopt {
            self.adoption.0.insert(name);
        } else {
            self.output.warnings.push(format!(
                "{origin}: the {} setting is ignored, because this node was created without it and would lose \
                 contact with its cluster; to change that, {remedy}",
                name.replace('-', " ")
            ));
        }
        may_adopt
    }

    fn has_any(&self, settings: &[&str]) -> bool {
        let is_set = |given: &RawValue| given.values.iter().any(|value| !value.is_empty());
        settings.iter().any(|setting| self.output.given.get(setting).is_some_and(is_set))
    }

    fn set(&mut self, setting: &'static str, value: String, origin: &Origin) {
        if !self.has_any(&[setting]) {
            self.output.given.insert(setting, RawValue { values: vec![value], origin: origin.clone() });
        }
    }

    fn error(&mut self, origin: Origin, text: String) {
        self.output.errors.push(ConfigError { origin, text });
    }
}

/// Derives the cluster secret from an Erlang cookie. The result does not depend on where the cookie was
/// configured.
fn secret(cookie: &str) -> String {
    format!("RABBITMQ_ERLANG_COOKIE={cookie}")
}

fn host_of(node: &str) -> Option<&str> {
    node.rsplit_once('@').map(|(_, host)| host).filter(|host| !host.is_empty())
}

fn discovery(
    translation: &mut Translation,
    node_host: &str,
    host_name: &str,
) -> Option<(Entry, Result<Discovery, String>)> {
    let backend = translation.keys.take("cluster_formation.peer_discovery_backend");
    let [name, expect, seed, first, suffix, service] = [
        "dns.hostname",
        "target_cluster_size_hint",
        "k8s.seed_node",
        "k8s.ordinal_start",
        "k8s.hostname_suffix",
        "k8s.service_name",
    ]
    .map(|key| translation.keys.take(&format!("cluster_formation.{key}")).map(|entry| entry.value));
    let backend = backend?;
    let discovery = match backend.value.trim_start_matches("rabbit_peer_discovery_") {
        "classic_config" | "classic" | "config" => return None,
        "dns" => name
            .map(|name| Discovery::Dns { name, expect })
            .ok_or_else(|| "DNS discovery needs cluster_formation.dns.hostname".to_owned()),
        "k8s" | "kubernetes" => {
            // Older manifests name nodes after the pod's IP address, and give the domain in other keys.
            let host = if node_host.parse::<IpAddr>().is_ok() { host_name } else { node_host };
            let suffix = suffix.or_else(|| service.map(|service| format!(".{service}")));
            let own = if host.contains('.') {
                host.to_owned()
            } else {
                format!("{host}{}", suffix.unwrap_or_default())
            };
            let seed = seed.as_deref().and_then(host_of).map(str::to_owned);
            let seed = seed.or_else(|| sibling_pod(&own, first.as_deref().unwrap_or("0")));
            seed.map(|seed| Discovery::Kubernetes { seed, own: own.clone() }).ok_or_else(|| {
                format!(
                    "{own:?} is not the DNS name of a StatefulSet's pod; set RABBITMQ_NODENAME to \
                     rabbit@POD.HEADLESS_SERVICE, or set seeds"
                )
            })
        }
        other => {
            Err(format!("Warren does not support peer discovery through {other}; set seeds or seeds_dns"))
        }
    };
    Some((backend, discovery))
}

/// Returns the DNS name of the pod with the given ordinal in the same StatefulSet as `own`.
fn sibling_pod(own: &str, ordinal: &str) -> Option<String> {
    let (pod, domain) = own.split_once('.')?;
    let (statefulset, own_ordinal) = pod.rsplit_once('-')?;
    own_ordinal.parse::<u32>().ok().map(|_| format!("{statefulset}-{ordinal}.{domain}"))
}
