//! Applies the commands that pair two clusters and change their roles.
//!
//! ```text
//! Primary --set_attempt (odd)--> Yielding --follow (planned swap)--> Standby --promote--> Primary
//! Yielding --set_attempt (even)--> Primary --follow (if empty)--> Standby
//! Primary, Yielding --fence--> Fenced --follow (rejoin)--> Standby
//! Held --release--> Primary
//! Held --follow (if empty)--> Standby
//! ```

use warren_proto::standby::change::Kind;
use warren_proto::standby::{
    Announcement, Change, Offer, Pairing, Peer, PeerUpdate, Predecessor, Role, Succession,
};
use warren_types::AmqpError;

use super::Effect;
use crate::role::{refusal, role_refusal};
use crate::state::Catalogue;

/// The highest epoch and attempt. Shards store both in one number.
const COUNTER_MAX: u64 = (1 << 23) - 1;

impl Catalogue {
    pub(super) fn change_pairing(&mut self, change: &Change) -> Result<Effect, AmqpError> {
        let old = self.pairing.clone().unwrap_or_default();
        let own = self.cluster.as_ref().ok_or_else(|| refusal("the cluster has not formed yet"))?.id;
        let Some(kind) = &change.kind else { return Ok(Effect::unchanged()) };
        let is_pairing =
            matches!(kind, Kind::Identify(_) | Kind::Accept(_) | Kind::Fence(_) | Kind::Follow(_));
        if !is_pairing && change.epoch != old.epoch {
            return Err(refusal(format!(
                "epoch {} has ended; this cluster is in epoch {}",
                change.epoch, old.epoch
            )));
        }
        let mut effect = Effect::unchanged();
        let new = match kind {
            Kind::Identify(identity) => {
                Pairing { identity: old.identity.clone().or_else(|| Some(identity.clone())), ..old.clone() }
            }
            Kind::Accept(offer) => {
                accept(&old, own, offer, self.rejoining(&old, own, offer), self.assumed_peer_format())?
            }
            Kind::Fence(primary) => match self.keeps_cuts() && replaces_peer(&old, primary) {
                true => fence(&Pairing { peer: primary.sender.clone(), ..old.clone() }, own, primary)?,
                false => fence(&old, own, primary)?,
            },
            Kind::Follow(primary) => self.follow(&old, own, primary)?,
            Kind::SetAttempt(attempt) => set_attempt(&old, *attempt)?,
            Kind::Freeze(attempt) => {
                require(&old, Role::Yielding)?;
                Pairing { is_frozen: old.is_frozen || *attempt == old.attempt, ..old.clone() }
            }
            Kind::Update(update) => update_peer(&old, update),
            Kind::Remove(_) => remove(&old)?,
            Kind::Release(_) => release(&old)?,
            Kind::Grow(count) => return require(&old, Role::Standby).and_then(|()| self.grow(*count)),
            Kind::Apply(items) => {
                return require(&old, Role::Standby).and_then(|()| self.mirror(&items.items));
            }
            Kind::Promote(succession) => {
                let mut new = promote(&old, succession)?;
                // The former primary may never report again.
                if self.keeps_peer_format() {
                    new.peer_log_format = self.peer_log_format();
                }
                new.predecessors = self.inherited_predecessors();
                effect = self.take_over_definitions();
                new
            }
        };
        let new = self.keep_cuts(&old, new, own, kind);
        effect.changed |= new != old;
        self.pairing = Some(new);
        Ok(effect)
    }

