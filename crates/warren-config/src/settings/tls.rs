//! The TLS settings. The AMQP, MQTT, STOMP and stream listeners share one group; every HTTP listener has its own.

use super::{Setting, list, scalar, switch};

/// The names of the TLS settings for one group of listeners.
pub(crate) struct TlsKeys {
    pub(crate) cert: &'static str,
    pub(crate) key: &'static str,
    pub(crate) key_password: &'static str,
    pub(crate) ca: &'static str,
    pub(crate) verify_peer: &'static str,
    pub(crate) fail_if_no_peer_cert: &'static str,
    pub(crate) verify_depth: &'static str,
    pub(crate) versions: &'static str,
    pub(crate) ciphers: &'static str,
}

macro_rules! keys {
    ($prefix:literal) => {
        TlsKeys {
            cert: concat!($prefix, "tls_cert"),
            key: concat!($prefix, "tls_key"),
            key_password: concat!($prefix, "tls_key_password"),
            ca: concat!($prefix, "tls_ca"),
            verify_peer: concat!($prefix, "tls_verify_peer"),
            fail_if_no_peer_cert: concat!($prefix, "tls_fail_if_no_peer_cert"),
            verify_depth: concat!($prefix, "tls_verify_depth"),
            versions: concat!($prefix, "tls_versions"),
            ciphers: concat!($prefix, "tls_ciphers"),
        }
    };
}

pub(crate) const MESSAGING: TlsKeys = keys!("");
pub(crate) const HTTPS: TlsKeys = keys!("https_");
pub(crate) const METRICS: TlsKeys = keys!("metrics_");
pub(crate) const WEB_MQTT: TlsKeys = keys!("web_mqtt_");
pub(crate) const WEB_STOMP: TlsKeys = keys!("web_stomp_");

pub(super) const MESSAGING_SETTINGS: &[Setting] = &[
    scalar("tls_cert", "FILE").help(
        "Server certificate and its intermediate certificates (PEM). Reloaded every few seconds and on \
         SIGHUP",
    ),
    scalar("tls_key", "FILE").help("Private key of tls_cert (PEM)"),
    scalar(MESSAGING.key_password, "PASSWORD")
        .secret()
        .help("Password of tls_key, if it is an encrypted PKCS#8 key"),
    scalar("tls_ca", "FILE").help("CA certificates for verifying client certificates (PEM)"),
    switch("tls_verify_peer", false).help("Request a client certificate, and verify it against tls_ca"),
    switch("tls_fail_if_no_peer_cert", false)
        .help("Refuse clients that present no certificate. Requires tls_verify_peer"),
    scalar(MESSAGING.verify_depth, "N")
        .default("10")
        .help("Maximum number of intermediate certificates that a client may present"),
    list(MESSAGING.versions, "VERSION")
        .help("Allowed TLS versions: tlsv1.2, tlsv1.3. If empty, both are allowed"),
    list(MESSAGING.ciphers, "SUITE")
        .help("Allowed cipher suites, by IANA or OpenSSL name. If empty, all supported suites are allowed"),
    scalar("tls_login_from", "distinguished_name|common_name|subject_alternative_name")
        .default("distinguished_name")
        .help("Field of the client certificate that holds the user name for SASL EXTERNAL"),
    scalar("tls_login_san_type", "dns|ip|email|uri|other_name")
        .default("dns")
        .help("Type of the subject alternative name that tls_login_from uses"),
    scalar("tls_login_san_index", "N")
        .default("0")
        .help("Zero-based index among the subject alternative names of type tls_login_san_type"),
    scalar("tls_handshake_timeout_ms", "MS").default("5000").help("Timeout for a client's TLS handshake"),
];

macro_rules! group {
    ($keys:ident, $listener:literal) => {
        &[
            scalar($keys.cert, "FILE").help(concat!(
                "Certificate chain of ",
                $listener,
                " (PEM). If unset, tls_cert is used with its key, versions and cipher suites"
            )),
            scalar($keys.key, "FILE").help(concat!("Like tls_key, for ", $listener)),
            scalar($keys.key_password, "PASSWORD")
                .secret()
                .help(concat!("Like tls_key_password, for ", $listener)),
            scalar($keys.ca, "FILE").help(concat!("Like tls_ca, for ", $listener)),
            switch($keys.verify_peer, false).help(concat!("Like tls_verify_peer, for ", $listener)),
            switch($keys.fail_if_no_peer_cert, false)
                .help(concat!("Like tls_fail_if_no_peer_cert, for ", $listener)),
            scalar($keys.verify_depth, "N")
                .default("10")
                .help(concat!("Like tls_verify_depth, for ", $listener)),
            list($keys.versions, "VERSION").help(concat!("Like tls_versions, for ", $listener)),
            list($keys.ciphers, "SUITE").help(concat!("Like tls_ciphers, for ", $listener)),
        ]
    };
}

pub(super) const HTTPS_SETTINGS: &[Setting] = group!(HTTPS, "https_listen");
pub(super) const METRICS_SETTINGS: &[Setting] = group!(METRICS, "metrics_tls_listen");
pub(super) const WEB_MQTT_SETTINGS: &[Setting] = group!(WEB_MQTT, "web_mqtts_listen");
pub(super) const WEB_STOMP_SETTINGS: &[Setting] = group!(WEB_STOMP, "web_stomps_listen");
