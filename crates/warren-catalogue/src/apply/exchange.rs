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
    exchange_resource, history_queue_name, no_vhost,
};
use crate::routing::{check_arguments, delayed, history};
use crate::state::Catalogue;

impl Catalogue {
    pub(super) fn declare_exchange(
        &mut self,
        vhost: &str,
        declared: &ExchangeRecord,
    ) -> Result<Effect, AmqpError> {
        check_not_default_exchange(&declared.name)?;
        // Older releases refuse its name, so this one must too while they are members, or the replicas would diverge.
        let is_event_exchange = *declared == event_exchange() && self.supports(Feature::EventExchange);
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
        let history = self.create_history_queue(vhost, declared)?;
        let Some(state) = self.vhosts.get_mut(vhost) else { return Ok(Effect::unchanged()) };
        state.insert_exchange(declared.clone());
        if let Some(history) = history {
            state.put_queue(history);
        }
        Ok(Effect::created().with_topology_change(vhost))
    }

    // Creates the history queue of an `x-recent-history` exchange. It is always replicated, like
    // the exchange itself.
    fn create_history_queue(
        &mut self,
        vhost: &str,
        declared: &ExchangeRecord,
    ) -> Result<Option<Arc<QueueSpec>>, AmqpError> {
        if declared.kind != ExchangeKind::RecentHistory {
            return Ok(None);
        }
        let Some(vhost) = self.vhosts.get_key_value(vhost).map(|(name, _)| Arc::clone(name)) else {
            return Ok(None);
        };
        let host = self.choose_durable_host(&[])?;
        let spec = Arc::new(QueueSpec {
            id: self.allocate_queue_id(),
            vhost,
            name: Arc::from(history_queue_name(&declared.name)),
            host,
            durable: true,
            exclusive: None,
            auto_delete: false,
            arguments: self.tables.share(&history::queue_arguments(&declared.arguments)),
        });
        self.queue_index.insert(&spec);
        Ok(Some(spec))
    }

    /// Deletes the history queues of the `x-recent-history` exchanges that the command has deleted.
    pub(super) fn drop_orphaned_histories(&mut self, effect: &mut Effect) {
        for vhost in effect.changed_vhosts.clone() {
            let orphaned_histories =
                self.vhosts.get_mut(&vhost).map(|vhost| std::mem::take(&mut vhost.orphaned_histories));
            self.drop_queues(orphaned_histories.unwrap_or_default(), effect);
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
