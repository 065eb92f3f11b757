//! Node startup errors.

use std::net::SocketAddr;

use warren_rpc::tls::SecurityError;

use super::identity::IdentityError;

/// The reason why a node failed to start, worded for the operator.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node's identity cannot be read or created.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The store cannot be opened.
    #[error("failed to open the store in {directory}: {error}")]
    Store {
        /// The store's directory.
        directory: String,
        /// The underlying error.
        error: warren_store::StoreError,
    },
    /// The cluster port cannot be bound.
    #[error("failed to listen on {address}: {error}")]
    Listen {
        /// The address that could not be bound.
        address: SocketAddr,
        /// The underlying I/O error.
        error: std::io::Error,
    },
    /// Raft cannot be started.
    #[error("failed to start replication: {0}")]
    Raft(#[from] warren_raft::StartError),
    /// Secrets or certificates cannot be used.
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// The system's random number generator failed.
    #[error("failed to generate random numbers: {0}")]
    Random(getrandom::Error),
    /// The stored credentials are unusable, or the task that loads them was cancelled.
    #[error("failed to load the cluster credentials: {0}")]
    Credentials(String),
}

impl StartError {
    /// Returns whether a restart may fix the error. That is the case if corruption was found after the store
    /// was opened, because the corruption has been recorded and the next start rebuilds the node if possible.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Raft(error) => warren_store::reports_corruption(&error.to_string()),
            Self::Identity(_)
            | Self::Store { .. }
            | Self::Listen { .. }
            | Self::Security(_)
            | Self::Credentials(_)
            | Self::Random(_) => false,
        }
    }
}
