//! Applies the commands that declare and delete queues, and assigns each new queue its id and host.

use std::sync::Arc;

use warren_proto::catalogue::{DeclareQueue, Deletion};
use warren_types::{AmqpError, ExclusiveOwner, QueueHost, QueueId, QueueSpec, ReplyCode, ShardId};

use super::Effect;
use super::cluster::not_a_member;
use crate::arguments::validate_queue_arguments;
use crate::names::{amqp_error, check_name, holding_exchange, no_vhost};
use crate::state::Catalogue;

impl Catalogue {
    pub(super) fn declare_queue(&mut self, declare: &DeclareQueue) -> Result<Effect, AmqpError> {
        let (vhost_name, state) =
            self.vhosts.get_key_value(declare.vhost.as_str()).ok_or_else(|| no_vhost(&declare.vhost))?;
        let vhost_name = Arc::clone(vhost_name);
        if let Some(existing) = state.queue(&declare.name) {
            self.match_declaration(existing, declare)?;
            return Ok(Effect { queue: Some(existing.id), ..Effect::unchanged() });
        }
        let arguments = state.stored_arguments(
            &declare.name,
            declare.durable,
            declare.exclusive,
            declare.auto_delete,
            &declare.arguments,
        );
        check_name("queue name", &declare.name)?;
        validate_queue_arguments(&declare.vhost, &declare.name, &arguments)?;
        state.check_queue_limit(&declare.vhost, &declare.name, self.exempts_internal_queues())?;
        let durable = declare.durable && declare.exclusive.is_none();
        let host = if durable {
            self.choose_durable_host(&declare.avoid)?
        } else {
            self.check_home_node(declare)?;
            QueueHost::Node(declare.home, declare.slot)
        };
        let spec = Arc::new(QueueSpec {
            id: self.allocate_queue_id(),
            vhost: Arc::clone(&vhost_name),
            name: Arc::from(declare.name.as_str()),
            host,
            durable,
            exclusive: declare.exclusive,
            auto_delete: declare.auto_delete,
            arguments: self.tables.share(&arguments),
        });
        self.queue_index.insert(&spec);
        let id = spec.id;
        if let Some(state) = self.vhosts.get_mut(&vhost_name) {
            state.put_queue(spec);
            state.declarers.insert(id, &declare.user);
        }
        Ok(Effect { queue: Some(id), ..Effect::created() }.with_topology_change(&vhost_name))
    }

    /// Chooses the least loaded shard for a new durable queue.
    pub(super) fn choose_durable_host(&self, avoid: &[ShardId]) -> Result<QueueHost, AmqpError> {
        self.queue_index.least_loaded(avoid).map(QueueHost::Shard).ok_or_else(|| {
            amqp_error(ReplyCode::InternalError, "the cluster has no shard to hold a durable queue")
        })
    }

    // Refuses a queue whose node was removed, or whose owner's node has restarted, because such a queue would
    // never be deleted.
    fn check_home_node(&self, declare: &DeclareQueue) -> Result<(), AmqpError> {
        if !self.nodes.contains_key(&declare.home) {
            return Err(not_a_member(declare.home));
        }
        if let Some(owner) = declare.exclusive {
            let node = self.nodes.get(&owner.node).ok_or_else(|| not_a_member(owner.node))?;
            if owner.incarnation < node.incarnation {
                return Err(amqp_error(
                    ReplyCode::ConnectionForced,
                    format!("the connection was lost when node {} started again", owner.node),
                ));
            }
        }
        Ok(())
    }

    pub(super) fn delete_queue(&mut self, queue: QueueId, deletion: Option<&Deletion>) -> Effect {
        if let Some(deletion) = deletion {
            self.keep_deleted(queue, deletion);
        }
        let (mut effect, spec) = (Effect::unchanged(), self.queue_by_id(queue).cloned());
        self.drop_queues([queue], &mut effect);
        // A leader deletes a holding queue only to complete the conditional deletion of its exchange. If a client has
        // bound the exchange since, it stays, and needs a new queue.
        if let Some(spec) = spec
            && let Some(exchange) = holding_exchange(&spec.name)
        {
            match self.delete_exchange(&spec.vhost, exchange, true) {
                Ok(_) => effect.touch(&spec.vhost),
                Err(_) => self.add_holding_queues(&mut effect),
            }
        }
        effect
    }

    pub(super) fn forget_queues(&mut self, queues: &[QueueId]) -> Effect {
        let forgotten = queues.iter().filter(|queue| self.forget_deleted(**queue)).count();
        if forgotten > 0 { Effect::changed() } else { Effect::unchanged() }
    }

    pub(super) fn release_owner(&mut self, owner: ExclusiveOwner) -> Effect {
        let mut effect = Effect::unchanged();
        self.drop_queues(self.queue_index.owned_by(owner), &mut effect);
        effect
    }

    pub(super) fn adopt_queues(&mut self, queues: &[QueueId], user: &str) -> Effect {
        let mut effect = Effect::unchanged();
        for &queue in queues {
            let vhost = self.queue_index.get(queue).and_then(|spec| self.vhosts.get_mut(&spec.vhost));
            let Some(vhost) = vhost.filter(|vhost| vhost.declarers.of(queue) != user) else { continue };
            let first_from = |start| vhost.queues.iter_from(move |id| *id < start).next().map(|(id, _)| *id);
            vhost.declarers.replace(queue, user, first_from);
            effect.changed = true;
        }
        effect
    }

    /// Deletes queues with their bindings; queues that do not exist are ignored.
    pub(super) fn drop_queues(&mut self, queues: impl IntoIterator<Item = QueueId>, effect: &mut Effect) {
        for queue in queues {
            let Some(spec) = self.queue_index.remove(queue) else { continue };
            if let Some(vhost) = self.vhosts.get_mut(&spec.vhost) {
                vhost.remove_queue(queue);
                let first_from =
                    |start| vhost.queues.iter_from(move |id| *id < start).next().map(|(id, _)| *id);
                vhost.declarers.remove(queue, first_from);
            }
            self.last_seen.remove(&queue);
            self.queue_copies.remove(&queue);
            if !self.deleted_queues.contains_key(&queue) {
                self.altered_queues.remove(&queue);
            }
            effect.touch(&spec.vhost);
            effect.deleted_queues.push(queue);
        }
    }
}
