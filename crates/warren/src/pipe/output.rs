//! Writes consumed messages to stdout.

use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use warren_cli::{RawStdout, escaped, escaped_json};
use warren_links::client::Delivery;
use warren_types::text::is_unprintable;

/// The interval between checks for a closed pipe while no message arrives.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

/// How a message is written.
#[derive(Clone, Copy)]
pub(super) enum Format {
    /// Only the body.
    Raw,
    /// The body and a newline.
    Lines,
    /// One line of JSON, with the field names of the HTTP API.
    Json,
}

/// Stdout, and the format of the messages on it.
pub(super) struct Output {
    stdout: RawStdout,
    format: Format,
    is_terminal: bool,
}

impl Output {
    pub(super) fn stdout(format: Format) -> io::Result<Self> {
        let stdout = RawStdout::open()?;
        Ok(Self { format, is_terminal: stdout.file().is_terminal(), stdout })
    }

    /// Whether several messages may be written together. A pipe's reader would take them all, and may use only some.
    pub(super) fn takes_batches(&self) -> bool {
        !self.stdout.is_pipe()
    }

    /// Writes messages. On a pipe, it also waits for the reader, because a reader that exits discards the pipe's buffer.
    /// Returns the number of messages that were written completely, and the error that stopped the others.
    pub(super) fn write(&self, deliveries: &[Delivery]) -> (usize, io::Result<()>) {
        // Writing an empty body would succeed without a reader.
        if self.stdout.is_closed() {
            return (0, Err(ErrorKind::BrokenPipe.into()));
        }
        let (mut buffer, mut ends) = (Vec::new(), Vec::with_capacity(deliveries.len()));
        for delivery in deliveries {
            self.encode(delivery, &mut buffer);
            ends.push(buffer.len());
        }
        let mut written = 0;
        while let Some(rest @ [_, ..]) = buffer.get(written..) {
            let error = match self.stdout.file().write(rest) {
                Ok(0) => ErrorKind::WriteZero.into(),
                Ok(count) => {
                    written += count;
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => error,
            };
            return (ends.partition_point(|end| *end <= written), Err(error));
        }
        let read = self.stdout.wait_until_read();
        (if read.is_ok() { deliveries.len() } else { 0 }, read)
    }

    fn encode(&self, delivery: &Delivery, buffer: &mut Vec<u8>) {
        let body = &delivery.message.body;
        match self.format {
            Format::Json => {
                let value = describe(delivery);
                // `warren-cli` is not optimized, and most messages have nothing to escape.
                let text = Some(value.to_string()).filter(|text| !text.chars().any(is_unprintable));
                buffer.extend_from_slice(text.unwrap_or_else(|| escaped_json(&value)).as_bytes());
            }
            // A publisher must not be able to send control sequences to the operator's terminal.
            Format::Raw | Format::Lines if self.is_terminal => {
                let lines: Vec<String> = String::from_utf8_lossy(body).lines().map(escaped).collect();
                buffer.extend_from_slice(lines.join("\n").as_bytes());
            }
            Format::Raw => return buffer.extend_from_slice(body),
            Format::Lines => buffer.extend_from_slice(body),
        }
        buffer.push(b'\n');
    }

    /// Completes when stdout is a pipe whose reader has exited.
    pub(super) async fn closed(&self) {
        while !self.stdout.is_closed() {
            tokio::time::sleep(IDLE_INTERVAL).await;
        }
    }
}

fn describe(Delivery { message, redelivered, .. }: &Delivery) -> Value {
    let (payload, encoding) = match std::str::from_utf8(&message.body) {
        Ok(text) => (text.to_owned(), "string"),
        Err(_) => (STANDARD.encode(&message.body), "base64"),
    };
    json!({
        "exchange": message.exchange.to_string_lossy(),
        "routing_key": message.routing_key.to_string_lossy(),
        "redelivered": redelivered,
        "properties": warren_management::table_to_json(&warren_message::to_table(&message.properties)),
        "payload": payload,
        "payload_encoding": encoding,
    })
}
