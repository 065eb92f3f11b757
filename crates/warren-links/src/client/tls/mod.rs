//! Builds the TLS configuration for an `amqps` URI.

#[cfg(test)]
mod tests;

use rustls::ClientConfig;
use warren_broker::LinkLimits;
use warren_tls::{Options, TlsError};

use super::error::ClientError;
use crate::limits::allowed_path;
use crate::uri::{Secret, TlsOptions};

/// Builds the client's TLS configuration from the files in `options`. This performs blocking I/O.
pub(super) fn config(options: &TlsOptions, limits: &LinkLimits) -> Result<ClientConfig, ClientError> {
    let options = Options {
        cacertfile: options.cacertfile.as_deref(),
        certfile: options.certfile.as_deref(),
        keyfile: options.keyfile.as_deref(),
        key_password: options.key_password.as_ref().map(Secret::reveal),
        verify: options.verify,
        depth: options.depth,
        server_name: &options.server_name,
        versions: rustls::DEFAULT_VERSIONS,
        ciphers: &[],
        accepts_wildcards: true,
    };
    warren_tls::client_config(options, |file| allowed_path(limits, file))
}

impl From<TlsError> for ClientError {
    fn from(error: TlsError) -> Self {
        Self::Certificates(error.0)
    }
}
