//! Opens the transport for a connection: plain TCP, or TLS with the certificates that the URI specifies.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;
use warren_broker::LinkLimits;
pub use warren_broker::interfaces::Wire as Stream;
use warren_dial::{DialError, Dialer};

use super::error::ClientError;
use super::tls;
use crate::limits::{check_host, host_not_allowed};
use crate::uri::{ServerNameIndication, TlsOptions};

static DIALER: LazyLock<Dialer> = LazyLock::new(Dialer::for_servers);

/// Connects to a host. The timeout covers name resolution, all addresses, and the TLS handshake.
pub(crate) async fn dial(
    host: &str,
    port: u16,
    tls: Option<&TlsOptions>,
    timeout: Duration,
    limits: &LinkLimits,
) -> Result<Box<dyn Stream>, ClientError> {
    let unreachable = |error: io::Error| ClientError::Unreachable {
        address: format!("{host}:{port}"),
        reason: error.to_string(),
    };
    let connecting = async {
        check_host(limits, host, port)?;
        let tls = match tls {
            Some(options) => Some(connector(host, options, limits).await?),
            None => None,
        };
        let allows = |address: SocketAddr| limits.allows(host, address.ip(), port);
        let stream = DIALER.connect_filtered(host, port, &allows).await.map_err(|error| match error {
            DialError::NotAllowed => host_not_allowed(host, port),
            DialError::Resolve { .. } | DialError::Connect(_) => unreachable(error.into()),
        })?;
        Ok(match tls {
            Some((connector, name)) => {
                Box::new(connector.connect(name, stream).await.map_err(unreachable)?) as Box<dyn Stream>
            }
            None => Box::new(stream),
        })
    };
    let connected = tokio::time::timeout(timeout, connecting).await;
    connected.unwrap_or_else(|_| Err(unreachable(io::ErrorKind::TimedOut.into())))
}

async fn connector(
    host: &str,
    options: &TlsOptions,
    limits: &LinkLimits,
) -> Result<(TlsConnector, ServerName<'static>), ClientError> {
    let name = match &options.server_name {
        ServerNameIndication::Name(name) => name,
        ServerNameIndication::Host | ServerNameIndication::Disabled => host,
    };
    let name = ServerName::try_from(name.to_owned())
        .map_err(|_| ClientError::Certificates(format!("{name:?} is not a valid TLS server name")))?;
    let (options, limits) = (options.clone(), limits.clone());
    let config = tokio::task::spawn_blocking(move || tls::config(&options, &limits)).await;
    let config =
        config.map_err(|_| ClientError::Certificates("failed to load certificates".to_owned()))??;
    Ok((TlsConnector::from(Arc::new(config)), name))
}
