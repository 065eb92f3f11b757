//! The WebSocket opening handshake: subprotocol negotiation and the origin check.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{
    AUTHORIZATION, CONNECTION, HeaderMap, HeaderName, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
    SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{Method, Request, Response, StatusCode};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::origins::{Fallback, Origins};
use warren_config::Protocol;

/// The suffix that the server appends to the client's key (RFC 6455 §1.3).
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// The subprotocols, in order of preference.
const SUBPROTOCOLS: [(&str, Protocol); 6] = [
    ("v12.stomp", Protocol::Stomp),
    ("v11.stomp", Protocol::Stomp),
    ("v10.stomp", Protocol::Stomp),
    ("mqtt", Protocol::Mqtt),
    ("mqttv3.1", Protocol::Mqtt),
    ("amqp", Protocol::Amqp),
];

/// The protocols that a listener offers over WebSocket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OfferedProtocols {
    /// MQTT, if the client requests it.
    Mqtt,
    /// STOMP, regardless of the requested subprotocol.
    Stomp,
    /// Any protocol that the client requests. Used on the HTTP API's port.
    Any,
}

impl OfferedProtocols {
    fn has_path(self, path: &str) -> bool {
        path == "/ws" || self == Self::Mqtt && path == "/mqtt"
    }

    /// Selects the protocol, and the subprotocol name for the response.
    fn choose(self, requested: &[&str]) -> Option<(Protocol, Option<&'static str>)> {
        let offered = |protocol| match self {
            Self::Mqtt => protocol == Protocol::Mqtt,
            Self::Stomp => protocol == Protocol::Stomp,
            Self::Any => true,
        };
        let mut known = SUBPROTOCOLS.iter();
        let chosen = known.find(|(name, protocol)| offered(*protocol) && requested.contains(name));
        match chosen {
            Some((name, protocol)) => Some((*protocol, Some(name))),
            None => (self == Self::Stomp).then_some((Protocol::Stomp, None)),
        }
    }
}

/// An accepted upgrade request.
#[derive(Debug)]
pub(super) struct AcceptedUpgrade {
    pub(super) protocol: Protocol,
    pub(super) credentials: Option<(String, Vec<u8>)>,
    subprotocol: Option<&'static str>,
    accept_key: HeaderValue,
}

impl AcceptedUpgrade {
    pub(super) fn response(&self) -> Response<()> {
        let mut response = Response::new(());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(SEC_WEBSOCKET_ACCEPT, self.accept_key.clone());
        if let Some(subprotocol) = self.subprotocol {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(subprotocol));
        }
        response
    }
}

/// A rejected upgrade request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RejectedUpgrade(StatusCode);

impl RejectedUpgrade {
    /// The port does not serve the requested protocol.
    pub(super) const NOT_OFFERED: Self = Self(StatusCode::NOT_FOUND);
    /// The node refuses clients.
    pub(super) const NOT_SERVING: Self = Self(StatusCode::SERVICE_UNAVAILABLE);

    pub(super) fn response(self) -> Response<()> {
        let mut response = Response::new(());
        *response.status_mut() = self.0;
        if self.0 == StatusCode::UPGRADE_REQUIRED {
            let headers = response.headers_mut();
            headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
            headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
            headers.insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static("13"));
        }
        response
    }
}

/// The elements of a comma-separated header.
fn list<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Vec<&'a str> {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim).collect()
}

/// Validates an upgrade request, and negotiates the protocol.
pub(super) fn accept<B>(
    request: &Request<B>,
    offer: OfferedProtocols,
    origins: &Origins,
) -> Result<AcceptedUpgrade, RejectedUpgrade> {
    let headers = request.headers();
    let has =
        |name, wanted: &str| list(headers, &name).iter().any(|value| value.eq_ignore_ascii_case(wanted));
    if !offer.has_path(request.uri().path()) {
        return Err(RejectedUpgrade(StatusCode::NOT_FOUND));
    }
    let is_upgrade =
        request.method() == Method::GET && has(CONNECTION, "upgrade") && has(UPGRADE, "websocket");
    let Some(key) = headers.get(SEC_WEBSOCKET_KEY).filter(|_| is_upgrade && has(SEC_WEBSOCKET_VERSION, "13"))
    else {
        return Err(RejectedUpgrade(StatusCode::UPGRADE_REQUIRED));
    };
    // Browsers can often reach the HTTP API, so by default its port accepts only the same origin. Arbitrary
    // web pages must not be able to connect through it.
    let fallback = if offer == OfferedProtocols::Any { Fallback::SameOrigin } else { Fallback::AnyOrigin };
    if !origins.allow(headers, fallback) {
        return Err(RejectedUpgrade(StatusCode::FORBIDDEN));
    }
    let requested = list(headers, &SEC_WEBSOCKET_PROTOCOL);
    let (protocol, subprotocol) = offer.choose(&requested).ok_or(RejectedUpgrade(StatusCode::BAD_REQUEST))?;
    let accept_key = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), KEY_SUFFIX.as_bytes()].concat());
    let accept_key = HeaderValue::from_str(&STANDARD.encode(accept_key));
    let accept_key = accept_key.map_err(|_| RejectedUpgrade(StatusCode::BAD_REQUEST))?;
    Ok(AcceptedUpgrade { protocol, credentials: credentials(headers), subprotocol, accept_key })
}

