//! Reads and changes the pairing in the catalogue.

use warren_proto::catalogue::Command;
use warren_proto::standby::change::Kind;
use warren_proto::standby::{Announcement, Change, Pairing, Peer, Role};
use warren_rpc::remote::{Identity, Keys};
use warren_standby::Phase;
use warren_types::AmqpError;

use super::Cluster;
use super::names::{self, Names};

impl Cluster {
    /// Returns the cluster's role, according to this node's catalogue.
    #[must_use]
    pub fn role(&self) -> Role {
        self.catalogue().read().role()
    }

    /// Waits until this node has learned that no standby replaced its cluster while it was down. Cancel safe.
    pub async fn wait_for_role_confirmation(&self) {
        // `self` owns the sender, so this cannot fail.
        drop(self.is_role_confirmed.subscribe().wait_for(|is_confirmed| *is_confirmed).await);
    }

    pub(crate) fn is_role_confirmed(&self) -> bool {
        *self.is_role_confirmed.borrow()
    }

    pub(crate) fn confirm_role(&self) {
        self.is_role_confirmed.send_replace(true);
    }

    /// Whether the cluster keeps its messages unchanged, and operators read them from the replicas.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.role(), Role::Held | Role::Fenced)
    }

    pub(crate) fn phase(&self) -> Phase {
        Phase::of(self.catalogue().read().pairing())
    }

    /// Returns the pairing, which is empty if the cluster was never paired.
    pub(crate) fn pairing(&self) -> Pairing {
        self.catalogue().read().pairing().cloned().unwrap_or_default()
    }

    /// Proposes a change that is valid only in `epoch`.
    pub(crate) async fn change_pairing(&self, epoch: u64, kind: Kind) -> Result<(), AmqpError> {
        let command = Command::Standby(Box::new(Change { epoch, kind: Some(kind) }));
        self.catalogue().read().check_nodes_support(&command)?;
        self.propose(command).await.map(drop)
    }

    /// Stores this primary's names in the catalogue, from which its standby copies them.
    pub(crate) async fn share_names(&self) -> Result<(), AmqpError> {
        let update = Names::update(&self.catalogue().read(), self.config.cluster_name.as_deref());
        let Some(command) = update else { return Ok(()) };
        self.propose(command).await.map(drop)
    }

    /// Describes this cluster to the other one.
    pub(crate) fn as_peer(&self) -> Peer {
        let catalogue = self.catalogue().read();
        let own = || Names::own(&catalogue, None).map(|names| names.identity);
        let name = names::given(&catalogue).or_else(own).unwrap_or_default();
        let identity = catalogue.pairing().and_then(|pairing| pairing.identity.as_ref());
        Peer {
            cluster: catalogue.cluster().map_or(0, |cluster| cluster.id),
            name,
            addresses: catalogue.nodes().map(|node| node.address.clone()).collect(),
            has_fixed_addresses: false,
            certificate: identity.map(|identity| identity.certificate.clone()).unwrap_or_default(),
        }
    }

    pub(crate) fn announcement(&self) -> Announcement {
        let Pairing { role, epoch, peer, max_lag_ms, succession, .. } = self.pairing();
        let receiver = peer.map_or(0, |peer| peer.cluster);
        Announcement {
            sender: Some(self.as_peer()),
            receiver,
            epoch,
            role,
            succession,
            max_lag_ms,
            is_acceptance: false,
        }
    }
}

/// Returns the keys of the link, if the cluster is paired.
pub(crate) fn keys(pairing: &Pairing) -> Option<Keys> {
    let (own, peer) = (pairing.identity.as_ref()?, pairing.peer.as_ref()?);
    let identity = Identity { certificate: own.certificate.clone(), key: own.key.clone() };
    Some(Keys { identity, peer_certificate: peer.certificate.clone() })
}
