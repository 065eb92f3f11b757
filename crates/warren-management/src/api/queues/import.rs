//! Appends the messages in a body of JSON Lines to a queue, up to the first line that is invalid or not stored.

use serde_json::Value;
use warren_api::{QueueImportResult, Table, UnshippedMessage};
use warren_broker::admin::{Imported, ReplayMessage, properties_table, readable_body};

use crate::api::ApiRequest;
use crate::api::saved_messages::{decode, has_own_body, read_message, read_payload};
use crate::error::ApiError;
use crate::field_table;
use crate::offload::offload;
use crate::request::body::lines_max_bytes;
use crate::response::reply::Reply;

/// The maximum number of messages that one request imports, which bounds its time on a runtime thread.
const MESSAGES_MAX: usize = 10_000;

impl ApiRequest<'_> {
    pub(crate) async fn import_messages(&self, vhost: &str, queue: &str) -> Result<Reply, ApiError> {
        let body = self.body.lines();
        let (messages, invalid) = offload(move || read_lines(&body)).await?;
        let (valid, user) = (messages.len(), self.broker_user());
        let Imported { count, stopped, uncertain } =
            self.admin.import_messages(user.as_ref(), vhost, queue, messages).await?;
        self.details.add(match uncertain {
            0 => format!("{count} messages imported"),
            _ => format!("{count} messages imported, and up to {uncertain} more"),
        });
        Ok(Reply::document(&QueueImportResult {
            imported: count as u64,
            stopped: stopped.or_else(|| invalid.filter(|_| count == valid)),
            uncertain: uncertain as u64,
            request_max_bytes: lines_max_bytes(self.admin) as u64,
        }))
    }
}

/// Returns the messages before the first invalid line, and that line's error.
fn read_lines(body: &[u8]) -> (Vec<ReplayMessage>, Option<String>) {
    let mut messages = Vec::new();
    // `BufRead::split` searches faster than a slice's `split` does.
    let lines = std::io::BufRead::split(body, b'\n').map_while(Result::ok);
    for line in lines.filter(|line| !line.trim_ascii().is_empty()).take(MESSAGES_MAX) {
        match read_line(line) {
            Ok(message) => messages.push(message),
            Err(reason) => return (messages, Some(reason)),
        }
    }
    (messages, None)
}

/// Reads a line. An edit of a field that only describes the message is an error, because it would have no effect.
fn read_line(line: Vec<u8>) -> Result<ReplayMessage, String> {
    let mut saved: UnshippedMessage =
        serde_json::from_slice(&line).map_err(|error| explain(&line, &error))?;
    drop(line);
    let shown = std::mem::take(&mut saved.properties);
    let exact = decode("properties_base64", &saved.properties_base64)?;
    let has_original = saved
        .original
        .as_ref()
        .is_some_and(|original| has_own_body(original) && !original.body_base64.is_empty());
    let payload =
        has_original.then(|| read_payload(std::mem::take(&mut saved.payload), &saved.payload_encoding));
    let saved = read_message(saved)?;
    if !shown.is_empty() && !is_same_table(&shown, &field_table::to_map(&properties_table(&exact.into()))) {
        return Err("`properties` differs from `properties_base64`, which is what an import loads; undo the edit, or \
                    delete `properties`"
            .to_owned());
    }
    if payload.transpose()?.is_some_and(|payload| payload != readable_body(&saved.message)) {
        return Err(
            "`payload` differs from `original`, which is what an import loads; undo the edit, or delete \
                    `original` to import the message in AMQP 0-9-1 form"
                .to_owned(),
        );
    }
    Ok(saved)
}

fn explain(line: &[u8], error: &serde_json::Error) -> String {
    if line.trim_ascii() == b"{" || line.trim_ascii_start().starts_with(b"[") {
        return "expected one JSON object per line; with jq, use -c".to_owned();
    }
    if error.is_eof() {
        return "the line is incomplete, so the file is truncated or its export has not finished".to_owned();
    }
    format!("invalid message: {}", error.to_string().replace(" at line 1 column ", " at column "))
}

fn is_same_table(left: &Table, right: &Table) -> bool {
    left.len() == right.len()
        && left.iter().all(|(key, value)| right.get(key).is_some_and(|other| is_same(value, other)))
}

/// Numbers are compared as doubles, to which jq rounds them.
fn is_same(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => left.as_f64() == right.as_f64(),
        (Value::Object(left), Value::Object(right)) => is_same_table(left, right),
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| is_same(left, right))
        }
        _ => left == right,
    }
}
