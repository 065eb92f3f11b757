//! Downloads a provider's JWKS, from a configured URL or from the one in its discovery document.

use std::net::IpAddr;

use async_trait::async_trait;
use bytes::Bytes;
use http::{StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::Value;

use super::issuer::DiscoveredIssuer;
use super::key_cache::{FETCH_TIMEOUT, KeySource};
use super::signing_key::{KeySet, parse_jwks};
use crate::fetch::HttpClient;
use crate::tls::ClientTls;

/// The configured URL.
pub(super) enum Location {
    Jwks(Uri),
    Discovery(Uri),
}

/// The hosts that may be reached without TLS, which lets an attacker on the network path supply signing keys.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PlainHttp {
    Never,
    Loopback,
    AnyHost,
}

pub(super) struct Endpoint {
    plain_http: PlainHttp,
    location: Location,
    client: HttpClient,
    /// The discovered URL of the JWKS. It is discarded when a fetch fails, because the JWKS may have moved.
    discovered: Mutex<Option<Uri>>,
    issuer: DiscoveredIssuer,
}

impl Endpoint {
    pub(super) fn new(
        location: Location,
        tls: &ClientTls,
        plain_http: PlainHttp,
        issuer: DiscoveredIssuer,
    ) -> Self {
        Self {
            plain_http,
            location,
            client: HttpClient::new(tls, FETCH_TIMEOUT),
            discovered: Mutex::default(),
            issuer,
        }
    }

    async fn discover(&self, url: &Uri) -> Result<Uri, String> {
        let document = serde_json::from_slice::<Value>(&self.get(url).await?).ok();
        if let Some(issuer) = document.as_ref().and_then(|document| document.get("issuer")?.as_str()) {
            *self.issuer.lock() = Some(issuer.to_owned());
        }
        // A remote provider's document must not point at a port on this machine.
        let plain_http = match self.plain_http {
            PlainHttp::Loopback if url.scheme_str() == Some("https") => PlainHttp::Never,
            configured => configured,
        };
        let jwks_uri =
            document.and_then(|document| parse_url(document.get("jwks_uri")?.as_str()?, plain_http));
        jwks_uri
            .ok_or_else(|| describe(url, "the discovery document has no jwks_uri that starts with https://"))
    }

    async fn get(&self, url: &Uri) -> Result<Bytes, String> {
        let response = self.client.get(url).await.map_err(|error| describe(url, error))?;
        match response.status {
            StatusCode::OK => Ok(response.body),
            status => Err(describe(url, format_args!("HTTP status {status}"))),
        }
    }
}

#[async_trait]
impl KeySource for Endpoint {
    async fn fetch(&self) -> Result<KeySet, String> {
        let discovered = self.discovered.lock().take();
        let url = match (&self.location, discovered) {
            (Location::Jwks(url), _) => url.clone(),
            (Location::Discovery(_), Some(url)) => url,
            (Location::Discovery(url), None) => self.discover(url).await?,
        };
        let keys = parse_jwks(&self.get(&url).await?).map_err(|problem| describe(&url, problem))?;
        *self.discovered.lock() = Some(url);
        Ok(keys)
    }
}

/// Parses a provider's URL. Returns `None` if it is malformed or its scheme is not allowed.
pub(super) fn parse_url(text: &str, plain_http: PlainHttp) -> Option<Uri> {
    let url: Uri = text.parse().ok()?;
    let host = url.host().filter(|host| !host.is_empty())?;
    let is_allowed = match (url.scheme_str()?, plain_http) {
        ("https", _) | ("http", PlainHttp::AnyHost) => true,
        ("http", PlainHttp::Loopback) => {
            host.eq_ignore_ascii_case("localhost")
                || host
                    .trim_matches(['[', ']'])
                    .parse::<IpAddr>()
                    .is_ok_and(|ip| ip.to_canonical().is_loopback())
        }
        _ => false,
    };
    is_allowed.then_some(url)
}

/// Names the URL without its credentials and query.
fn describe(url: &Uri, problem: impl std::fmt::Display) -> String {
    let host =
        url.authority().and_then(|authority| authority.as_str().rsplit('@').next()).unwrap_or_default();
    format!("{}://{host}{}: {problem}", url.scheme_str().unwrap_or_default(), url.path())
}
