//! Applies the commands that create and delete virtual hosts.

use std::sync::Arc;

use warren_types::{AmqpError, QueueId, ReplyCode};

use super::Effect;
use crate::names::{amqp_error, check_name};
use crate::state::Catalogue;
use crate::topology::{Vhost, predeclared_exchanges};

impl Catalogue {
    pub(super) fn create_vhost(&mut self, name: &str) -> Result<Effect, AmqpError> {
        check_name("vhost name", name)?;
        if self.vhosts.contains_key(name) {
            return Ok(Effect::unchanged());
        }
        let mut vhost = Vhost::default();
        predeclared_exchanges().for_each(|exchange| vhost.insert_exchange(exchange));
        self.vhosts.insert(Arc::from(name), vhost);
        Ok(Effect::created().with_topology_change(name))
    }

    pub(super) fn delete_vhost(&mut self, name: &str) -> Result<Effect, AmqpError> {
        if self.vhosts.get(name).is_some_and(|vhost| vhost.metadata.protected) {
            let text = format!("Cannot delete protected virtual host '{name}'");
            return Err(amqp_error(ReplyCode::PreconditionFailed, text));
        }
        let Some(vhost) = self.vhosts.remove(name) else { return Ok(Effect::unchanged()) };
        self.topic_grants.retain(|(_, within, _), _| within != name);
        self.deleted_queues.retain(|_, deleted| &*deleted.spec.vhost != name);
        self.linked_queues.retain(|(within, _), _| within != name);
        self.parameters.retain(|(within, ..), _| within.as_deref() != Some(name));
        self.grants.retain(|_, by_vhost| {
            by_vhost.remove(name);
            !by_vhost.is_empty()
        });
        let deleted_queues: Vec<QueueId> = vhost.queues.keys().copied().collect();
        for queue in &deleted_queues {
            self.queue_index.remove(*queue);
            self.last_seen.remove(queue);
            self.queue_copies.remove(queue);
        }
        self.altered_queues
            .retain(|id, _| self.queue_index.get(*id).is_some() || self.deleted_queues.contains_key(id));
        Ok(Effect { deleted_queues, ..Effect::changed() })
    }
}