/// The user name and password from HTTP basic authentication.
fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let given = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (scheme, encoded) = given.split_once(' ')?;
    let given = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let colon = given.iter().position(|byte| *byte == b':')?;
    let (user, password) = given.split_at_checked(colon)?;
    Some((String::from_utf8(user.to_vec()).ok()?, password.get(1..)?.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(path: &str, headers: &[(&str, &str)]) -> Request<()> {
        let mut request = Request::builder()
            .uri(path)
            .header("host", "broker:15672")
            .header("connection", "keep-alive, Upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
        for (key, value) in headers {
            request = request.header(*key, *value);
        }
        request.body(()).unwrap()
    }

    fn requested(
        offer: OfferedProtocols,
        subprotocols: &str,
    ) -> Result<(Protocol, Option<&'static str>), u16> {
        let request = request("/ws", &[("sec-websocket-protocol", subprotocols)]);
        let accepted = accept(&request, offer, &Origins::new(&[]));
        accepted
            .map(|accepted| (accepted.protocol, accepted.subprotocol))
            .map_err(|refused| refused.0.as_u16())
    }

    #[test]
    fn the_subprotocol_selects_the_protocol() {
        let stomp = |name| Ok((Protocol::Stomp, name));
        assert_eq!(requested(OfferedProtocols::Stomp, "v10.stomp, v12.stomp"), stomp(Some("v12.stomp")));
        assert_eq!(requested(OfferedProtocols::Stomp, "foo"), stomp(None));
        assert_eq!(requested(OfferedProtocols::Mqtt, "mqttv3.1"), Ok((Protocol::Mqtt, Some("mqttv3.1"))));
        assert_eq!(requested(OfferedProtocols::Mqtt, "v12.stomp"), Err(400));
        assert_eq!(requested(OfferedProtocols::Any, "v11.stomp"), stomp(Some("v11.stomp")));
        assert_eq!(requested(OfferedProtocols::Any, "mqtt"), Ok((Protocol::Mqtt, Some("mqtt"))));
        assert_eq!(requested(OfferedProtocols::Any, "amqp"), Ok((Protocol::Amqp, Some("amqp"))));
        assert_eq!(requested(OfferedProtocols::Any, ""), Err(400));
    }

    #[test]
    fn the_accept_key_matches_the_rfc_example() {
        let accepted = accept(&request("/ws", &[]), OfferedProtocols::Stomp, &Origins::new(&[])).unwrap();
        let response = accepted.response();
        assert_eq!(response.status(), 101);
        assert_eq!(response.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn other_requests_are_refused() {
        let plain = Request::builder().uri("/ws").body(()).unwrap();
        let refused = accept(&plain, OfferedProtocols::Stomp, &Origins::new(&[])).unwrap_err().response();
        assert_eq!(
            (refused.status().as_u16(), &refused.headers()["upgrade"]),
            (426, &"websocket".parse().unwrap())
        );
        let status = |path: &str, offer| {
            accept(&request(path, &[]), offer, &Origins::new(&[])).err().map(|refused| refused.0.as_u16())
        };
        assert_eq!(status("/", OfferedProtocols::Stomp), Some(404));
        assert_eq!(status("/mqtt", OfferedProtocols::Stomp), Some(404));
        // The path is valid, but there is no subprotocol.
        assert_eq!(status("/mqtt", OfferedProtocols::Mqtt), Some(400));
    }

    #[test]
    fn foreign_origins_are_rejected() {
        let allowed = ["https://shop.example/".to_owned()];
        let refused = |offer, origin: &str, allowed: &[String]| {
            let request = request("/ws", &[("origin", origin), ("sec-websocket-protocol", "v12.stomp")]);
            accept(&request, offer, &Origins::new(allowed)).is_err_and(|refused| refused.0 == 403)
        };
        let (shop, own, evil) = ("https://shop.example", "http://broker:15672", "https://evil.example");
        for (offer, origin, allowed, expected) in [
            (OfferedProtocols::Stomp, evil, &[][..], false),
            (OfferedProtocols::Stomp, shop, &allowed[..], false),
            (OfferedProtocols::Stomp, evil, &allowed, true),
            (OfferedProtocols::Any, own, &[], false),
            (OfferedProtocols::Any, evil, &[], true),
            (OfferedProtocols::Any, "null", &[], true),
            (OfferedProtocols::Any, shop, &allowed, false),
            (OfferedProtocols::Any, own, &allowed, false),
        ] {
            assert_eq!(refused(offer, origin, allowed), expected, "{offer:?} {origin} {allowed:?}");
        }
    }

    #[test]
    fn basic_credentials_are_read() {
        let with = |value: &str| credentials(request("/ws", &[("authorization", value)]).headers());
        assert_eq!(with("Basic Ym9iOmE6Yg=="), Some(("bob".to_owned(), b"a:b".to_vec())));
        assert_eq!(with("Bearer Ym9iOmE6Yg=="), None);
        assert_eq!(with("Basic !"), None);
    }
}
