//! Selects cipher suites by their configured names.

use rustls::crypto::{CryptoProvider, ring};

/// Returns a provider with only the named suites. An empty list allows all of them.
pub(crate) fn provider(names: &[String]) -> CryptoProvider {
    let mut provider = ring::default_provider();
    let allowed: Vec<String> = names.iter().map(|name| suite_key(name)).collect();
    provider
        .cipher_suites
        .retain(|suite| allowed.is_empty() || allowed.contains(&suite_key(&format!("{:?}", suite.suite()))));
    provider
}

/// Reduces the IANA, OpenSSL, Erlang and rustls names of a cipher suite to one form. The hash is dropped, because
/// the cipher determines it for every supported suite.
fn suite_key(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    let parts: Vec<&str> = name.split(['-', '_', ':']).collect();
    // The prefix distinguishes TLS 1.3's `TLS_AES_128_GCM_SHA256` from TLS 1.2's `AES128-GCM-SHA256`.
    let prefix = if parts.contains(&"with") { "" } else { "tls13" };
    let part = |part| match part {
        "tls" | "tls13" | "any" => prefix,
        "with" | "aead" | "null" | "sha256" | "sha384" => "",
        part => part,
    };
    parts.iter().copied().map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cipher_suite_aliases_are_unambiguous() {
        let suites = rustls::crypto::ring::default_provider().cipher_suites;
        let tls12 = Some("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384");
        for (name, expected) in [
            ("ECDHE-RSA-AES256-GCM-SHA384", tls12),
            ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", tls12),
            ("ecdhe_rsa:aes_256_gcm:aead:sha384", tls12),
            ("ECDHE-ECDSA-CHACHA20-POLY1305", Some("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256")),
            ("TLS_AES_128_GCM_SHA256", Some("TLS13_AES_128_GCM_SHA256")),
            ("AES128-GCM-SHA256", None),
            ("ECDHE-RSA-AES256-SHA384", None),
        ] {
            let names = suites.iter().map(|suite| format!("{:?}", suite.suite()));
            let selected: Vec<String> = names.filter(|suite| suite_key(suite) == suite_key(name)).collect();
            assert_eq!(selected, Vec::from_iter(expected), "{name}");
        }
    }
}
