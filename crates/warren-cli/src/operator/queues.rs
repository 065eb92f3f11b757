//! `warren queues`: lists, declares, explains, alters, binds, pauses, resumes, exports, imports, purges, deletes and restores queues.

use clap::{Args, Subcommand};
use serde_json::json;
use warren_api::{PurgeRequest, PurgeResult, Queue};

use super::Connection;
use super::alter::{AlterArguments, alter};
use super::api::{Failure, WriteMethod, decode, encode};
use super::explain_queue::explain;
use super::history::{DeletedArguments, UndeleteArguments, list_deleted, undelete, undo};
use super::manage::delete_at;
use super::messages::delayed_note;
use super::queue_target::QueueTarget;
use super::saved::{ExportArguments, ImportArguments, export, import};
use super::table::{Table, or_dash};
use super::topology::{BindingArguments, Destination, OptionalArguments};

/// The arguments of `warren queues`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct QueuesArguments {
    #[command(subcommand)]
    command: Option<Queues>,
    #[command(flatten)]
    list: ListArguments,
}

#[derive(Debug, Subcommand)]
enum Queues {
    /// List queues with their message counts, consumers, leaders and shards (the default).
    List(ListArguments),
    /// Create a durable queue, unless an equivalent one exists.
    Declare {
        /// The queue's type [default: the virtual host's default queue type]
        #[arg(long = "type", value_name = "TYPE", value_parser = ["classic", "quorum", "stream"])]
        kind: Option<String>,
        #[command(flatten)]
        arguments: OptionalArguments,
        #[command(flatten)]
        target: QueueTarget,
    },
    /// Show a queue's effective settings with their sources, and why other matching policies do not apply.
    Explain(QueueTarget),
    /// Change a queue's arguments or type, and keep its messages, bindings and consumers.
    ///
    /// Any argument that a policy can set can be altered. Clients may use both the old and the new declaration until
    /// --finish retires the old one.
    Alter(AlterArguments),
    /// Bind a queue to an exchange.
    Bind(BindingArguments),
    /// Delete a queue's binding.
    Unbind(BindingArguments),
    /// Delete a queue with its messages and bindings.
    Delete {
        /// Fail if the queue has messages.
        #[arg(long)]
        if_empty: bool,
        /// Fail if the queue has consumers.
        #[arg(long)]
        if_unused: bool,
        #[command(flatten)]
        target: QueueTarget,
    },
    /// List the deleted queues that can be restored, because they had a history.
    Deleted(DeletedArguments),
    /// Restore a deleted queue with its arguments, bindings and messages.
    ///
    /// The queue must have had a history, and its history-ttl must not have passed. If an application has declared the
    /// queue again, the bindings and messages are added to the new queue. Repeating the command duplicates nothing.
    Undelete(UndeleteArguments),
    /// Stop a queue's deliveries until it is resumed.
    ///
    /// The queue still accepts messages and acknowledgements, and its consumers stay subscribed. The pause survives
    /// restarts. Streams cannot be paused.
    Pause(QueueTarget),
    /// Resume a paused queue's deliveries.
    Resume(QueueTarget),
    /// Write a queue's messages to a file or a pipe, without consuming them.
    ///
    /// The export includes unacknowledged and delayed messages, and ends at the last message that the queue had when it
    /// began. It needs read permission on the queue.
    Export(ExportArguments),
    /// Append the messages of an export to a queue, in order.
    ///
    /// The import stops at the first line that is invalid or that the queue does not accept, and prints that line's
    /// number. Importing a line twice duplicates its message. The command needs write permission on amq.default.
    Import(ImportArguments),
    /// Delete a queue's messages that are ready or wait for a retry.
    Purge {
        #[command(flatten)]
        target: QueueTarget,
        /// Also delete the scheduled messages.
        #[arg(long)]
        include_delayed: bool,
    },
}

