//! Consistency checks for the catalogue's indexes. Tests run them after applying generated command logs. Each
//! check walks the whole state.

use std::collections::BTreeSet;

use warren_types::{QueueHost, QueueId, QueueSpec};

use crate::binding_key::Target;
use crate::state::Catalogue;
use crate::topology::Vhost;

impl Catalogue {
    /// Checks that all indexes are consistent with each other.
    ///
    /// # Errors
    /// Returns a description of the first inconsistency. An inconsistency indicates a bug, and the state must
    /// not be used.
    pub fn check_invariants(&self) -> Result<(), String> {
        let mut queues: BTreeSet<QueueId> = BTreeSet::new();
        for (name, vhost) in &self.vhosts {
            vhost.check().map_err(|reason| format!("vhost '{name}': {reason}"))?;
            for queue in vhost.queues.keys() {
                let spec =
                    self.queue_index.get(*queue).ok_or_else(|| format!("queue {queue} has no host"))?;
                let known = vhost.queues.get(queue) == Some(spec)
                    && (vhost.queue(&spec.name) == Some(spec) || vhost.is_of_exchange(spec));
                if !known || spec.vhost != *name || queue.0 > self.last_queue_id || !queues.insert(*queue) {
                    return Err(format!("queue {queue} differs between indexes"));
                }
            }
        }
        if queues.len() != self.queue_index.len() {
            return Err("there are queues without a vhost".to_owned());
        }
        if let Some(id) = self.altered_queues.keys().find(|id| self.current_or_deleted_queue(**id).is_none())
        {
            return Err(format!("the alterations of queue {id} have outlasted it"));
        }
        if let Some(id) = self.last_seen.keys().find(|id| !queues.contains(id)) {
            return Err(format!("the time at which queue {id} was last seen has outlasted it"));
        }
        if let Some(id) = self.queue_copies.keys().find(|id| !queues.contains(id)) {
            return Err(format!("the number of copies of queue {id} has outlasted it"));
        }
        self.queue_index.check()?;
        let least = self.shards.keys().map(|shard| self.queue_index.count(QueueHost::Shard(*shard))).min();
        let taken =
            self.queue_index.least_loaded(&[]).map(|shard| self.queue_index.count(QueueHost::Shard(shard)));
        if least != taken {
            return Err("the next queue would not go to the least loaded shard".to_owned());
        }
        Ok(())
    }
}

impl Vhost {
    fn is_of_exchange(&self, spec: &QueueSpec) -> bool {
        self.exchanges.values().any(|exchange| exchange.own_queue.as_deref() == Some(spec))
    }

    // Checks that every binding is indexed at both ends, and that there are no other index entries.
    fn check(&self) -> Result<(), String> {
        let mut outgoing = 0;
        if !self.has_consistent_names() {
            return Err("the index of queue names differs from the queues".to_owned());
        }
        if !self.orphaned_queues.is_empty() {
            return Err("the queues of deleted exchanges were not removed".to_owned());
        }
        for (name, exchange) in &self.exchanges {
            if **name != *exchange.record.name {
                return Err(format!("exchange '{name}' is named '{}'", exchange.record.name));
            }
            outgoing += exchange.outgoing.len();
            for key in exchange.outgoing.keys() {
                let exists = match &key.target {
                    Target::Queue(queue) => self.queues.contains_key(queue),
                    Target::Exchange(name) => self.exchanges.contains_key(name),
                };
                if !exists || !self.incoming.contains_key(&(key.target.clone(), (name.clone(), key.clone())))
                {
                    return Err(format!("a binding of exchange '{name}' is missing at its destination"));
                }
            }
        }
        let incoming = self.incoming.len();
        // Every outgoing binding is also an incoming one, so equal counts imply equal sets.
        if outgoing != incoming {
            return Err(format!("{outgoing} bindings at their sources, {incoming} at their destinations"));
        }
        Ok(())
    }
}
