//! `warren scheduled`: lists a queue's scheduled messages, and deletes one or delivers it early.

use clap::{Args, Subcommand};
use serde_json::json;
use warren_api::{BrowseResult, BrowsedMessage};
use warren_types::dates::format_time;

use super::api::{Failure, WriteMethod, decode};
use super::messages::payload_preview;
use super::queue_target::QueueTarget;
use super::table::{Table, or_dash};
use super::{Output, print_json, print_stdout};

/// The command line of `warren scheduled`.
#[derive(Debug, Subcommand)]
pub(crate) enum Scheduled {
    /// List a queue's scheduled messages with their due times and message keys.
    List {
        /// Start at this position [default: the first message]
        #[arg(long, value_name = "POSITION")]
        from: Option<u64>,
        /// Maximum number of messages to show.
        #[arg(long, value_name = "NUMBER", default_value_t = 20)]
        count: u64,
        #[command(flatten)]
        queue: QueueTarget,
    },
    /// Delete a message that is scheduled or is waiting for a retry.
    Delete(MessageTarget),
    /// Make a message that is scheduled or is waiting for a retry ready now.
    Deliver(MessageTarget),
}

/// The message that a command applies to.
#[derive(Debug, Args)]
pub(crate) struct MessageTarget {
    #[command(flatten)]
    queue: QueueTarget,
    /// The message's position, as shown by `warren scheduled list` or `warren browse`.
    #[arg(help_heading = None::<&str>)]
    position: u64,
}

/// Runs `warren scheduled`.
pub(crate) fn scheduled(command: &Scheduled) -> Result<(), Failure> {
    let (MessageTarget { queue, position }, method, action) = match command {
        Scheduled::List { from, count, queue } => return list(queue, *from, *count),
        Scheduled::Delete(target) => (target, WriteMethod::Delete, ""),
        Scheduled::Deliver(target) => (target, WriteMethod::Post, "/deliver"),
    };
    let path = queue.path(&format!("scheduled/{position}{action}"));
    let api = queue.connection.api()?;
    api.change(method, &path, &json!({}))?;
    if matches!(command, Scheduled::Delete(_)) {
        super::history::undo::note_deleted_message(&api, queue, *position);
    }
    Ok(())
}

fn list(queue: &QueueTarget, from: Option<u64>, count: u64) -> Result<(), Failure> {
    let mut path = queue.path(&format!("scheduled?count={count}"));
    if let Some(from) = from {
        path += &format!("&from={from}");
    }
    let response = queue.connection.api()?.get(&path)?;
    if queue.connection.output == Output::Json {
        return print_json(&response);
    }
    let result: BrowseResult = decode(response)?;
    print_stdout(&table(&result.messages).to_string());
    if let Some(next) = result.next {
        eprintln!("more messages follow: continue with --from {next}");
    }
    Ok(())
}

fn table(messages: &[BrowsedMessage]) -> Table {
    let columns = ["position", "due", "message key", "routing key", "bytes", "payload"];
    let mut table = Table::new(&columns, columns.len());
    for message in messages {
        table.row([
            message.position.to_string(),
            or_dash(message.due_at.map(format_time)),
            or_dash(message.message_key.as_ref()),
            message.routing_key.clone(),
            message.payload_bytes.to_string(),
            payload_preview(message),
        ]);
    }
    table
}