#[derive(Debug, Args)]
struct ListArguments {
    /// List only the queues in this virtual host.
    #[arg(long, short = 'p', value_name = "NAME")]
    vhost: Option<String>,
    /// List only the queues in this shard.
    #[arg(long, value_name = "NUMBER")]
    shard: Option<u32>,
    /// Also show each queue's state, delayed messages, message groups, and the age of its oldest ready message.
    #[arg(long)]
    wide: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren queues`.
pub(crate) fn queues(arguments: &QueuesArguments) -> Result<(), Failure> {
    let control =
        |target: &QueueTarget, action| target.connection.api()?.put(&target.path(action), &json!({}));
    match &arguments.command {
        None => list(&arguments.list),
        Some(Queues::List(arguments)) => list(arguments),
        Some(Queues::Declare { kind, arguments, target }) => {
            let mut arguments = arguments.table();
            arguments.extend(kind.as_ref().map(|kind| ("x-queue-type".to_owned(), json!(kind))));
            target
                .connection
                .api()?
                .put(&target.own_path(), &json!({ "durable": true, "arguments": arguments }))
        }
        Some(Queues::Explain(target)) => explain(target),
        Some(Queues::Alter(arguments)) => alter(arguments),
        Some(Queues::Bind(binding)) => binding.bind(Destination::Queue),
        Some(Queues::Unbind(binding)) => binding.unbind(Destination::Queue),
        Some(Queues::Delete { if_empty, if_unused, target }) => {
            let path = format!("{}?if-empty={if_empty}&if-unused={if_unused}&force=true", target.own_path());
            let api = target.connection.api()?;
            undo::delete_queue(&api, target, || delete_at(&api, &path))
        }
        Some(Queues::Deleted(arguments)) => list_deleted(arguments),
        Some(Queues::Undelete(arguments)) => undelete(arguments),
        Some(Queues::Export(arguments)) => export(arguments),
        Some(Queues::Import(arguments)) => import(arguments),
        Some(Queues::Purge { target, include_delayed }) => purge(target, *include_delayed),
        Some(Queues::Pause(target)) => control(target, "pause"),
        Some(Queues::Resume(target)) => control(target, "resume"),
    }
}

fn purge(target: &QueueTarget, include_delayed: bool) -> Result<(), Failure> {
    let path = target.extension_path("purge");
    let request = PurgeRequest { include_delayed: Some(include_delayed), from: None };
    let response = target.connection.api()?.request(WriteMethod::Post, &path, &json!(request))?;
    let operation = decode::<PurgeResult>(response.clone())?.operation;
    target.connection.print(response, |result: PurgeResult| {
        format!("{} purged{}\n", result.purged, delayed_note(result.delayed_left.unwrap_or_default()))
    })?;
    undo::note_purge(target, operation);
    Ok(())
}

fn list(arguments: &ListArguments) -> Result<(), Failure> {
    let ListArguments { vhost, shard, wide, connection } = arguments;
    let mut path = match vhost {
        Some(vhost) => format!("/api/queues/{}", encode(vhost)),
        None => "/api/queues".to_owned(),
    };
    path.extend(shard.map(|shard| format!("?shard={shard}")));
    connection.print(connection.api()?.get(&path)?, |queues: Vec<Queue>| table(&queues, *wide).to_string())
}

fn table(queues: &[Queue], is_wide: bool) -> Table {
    let mut columns = vec!["vhost", "name", "ready", "unacked", "consumers", "leader"];
    if is_wide {
        columns.extend(["state", "delayed", "groups", "oldest s"]);
    }
    let fixed = columns.len();
    let has_waiting = queues.iter().any(|queue| queue.messages_delayed.max(queue.groups_held) > Some(0));
    if has_waiting {
        columns.extend(["retrying", "scheduled", "held"]);
    }
    let before_shard = columns.len();
    columns.push("shard");
    let mut table = Table::new(&columns, 2);
    for queue in queues {
        let cells = [
            queue.vhost.clone(),
            queue.name.clone(),
            or_dash(queue.messages_ready),
            or_dash(queue.messages_unacknowledged),
            or_dash(queue.consumers),
            or_dash(queue.leader.as_ref()),
            queue.state.clone(),
            or_dash(queue.messages_delayed),
            or_dash(queue.groups),
            or_dash(queue.oldest_message_age_ms.map(|age_ms| age_ms / 1000)),
        ];
        let retrying = queue
            .messages_delayed
            .zip(queue.messages_scheduled)
            .map(|(all, scheduled)| all.saturating_sub(scheduled));
        let waiting = [retrying, queue.messages_scheduled, queue.messages_held].map(or_dash);
        table.row(
            cells.into_iter().take(fixed).chain(waiting).take(before_shard).chain([or_dash(queue.shard)]),
        );
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queue_table_has_one_row_per_queue() {
        let queue = json!({ "vhost": "/", "name": "hello", "messages_ready": 3, "messages_unacknowledged": 1,
            "consumers": 2, "leader": "warren@a", "state": "paused", "messages_delayed": 0,
            "oldest_message_age_ms": 61_900, "shard": 7 });
        let queues = [decode(queue).unwrap()];
        assert_eq!(
            table(&queues, false).plain(),
            "vhost\tname\tready\tunacked\tconsumers\tleader\tshard\n/\thello\t3\t1\t2\twarren@a\t7\n"
        );
        assert_eq!(
            table(&queues, true).plain(),
            "vhost\tname\tready\tunacked\tconsumers\tleader\tstate\tdelayed\tgroups\toldest s\tshard\n\
             /\thello\t3\t1\t2\twarren@a\tpaused\t0\t-\t61\t7\n"
        );
    }
}
