//! Restricts the hosts and files that shovels, federation and migration may use. Users with the `policymaker`
//! tag write link URIs, so without these limits they could make a node connect to any host and open any
//! certificate file that it can read.
//!
//! This module only does the matching. `warren-links` resolves host names and paths.

use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use ipnet::IpNet;

use crate::machine::{is_loopback_name, is_nearby};

/// The allow lists for hosts and files. An empty list allows nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkLimits {
    /// The setting `link_allowed_hosts`.
    pub hosts: Vec<HostRule>,
    /// The setting `link_allowed_files`.
    pub files: Vec<FileRule>,
}

impl Default for LinkLimits {
    fn default() -> Self {
        Self { hosts: vec![HostRule { hosts: Hosts::Any, port: None }], files: vec![FileRule::Any] }
    }
}

impl LinkLimits {
    /// Returns the limits for a user who is not an administrator. `*` then covers no file, and neither loopback nor
    /// link-local addresses, where a connection would have the rights of this machine. With `excludes_nearby`, it covers
    /// only public addresses.
    #[must_use]
    pub fn for_tenant(mut self, excludes_nearby: bool) -> Self {
        self.files.retain(|rule| *rule != FileRule::Any);
        for rule in self.hosts.iter_mut().filter(|rule| rule.hosts == Hosts::Any) {
            rule.hosts = Hosts::OtherMachines { excludes_nearby };
        }
        self
    }

    /// Whether any address of this host could be allowed. If not, the name need not be resolved.
    #[must_use]
    pub fn may_allow(&self, host: &str, port: u16) -> bool {
        if let Ok(address) = host.parse() {
            return self.allows(host, address, port);
        }
        self.rules_for(port).any(|hosts| matches!(hosts, Hosts::Network(_)) || hosts.matches_name(host))
    }

    /// Whether a link may connect to `address`, which `host` has resolved to.
    #[must_use]
    pub fn allows(&self, host: &str, address: IpAddr, port: u16) -> bool {
        let address = address.to_canonical();
        self.rules_for(port).any(|hosts| match hosts {
            Hosts::Any | Hosts::Name(_) => hosts.matches_name(host),
            // Exclude local addresses, since anyone who can add a name to the domain could point it at this
            // machine.
            Hosts::Domain(_) => hosts.matches_name(host) && !is_machine_local(address),
            Hosts::OtherMachines { excludes_nearby } => {
                !(is_machine_local(address) || *excludes_nearby && is_nearby(address))
            }
            Hosts::Network(network) => network.contains(&address),
        })
    }

    fn rules_for(&self, port: u16) -> impl Iterator<Item = &Hosts> {
        self.hosts
            .iter()
            .filter(move |rule| rule.port.is_none_or(|only| only == port))
            .map(|rule| &rule.hosts)
    }
}

/// One entry of `link_allowed_hosts`: `*`, a name, `*.domain`, an address or a CIDR range, each with an
/// optional `:port`. IPv6 needs brackets before a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostRule {
    hosts: Hosts,
    port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Hosts {
    Any,
    /// `*`, for a user who is not an administrator.
    OtherMachines {
        excludes_nearby: bool,
    },
    Name(String),
    /// All names with this suffix, which starts with a dot.
    Domain(String),
    Network(IpNet),
}

impl FromStr for HostRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (hosts, port) = match text.rsplit_once(':') {
            Some((hosts, port)) if hosts.ends_with(']') || !hosts.contains(':') => {
                let port = port.parse().ok().filter(|port| *port > 0);
                (hosts, Some(port.ok_or_else(|| format!("{text:?} does not end with a valid port"))?))
            }
            Some(_) | None => (text, None),
        };
        let hosts = hosts.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(hosts);
        let invalid = || format!("{text:?} is not a host name, *.domain, IP address or CIDR range");
        Ok(Self { hosts: Hosts::parse(hosts).ok_or_else(invalid)?, port })
    }
}

impl Hosts {
    fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::Any);
        }
        let (address, prefix) =
            text.split_once('/').map_or((text, None), |(left, right)| (left, Some(right)));
        if let Ok(address) = address.parse::<IpAddr>() {
            let address = address.to_canonical();
            return Some(Self::Network(match prefix {
                Some(prefix) => IpNet::new(address, prefix.parse().ok()?).ok()?,
                None => address.into(),
            }));
        }
        let name = normalized(text);
        match name.strip_prefix("*.") {
            Some(domain) => is_host_name(domain).then(|| Self::Domain(format!(".{domain}"))),
            None => is_host_name(&name).then_some(Self::Name(name)),
        }
    }

    fn matches_name(&self, host: &str) -> bool {
        match self {
            Self::Any => true,
            Self::OtherMachines { .. } => !is_loopback_name(host),
            Self::Name(name) => normalized(host) == *name,
            Self::Domain(suffix) => {
                let host = normalized(host);
                is_host_name(&host) && host.ends_with(suffix)
            }
            Self::Network(_) => false,
        }
    }
}

