//! Returns a page of a queue's export, as JSON Lines.

use std::fmt::Write as _;

use sha2::{Digest as _, Sha256};
use warren_api::{ExportFingerprint, ExportLine, ExportSummary, UnshippedMessage};
use warren_broker::admin::{Export, Exported, describe_exported};
use warren_types::{Message, QueueId};

use super::browse::body_permit;
use crate::api::ApiRequest;
use crate::api::saved_messages::describe_message;
use crate::error::ApiError;
use crate::request::body::integer;
use crate::response::reply::{Deferred, Reply, to_value};

impl ApiRequest<'_> {
    pub(crate) async fn export_messages(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        self.body.deny_unknown_keys(&["cursor", "from", "count", "search", "ignore_case"])?;
        let number = |key: &str| {
            let parse = |value| {
                let number = integer(value).and_then(|number| u64::try_from(number).ok());
                number.ok_or_else(|| {
                    ApiError::BadRequest(format!("invalid {key}: expected an integer of at least 0"))
                })
            };
            self.body.get(key).map(parse).transpose()
        };
        let request = Export {
            queue: QueueId(0),
            cursor: self.body.text("cursor")?.map(str::to_owned),
            from: number("from")?,
            count: number("count")?,
            search: self.body.text("search")?.unwrap_or_default().to_owned().into(),
            ignore_case: self.body.boolean("ignore_case", false)?,
        };
        let permit = body_permit().await?;
        let page = self.admin.export_messages(vhost, queue, request).await?;
        self.details.add(format!("{} messages exported", page.messages.len()));
        let (vhost, queue) = (vhost.to_owned(), queue.to_owned());
        Ok(Reply::Lines(Deferred::new(move || {
            let _permit = permit;
            write_page(&vhost, &queue, page)
        })))
    }
}

fn write_page(vhost: &str, queue: &str, page: Exported) -> String {
    let Exported { messages, next, examined, total, became_due_by } = page;
    let mut summary =
        ExportSummary { messages: 0, examined, total, next, scheduled: Vec::new(), became_due: Vec::new() };
    let mut text = String::new();
    let mut write = |line: ExportLine| {
        // A `Value` is formatted by code of serde_json, which is optimized even in builds in which this crate is not.
        let _infallible = writeln!(text, "{}", to_value(&line));
    };
    for stored in messages {
        let fingerprint = |due_at| ExportFingerprint { hash: hash(&stored.message), due_at };
        summary.scheduled.extend(stored.due_at.map(|time| fingerprint(time.0)));
        summary.became_due.extend(became_due_by.map(|time| fingerprint(time.0)));
        let position = Some(stored.number);
        if let Some(saved) = describe_exported(vhost, queue, stored) {
            summary.messages += 1;
            write(ExportLine::Message(Box::new(UnshippedMessage { position, ..describe_message(saved) })));
        }
    }
    write(ExportLine::Summary(summary));
    text
}

/// The hash is cryptographic, because a collision would let a publisher keep another message out of an export.
fn hash(message: &Message) -> u64 {
    let mut hasher = Sha256::new();
    for part in [message.exchange.bytes(), message.routing_key.bytes(), &message.properties, &message.body] {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hasher.finalize().first_chunk().copied().map_or(0, u64::from_be_bytes)
}
