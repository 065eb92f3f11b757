//! The steps that both syntaxes share: files, definitions and messages.

use std::fmt::Display;
use std::io::Read as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::operation::{Call, Reply, lookup, rows};
use crate::operator::api::{Failure, WriteMethod};
use crate::operator::preview::change_and_warn;
use crate::private_file::{make_private, write_private};

/// The file name that stands for standard input or standard output.
pub(super) const STANDARD_STREAM: &str = "-";
pub(super) const BINDINGS: &str = "bindings/:vhost/e/:source/:destination_type/:destination";

pub(super) fn file_error(path: &str, reason: impl Display) -> Failure {
    Failure::Disk { path: path.to_owned(), reason: reason.to_string() }
}

pub(super) fn read(path: &str) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let content = match path {
        STANDARD_STREAM => std::io::stdin().read_to_end(&mut bytes).map(|_| bytes),
        path => std::fs::read(path),
    };
    content.map_err(|error| file_error(path, error))
}

pub(super) fn read_text(path: &str) -> Result<String, Failure> {
    warren_types::text::decode(&read(path)?).map(Into::into).map_err(|error| file_error(path, error))
}

pub(super) fn export(call: &Call, template: &str) -> Result<Reply, Failure> {
    let definitions = call.api.get(&call.path(template)?)?.to_string();
    match call.text("file").unwrap_or(STANDARD_STREAM) {
        STANDARD_STREAM => {
            make_private(std::io::stdout());
            Ok(Reply::Text(definitions))
        }
        file => write_private(file.as_ref(), &definitions)
            .map(|()| Reply::Done)
            .map_err(|error| file_error(file, error)),
    }
}

pub(super) fn import(call: &Call, template: &str) -> Result<Reply, Failure> {
    let file = call.text("file").or(call.body.get("stdin").map(|_| STANDARD_STREAM));
    let file = file.ok_or_else(|| Failure::Usage("--file or --stdin is required".to_owned()))?;
    let definitions = serde_json::from_str(&read_text(file)?).map_err(|error| file_error(file, error))?;
    change_and_warn(&call.api, WriteMethod::Post, &call.path(template)?, &definitions).map(|()| Reply::Done)
}

/// Publishes the content of `file`, or else the argument `payload`. `routed` is the text that reports success.
pub(super) fn publish(call: &Call, file: Option<&str>, routed: &str) -> Result<Reply, Failure> {
    let mut body = call.body.clone();
    if let Some(file) = file {
        body.insert("payload".to_owned(), STANDARD.encode(read(file)?).into());
        body.insert("payload_encoding".to_owned(), "base64".into());
    }
    let path = call.path("exchanges/:vhost/:exchange/publish")?;
    let response = call.api.request(WriteMethod::Post, &path, &body.into())?;
    let is_routed = lookup(&response, "routed") == true;
    Ok(Reply::Text(if is_routed { routed } else { "Message published but NOT routed" }.to_owned()))
}

pub(super) fn get_messages(call: &Call) -> Result<Vec<Value>, Failure> {
    call.send(WriteMethod::Post, "queues/:vhost/:queue/get").map(rows)
}

/// Creates or updates a user. A hash wins over a password, and its algorithm may have a short name.
pub(super) fn declare_user(call: &Call) -> Result<Reply, Failure> {
    let mut body = call.body.clone();
    match (call.text("password"), call.text("password_hash")) {
        (None, None) => return Err(Failure::Usage("a password or a password hash is required".to_owned())),
        (Some(_), None | Some("")) => body.remove("password_hash"),
        (_, Some(_)) => body.remove("password"),
    };
    if let Some(short) = call.text("hashing_algorithm").filter(|name| !name.starts_with("rabbit_")) {
        let module = format!("rabbit_password_hashing_{}", short.to_lowercase().replace('-', ""));
        body.insert("hashing_algorithm".to_owned(), module.into());
    }
    call.api.put(&call.path("users/:name")?, &body).map(|()| Reply::Done)
}
