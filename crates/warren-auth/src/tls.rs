//! Reads a backend's TLS options.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion, version};
use warren_tls::{Options, ServerNameIndication, TlsError};

use crate::keys::Keys;

/// Options that only apply to servers, or that choose between behaviours that Warren does not have.
const WITHOUT_EFFECT: &[&str] = &[
    "client_renegotiation",
    "dh",
    "dhfile",
    "fail_if_no_peer_cert",
    "honor_cipher_order",
    "honor_ecc_order",
    "hostname_verification",
    "log_alert",
    "log_level",
    "reuse_sessions",
    "secure_renegotiate",
];

/// The TLS configuration for the connections to a backend's servers.
#[derive(Clone)]
pub(crate) struct ClientTls(Option<Arc<ClientConfig>>);

impl ClientTls {
    /// Reads the options below `prefix`. By default the server's certificate is verified against the system's CAs.
    pub(crate) fn from_keys(keys: &mut Keys, prefix: &str) -> Self {
        let key = |name: &str| format!("{prefix}.{name}");
        // `ssl_options = none` selects the defaults.
        keys.take(prefix);
        WITHOUT_EFFECT.iter().for_each(|name| drop(keys.take(&key(name))));
        if keys.take(&key("crl_check")).is_some_and(|check| check != "false") {
            keys.error(&key("crl_check"), "Warren does not check certificate revocation lists");
        }
        if !keys.take_list(&key("ciphers")).is_empty() {
            keys.warn(&key("ciphers"), "has no effect; Warren offers only AES-GCM and ChaCha20-Poly1305");
        }
        let [cacertfile, certfile, keyfile, password] =
            ["cacertfile", "certfile", "keyfile", "password"].map(|name| keys.take(&key(name)));
        let options = Options {
            cacertfile: cacertfile.as_deref(),
            certfile: certfile.as_deref(),
            keyfile: keyfile.as_deref(),
            key_password: password.as_deref(),
            verify: verifies(keys, &key("verify")),
            depth: keys.parse(&key("depth"), "a number"),
            server_name: &server_name(keys, &key("sni")),
            versions: &versions(keys, &key("versions")),
        };
        // The backend may not use TLS at all, so a system without CAs is not an error yet.
        if options.verify && cacertfile.is_none() && certfile.is_none() && !warren_tls::has_system_cas() {
            return Self(None);
        }
        let config = warren_tls::client_config::<TlsError>(options, |file| Ok(PathBuf::from(file)));
        Self(config.map_err(|error| keys.error(prefix, error.0)).ok().map(Arc::new))
    }

    /// Returns the configuration. Without any CA, it trusts no server.
    pub(crate) fn config(&self) -> Arc<ClientConfig> {
        self.0.clone().unwrap_or_else(|| {
            let provider = Arc::new(rustls::crypto::ring::default_provider());
            #[expect(clippy::expect_used, reason = "ring supports the default versions")]
            let builder = ClientConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .expect("default versions");
            Arc::new(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
        })
    }
}

fn verifies(keys: &mut Keys, key: &str) -> bool {
    match keys.take(key).as_deref() {
        Some("verify_none") => return false,
        None | Some("verify_peer") => {}
        Some(other) => keys.error(key, format!("expected verify_peer or verify_none, found {other:?}")),
    }
    true
}

fn server_name(keys: &mut Keys, key: &str) -> ServerNameIndication {
    match keys.take(key) {
        None => ServerNameIndication::Host,
        Some(name) if name == "none" || name == "disable" => ServerNameIndication::Disabled,
        Some(name) => {
            if ServerName::try_from(name.as_str()).is_err() {
                keys.error(key, format!("expected a host name or none, found {name:?}"));
            }
            ServerNameIndication::Name(name)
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
