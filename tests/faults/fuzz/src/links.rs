//! Fuzzes the parsers of link URIs and of the rules that restrict their hosts.
#![allow(clippy::panic, reason = "a panic reports a failure")]

use std::net::IpAddr;

use warren_config::uri::{AmqpUri, without_credentials};
use warren_config::{HostRule, LinkLimits};

use crate::mutate::Rng;

/// Returns seed URIs that cover every part of the syntax.
#[must_use]
pub fn uri_seeds() -> Vec<Vec<u8>> {
    [
        "amqp://",
        "amqp://user:pass%40word@host:5672/v%2Fhost?heartbeat=5&channel_max=7&auth_mechanism=external",
        "amqps://[::1]:5671/v?cacertfile=/a&certfile=/b&keyfile=/c&verify=verify_none&password=secret",
    ]
    .map(|uri| uri.as_bytes().to_vec())
    .to_vec()
}

/// Checks that a valid URI names the same vhost after it is displayed and parsed again. The exception is a
/// URI with an `@` after the first slash. Everything before that `@` is hidden, because it may be a password
/// that contains a slash.
pub fn uri(bytes: &[u8], _: &mut Rng) {
    let text = String::from_utf8_lossy(bytes);
    let shown = without_credentials(&text);
    assert!(!shown.contains('@'), "{shown} contains credentials");
    let Ok(uri) = AmqpUri::parse(&text) else { return };
    if shown.ends_with("://") || uri.vhost.as_ref().is_some_and(|vhost| vhost.contains('@')) {
        return;
    }
    if let Ok(again) = AmqpUri::parse(&uri.to_string()) {
        assert_eq!(again.vhost, uri.vhost, "{uri}");
    }
}

/// Returns seed inputs that cover every form of a `link_allowed_hosts` entry.
#[must_use]
pub fn host_rule_seeds() -> Vec<Vec<u8>> {
    [
        "*",
        "*:5671",
        "Mq.Example.:5671",
        "*.mq.example",
        "10.20.0.0/16:5671",
        "[fd00::/8]:5671",
        "::ffff:10.0.0.1",
    ]
    .map(|rule| rule.as_bytes().to_vec())
    .to_vec()
}

/// Checks that the test before name resolution never refuses a host that the final test allows, and that only
/// a wildcard or network rule allows an unrelated host.
pub fn host_rule(bytes: &[u8], _: &mut Rng) {
    let text = String::from_utf8_lossy(bytes);
    let Ok(rule) = text.parse::<HostRule>() else { return };
    let limits = LinkLimits { hosts: vec![rule], files: Vec::new() };
    for host in ["mq.example", "a.mq.example", "unrelated.test"] {
        for address in [IpAddr::from([10, 20, 0, 1]), IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, 1])] {
            assert!(!limits.allows(host, address, 5671) || limits.may_allow(host, 5671), "{text}: {host}");
        }
    }
    let is_broad = text.contains(['*', '/']);
    assert!(is_broad || !limits.allows("unrelated.test", [203, 0, 113, 77].into(), 5671), "{text}");
}
