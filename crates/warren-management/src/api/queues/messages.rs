//! Publishes and fetches messages. These routes are meant for troubleshooting, not for production traffic.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use warren_api::{FetchedMessage, PublishResult};
use warren_broker::admin::{AfterGet, FetchedMessageInfo, PublishInfo};

use super::browse::body_permit;
use crate::api::ApiRequest;
use crate::error::ApiError;
use crate::field_table;
use crate::request::body::integer;
use crate::response::reply::{Deferred, Reply, to_values};

const ACK_MODES_HINT: &str =
    "Valid values are: ack_requeue_true, ack_requeue_false, reject_requeue_true, reject_requeue_false";
/// Maximum number of messages per request.
const GET_COUNT_MAX: u64 = 10_000;

impl ApiRequest<'_> {
    pub(crate) async fn get_messages(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let absent = || ApiError::ParentNotFound("queue_not_found".to_owned());
        self.require_queue(vhost, queue).await.map_err(|_| absent())?;
        self.body.require_keys(&["ackmode", "count", "encoding"])?;
        let mode = self.body.text("ackmode")?.unwrap_or_default();
        let after = match mode {
            "ack_requeue_true" => AfterGet::Requeue,
            "ack_requeue_false" => AfterGet::Ack,
            "reject_requeue_true" => AfterGet::RequeueFailed,
            "reject_requeue_false" => AfterGet::Reject,
            other => {
                return Err(ApiError::BadRequest(format!(
                    "Invalid ackmode value: {other}. {ACK_MODES_HINT}"
                )));
            }
        };
        let base64 = match self.body.text("encoding")?.unwrap_or_default() {
            "auto" => false,
            "base64" => true,
            _ => {
                let text = "Unsupported encoding. Please use auto or base64.";
                return Err(ApiError::BadRequest(text.to_owned()));
            }
        };
        let number =
            |key: &str| self.body.get(key).and_then(integer).and_then(|number| u64::try_from(number).ok());
        let shown = |key: &str| match self.body.get(key) {
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
            None => "undefined".to_owned(),
        };
        let count = number("count").ok_or_else(|| ApiError::term("not_integer", &shown("count")))?;
        let truncate = number("truncate").and_then(|bytes| usize::try_from(bytes).ok());
        let count = u32::try_from(count.min(GET_COUNT_MAX)).unwrap_or(u32::MAX);
        let permit = body_permit().await?;
        let got = self.admin.get_messages(&self.caller.name, vhost, queue, count, after).await;
        self.audit_count(got.as_ref().map(|got| got.len() as u64), &format!("messages fetched with {mode}"));
        let got = got.map_err(|error| match ApiError::from_channel_error(error) {
            ApiError::ObjectNotFound => absent(),
            other => other,
        })?;
        Ok(Reply::DeferredList(Deferred::new(move || {
            let _permit = permit;
            to_values(got.iter().map(|message| describe_message(message, base64, truncate)))
        })))
    }

    pub(crate) async fn publish(&self, vhost: &str, exchange: &str) -> Result<Reply, ApiError> {
        let absent = || ApiError::ParentNotFound("exchange_not_found".to_owned());
        if self.admin.exchange(vhost, exchange).is_none() {
            return Err(absent());
        }
        self.body.require_keys(&["routing_key", "properties", "payload", "payload_encoding"])?;
        let payload = self.body.text("payload");
        let payload = payload.map_err(|_| ApiError::BadRequest("payload_not_string".to_owned()))?;
        let payload = payload.unwrap_or_default();
        let payload = match self.body.text("payload_encoding")?.unwrap_or_default() {
            "string" => payload.as_bytes().to_vec(),
            "base64" => STANDARD.decode(payload).map_err(|_| ApiError::term("not_base64", payload))?,
            other => return Err(ApiError::term("unsupported_encoding", other)),
        };
        self.caller.require_entry(self.admin, vhost).await?;
        let publish = PublishInfo {
            user: self.caller.principal(),
            vhost: vhost.to_owned(),
            exchange: exchange.to_owned(),
            routing_key: self.body.text("routing_key")?.unwrap_or_default().to_owned(),
            properties: field_table::settings_from_json(self.body.get("properties"))?,
            payload: payload.into(),
        };
        let routed =
            self.admin.publish(publish).await.map_err(|error| match ApiError::from_channel_error(error) {
                ApiError::ObjectNotFound => absent(),
                other => other,
            })?;
        Ok(Reply::document(&PublishResult { routed }))
    }
}

fn describe_message(message: &FetchedMessageInfo, base64: bool, truncate: Option<usize>) -> FetchedMessage {
    let shown = message.payload.get(..truncate.unwrap_or(usize::MAX)).unwrap_or(&message.payload);
    let (payload, encoding) = match std::str::from_utf8(shown) {
        Ok(text) if !base64 => (text.to_owned(), "string"),
        Ok(_) | Err(_) => (STANDARD.encode(shown), "base64"),
    };
    FetchedMessage {
        payload_bytes: message.payload.len() as u64,
        redelivered: message.redelivered,
        exchange: message.exchange.clone(),
        routing_key: message.routing_key.clone(),
        message_count: message.remaining,
        properties: field_table::to_map(&message.properties),
        payload,
        payload_encoding: encoding.into(),
    }
}
