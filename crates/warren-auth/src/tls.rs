//! Reads a backend's TLS options.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, version};
use warren_tls::{Options, ServerNameIndication, TlsError};

use crate::keys::Keys;

/// Options that only apply to servers, to Erlang's logging, or to renegotiation, which Warren always refuses.
const WITHOUT_EFFECT: &[&str] = &[
    "client_renegotiation",
    "dh",
    "dhfile",
    "fail_if_no_peer_cert",
    "honor_cipher_order",
    "honor_ecc_order",
    "log_alert",
    "log_level",
    "secure_renegotiate",
];

/// The TLS configuration for the connections to a backend's servers.
#[derive(Clone)]
pub(crate) struct ClientTls {
    config: Option<Arc<ClientConfig>>,
    /// The name to send and verify instead of the host's.
    pub(crate) server_name: Option<ServerName<'static>>,
}

impl ClientTls {
    /// Reads the options below `prefix`. By default the server's certificate is verified against the system's CAs.
    pub(crate) fn from_keys(keys: &mut Keys, prefix: &str) -> Self {
        let key = |name: &str| format!("{prefix}.{name}");
        // `ssl_options = none` selects the defaults.
        if keys.take(prefix).is_some_and(|value| value != "none") {
            keys.error(prefix, format!("expected none, or keys such as {prefix}.cacertfile"));
        }
        WITHOUT_EFFECT.iter().for_each(|name| drop(keys.take(&key(name))));
        if keys.take(&key("crl_check")).is_some_and(|check| check != "false") {
            keys.error(&key("crl_check"), "Warren does not check certificate revocation lists");
        }
        let [cacertfile, certfile, keyfile, password] =
            ["cacertfile", "certfile", "keyfile", "password"].map(|name| keys.take(&key(name)));
        if keyfile.is_some() && certfile.is_none() {
            keys.error(&key("keyfile"), "needs certfile");
        }
        let (indication, server_name) = server_name(keys, &key("sni"));
        let reuses_sessions = keys.boolean(&key("reuse_sessions")).unwrap_or(true);
        let options = Options {
            cacertfile: cacertfile.as_deref(),
            certfile: certfile.as_deref(),
            keyfile: keyfile.as_deref(),
            key_password: password.as_deref(),
            verify: is_enabled(keys, &key("verify"), ["verify_peer", "verify_none"]),
            accepts_wildcards: is_enabled(keys, &key("hostname_verification"), ["wildcard", "none"]),
            ciphers: &keys.take_list(&key("ciphers")),
            depth: keys.parse(&key("depth"), "a number"),
            server_name: &indication,
            versions: &versions(keys, &key("versions")),
        };
        // The backend may not use TLS at all, so a system without CAs is not an error yet.
        if options.verify && cacertfile.is_none() && certfile.is_none() && !warren_tls::has_system_cas() {
            return Self { config: None, server_name };
        }
        let config = warren_tls::client_config::<TlsError>(options, |file| Ok(PathBuf::from(file)));
        let mut config = config.map_err(|error| keys.error(prefix, error.0)).ok();
        if let Some(config) = config.as_mut().filter(|_| !reuses_sessions) {
            config.resumption = Resumption::disabled();
        }
        Self { config: config.map(Arc::new), server_name }
    }

    /// Returns the configuration. Without any CA, it trusts no server.
    pub(crate) fn config(&self) -> Arc<ClientConfig> {
        self.config.clone().unwrap_or_else(|| {
            let provider = Arc::new(rustls::crypto::ring::default_provider());
            #[expect(clippy::expect_used, reason = "ring supports the default versions")]
            let builder = ClientConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .expect("default versions");
            Arc::new(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
        })
    }
}

/// Reads an option with two values, of which `on` is the default.
fn is_enabled(keys: &mut Keys, key: &str, [on, off]: [&str; 2]) -> bool {
    let Some(value) = keys.take(key) else { return true };
    if value != on && value != off {
        keys.error(key, format!("expected {on} or {off}, found {value:?}"));
    }
    value != off
}

fn server_name(keys: &mut Keys, key: &str) -> (ServerNameIndication, Option<ServerName<'static>>) {
    match keys.take(key).as_deref() {
        // In RabbitMQ, `none` leaves the option unset, so the host's name is still verified.
        None | Some("none") => (ServerNameIndication::Host, None),
        Some("disable") => (ServerNameIndication::Disabled, None),
        Some(name) => {
            let parsed = ServerName::try_from(name.to_owned()).ok();
            if parsed.is_none() {
                keys.error(key, format!("expected a host name, none or disable, found {name:?}"));
            }
            (ServerNameIndication::Name(name.to_owned()), parsed)
        }
    }
}

fn versions(keys: &mut Keys, key: &str) -> Vec<&'static SupportedProtocolVersion> {
    let named = keys.take_list(key);
    let supported = [("tlsv1.3", &version::TLS13), ("tlsv1.2", &version::TLS12)];
    let is_named = |name: &str| named.iter().any(|given| given.trim_matches('\'') == name);
    let chosen: Vec<_> = supported.iter().filter(|(name, _)| is_named(name)).map(|(_, one)| *one).collect();
    if !chosen.is_empty() {
        return chosen;
    }
    if !named.is_empty() {
        keys.error(key, "Warren supports only tlsv1.2 and tlsv1.3");
    }
    rustls::DEFAULT_VERSIONS.to_vec()
}
