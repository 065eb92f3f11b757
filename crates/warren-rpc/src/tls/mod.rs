//! Authenticates the nodes of a cluster and encrypts their traffic with mutual TLS 1.3.

mod admission;
mod connect;
pub(crate) mod identity;
pub(crate) mod pinned;
mod stream;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
pub use warren_tls::cluster::{Credentials, Encryption, Secrets, SecurityError};
use warren_tls::cluster::{Keys, NodeCertificate};

pub use admission::SecretStage;
use admission::{Admission, Proof};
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
    admission: Mutex<Admission>,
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
            admission: Mutex::default(),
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
            admission: Mutex::default(),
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
        Ok(Self(Arc::new(Inner {
            credentials,
            encryption,
            current,
            admission: Mutex::default(),
            network: None,
        })))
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

    /// The configured credentials.
    #[must_use]
    pub fn credentials(&self) -> &Credentials {
        &self.0.credentials
    }

    /// This node's certificate, if it has one from a CA.
    #[must_use]
    pub fn certificate(&self) -> Option<NodeCertificate> {
        self.keys()?.certificate.clone()
    }

    /// Uses a secret that the cluster has generated, on a node without configured credentials. Enforcing it closes the
    /// accepted connections that have not authenticated. Blocks on key derivation.
    ///
    /// # Errors
    /// Returns [`SecurityError`] if no keys can be derived. Nothing changes then.
    pub fn use_generated_secret(&self, secrets: Secrets, stage: SecretStage) -> Result<(), SecurityError> {
        let keys = Keys::load(&Credentials::Secret(secrets), self.0.encryption, None)?;
        *self.0.current.write() = keys.map(Arc::new);
        self.0.admission.lock().set_stage(stage);
        Ok(())
    }

    /// Whether [`Self::restrict_hosts`] has an effect. Configured names take precedence.
    #[must_use]
    pub fn checks_hosts(&self) -> bool {
        matches!(&self.0.credentials, Credentials::Certificate { names, .. } if names.is_empty())
    }

    /// Accepts a certificate as a node's only if it is valid for one of these hosts.
    pub fn restrict_hosts(&self, hosts: BTreeSet<String>) {
        if self.checks_hosts() {
            self.0.admission.lock().set_hosts(hosts);
        }
    }

    /// Whether the connections that this node opens are authenticated.
    #[must_use]
    pub fn requires_authentication(&self) -> bool {
        self.has_configured_credentials() || self.0.admission.lock().stage >= Some(SecretStage::Presented)
    }

    /// Applies later changes of the rules to an accepted connection.
    pub(crate) fn track(&self, wire: &Wire) {
        if let Some(control) = wire.control() {
            self.0.admission.lock().track(control, wire.proof().clone());
        }
    }

    fn admits(&self, proof: &Proof) -> bool {
        let lacks_credentials = matches!(proof, Proof::None) && self.has_configured_credentials();
        !lacks_credentials && self.0.admission.lock().admits(proof)
    }

    fn has_configured_credentials(&self) -> bool {
        self.0.credentials != Credentials::None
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
