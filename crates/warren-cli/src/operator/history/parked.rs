//! `warren parked`: the commands of `warren history`, narrowed to the messages that could not be delivered or forwarded.

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use warren_api::ParkedQueue;

use super::filter::Filter;
use crate::operator::Connection;
use crate::operator::api::{Api, Failure, encode};
use crate::operator::queue_target::QueueTarget;
use crate::operator::table::Table;

/// The command line of `warren parked`.
#[derive(Debug, Subcommand)]
pub(crate) enum Parked {
    /// List the queues that have parked messages, with the causes.
    Queues {
        /// List only the queues in this virtual host.
        #[arg(long, short = 'p', value_name = "NAME")]
        vhost: Option<String>,
        #[command(flatten)]
        connection: Connection,
    },
    /// List a queue's parked messages, oldest first.
    List {
        #[command(flatten)]
        filter: Filter,
        /// Start at this entry [default: the oldest entry]
        #[arg(long, value_name = "POSITION")]
        from: Option<u64>,
        /// Maximum number of messages to show.
        #[arg(long, value_name = "NUMBER", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
        #[command(flatten)]
        queue: QueueTarget,
    },
    /// Append parked messages to their queue again, in order and with a fresh delivery count.
    ///
    /// A message stays parked until the queue has stored it, so you can repeat a command that was interrupted. The command
    /// exits with 1 if the queue reaches its length limit.
    Return {
        #[command(flatten)]
        filter: Filter,
        /// Append the messages to this queue instead.
        #[arg(long, value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
        to: Option<String>,
        /// Only count the messages.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        queue: QueueTarget,
    },
    /// Permanently erase a queue's parked messages.
    Erase {
        #[command(flatten)]
        filter: Filter,
        /// Only count the messages.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        queue: QueueTarget,
    },
}

/// Runs `warren parked`.
pub(crate) fn parked(command: &Parked) -> Result<(), Failure> {
    match command {
        Parked::Queues { vhost, connection } => {
            let response = connection.api()?.get(&path(vhost.as_deref()))?;
            connection.print(response, |queues: Vec<ParkedQueue>| table(&queues).to_string())
        }
        Parked::List { filter, from, count, queue } => {
            super::list(queue, &filter.only_parked(), *from, *count)
        }
        Parked::Return { filter, to, dry_run, queue } => {
            super::replay(queue, &filter.only_parked(), to.as_deref(), *dry_run).map_err(|failure| {
                let is_deleted =
                    to.is_none() && queue.connection.api().is_ok_and(|api| is_deleted(&api, queue));
                if is_deleted { deleted_error(queue) } else { failure }
            })
        }
        Parked::Erase { filter, dry_run, queue } => super::erase(queue, &filter.only_parked(), *dry_run),
    }
}

fn path(vhost: Option<&str>) -> String {
    format!("/api/warren/parked{}", vhost.map(|name| format!("/{}", encode(name))).unwrap_or_default())
}

fn table(queues: &[ParkedQueue]) -> Table {
    let mut table = Table::new(&["vhost", "name", "cause", "messages", "bytes", "evictable", "deleted"], 3);
    for queue in queues {
        for one in &queue.parked {
            table.row([
                queue.vhost.clone(),
                queue.name.clone(),
                one.cause.clone(),
                one.messages.to_string(),
                one.bytes.to_string(),
                one.evictable.to_string(),
                queue.deleted.to_string(),
            ]);
        }
    }
    table
}

/// Returns whether parked messages have outlived the queue, and no other has taken its name.
fn is_deleted(api: &Api, queue: &QueueTarget) -> bool {
    let (vhost, name) = queue.names();
    let parked: Vec<ParkedQueue> = api.get_as(&path(Some(vhost))).unwrap_or_default();
    parked.iter().any(|one| one.name == name && one.deleted) && api.reject_missing(&queue.own_path()).is_err()
}

fn deleted_error(queue: &QueueTarget) -> Failure {
    Failure::Failed(format!(
        "{} has been deleted; restore it with `warren queues undelete`, or name another queue with --to",
        queue.description()
    ))
}
