//! Authenticates nodes of one cluster to each other and encrypts their traffic: mutual TLS 1.3, with an
//! authority that every holder of the cluster's secret can derive, or with configured certificates.
//!
//! Before: `dial` and `serve`, which open sockets. Knows no message, only which nodes may exchange any.

mod connect;
mod files;
mod keys;
mod secret;
mod stream;
mod verify;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::RwLock;

pub use files::{FileError, read_authorities, read_certificates, read_key, read_small};
pub use secret::{SECRET_MIN_BYTES, SecretError, Secrets};

pub(crate) use connect::{OpenError, Refusal, accept, cause, open};
pub(crate) use stream::{Hangup, Wire, hangup};

use keys::Keys;

use crate::network::Network;

/// The credentials that a node authenticates itself with.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// None: every client of the cluster port is trusted.
    None,
    /// A secret that all nodes know.
    Secret(Secrets),
    /// Secrets in a file that may change while the node runs, one a line: the first is used by this node, all
    /// are accepted.
    SecretFile(PathBuf),
    /// A certificate of an authority that certifies nodes of this cluster only, in PEM files that may change
    /// while the node runs.
    Certificate {
        /// The node's certificate, and the intermediate ones.
        certificate: PathBuf,
        /// The certificate's private key.
        key: PathBuf,
        /// The authority, or several.
        authority: PathBuf,
        /// The authorities of clients' certificates, if clients have any: a certificate by one of them is no
        /// node's, unless `names` distinguish nodes from clients.
        clients: Option<PathBuf>,
        /// If there are any, a node's certificate must be for one of these host names.
        names: Vec<String>,
    },
}

impl Credentials {
    /// Reads the files as a start would. Blocks.
    ///
    /// # Errors
    /// [`SecurityError`]: a node could not start with them.
    pub fn check(&self) -> Result<(), SecurityError> {
        match self {
            Self::None | Self::Secret(_) => Ok(()),
            Self::SecretFile(path) => Secrets::parse(&read_small(path)?)
                .map(drop)
                .map_err(|error| SecurityError::SecretFile { path: path.clone(), error }),
            Self::Certificate { .. } => Keys::load(self, Encryption::Always, None).map(drop),
        }
    }
}

/// Never shows a secret.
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

/// How a connection between nodes continues after both have authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// Everything is encrypted. Applies when only one of the two nodes wants it, too.
    Always,
    /// The connection continues without encryption. Only for networks that are safe from eavesdropping and
    /// tampering.
    ProofOnly,
}

/// Why a node's credentials are unusable.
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
    /// The authority certifies clients too, which could then pass for nodes.
    #[error(
        "{}: this authority certifies clients as well ({}), so that each of them could pass for a node: give \
         the nodes an authority of their own, or have it write a host name that no client gets into the \
         nodes' certificates, and \
         tell that name in cluster_tls_names",
        authority.display(),
        clients.display()
    )]
    Shared {
        /// The file of the nodes' authority.
        authority: PathBuf,
        /// The file of the clients' one.
        clients: PathBuf,
    },
    /// The other nodes would not accept this certificate as a node's.
    #[error(
        "{}: this certificate is for none of the names in cluster_tls_names ({names})",
        certificate.display()
    )]
    Nameless {
        /// The file.
        certificate: PathBuf,
        /// The names.
        names: String,
    },
    /// A name that no certificate can have.
    #[error("cluster_tls_names: {name:?} is no host name")]
    BadName {
        /// The malformed name.
        name: String,
    },
    /// The certificate and the key do not form a usable identity.
    #[error("the cluster's certificate and key cannot be used: {0}")]
    Keys(String),
}

/// A node's credentials and those that it accepts. A cheap handle; connections use the credentials in effect
/// when they are opened.
#[derive(Clone)]
pub struct Security(Arc<Inner>);

struct Inner {
    credentials: Credentials,
    encryption: Encryption,
    /// `None`: plain.
    current: RwLock<Option<Arc<Keys>>>,
    /// `None`: the system's.
    network: Option<Arc<dyn Network>>,
}

impl Security {
    /// Without authentication.
    #[must_use]
    pub fn plain() -> Self {
        let inner = Inner {
            credentials: Credentials::None,
            encryption: Encryption::Always,
            current: RwLock::new(None),
            network: None,
        };
        Self(Arc::new(inner))
    }

    /// Without authentication, over another network than the system's.
    #[must_use]
    pub fn over(network: Arc<dyn Network>) -> Self {
        let inner = Inner {
            credentials: Credentials::None,
            encryption: Encryption::Always,
            current: RwLock::new(None),
            network: Some(network),
        };
        Self(Arc::new(inner))
    }

    /// Reads the credentials. Blocks: files are read, and a secret takes a moment to become keys.
    ///
    /// # Errors
    /// [`SecurityError`]: a file or a secret cannot be used.
    pub fn load(credentials: Credentials, encryption: Encryption) -> Result<Self, SecurityError> {
        let keys = Keys::load(&credentials, encryption, None)?;
        let current = RwLock::new(keys.map(Arc::new));
        Ok(Self(Arc::new(Inner { credentials, encryption, current, network: None })))
    }

    /// Reads the files again; later connections use the new content. True when the content has changed.
    /// Blocks.
    ///
    /// # Errors
    /// [`SecurityError`]; the old content stays in use.
    pub fn reload(&self) -> Result<bool, SecurityError> {
        let known = self.keys();
        let Some(keys) = Keys::load(&self.0.credentials, self.0.encryption, known.as_deref())? else {
            return Ok(false);
        };
        *self.0.current.write() = Some(Arc::new(keys));
        Ok(true)
    }

    /// Whether peers must authenticate.
    #[must_use]
    pub fn is_proved(&self) -> bool {
        self.0.current.read().is_some()
    }

    pub(crate) fn network(&self) -> Option<&Arc<dyn Network>> {
        self.0.network.as_ref()
    }

    pub(crate) fn keys(&self) -> Option<Arc<Keys>> {
        self.0.current.read().clone()
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Security").field(&self.0.credentials).finish()
    }
}
