//! Reads the settings that restrict logins and listeners.

use warren_catalogue::Pattern;
use warren_proto::catalogue::AccessPatterns;
use warren_tls::server::SanType;

use crate::reader::Reader;
use crate::{CertificateNameSource, Mechanisms, Protocol, ProxyProtocol};

pub(crate) const WEBSOCKET_PROTOCOLS: &[(&str, Protocol)] =
    &[("amqp", Protocol::Amqp), ("mqtt", Protocol::Mqtt), ("stomp", Protocol::Stomp)];

pub(crate) fn auth_mechanisms(reader: &mut Reader<'_>) -> Mechanisms {
    let names = ["PLAIN", "AMQPLAIN", "EXTERNAL", "ANONYMOUS"];
    let allowed = reader.choices("auth_mechanisms", &names.map(|name| (name, name)));
    if allowed.is_empty() {
        reader.reject("auth_mechanisms", "at least one mechanism that Warren supports is required");
    }
    let [plain, amqplain, external, anonymous] = names.map(|name| allowed.contains(&name));
    Mechanisms { plain, amqplain, external, anonymous }
}

/// The types of subject alternative names.
pub(crate) const SAN_TYPES: [(&str, SanType); 5] = [
    ("dns", SanType::Dns),
    ("ip", SanType::Ip),
    ("email", SanType::Email),
    ("uri", SanType::Uri),
    ("other_name", SanType::OtherName),
];

pub(crate) fn login_from(reader: &mut Reader<'_>) -> CertificateNameSource {
    let alternative = CertificateNameSource::AlternativeName(
        reader.choice("tls_login_san_type", &SAN_TYPES, SanType::Dns),
        reader.number("tls_login_san_index", 0..=65_535),
    );
    let parts = [
        ("distinguished_name", CertificateNameSource::DistinguishedName),
        ("common_name", CertificateNameSource::CommonName),
        ("subject_alternative_name", alternative),
        ("subject_alt_name", alternative),
    ];
    reader.choice("tls_login_from", &parts, CertificateNameSource::DistinguishedName)
}

/// Reads the default user's permissions. Returns `None` if they grant full access.
pub(crate) fn default_permissions(reader: &mut Reader<'_>) -> Option<AccessPatterns> {
    let keys = ["default_permissions_configure", "default_permissions_write", "default_permissions_read"];
    let patterns = keys.map(|key| {
        reader.validated_text(key, ".*", |text| {
            Pattern::compile(text).map(|_| text.to_owned()).map_err(|error| error.text)
        })
    });
    let is_full = patterns.iter().all(|pattern| pattern == ".*");
    let [configure, write, read] = patterns;
    (!is_full).then_some(AccessPatterns { configure, write, read })
}

pub(crate) fn proxy_protocol(reader: &mut Reader<'_>) -> ProxyProtocol {
    let names = ["amqp", "mqtt", "stomp", "stream", "web_mqtt", "web_stomp"];
    let listed = reader.choices("proxy_protocol_for", &names.map(|name| (name, name)));
    let listed = if reader.boolean("proxy_protocol") { names.to_vec() } else { listed };
    let with_prefix = |prefix: &str| {
        let is_listed = |name: &str| listed.iter().any(|listed| listed.strip_prefix(prefix) == Some(name));
        let protocols = WEBSOCKET_PROTOCOLS.iter().chain(&[("stream", Protocol::Stream)]);
        protocols.filter(|(name, _)| is_listed(name)).map(|(_, protocol)| *protocol).collect()
    };
    ProxyProtocol { direct: with_prefix(""), websocket: with_prefix("web_") }
}

/// Reads the HTTP path prefix, normalized to have a leading slash and no trailing slash. Returns an empty
/// string if there is no prefix.
pub(crate) fn path_prefix(reader: &mut Reader<'_>) -> String {
    reader.validated_text("http_path_prefix", "", |text| match text.trim_matches('/') {
        "" => Ok(String::new()),
        path if path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%:@".contains(&byte)) => {
            Ok(format!("/{path}"))
        }
        _ => Err(format!("{text:?} is not a URL path such as /mq")),
    })
}
