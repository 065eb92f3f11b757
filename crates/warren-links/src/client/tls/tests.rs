//! TLS handshakes in memory, with certificates that the tests issue.

use std::sync::Arc;

use base64::Engine as _;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SigningKey as _};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ServerConfig, SupportedProtocolVersion, version};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::uri::{AmqpUri, Endpoint};

type Chain = Vec<CertificateDer<'static>>;

fn params(common_name: &str, alternative_names: &[&str]) -> CertificateParams {
    let names: Vec<String> = alternative_names.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    // Gives the certificate an extension, which makes it v3.
    params.is_ca = IsCa::ExplicitNoCa;
    params
}

fn certificate_authority(
    name: &str,
    parent: Option<&Issuer<'_, KeyPair>>,
) -> (CertificateDer<'static>, Issuer<'static, KeyPair>) {
    let (key, mut params) = (KeyPair::generate().unwrap(), params(name, &[]));
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate =
        parent.map_or_else(|| params.self_signed(&key), |parent| params.signed_by(&key, parent));
    (certificate.unwrap().der().clone(), Issuer::new(params, key))
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let header = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, low @ 0..0x80] => vec![tag, low],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [header, content].concat()
}

/// Reissues a certificate as X.509 v1 with the same names and key. rcgen cannot issue v1 certificates.
fn as_v1(chain: &Chain, signer: &Issuer<'_, KeyPair>, not_after: &[u8]) -> Chain {
    const ECDSA_WITH_SHA256: &[u8] = &[0x30, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
    let leaf = x509_parser::parse_x509_certificate(&chain[0]).unwrap().1;
    let validity = der(0x30, &[&der(0x17, &[b"200101000000Z"]), &der(0x17, &[not_after])]);
    let (issuer, subject) = (leaf.issuer().as_raw(), leaf.subject().as_raw());
    let signed =
        der(0x30, &[&[2, 1, 1], ECDSA_WITH_SHA256, issuer, &validity, subject, leaf.public_key().raw]);
    let signature = der(3, &[&[0], &signer.key().sign(&signed).unwrap()]);
    vec![der(0x30, &[&signed, ECDSA_WITH_SHA256, &signature]).into()]
}

fn pem(label: &str, der: &[u8]) -> String {
    let encoded = base64::engine::general_purpose::STANDARD.encode(der);
    format!("\u{feff}-----BEGIN {label}-----\r\n{encoded}\r\n-----END {label}-----\r\n")
}

fn client(query: &str) -> Result<ClientConfig, ClientError> {
    let uri = AmqpUri::parse(&format!("amqps://mq.test?{query}")).unwrap();
    let Endpoint::Remote { tls: Some(options), .. } = uri.endpoint else { panic!("{uri}") };
    config(&options, &LinkLimits::default())
}

async fn connects(
    query: &str,
    chain: &Chain,
    key: &KeyPair,
    version: &'static SupportedProtocolVersion,
) -> bool {
    let provider = Arc::new(ring::default_provider());
    let key =
        provider.key_provider.load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into())).unwrap();
    let server = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain.clone(), key))));
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    let name = ServerName::try_from("mq.test").unwrap();
    let connecting = TlsConnector::from(Arc::new(client(query).unwrap())).connect(name, ours);
    let (connected, _accepted) = tokio::join!(connecting, TlsAcceptor::from(Arc::new(server)).accept(theirs));
    connected.is_ok()
}

