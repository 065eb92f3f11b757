//! Finds the acks that the primary has committed. AMQP does not confirm an ack, not even in a transaction, so this
//! module inspects the replicas.

use std::collections::{BTreeMap, BTreeSet};

use warren_types::{Position, QueueHost};

use super::StandbyRun;
use crate::machine::Machine;
use crate::network::Host;
use crate::observations::MessageId;
use crate::standby::Queue;

/// The messages that each replica of the plain queue last had, by machine and number of starts. A replica that restarts
/// returns to its checkpoint.
pub(super) type StoredMessages = BTreeMap<(Host, u64), BTreeSet<MessageId>>;

impl StandbyRun {
    pub(super) fn poll_acks(&mut self) {
        // The former primary may already be applying the acks of the next epoch.
        if self.is_promoted() {
            return;
        }
        for machine in self.primary.hosts().filter_map(|host| self.world.machines.get(host - 1)) {
            let Some(stored) = stored_messages(machine) else { continue };
            let earlier = self.stored.entry((machine.host, machine.starts)).or_default();
            for id in earlier.difference(&stored) {
                self.workload.ledger().record_removal(*id, self.epoch);
            }
            *earlier = stored;
        }
    }
}

fn stored_messages(machine: &Machine) -> Option<BTreeSet<MessageId>> {
    let (specs, name) = (machine.node()?.admin().queue_specs(Some("/")), Queue::Plain.to_string());
    let spec = specs.iter().find(|spec| *spec.name == *name)?;
    let QueueHost::Shard(shard) = spec.host else { return None };
    let replica = machine.store()?.replica(shard).ok()?;
    let (messages, is_end) = replica.load(spec.id, Position(0), 1000, 1 << 20).ok()?;
    is_end.then(|| messages.iter().filter_map(|stored| MessageId::from_body(&stored.message.body)).collect())
}
