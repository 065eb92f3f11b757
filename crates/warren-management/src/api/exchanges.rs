//! Exchanges.

use std::collections::HashMap;

use serde_json::{Value, json};
use warren_broker::admin::{ExchangeFlow, ExchangeInfo};

use super::{Asked, checked_name, created, message_stats};
use crate::answer::Answer;
use crate::body::Object;
use crate::error::ApiError;
use crate::table;

impl Asked<'_> {
    pub(crate) async fn exchanges(&self, vhost: Option<&str>) -> Result<Answer, ApiError> {
        let mut exchanges = self.admin.exchanges(vhost);
        exchanges.retain(|exchange| self.caller.sees(&exchange.vhost));
        let flows = self.admin.exchange_flows().await;
        let flows: HashMap<(&str, &str), &ExchangeFlow> =
            flows.iter().map(|flow| ((&*flow.vhost, &*flow.name), flow)).collect();
        let shaped = exchanges.iter().map(|exchange| {
            let mut shape = shape_exchange(exchange);
            let flow = flows.get(&(&*exchange.vhost, &*exchange.name));
            message_stats::put(&mut shape, flow.map(|flow| message_stats::of_exchange(flow)));
            shape
        });
        Ok(Answer::List(shaped.collect()))
    }

    /// As [`Self::exchange`], with what passed it.
    pub(crate) async fn shown_exchange(&self, vhost: &str, name: &str) -> Result<Answer, ApiError> {
        let exchange = self.exchange(vhost, name)?;
        let flows = self.admin.exchange_flows().await;
        let flow = flows.iter().find(|flow| flow.vhost == vhost && flow.name == name);
        Ok(match (exchange, flow) {
            (Answer::Document(mut shape), Some(flow)) => {
                message_stats::put(&mut shape, Some(message_stats::of_exchange(flow)));
                Answer::Document(shape)
            }
            (exchange, _) => exchange,
        })
    }

    pub(super) fn exchange(&self, vhost: &str, name: &str) -> Result<Answer, ApiError> {
        let exchanges = self.admin.exchanges(Some(vhost));
        let exchange =
            exchanges.iter().find(|exchange| exchange.name == name).ok_or(ApiError::ObjectNotFound)?;
        Ok(Answer::Document(shape_exchange(exchange)))
    }

    pub(crate) async fn put_exchange(&self, vhost: &str, name: &str) -> Result<Answer, ApiError> {
        checked_name("exchange's name", name)?;
        // As in AMQP, an exchange is durable only when the request says so.
        let exchange = read_exchange(self.object, vhost, name, false)?;
        if self.exchange(vhost, name).is_err() {
            let alternate = exchange.arguments.inner().get("alternate-exchange");
            self.caller.must_forward(vhost, name, alternate)?;
        }
        let new = self.admin.declare_exchange(exchange).await;
        new.map(created).map_err(|error| ApiError::on_put(error, "vhost_not_found"))
    }

    pub(crate) async fn delete_exchange(&self, vhost: &str, name: &str) -> Result<Answer, ApiError> {
        // This answers 404 if the exchange does not exist: the broker deletes a missing one without
        // complaint.
        self.exchange(vhost, name)?;
        self.admin.delete_exchange(vhost, name, self.flag("if-unused")).await?;
        Ok(Answer::Done)
    }
}

/// Reads an exchange from a PUT or a set of definitions. Without a type it is `direct`; `durable` is the
/// value without that field.
///
/// # Errors
/// 400 for a field of the wrong kind.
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
        durable: object.truth("durable", durable)?,
        auto_delete: object.truth("auto_delete", false)?,
        internal: object.truth("internal", false)?,
        arguments: table::settings_from_json(object.get("arguments"))?,
        policy: None,
    })
}

fn shape_exchange(exchange: &ExchangeInfo) -> Value {
    let mut shape = json!({
        "name": exchange.name,
        "vhost": exchange.vhost,
        "type": exchange.kind,
        "durable": exchange.durable,
        "auto_delete": exchange.auto_delete,
        "internal": exchange.internal,
        "arguments": table::to_json(&exchange.arguments),
        "user_who_performed_action": "",
    });
    if let (Some(policy), Value::Object(shape)) = (&exchange.policy, &mut shape) {
        shape.insert("policy".to_owned(), policy.as_str().into());
    }
    shape
}
