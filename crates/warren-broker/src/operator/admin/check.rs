//! Validates individual definitions without declaring them.

use warren_catalogue::{
    adapt_to_default_type, check_exchange_name, check_new_queue, check_not_default_exchange, check_queue_name,
};
use warren_proto::catalogue::{
    ApplyTo, BindingRecord, DeclareQueue, Destination, ExchangeKind, ExchangeRecord, Hashing, PolicyReach,
    PolicyRecord,
};
use warren_types::{AMQPValue, AmqpError, FieldTable, NodeId};

use super::{BindingInfo, ExchangeInfo, PolicyInfo};

/// Validates an exchange.
///
/// # Errors
/// Returns the error that declaring the exchange would produce.
pub fn check_exchange(exchange: &ExchangeInfo) -> Result<(), AmqpError> {
    check_exchange_name(&exchange.name)?;
    ExchangeKind::parse(&exchange.kind).map(drop)
}

/// Validates a queue. `default_type` is the virtual host's default queue type, or empty.
///
/// # Errors
/// Returns the error that declaring the queue would produce.
pub fn check_queue(
    default_type: &str,
    vhost: &str,
    name: &str,
    durable: bool,
    auto_delete: bool,
    arguments: &FieldTable,
) -> Result<(), AmqpError> {
    check_queue_name(name)?;
    let mut declare = DeclareQueue {
        vhost: vhost.to_owned(),
        name: name.to_owned(),
        durable,
        exclusive: None,
        auto_delete,
        arguments: arguments.clone(),
        home: NodeId(0),
        slot: Default::default(),
        avoid: Vec::new(),
        user: String::new(),
    };
    adapt_to_default_type(default_type, &mut declare);
    let mut stored = declare.arguments.clone();
    if !default_type.is_empty() && !stored.contains_key("x-queue-type") {
        let default = warren_catalogue::default_type(default_type, durable, false, auto_delete);
        stored.insert("x-queue-type".into(), AMQPValue::LongString(default.into()));
    }
    check_new_queue(&declare, &stored)
}

/// Validates a policy.
///
/// # Errors
/// Returns the error that setting the policy would produce.
pub fn check_policy(policy: &PolicyInfo) -> Result<(), AmqpError> {
    warren_catalogue::check_policy(policy.clone().into_record()?)
}

impl PolicyInfo {
    /// Converts the policy to the record that sets it in this catalogue.
    pub(crate) fn into_record_for(
        self,
        catalogue: &warren_catalogue::Catalogue,
    ) -> Result<PolicyRecord, AmqpError> {
        let keeps_reach = self.has_legacy_reach;
        let mut record = self.into_record()?;
        if !keeps_reach {
            record.reach = catalogue.reach_for(&record);
        }
        Ok(record)
    }

    pub(crate) fn into_record(self) -> Result<PolicyRecord, AmqpError> {
        let Self { vhost, name, operator, pattern, apply_to, priority, definition, has_legacy_reach } = self;
        let apply_to = ApplyTo::parse(&apply_to)?;
        let reach = if has_legacy_reach { PolicyReach::Legacy } else { PolicyReach::RabbitMq };
        Ok(PolicyRecord { vhost, name, operator, pattern, apply_to, priority, definition, reach })
    }
}

impl ExchangeInfo {
    /// Converts the exchange to its record, whose hashing is not chosen yet.
    pub(crate) fn into_record(self) -> Result<ExchangeRecord, AmqpError> {
        let Self { name, kind, durable, auto_delete, internal, arguments, .. } = self;
        let kind = ExchangeKind::parse(&kind)?;
        Ok(ExchangeRecord {
            name,
            kind,
            durable,
            auto_delete,
            internal,
            arguments,
            hashing: Hashing::default(),
        })
    }
}

impl BindingInfo {
    pub(crate) fn into_record(self) -> Result<BindingRecord, AmqpError> {
        let Self { vhost, source, destination, to_queue, routing_key, arguments } = self;
        check_not_default_exchange(&source)?;
        let destination = if to_queue {
            Destination::Queue(destination)
        } else {
            check_not_default_exchange(&destination)?;
            Destination::Exchange(destination)
        };
        Ok(BindingRecord { vhost, source, destination, routing_key, arguments })
    }
}
