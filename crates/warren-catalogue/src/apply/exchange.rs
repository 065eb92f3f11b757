//! Applies the commands that declare and delete exchanges.

use std::sync::Arc;

use warren_proto::catalogue::{ExchangeKind, ExchangeRecord};
use warren_types::{AmqpError, QueueSpec, ReplyCode};

use super::Effect;
use crate::arguments::validate_exchange_arguments;
use crate::equivalence::check_exchange_equivalence;
use crate::event_exchange::event_exchange;
use crate::feature::Feature;
use crate::names::{
    amqp_error, check_exchange_deletable, check_exchange_name, check_length, check_not_default_exchange,
    exchange_resource, history_queue_name, holding_queue_name, no_vhost,
};
use crate::routing::{check_arguments, delayed, recent_history};
use crate::state::Catalogue;

impl Catalogue {
    pub(super) fn declare_exchange(
        &mut self,
        vhost: &str,
        declared: &ExchangeRecord,
    ) -> Result<Effect, AmqpError> {
        check_not_default_exchange(&declared.name)?;
        let is_event_exchange = *declared == event_exchange() && self.accepts_event_exchange();
        let state = self.vhosts.get_mut(vhost).ok_or_else(|| no_vhost(vhost))?;
        if let Some(existing) = state.exchanges.get(declared.name.as_str()) {
            check_exchange_equivalence(vhost, &existing.record, declared)?;
            return Ok(Effect::unchanged());
        }
        if !is_event_exchange {
            check_exchange_name(&declared.name)?;
        }
        check_length("exchange name", &declared.name)?;
        delayed::check(declared)?;
        validate_exchange_arguments(vhost, &declared.name, &declared.arguments)?;
        check_arguments(declared.kind, &declared.arguments)?;
        let own_queue = self.create_own_queue(vhost, declared)?;
        let Some(state) = self.vhosts.get_mut(vhost) else { return Ok(Effect::unchanged()) };
        state.insert_exchange(declared.clone());
        if let Some(own_queue) = own_queue {
            state.put_queue(own_queue);
        }
        Ok(Effect::created().with_topology_change(vhost))
    }

    /// Creates the queue that an exchange of this type needs, if any. It is always replicated, like the exchange itself.
    fn create_own_queue(
        &mut self,
        vhost: &str,
        declared: &ExchangeRecord,
    ) -> Result<Option<Arc<QueueSpec>>, AmqpError> {
        let (name, arguments) = if declared.kind == ExchangeKind::RecentHistory {
            (history_queue_name(&declared.name), recent_history::queue_arguments(&declared.arguments))
        } else if declared.kind == ExchangeKind::DelayedMessage && self.supports(Feature::LateRouting) {
            (holding_queue_name(&declared.name), delayed::holding_queue_arguments(&declared.name))
        } else {
            return Ok(None);
        };
        let Some(vhost) = self.vhosts.get_key_value(vhost).map(|(name, _)| Arc::clone(name)) else {
            return Ok(None);
        };
        let host = self.choose_durable_host(&self.recorded_shards_to_avoid())?;
        let spec = Arc::new(QueueSpec {
            id: self.allocate_queue_id(),
            vhost,
            name: Arc::from(name),
            host,
            durable: true,
            exclusive: None,
            auto_delete: false,
            arguments: self.tables.share(&arguments),
        });
        self.queue_index.insert(&spec);
        Ok(Some(spec))
    }

    /// Creates the holding queues of the delayed-message exchanges that were declared before the cluster supported them.
    pub(super) fn add_holding_queues(&mut self, effect: &mut Effect) {
        let mut lacking = Vec::new();
        for (name, vhost) in &self.vhosts {
            let exchanges = vhost.exchanges.values().filter(|exchange| exchange.own_queue.is_none());
            let delayed = exchanges.filter(|exchange| exchange.record.kind == ExchangeKind::DelayedMessage);
            lacking.extend(delayed.map(|exchange| (Arc::clone(name), Arc::clone(&exchange.record))));
        }
        for (vhost, exchange) in lacking {
            if let (Ok(Some(queue)), Some(state)) =
                (self.create_own_queue(&vhost, &exchange), self.vhosts.get_mut(&vhost))
            {
                state.put_queue(queue);
                effect.touch(&vhost);
            }
        }
    }

    /// Deletes the own queues of the exchanges that the command has deleted.
    pub(super) fn drop_orphaned_queues(&mut self, effect: &mut Effect) {
        for vhost in effect.changed_vhosts.clone() {
            let orphaned =
                self.vhosts.get_mut(&vhost).map(|vhost| std::mem::take(&mut vhost.orphaned_queues));
            self.drop_queues(orphaned.unwrap_or_default(), effect);
        }
    }

    pub(super) fn delete_exchange(
        &mut self,
        vhost: &str,
        name: &str,
        if_unused: bool,
    ) -> Result<Effect, AmqpError> {
        check_exchange_deletable(vhost, name)?;
        let Some(state) = self.vhosts.get_mut(vhost) else { return Ok(Effect::unchanged()) };
        let Some(exchange) = state.exchanges.get(name) else { return Ok(Effect::unchanged()) };
        if if_unused && !exchange.outgoing.is_empty() {
            return Err(amqp_error(
                ReplyCode::PreconditionFailed,
                format!("{} in use", exchange_resource(vhost, name)),
            ));
        }
        state.remove_exchange(name);
        Ok(Effect::changed().with_topology_change(vhost))
    }
}