#[tokio::test]
async fn a_server_is_verified_according_to_the_uri() {
    let (root, ca) = certificate_authority("ca", None);
    let (_, impostor) = certificate_authority("ca", None);
    let (middle, sub_ca) = certificate_authority("intermediate", Some(&ca));
    let (key, other_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let issue = |common_name, names: &[&str], issuer| -> Chain {
        vec![params(common_name, names).signed_by(&key, issuer).unwrap().der().clone()]
    };
    let by_common_name = issue("mq.test", &[], &ca);
    let v1 = as_v1(&by_common_name, &ca, b"491231000000Z");
    let with_intermediate = [issue("x", &["mq.test"], &sub_ca), vec![middle]].concat();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("ca.pem");
    std::fs::write(&file, pem("CERTIFICATE", &root)).unwrap();
    let (no_name, no_verify) = ("server_name_indication=disable", "verify=verify_none");
    for (case, chain, key, query, expected) in [
        ("alternative name", issue("x", &["mq.test"], &ca), &key, "", true),
        ("another CA", issue("x", &["mq.test"], &impostor), &key, "", false),
        ("another name", issue("x", &["other"], &ca), &key, "", false),
        ("another name, unchecked", issue("x", &["other"], &ca), &key, no_name, true),
        ("another CA, name unchecked", issue("x", &["other"], &impostor), &key, no_name, false),
        ("common name", by_common_name.clone(), &key, "", true),
        ("wildcard common name", issue("*.test", &[], &ca), &key, "", true),
        ("another common name", issue("other", &[], &ca), &key, "", false),
        ("common name beside an alternative name", issue("mq.test", &["other"], &ca), &key, "", false),
        ("depth 1", with_intermediate.clone(), &key, "depth=1", true),
        ("depth 0", with_intermediate, &key, "depth=0", false),
        ("v1", v1.clone(), &key, "", true),
        ("v1, expired", as_v1(&by_common_name, &ca, b"210101000000Z"), &key, "", false),
        ("v1, forged", as_v1(&by_common_name, &impostor, b"491231000000Z"), &key, "", false),
        ("v1, another name", as_v1(&issue("other", &[], &ca), &ca, b"491231000000Z"), &key, "", false),
        ("v1, unverified", as_v1(&by_common_name, &impostor, b"491231000000Z"), &key, no_verify, true),
        ("v1 without its key", v1, &other_key, no_verify, false),
        ("v3 without its key", by_common_name, &other_key, no_verify, false),
    ] {
        let query = format!("cacertfile={}&{query}", file.display());
        for version in [&version::TLS12, &version::TLS13] {
            assert_eq!(connects(&query, &chain, key, version).await, expected, "{case}, {version:?}");
        }
    }
}

#[test]
fn an_unusable_file_is_refused_with_the_cause_and_without_its_contents() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    std::fs::File::create(at("huge")).unwrap().set_len(warren_tls::FILE_MAX_BYTES + 1).unwrap();
    rustix::fs::mkfifoat(rustix::fs::CWD, at("pipe"), rustix::fs::Mode::RWXU).unwrap();
    std::fs::write(at("secret"), "-----BEGIN hunter2\n").unwrap();
    let (certificate, issuer) = certificate_authority("client", None);
    let with_key =
        |key: &KeyPair| pem("CERTIFICATE", &certificate) + &pem("PRIVATE KEY", &key.serialize_der());
    std::fs::write(at("both"), with_key(issuer.key())).unwrap();
    std::fs::write(at("mismatch"), with_key(&KeyPair::generate().unwrap())).unwrap();
    let with_file = |option: &str, name: &str| client(&format!("{option}={}", at(name).display()));
    for (option, name, cause) in [
        ("cacertfile", "huge", "it is larger than 4 MiB"),
        ("cacertfile", "pipe", "it is not a regular file"),
        ("cacertfile", "", "it is not a regular file"),
        ("cacertfile", "secret", "it is not valid PEM"),
        ("verify=verify_none&certfile", "huge", "it is larger than 4 MiB"),
        ("verify=verify_none&certfile", "mismatch", "the key does not match the certificate"),
    ] {
        let error = with_file(option, name).unwrap_err().to_string();
        assert!(error.ends_with(cause), "{option} {name}: {error}");
    }
    assert!(with_file("verify=verify_none&certfile", "both").unwrap().client_auth_cert_resolver.has_certs());
}
