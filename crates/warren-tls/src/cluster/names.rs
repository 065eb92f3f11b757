//! The host names that a node's certificate is valid for.

use std::net::IpAddr;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_parser::extensions::GeneralName;

/// A node's certificate from the cluster's CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCertificate(CertificateDer<'static>);

impl NodeCertificate {
    /// Wraps a certificate without verifying it. A malformed one is valid for no host.
    #[must_use]
    pub fn from_der(der: &[u8]) -> Self {
        Self(CertificateDer::from(der.to_vec()))
    }

    /// Returns the encoded certificate.
    #[must_use]
    pub fn der(&self) -> &[u8] {
        &self.0
    }

    /// Whether a subject alternative name matches the host name or IP address.
    #[must_use]
    pub fn is_valid_for(&self, host: &str) -> bool {
        match (ParsedCertificate::try_from(&self.0), ServerName::try_from(host)) {
            (Ok(certificate), Ok(name)) => verify_server_name(&certificate, &name).is_ok(),
            (Err(_), _) | (_, Err(_)) => false,
        }
    }

    /// Returns the well-formed subject alternative names, which are therefore safe in a log line or a command. Loopback
    /// names come last, because many unrelated certificates have them.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(&self.0) else { return Vec::new() };
        let extension = parsed.subject_alternative_name().ok().flatten();
        let all = extension.iter().flat_map(|extension| &extension.value.general_names);
        let mut names: Vec<String> = all.filter_map(host_name).collect();
        names.sort_by_key(|name| {
            name == "localhost" || name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        });
        names
    }

    /// Describes the names for an operator, as the end of a sentence about the certificate.
    #[must_use]
    pub fn describe(&self) -> String {
        match self.names().as_slice() {
            [] => "has no subject alternative name".to_owned(),
            names => format!("names only {}", names.join(", ")),
        }
    }

    /// Returns the step after which the cluster accepts this certificate as a node's.
    #[must_use]
    pub fn remedy(&self) -> String {
        let names = self.names();
        match names.iter().find(|name| !name.starts_with('*')) {
            Some(name) => format!("run `warren nodes admit {name}` on a member"),
            None if names.is_empty() => "reissue the certificate with the node's host name".to_owned(),
            None => "run `warren nodes admit HOST` on a member, with a host name that matches".to_owned(),
        }
    }
}

fn host_name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => match name.strip_prefix("*.") {
            Some(domain) => normalize_host(domain).map(|domain| format!("*.{domain}")),
            None => normalize_host(name),
        },
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
        }
        _ => None,
    }
}

/// Returns the one spelling of a host name or IP address, or `None` if no certificate can be valid for it.
#[must_use]
pub fn normalize_host(host: &str) -> Option<String> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    match bare.parse::<IpAddr>() {
        Ok(ip) => Some(ip.to_string()),
        Err(_) => ServerName::try_from(host).ok().map(|_| host.trim_end_matches('.').to_ascii_lowercase()),
    }
}

/// Like [`normalize_host`], for the host of `HOST:PORT`.
#[must_use]
pub fn host_of(address: &str) -> Option<String> {
    normalize_host(address.rsplit_once(':')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(names: &[&str]) -> NodeCertificate {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        NodeCertificate::from_der(rcgen::generate_simple_self_signed(names).unwrap().cert.der())
    }

    #[test]
    fn a_certificate_is_valid_for_its_names_wildcards_and_addresses() {
        let certificate = certificate(&["one.example", "*.nodes.example", "fd00::1"]);
        for (address, is_valid) in [
            ("One.Example.:1", true),
            ("a.nodes.example:1", true),
            ("[fd00:0::1]:1", true),
            ("two.example:1", false),
            ("a.b.nodes.example:1", false),
        ] {
            assert_eq!(certificate.is_valid_for(&host_of(address).unwrap()), is_valid, "{address}");
        }
        assert!(!NodeCertificate::from_der(b"nonsense").is_valid_for("one.example"));
    }

    #[test]
    fn the_remedy_has_only_a_specific_and_well_formed_name() {
        let names = ["localhost", "a;b", "--help", "*.nodes.example", "Four.example"];
        assert_eq!(certificate(&names).remedy(), "run `warren nodes admit four.example` on a member");
        assert_eq!(certificate(&names).describe(), "names only *.nodes.example, four.example, localhost");
        assert!(certificate(&["a b"]).remedy().starts_with("reissue"));
    }
}
