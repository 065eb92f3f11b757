//! The rules for the cluster port that tighten while a node runs, and the accepted connections that they apply to.
//!
//! This module does not decide when a rule may tighten; the broker does, once all members are ready for it.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use warren_tls::cluster::NodeCertificate;

use super::ConnectionControl;

/// How far a node has introduced the secret that its cluster generated. Nodes in adjacent stages can connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SecretStage {
    /// The node accepts connections with and without the secret, and opens them without.
    Stored,
    /// The node opens its connections with the secret.
    Presented,
    /// The node refuses connections without the secret.
    Enforced,
}

/// How the other side of a connection has authenticated.
#[derive(Clone, Debug)]
pub(crate) enum Proof {
    None,
    Secret,
    Certificate(NodeCertificate),
}

#[derive(Default)]
pub(super) struct Admission {
    /// `None` unless the node uses a generated secret.
    pub(super) stage: Option<SecretStage>,
    /// A certificate must be valid for one of these hosts. `None` admits every certificate of the CA.
    hosts: Option<BTreeSet<String>>,
    accepted: Vec<(Weak<ConnectionControl>, Proof)>,
}

impl Admission {
    pub(super) fn admits(&self, proof: &Proof) -> bool {
        match proof {
            Proof::None => self.stage != Some(SecretStage::Enforced),
            Proof::Secret => true,
            Proof::Certificate(certificate) => self
                .hosts
                .as_ref()
                .is_none_or(|hosts| hosts.iter().any(|host| certificate.is_valid_for(host))),
        }
    }

    /// Registers an accepted connection. Closes it if the rules have tightened since its handshake.
    pub(super) fn track(&mut self, control: &Arc<ConnectionControl>, proof: Proof) {
        if !self.admits(&proof) {
            return control.close();
        }
        self.accepted.retain(|(control, _)| control.strong_count() > 0);
        self.accepted.push((Arc::downgrade(control), proof));
    }

    pub(super) fn set_stage(&mut self, stage: SecretStage) {
        self.stage = Some(stage);
        self.close_refused();
    }

    /// Only the first call closes connections. A member that is removed later needs its connections to learn of that.
    pub(super) fn set_hosts(&mut self, hosts: BTreeSet<String>) {
        if self.hosts.replace(hosts).is_none() {
            self.close_refused();
        }
    }

    fn close_refused(&self) {
        let refused = self.accepted.iter().filter(|(_, proof)| !self.admits(proof));
        refused.filter_map(|(control, _)| control.upgrade()).for_each(|control| control.close());
    }
}
