//! `warren migrate`: moves a running broker (the old broker) to this cluster without downtime.
//!
//! The cluster transfers the messages itself, over one link per queue. These commands copy the definitions,
//! and use the HTTP APIs of both brokers to decide when the migration is complete.

mod accounts;
mod conversion;
mod definitions;
mod delayed;
mod finish;
mod hash_rings;
mod old_broker;
mod options;
mod plan;
mod progress;
mod queue;
mod retained;
mod settings;
mod state;
mod status;
mod streams;
mod sync;
mod text;
mod users;

use clap::{Args, Subcommand};
use warren_api::UpdateMigrationRequest;
use warren_api::migrate::Mode;

use self::options::Options;
use self::state::{no_migration, update};
use super::api::Failure;
use super::{Connection, print_stdout};

/// The steps of a migration.
#[derive(Debug, Subcommand)]
pub(crate) enum Migrate {
    /// Show what would move, what would differ and what blocks the migration. Changes nothing, and exits with 1
    /// if the migration is blocked.
    Plan(Source),
    /// Import the definitions and link the queues and streams. Clients can then move in any order.
    Start(Source),
    /// Show each queue, the clients that still use the old broker, and what to do next.
    Status(CurrentMigration),
    /// Import the definitions and link the queues that were added since the migration started, and copy the
    /// offsets that stream consumers have stored.
    Sync(SyncArguments),
    /// Move all remaining messages, account for them, and end the migration. Fails while clients use the old broker.
    Finish(Finish),
    /// Send all messages back to the old broker. Run `finish` afterwards.
    Back(Back),
    /// Deliver the messages published to a queue here without waiting for older ones on the old broker.
    Release(Release),
}

/// Arguments that name the old broker.
#[derive(Debug, Args)]
pub(crate) struct Source {
    /// The old broker, as amqp://USER:PASSWORD@HOST. Add /VHOST to move only one virtual host.
    uri: String,
    /// URL of its HTTP API [default: port 15672 of the same host, or 15671 with amqps]
    #[arg(long, value_name = "URL")]
    http: Option<String>,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    connection: Connection,
}

/// Arguments of the commands that act on the migration in progress.
#[derive(Debug, Args)]
pub(crate) struct CurrentMigration {
    #[command(flatten)]
    connection: Connection,
}

/// Arguments of `sync`.
#[derive(Debug, Args)]
pub(crate) struct SyncArguments {
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    connection: Connection,
}

/// Arguments of `finish`.
#[derive(Debug, Args)]
pub(crate) struct Finish {
    /// End the migration immediately, without any checks. Messages that have not moved stay where they are.
    #[arg(long)]
    force: bool,
    /// Continue although the delayed messages of some of the old broker's nodes cannot be counted.
    #[arg(long, conflicts_with = "force")]
    accept_uncounted_delayed: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Arguments of `back`.
#[derive(Debug, Args)]
pub(crate) struct Back {
    /// Convert AMQP 1.0 messages to AMQP 0-9-1, for an old broker that cannot receive them unchanged.
    #[arg(long)]
    accept_conversion: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Arguments of `release`.
#[derive(Debug, Args)]
pub(crate) struct Release {
    /// Name of the queue.
    queue: String,
    /// Virtual host of the queue.
    #[arg(long, default_value = "/")]
    vhost: String,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren migrate`.
///
/// # Errors
/// Returns [`Failure::Failed`] if the step is blocked, or another [`Failure`] if a request to a broker fails.
pub(crate) fn migrate(command: &Migrate) -> Result<(), Failure> {
    match command {
        Migrate::Plan(Source { uri, http, options, connection }) => {
            plan::show(connection, uri, http.as_deref(), options)
        }
        Migrate::Start(Source { uri, http, options, connection }) => {
            sync::start(&connection.api()?, uri, http.as_deref(), options)
        }
        Migrate::Status(CurrentMigration { connection }) => status::show(connection),
        Migrate::Sync(SyncArguments { options, connection }) => sync::run(&connection.api()?, options),
        Migrate::Finish(Finish { force: false, accept_uncounted_delayed, connection }) => {
            finish::run(&connection.api()?, *accept_uncounted_delayed)
        }
        Migrate::Finish(Finish { force: true, connection, .. }) => finish::force(&connection.api()?),
        Migrate::Back(Back { accept_conversion, connection }) => {
            let (mode, accept_conversion) =
                (Some(Mode::Return.name().to_owned()), accept_conversion.then_some(true));
            update(
                &connection.api()?,
                &UpdateMigrationRequest { mode, accept_conversion, ..Default::default() },
            )
            .map_err(no_migration)?;
            print_stdout(
                "Messages now move back to the old broker. Move the clients back, then run `warren migrate finish`.\n",
            );
            Ok(())
        }
        Migrate::Release(Release { queue, vhost, connection }) => {
            let release = Some(warren_api::QueueName { vhost: vhost.clone(), name: queue.clone() });
            match update(&connection.api()?, &UpdateMigrationRequest { release, ..Default::default() }) {
                Err(Failure::NotFound { .. }) => Err(Failure::Failed(format!(
                    "queue '{queue}' in virtual host '{vhost}' is not linked by a migration"
                ))),
                result => result,
            }
        }
    }
}