    fn follow(&self, old: &Pairing, own: u64, primary: &Announcement) -> Result<Pairing, AmqpError> {
        let peer = sender(old, own, primary)?;
        let swap = primary.succession.as_ref().filter(|succession| {
            old.is_frozen && succession.attempt == old.attempt && primary.epoch == old.epoch + 1
        });
        match old.role() {
            Role::Standby if primary.epoch == old.epoch => {
                return Ok(Pairing { peer: Some(peer), max_lag_ms: primary.max_lag_ms, ..old.clone() });
            }
            Role::Primary | Role::Held
                if primary.is_acceptance && old.peer.is_none() && primary.epoch >= old.epoch =>
            {
                self.check_is_empty()?
            }
            Role::Yielding if swap.is_some() => {}
            Role::Fenced if primary.is_acceptance && primary.epoch > old.epoch => {}
            Role::Primary | Role::Yielding | Role::Fenced | Role::Standby | Role::Held => {
                return Err(refusal(format!(
                    "cannot follow epoch {}: this cluster is {} in epoch {}",
                    primary.epoch,
                    old.role().as_str(),
                    old.epoch
                )));
            }
        }
        Ok(Pairing {
            identity: old.identity.clone(),
            role: Role::Standby.into(),
            epoch: primary.epoch,
            peer: Some(peer),
            max_lag_ms: primary.max_lag_ms,
            succession: swap.cloned(),
            last_followed: primary.epoch,
            ..Pairing::default()
        })
    }
}

fn require(pairing: &Pairing, role: Role) -> Result<(), AmqpError> {
    if pairing.role() == role {
        return Ok(());
    }
    Err(refusal(role_refusal(pairing.role()).unwrap_or("this cluster is a primary")))
}

/// Returns the sender of an announcement, if it is a primary that this cluster may follow.
fn sender(old: &Pairing, own: u64, primary: &Announcement) -> Result<Peer, AmqpError> {
    let is_valid = primary.receiver == own
        && old.identity.is_some()
        && matches!(primary.role(), Role::Primary | Role::Yielding)
        && (1..COUNTER_MAX).contains(&primary.epoch);
    let sender = primary.sender.clone().filter(|_| is_valid);
    let sender =
        sender.ok_or_else(|| refusal("the acceptance is not from a primary, or not for this cluster"))?;
    match &old.peer {
        Some(peer) if peer.cluster != sender.cluster => {
            Err(refusal(format!("this cluster is paired with another one, '{}'", peer.name)))
        }
        Some(peer) if peer.has_fixed_addresses && !sender.has_fixed_addresses => {
            Ok(Peer { certificate: sender.certificate, ..peer.clone() })
        }
        Some(_) | None => Ok(sender),
    }
}

fn accept(
    old: &Pairing,
    own: u64,
    offer: &Offer,
    former: Option<Predecessor>,
    peer_log_format: u32,
) -> Result<Pairing, AmqpError> {
    let standby = offer.standby.clone().filter(|_| old.identity.is_some() && offer.epoch < COUNTER_MAX);
    let mut standby = standby.ok_or_else(|| refusal("the offer is invalid"))?;
    if standby.cluster == own {
        return Err(refusal("a cluster cannot be its own standby"));
    }
    if let Some(reason) = role_refusal(old.role()) {
        return Err(refusal(format!("the given primary cannot take a standby: {reason}")));
    }
    if (offer.is_rejoin || offer.peer != 0) && offer.peer != own && former.is_none() {
        return Err(refusal(format!(
            "cluster '{}' is paired with another cluster than this primary",
            standby.name
        )));
    }
    if offer.is_rejoin && offer.epoch >= old.epoch {
        return Err(refusal(format!(
            "cluster '{}' is in epoch {}, so the cluster in epoch {} is not its successor",
            standby.name, offer.epoch, old.epoch
        )));
    }
    if offer.role() == Role::Standby && offer.epoch != old.epoch {
        return Err(refusal(format!(
            "cluster '{}' is the standby of an earlier epoch; delete its data and start it again",
            standby.name
        )));
    }
    let is_same_peer = old.peer.as_ref().is_some_and(|peer| peer.cluster == standby.cluster);
    // A former primary that is lost permanently never rejoins, so a new standby may take its place.
    if let Some(peer) = old.peer.as_ref().filter(|_| !is_same_peer && old.succession.is_none()) {
        // A former primary still gets its cut, so that it can save its messages.
        return former.map(|_| old.clone()).ok_or_else(|| {
            refusal(format!(
                "the primary already has a standby, '{}'; run `warren standby remove` on the primary first",
                peer.name
            ))
        });
    }
    let (known, succession) = match former {
        _ if is_same_peer => (old.peer.clone(), old.succession.clone().filter(|_| offer.is_rejoin)),
        Some(former) => (former.peer.clone(), Some(former.succession())),
        None => (None, None),
    };
    if let Some(peer) = known.filter(|peer| peer.has_fixed_addresses && !standby.has_fixed_addresses) {
        standby = Peer { certificate: standby.certificate, ..peer };
    }
    Ok(Pairing {
        epoch: old.epoch.max(offer.epoch).max(1),
        peer: Some(standby),
        max_lag_ms: if is_same_peer && offer.max_lag_ms == 0 { old.max_lag_ms } else { offer.max_lag_ms },
        succession,
        has_cut: old.has_cut && is_same_peer,
        peer_log_format,
        ..old.clone()
    })
}

