//! Downloads the messages that a former primary did not ship, and replays them on the new primary.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize as _;
use warren_api::{OriginalMessage, ReplayFailure, ReplayResult, UnshippedMessage, UnshippedPage};
use warren_broker::admin::{self, ReplayMessage, properties_table};
use warren_broker::auth::Permission;
use warren_types::{Message, MessageFormat, ShortStr, UnixMillis};

use super::refusal;
use crate::api::ApiRequest;
use crate::api::queues::body_permit;
use crate::auth::Target;
use crate::error::ApiError;
use crate::field_table;
use crate::response::reply::{Deferred, Reply, to_value};

/// The largest body that is written as text. Escapes can make text six times as long, and a replay must fit a request.
const TEXT_MAX_BYTES: usize = 1 << 20;

impl ApiRequest<'_> {
    pub(crate) async fn unshipped(&self) -> Result<Reply, ApiError> {
        let cursor = self.query.iter().find(|(name, _)| name == "cursor").map(|(_, value)| value.as_str());
        let permit = body_permit().await?;
        let page = self.admin.unshipped(cursor).await.map_err(refusal)?;
        if !page.messages.is_empty() {
            // An internal administrator needs no permission on the messages' queues, so the access is audited.
            self.details.add(format!("{} unshipped messages downloaded", page.messages.len()));
        }
        Ok(Reply::DeferredDocument(Deferred::new(move || {
            let _permit = permit;
            let messages = page.messages.into_iter().map(describe_message).collect();
            to_value(&UnshippedPage { messages, next: page.next })
        })))
    }

    pub(crate) async fn replay(&self) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["messages"])?;
        let list = self.body.get("messages").and_then(|messages| messages.as_array());
        let list = list.ok_or_else(|| ApiError::BadRequest("messages must be a list".to_owned()))?;
        let (mut indexes, mut messages, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for (index, value) in list.iter().enumerate() {
            match UnshippedMessage::deserialize(value)
                .map_err(|error| error.to_string())
                .and_then(read_message)
            {
                Ok(message) => {
                    indexes.push(index);
                    messages.push(message);
                }
                Err(reason) => failed.push(ReplayFailure { index, reason }),
            }
        }
        // Appending to a queue is equivalent to publishing through the default exchange.
        let vhosts: BTreeSet<String> = messages.iter().map(|message| message.vhost.clone()).collect();
        for vhost in &vhosts {
            self.caller
                .require_access(self.admin, Permission::Write, Target::exchange(vhost, "amq.default"))
                .await?;
        }
        for (position, reason) in self.admin.replay(messages).await {
            failed.extend(indexes.get(position).map(|index| ReplayFailure { index: *index, reason }));
        }
        failed.sort_by_key(|failure| failure.index);
        self.details.add(format!("{} of {} messages replayed", list.len() - failed.len(), list.len()));
        Ok(Reply::document(&ReplayResult { failed }))
    }
}

fn describe_message(unshipped: admin::UnshippedMessage) -> UnshippedMessage {
    let Message { exchange, routing_key, properties, body, .. } = unshipped.message.message;
    let (payload, encoding) = match std::str::from_utf8(&body) {
        Ok(text) if text.len() <= TEXT_MAX_BYTES => (text.to_owned(), "string"),
        Ok(_) | Err(_) => (STANDARD.encode(&body), "base64"),
    };
    UnshippedMessage {
        vhost: unshipped.vhost,
        queue: unshipped.queue,
        exchange: exchange.to_string_lossy().into(),
        routing_key: routing_key.to_string_lossy().into(),
        properties: field_table::to_map(&properties_table(&properties)),
        properties_base64: STANDARD.encode(&properties),
        payload,
        payload_encoding: encoding.to_owned(),
        due_at: unshipped.message.due_at.map(|time| time.0),
        original: unshipped.original.map(|original| OriginalMessage {
            format: original.message.format.0,
            properties_base64: STANDARD.encode(&original.message.properties),
            body_base64: STANDARD.encode(&original.message.body),
            cut_offset: unshipped.cut_offset,
        }),
    }
}

fn read_message(saved: UnshippedMessage) -> Result<ReplayMessage, String> {
    let name = |field: &str, text: &str| {
        ShortStr::try_from(text).map_err(|_| format!("{field} is longer than 255 bytes"))
    };
    let decode =
        |field: &str, text: &str| STANDARD.decode(text).map_err(|_| format!("{field} is not base64"));
    let original = saved.original.as_ref();
    let properties = original.map_or(&saved.properties_base64, |original| &original.properties_base64);
    let body = match (original, saved.payload_encoding.as_str()) {
        (Some(original), _) => decode("body_base64", &original.body_base64)?,
        (None, "string") => saved.payload.into_bytes(),
        (None, "base64") => decode("payload", &saved.payload)?,
        _ => return Err("payload_encoding must be string or base64".to_owned()),
    };
    let message = Message {
        exchange: name("exchange", &saved.exchange)?,
        routing_key: name("routing_key", &saved.routing_key)?,
        properties: decode("properties_base64", properties)?.into(),
        body: body.into(),
        format: original.map_or(MessageFormat::AMQP_091, |original| MessageFormat(original.format)),
    };
    Ok(ReplayMessage {
        vhost: saved.vhost,
        queue: saved.queue,
        message,
        due_at: saved.due_at.map(UnixMillis),
        cut_offset: original.map_or(0, |original| original.cut_offset),
    })
}
