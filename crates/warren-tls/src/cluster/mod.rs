//! The credentials with which the nodes of a cluster authenticate each other. The certificates are either
//! configured, or issued by a CA that each node derives from the cluster secret.

mod keys;
mod names;
mod secret;
mod verify;

use std::fmt;
use std::path::PathBuf;

pub use self::keys::{ALPN_AUTH_ONLY, Keys, crypto};
pub use self::names::{NodeCertificate, host_of, normalize_host};
pub use self::secret::{SECRET_MIN_BYTES, SecretError, Secrets, ed25519_key};
use crate::pem::{FileError, read_small_file};

/// The credentials that a node authenticates itself with.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// None are configured. Every client of the cluster port is trusted, unless the cluster has generated a secret.
    None,
    /// A secret that all nodes know.
    Secret(Secrets),
    /// A file with one secret per line, which may change at runtime. This node uses the first and accepts all.
    SecretFile(PathBuf),
    /// A certificate from a CA that is dedicated to this cluster's nodes. The PEM files may change at runtime.
    Certificate {
        /// The node's certificate, followed by any intermediate certificates.
        certificate: PathBuf,
        /// The certificate's private key.
        key: PathBuf,
        /// The CA certificates.
        authority: PathBuf,
        /// The CAs of client certificates, if any. A certificate from one of them is not accepted as a node's, unless
        /// `names` distinguishes nodes from clients.
        clients: Option<PathBuf>,
        /// If not empty, a node's certificate must be valid for one of these host names.
        names: Vec<String>,
    },
}

impl Credentials {
    /// Validates the files as a node does at startup. Blocks the calling thread.
    ///
    /// # Errors
    /// Returns [`SecurityError`] if a node could not start with these credentials.
    pub fn check(&self) -> Result<(), SecurityError> {
        match self {
            Self::None | Self::Secret(_) => Ok(()),
            Self::SecretFile(path) => Secrets::parse(&read_small_file(path)?)
                .map(drop)
                .map_err(|error| SecurityError::SecretFile { path: path.clone(), error }),
            Self::Certificate { .. } => Keys::load(self, Encryption::Always, None).map(drop),
        }
    }
}

/// Formats the credentials without revealing any secret.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::Secret(_) => f.write_str("Secret"),
            Self::SecretFile(path) => f.debug_tuple("SecretFile").field(path).finish(),
            Self::Certificate { certificate, .. } => f.debug_tuple("Certificate").field(certificate).finish(),
        }
    }
}

/// Specifies whether a connection between nodes stays encrypted after both sides have authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// All traffic is encrypted. This applies if either node requests it.
    Always,
    /// The connection continues without encryption. Only for networks that are safe from eavesdropping and
    /// tampering.
    AuthenticateOnly,
}

/// An error returned when a node's credentials are unusable.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// A file is missing or malformed.
    #[error(transparent)]
    File(#[from] FileError),
    /// A secret is not usable.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The secret's file is not usable.
    #[error("{}: {error}", path.display())]
    SecretFile {
        /// The file.
        path: PathBuf,
        /// The reason.
        error: SecretError,
    },
    /// The nodes' CA also issues client certificates, so a client could impersonate a node.
    #[error(
        "{}: this CA also issues client certificates ({}), so any client could impersonate a node; use a \
         separate CA for the nodes, or give their certificates a host name that no client has and list it in \
         cluster_tls_names",
        authority.display(),
        clients.display()
    )]
    SharedCa {
        /// The file with the nodes' CA.
        authority: PathBuf,
        /// The file with the clients' CA.
        clients: PathBuf,
    },
    /// The certificate matches none of the configured node names, so other nodes would reject it.
    #[error(
        "{}: the certificate matches none of the names in cluster_tls_names ({names})",
        certificate.display()
    )]
    NameMismatch {
        /// The certificate file.
        certificate: PathBuf,
        /// The configured node names.
        names: String,
    },
    /// A name is not a valid host name.
    #[error("cluster_tls_names: {name:?} is not a valid host name")]
    BadName {
        /// The malformed name.
        name: String,
    },
    /// The certificate and the key do not form a usable identity.
    #[error("invalid cluster certificate or key: {0}")]
    Keys(String),
}