fn normalized(name: &str) -> String {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Returns whether `name` is a valid host name. A name whose last label is numeric is rejected, because it is
/// a mistyped address such as `10.0.0.256`.
fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_numeric = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    name.split('.').all(is_label) && !name.rsplit('.').next().is_some_and(is_numeric)
}

fn is_machine_local(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    is_link_local || address.is_loopback() || address.is_unspecified()
}

/// One entry of `link_allowed_files`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileRule {
    /// `*`: every file.
    Any,
    /// This file, or every file below this directory.
    Below(PathBuf),
}

impl FromStr for FileRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "*" => Ok(Self::Any),
            _ if text.starts_with('/') && !text.contains('*') => Ok(Self::Below(text.into())),
            _ => Err(format!("{text:?} is not an absolute path without wildcards")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(rules: &[&str]) -> LinkLimits {
        LinkLimits { hosts: rules.iter().map(|rule| rule.parse().unwrap()).collect(), files: Vec::new() }
    }

    #[test]
    fn a_connection_needs_a_rule_for_its_name_or_its_resolved_address() {
        for (rule, host, address, port, allowed) in [
            ("*", "a", "127.0.0.1", 1, true),
            ("*:5671", "a", "192.0.2.1", 5672, false),
            ("mq.example", "MQ.example.", "192.0.2.1", 1, true),
            ("mq.example", "xmq.example", "192.0.2.1", 1, false),
            ("localhost:5672", "localhost", "127.0.0.1", 5672, true),
            ("*.example", "a.b.example", "192.0.2.1", 1, true),
            ("*.example", "badexample", "192.0.2.1", 1, false),
            ("*.example", "a.example", "127.0.0.1", 1, false),
            ("*.example", "a.example", "::ffff:127.0.0.1", 1, false),
            ("*.example", "a.example", "0.0.0.0", 1, false),
            ("*.example", "a.example", "fe80::1", 1, false),
            ("192.0.2.0/25", "a", "192.0.2.127", 1, true),
            ("192.0.2.0/25", "a", "192.0.2.128", 1, false),
            ("192.0.2.0/25:5672", "a", "::ffff:192.0.2.1", 5672, true),
            ("::/0", "a", "::ffff:127.0.0.1", 1, false),
            ("2001:db8::/32", "a", "2001:db8::1", 1, true),
            ("[2001:db8::/32]:5671", "a", "2001:db8::1", 5672, false),
            ("::1", "::1", "::1", 1, true),
        ] {
            let found = limits(&[rule]).allows(host, address.parse().unwrap(), port);
            assert_eq!(found, allowed, "{rule}: {host} at {address}, port {port}");
        }
        assert!(!limits(&[]).may_allow("a", 1));
        assert!(!limits(&["b", "192.0.2.1"]).may_allow("192.0.2.2", 1));
        assert!(limits(&["192.0.2.1"]).may_allow("a", 1));
    }

    #[test]
    fn a_tenant_reaches_this_machine_only_if_it_is_listed() {
        for (rules, excludes_nearby, address, allowed) in [
            ("*", false, "10.0.0.1", true),
            ("*", true, "10.0.0.1", false),
            ("*", true, "203.0.113.9", true),
            ("*", false, "127.0.0.2", false),
            ("*", false, "::ffff:127.0.0.1", false),
            ("*", false, "0.0.0.0", false),
            ("*", false, "fe80::1", false),
            ("* 127.0.0.1", false, "127.0.0.1", true),
        ] {
            let found = limits(&Vec::from_iter(rules.split(' '))).for_tenant(excludes_nearby).allows(
                "a",
                address.parse().unwrap(),
                1,
            );
            assert_eq!(found, allowed, "{rules:?}: {address}");
        }
        let tenant = LinkLimits::default().for_tenant(false);
        assert!(!tenant.may_allow("localhost", 1) && tenant.files.is_empty());
    }

    #[test]
    fn a_mistyped_rule_is_an_error() {
        for rule in
            ["", "a:0", "a:x", "a b", "*a", "a.*", "10.0.0.256", "10.0.0.0/33", "a/8", "amqp://a", "[::1"]
        {
            assert!(rule.parse::<HostRule>().is_err(), "{rule}");
        }
        for rule in ["", "certs", "/certs/*.pem"] {
            assert!(rule.parse::<FileRule>().is_err(), "{rule}");
        }
    }
}
