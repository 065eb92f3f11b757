//! Reads and validates the TLS options of client listeners.

use warren_tls::server::{ClientCertificates, KeyPassword, ServerTls, TlsError, TlsFiles, TlsVersion};

use crate::reader::Reader;
use crate::settings::tls::{MESSAGING, TlsKeys};

/// Reads one group of TLS settings.
///
/// `listener` is the key of an enabled listener that uses the group. The certificate files are loaded only if
/// it is given, and the second return value is `Some` if they are valid. `shared` holds the options of
/// [`MESSAGING`], whose certificate is the fallback for a group without its own.
pub(crate) fn read(
    reader: &mut Reader<'_>,
    keys: &TlsKeys,
    listener: Option<&'static str>,
    shared: Option<&TlsFiles>,
) -> (TlsFiles, Option<TlsFiles>) {
    let (mut files, unsupported_versions) = options(reader, keys);
    let mut certificate_key = keys.cert;
    if let Some(shared) = shared.filter(|_| files.certificate.as_os_str().is_empty()) {
        certificate_key = MESSAGING.cert;
        files.certificate.clone_from(&shared.certificate);
        files.key.clone_from(&shared.key);
        files.key_password.clone_from(&shared.key_password);
        if files.versions.is_empty() {
            files.versions.clone_from(&shared.versions);
        }
        if files.ciphers.is_empty() {
            files.ciphers.clone_from(&shared.ciphers);
        }
    }
    let lacks_ca = files.clients != ClientCertificates::NotRequested && files.authority.is_none();
    if lacks_ca {
        reader.reject(keys.verify_peer, &format!("requires {}, the CA of the client certificates", keys.ca));
    }
    let Some(listener) = listener else { return (files, None) };
    if unsupported_versions {
        reader.reject(keys.versions, "Warren supports only tlsv1.2 and tlsv1.3; allow one of them");
    }
    if files.certificate.as_os_str().is_empty() || files.key.as_os_str().is_empty() {
        reader.reject(
            listener,
            &format!("requires {certificate_key} and {}", certificate_key.replace("_cert", "_key")),
        );
        return (files, None);
    }
    if lacks_ca {
        return (files, None);
    }
    let checked = ServerTls::load(files.clone()).map_err(|error| {
        let key = if matches!(error, TlsError::NoCipherSuite) { keys.ciphers } else { certificate_key };
        reader.reject(key, &error.to_string());
    });
    (files.clone(), checked.ok().map(|_| files))
}

/// Returns the group's own options, and whether it allows only TLS versions that Warren does not support.
fn options(reader: &mut Reader<'_>, keys: &TlsKeys) -> (TlsFiles, bool) {
    let clients = match (reader.boolean(keys.verify_peer), reader.boolean(keys.fail_if_no_peer_cert)) {
        (true, true) => ClientCertificates::Required,
        (true, false) => ClientCertificates::Optional,
        (false, false) => ClientCertificates::NotRequested,
        (false, true) => {
            reader.reject(keys.fail_if_no_peer_cert, &format!("requires {} = true", keys.verify_peer));
            ClientCertificates::NotRequested
        }
    };
    let named = reader.choices(
        keys.versions,
        &[
            ("tlsv1.3", Some(TlsVersion::V13)),
            ("tlsv1.2", Some(TlsVersion::V12)),
            ("tlsv1.1", None),
            ("tlsv1", None),
            ("sslv3", None),
        ],
    );
    let files = TlsFiles {
        certificate: reader.optional_path(keys.cert).unwrap_or_default(),
        key: reader.optional_path(keys.key).unwrap_or_default(),
        key_password: reader.optional_text(keys.key_password).map(KeyPassword),
        authority: reader.optional_path(keys.ca),
        clients,
        verify_depth: Some(reader.number_or(keys.verify_depth, 0..=255, 10)),
        versions: named.iter().flatten().copied().collect(),
        ciphers: reader.texts(keys.ciphers),
    };
    let unsupported = !named.is_empty() && files.versions.is_empty();
    (files, unsupported)
}
