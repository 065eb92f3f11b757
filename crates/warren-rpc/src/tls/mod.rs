//! Authenticates the nodes of a cluster and encrypts their traffic with mutual TLS 1.3.

mod connect;
pub(crate) mod identity;
pub(crate) mod pinned;
mod stream;

use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use warren_tls::cluster::Keys;
pub use warren_tls::cluster::{Credentials, Encryption, Secrets, SecurityError};

pub(crate) use connect::{OpenError, Refusal, accept, cause, open};
pub(crate) use stream::{CloseGuard, ConnectionControl, ConnectionInfo, Wire, close_guard};

use crate::network::Network;

/// A cheap handle to a node's credentials and trust settings. A connection uses those in effect when it is opened.
#[derive(Clone)]
pub struct Security(Arc<Inner>);

struct Inner {
    credentials: Credentials,
    encryption: Encryption,
    /// The current TLS configurations, or `None` if authentication is disabled.
    current: RwLock<Option<Arc<Keys>>>,
    /// The simulated network, if any.
    network: Option<Arc<dyn Network>>,
}

impl Security {
    /// Creates settings with authentication disabled.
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

    /// Creates settings that use a simulated network, with authentication disabled.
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

    /// Loads the credentials. Blocks on file reads and key derivation.
    ///
    /// # Errors
    /// Returns [`SecurityError`] if a file or a secret is unusable.
    pub fn load(credentials: Credentials, encryption: Encryption) -> Result<Self, SecurityError> {
        let keys = Keys::load(&credentials, encryption, None)?;
        let current = RwLock::new(keys.map(Arc::new));
        Ok(Self(Arc::new(Inner { credentials, encryption, current, network: None })))
    }

    /// Reloads the files for future connections, and returns whether they have changed. Blocks the calling
    /// thread.
    ///
    /// # Errors
    /// Returns [`SecurityError`] if a file or a secret is unusable. The old credentials then stay in use.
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
    pub fn requires_authentication(&self) -> bool {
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
