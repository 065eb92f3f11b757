//! Exchanges.

use warren_api::Exchange;
use warren_broker::admin::{Destination, ExchangeFlow, ExchangeInfo, Hashing};

use super::{ApiRequest, check_name, created, message_stats};
use crate::auth::Target;
use crate::error::ApiError;
use crate::field_table;
use crate::request::body::Object;
use crate::response::reply::Reply;

impl ApiRequest<'_> {
    pub(crate) async fn exchanges(&self, vhost: Option<&str>) -> Result<Reply, ApiError> {
        let mut exchanges = self.admin.exchanges(vhost);
        exchanges.retain(|exchange| self.caller.can_see(&exchange.vhost));
        let flows = self.admin.exchange_flows(None).await.complete().unwrap_or_default();
        Ok(Reply::list(exchanges.iter().map(|exchange| {
            describe_exchange(exchange, flows.get(&(exchange.vhost.clone(), exchange.name.clone())))
        })))
    }

    pub(crate) async fn exchange_with_stats(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        let exchange = self.exchange(vhost, name)?;
        let flows = self.admin.exchange_flows(Some((vhost, name))).await.complete().unwrap_or_default();
        let flow = flows.get(&(vhost.to_owned(), name.to_owned()));
        Ok(Reply::document(&Exchange {
            incoming: Some(Vec::new()),
            outgoing: Some(Vec::new()),
            ..describe_exchange(&exchange, flow)
        }))
    }

    /// Looks up an exchange.
    ///
    /// # Errors
    /// Returns 404 if the exchange does not exist.
    pub(super) fn exchange(&self, vhost: &str, name: &str) -> Result<ExchangeInfo, ApiError> {
        self.admin.exchange(vhost, name).ok_or(ApiError::ObjectNotFound)
    }

    pub(crate) async fn put_exchange(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        check_name("exchange name", name)?;
        // As in AMQP, an exchange is not durable by default.
        let exchange = read_exchange(self.body, vhost, name, false)?;
        if self.exchange(vhost, name).is_err() {
            let alternate = exchange.arguments.inner().get("alternate-exchange");
            self.caller.require_forwarding(self.admin, Target::exchange(vhost, name), alternate).await?;
        }
        let new = self.admin.declare_exchange(exchange).await;
        new.map(created).map_err(|error| ApiError::from_put_error(error, "vhost_not_found"))
    }

    pub(crate) async fn delete_exchange(&self, vhost: &str, name: &str) -> Result<Reply, ApiError> {
        // Deleting a missing exchange succeeds in AMQP, but is a 404 here.
        self.exchange(vhost, name)?;
        self.admin.delete_exchange(vhost, name, self.flag("if-unused")).await?;
        Ok(Reply::NoContent)
    }
}

/// Parses an exchange from a PUT or from definitions. `durable` is the default for that field.
///
/// # Errors
/// Returns 400 for a field of the wrong type.
pub(super) fn read_exchange(
    object: &Object,
    vhost: &str,
    name: &str,
    durable: bool,
) -> Result<ExchangeInfo, ApiError> {
    Ok(ExchangeInfo {
        vhost: vhost.to_owned(),
        name: name.to_owned(),
        kind: object.text("type")?.unwrap_or("direct").to_owned(),
        durable: object.boolean("durable", durable)?,
        auto_delete: object.boolean("auto_delete", false)?,
        internal: object.boolean("internal", false)?,
        arguments: field_table::settings_from_json(object.get("arguments"))?,
        policy: None,
        hashing: None,
    })
}

fn describe_ring(exchange: &ExchangeInfo) -> Vec<warren_api::RingSpan> {
    let Some(Hashing::RabbitMq { ring }) = exchange.hashing.clone() else { return Vec::new() };
    let span = |(Destination::Queue(destination) | Destination::Exchange(destination), weight)| {
        warren_api::RingSpan { destination, weight }
    };
    ring.into_iter().map(span).collect()
}

fn describe_exchange(exchange: &ExchangeInfo, flow: Option<&ExchangeFlow>) -> Exchange {
    Exchange {
        name: exchange.name.clone(),
        vhost: exchange.vhost.clone(),
        kind: exchange.kind.clone(),
        legacy_hashing: matches!(exchange.hashing, Some(Hashing::Legacy { .. })),
        hash_ring: describe_ring(exchange),
        durable: exchange.durable,
        auto_delete: exchange.auto_delete,
        internal: exchange.internal,
        arguments: field_table::to_map(&exchange.arguments),
        user_who_performed_action: String::new(),
        policy: exchange.policy.clone(),
        message_stats: flow.map(message_stats::for_exchange),
        incoming: None,
        outgoing: None,
    }
}
