//! The properties of a client's socket, independent of its protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use warren_api::calls;
use warren_broker::audit::Protocol;
use warren_broker::auth::ClientAddress;
use warren_broker::client::login::LoginError;
use warren_broker::client::{Mode, Peer};
use warren_config::CertificateNameSource;
use warren_tls::server::{Certificate, TlsInfo};

/// Whether a connection is within the node's connection limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capacity {
    /// The connection is within the limit.
    Available,
    /// The limit is reached. The client gets an error when it opens a virtual host.
    Exceeded,
}

/// The properties of a client's socket.
#[derive(Debug)]
pub(crate) struct Socket {
    /// The remote address: the client, or a load balancer.
    pub(crate) peer: SocketAddr,
    /// The address that the client has connected to.
    pub(crate) local: SocketAddr,
    /// The source of the connection, which decides who may log in.
    pub(crate) origin: ClientAddress,
    /// The result of the TLS handshake; `None` without TLS.
    pub(crate) tls: Option<TlsInfo>,
    pub(crate) capacity: Capacity,
    /// The WebSocket that carries the protocol; `None` for a plain socket.
    pub(crate) web: Option<WebSocketHandle>,
}

impl Socket {
    /// The connection's name in listings and in the log.
    pub(crate) fn name(&self) -> String {
        format!("{} -> {}", self.peer, self.local)
    }

    /// Builds the `Peer` that describes this client to the broker.
    pub(crate) fn describe(&self, protocol: Protocol, mode: Mode, login_from: CertificateNameSource) -> Peer {
        Peer {
            protocol,
            mode,
            name: self.name(),
            origin: self.origin,
            tls: self.tls.as_ref().map(listed),
            certified_user: self.certified_user(login_from),
            local_user: None,
            link_vhost: None,
            exceeds_limit: self.capacity == Capacity::Exceeded,
        }
    }

    /// Returns the user name from the client's certificate.
    ///
    /// # Errors
    /// Returns a [`LoginError`] if there is no certificate, or if it does not contain the name.
    pub(crate) fn certified_user(&self, from: CertificateNameSource) -> Result<String, LoginError> {
        let certificate =
            self.tls.as_ref().and_then(|tls| tls.peer.as_ref()).ok_or(LoginError::NoCertificate)?;
        let name = match from {
            CertificateNameSource::DistinguishedName => Some(certificate.subject.distinguished_name()),
            CertificateNameSource::CommonName => certificate.subject.common_name(),
            CertificateNameSource::AlternativeName(kind, index) => certificate.alternative_name(kind, index),
        };
        name.filter(|name| !name.is_empty()).ok_or(LoginError::NoName)
    }
}

/// The status code of a WebSocket close frame (RFC 6455 §7.4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CloseCode(pub(crate) u16);

impl CloseCode {
    /// Normal closure.
    pub(crate) const NORMAL: Self = Self(1000);
    /// The node is shutting down.
    pub(crate) const GOING_AWAY: Self = Self(1001);
    /// The client violated its protocol.
    pub(crate) const PROTOCOL_ERROR: Self = Self(1002);
    /// The client sent a text message, but the protocol accepts only binary messages.
    pub(crate) const UNSUPPORTED: Self = Self(1003);
    /// The client sent a text message that is not valid UTF-8.
    pub(crate) const NOT_UTF_8: Self = Self(1007);
}

/// The WebSocket that carries a protocol.
#[derive(Clone, Debug)]
pub(crate) struct WebSocketHandle {
    /// The credentials in the upgrade request, if there were any.
    pub(crate) credentials: Option<(String, Vec<u8>)>,
    close: Arc<AtomicU16>,
}

impl WebSocketHandle {
    pub(crate) fn new(credentials: Option<(String, Vec<u8>)>) -> Self {
        Self { credentials, close: Arc::new(AtomicU16::new(CloseCode::NORMAL.0)) }
    }

    /// Sets the close code to send when the stream is shut down.
    pub(crate) fn close_with(&self, code: CloseCode) {
        self.close.store(code.0, Ordering::Relaxed);
    }

    /// Returns the close code to send.
    pub(crate) fn close_code(&self) -> CloseCode {
        CloseCode(self.close.load(Ordering::Relaxed))
    }
}

/// Converts TLS parameters to the type that connection listings use.
fn listed(tls: &TlsInfo) -> calls::TlsInfo {
    let certificate = |peer: &Certificate| calls::PeerCertificate {
        subject: peer.subject.distinguished_name(),
        issuer: peer.issuer.distinguished_name(),
        validity: peer.validity.clone(),
        serial_number: peer.serial_number.clone(),
    };
    calls::TlsInfo {
        protocol: tls.protocol.to_owned(),
        key_exchange: tls.key_exchange.clone(),
        cipher: tls.cipher.clone(),
        hash: tls.hash.clone(),
        peer: tls.peer.as_ref().map(certificate),
    }
}