/// Returns whether the sender has the cut of this cluster's epoch, although it is not the peer. It has then been removed,
/// or it has succeeded the peer.
fn replaces_peer(old: &Pairing, primary: &Announcement) -> bool {
    let cut = primary.succession.as_ref().and_then(|succession| succession.divergence.as_ref());
    let [peer, sender] = [&old.peer, &primary.sender].map(|peer| peer.as_ref().map(|peer| peer.cluster));
    peer != sender && cut.is_some_and(|cut| cut.epoch != 0 && cut.epoch == old.epoch)
}

fn fence(old: &Pairing, own: u64, primary: &Announcement) -> Result<Pairing, AmqpError> {
    let peer = sender(old, own, primary)?;
    if old.peer.is_none() || old.role() == Role::Standby || primary.epoch <= old.epoch {
        return Err(refusal("this cluster is not a former primary of the sender"));
    }
    // Without a divergence, every message counts as unshipped.
    let known = primary.succession.as_ref().and_then(|succession| succession.divergence.clone());
    Ok(Pairing {
        role: Role::Fenced.into(),
        peer: Some(peer),
        is_frozen: false,
        succession: None,
        divergence: Some(known.or_else(|| old.divergence.clone()).unwrap_or_default()),
        ..old.clone()
    })
}

fn release(old: &Pairing) -> Result<Pairing, AmqpError> {
    // A retried command finds a primary.
    if old.role() != Role::Primary {
        require(old, Role::Held)?;
    }
    Ok(Pairing { role: Role::Primary.into(), ..old.clone() })
}

fn set_attempt(old: &Pairing, attempt: u64) -> Result<Pairing, AmqpError> {
    if old.role() != Role::Yielding {
        require(old, Role::Primary)?;
    }
    if attempt <= old.attempt {
        return Ok(old.clone());
    }
    if old.peer.is_none() || attempt > COUNTER_MAX {
        return Err(refusal("this cluster cannot hand over to a standby"));
    }
    let role = if attempt % 2 == 1 { Role::Yielding } else { Role::Primary };
    Ok(Pairing { role: role.into(), attempt, is_frozen: false, ..old.clone() })
}

fn promote(old: &Pairing, succession: &Succession) -> Result<Pairing, AmqpError> {
    require(old, Role::Standby)?;
    Ok(Pairing {
        identity: old.identity.clone(),
        role: Role::Primary.into(),
        epoch: old.epoch + 1,
        peer: old.peer.clone(),
        max_lag_ms: old.max_lag_ms,
        succession: Some(succession.clone()),
        last_followed: old.last_followed,
        ..Pairing::default()
    })
}

/// Records what a request from the peer has shown. On a primary, the peer is then known to follow.
fn update_peer(old: &Pairing, update: &PeerUpdate) -> Pairing {
    let mut new = old.clone();
    let Some(peer) = &mut new.peer else { return new };
    if !peer.has_fixed_addresses && !update.addresses.is_empty() {
        peer.addresses.clone_from(&update.addresses);
    }
    if matches!(old.role(), Role::Primary | Role::Yielding) {
        new.succession = None;
        new.has_cut |= update.has_cut;
    }
    new.peer_log_format = if update.log_format == 0 { old.peer_log_format } else { update.log_format };
    new
}

fn remove(old: &Pairing) -> Result<Pairing, AmqpError> {
    require(old, Role::Primary)?;
    if old.peer.is_none() {
        return Err(refusal("this cluster has no standby"));
    }
    Ok(Pairing { peer: None, max_lag_ms: 0, has_cut: false, succession: None, ..old.clone() })
}
