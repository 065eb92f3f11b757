//! `warren standby`: pairs two clusters, promotes the standby, and makes a former primary the new standby.

mod long_call;
mod pairing;
mod promote;
mod replay;
mod status;
pub mod syntax;
mod unshipped;
mod verify;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::api::WriteMethod;
use super::{Connection, Failure};

const PATH: &str = "/api/standby";
/// The minimum time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The subcommands of `warren standby`.
#[derive(Debug, Subcommand)]
pub(crate) enum Standby {
    /// Make this empty cluster the standby of PRIMARY, and wait until the copy is complete.
    ///
    /// The primary's users replace this cluster's users. Repeat the command to resume an interrupted start.
    Start(Pairing),
    /// Show the cluster's role, the lag and the time of the last complete cut.
    Status(Connection),
    /// Make this standby the primary.
    ///
    /// The primary closes its connections, the standby receives the rest of the logs, and the clusters swap roles. Durable
    /// queues lose no confirmed message, and transient queues are emptied. Repeat the command to resume an interrupted promotion.
    Promote(Promote),
    /// Make this former primary the standby of PRIMARY, after saving its unshipped messages to a file.
    ///
    /// All other data of this cluster is discarded, and replaced with a copy of the new primary's.
    Rejoin(Rejoin),
    /// Save all messages of this held cluster, or the unshipped messages of this fenced one, to a file for `replay`.
    Export(Export),
    /// Append the messages that `rejoin` or `export` saved to their queues on this primary.
    ///
    /// Messages that cannot be replayed are written to a new file beside FILE, and the command exits with 1.
    Replay(Replay),
    /// Compare this standby with its primary, without interrupting either; exits with 1 if they differ.
    Verify(Connection),
    /// Make this primary forget its standby.
    Remove(Connection),
}

/// The arguments with which two clusters are paired.
#[derive(Debug, Args)]
pub(crate) struct Pairing {
    /// The primary's HTTP address with an administrator's login, such as https://admin:PASSWORD@east.example:15671.
    ///
    /// The login is percent-decoded. If it has no password, the password is read from --primary-password-file or from
    /// the variable WARREN_PRIMARY_PASSWORD.
    primary: String,
    /// File that contains the password for PRIMARY, or - for stdin.
    #[arg(long, value_name = "FILE")]
    primary_password_file: Option<PathBuf>,
    /// CA certificate (PEM) for verifying an https PRIMARY, or 'public' for the public root CAs [default: the value of --ca]
    #[arg(long, value_name = "FILE", env = "WARREN_PRIMARY_CA")]
    primary_ca: Option<PathBuf>,
    /// Block the primary's publishers while the lag exceeds this duration, such as 30s or 5m; at least 1s [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = syntax::parse_duration)]
    max_lag: Option<Duration>,
    /// A cluster port of the primary, as the standby reaches it; can be repeated [default: the advertised addresses]
    #[arg(long, value_name = "HOST:PORT")]
    primary_address: Vec<String>,
    /// A cluster port of the standby, as the primary reaches it; can be repeated [default: the advertised addresses]
    #[arg(long, value_name = "HOST:PORT")]
    standby_address: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `warren standby promote`.
#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// Serve from the last complete cut without the primary, and lose what it has not shipped. With --abort: make a
    /// yielding primary serve again, or a restarted primary start its links, without its standby's consent.
    #[arg(long)]
    force: bool,
    /// Abort a planned promotion, so that the primary serves clients again.
    #[arg(long)]
    abort: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `warren standby rejoin`.
#[derive(Debug, Args)]
pub(crate) struct Rejoin {
    /// A new file for the unshipped messages [default: warren-unshipped-TIME.jsonl]
    #[arg(long, value_name = "PATH")]
    file: Option<PathBuf>,
    #[command(flatten)]
    pairing: Pairing,
}

/// The arguments of `warren standby export`.
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// A new file, which gets one JSON object per message.
    file: PathBuf,
    #[command(flatten)]
    connection: Connection,
}

/// The arguments of `warren standby replay`.
#[derive(Debug, Args)]
pub(crate) struct Replay {
    /// A file written by `warren standby rejoin` or `export`. Replaying it twice duplicates its messages.
    file: PathBuf,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren standby`.
pub(crate) fn standby(command: &Standby) -> Result<(), Failure> {
    match command {
        Standby::Start(arguments) => pairing::start(arguments),
        Standby::Status(connection) => connection.print(connection.api()?.get(PATH)?, status::describe),
        Standby::Promote(arguments) if arguments.abort => promote::abort(arguments),
        Standby::Promote(arguments) => promote::promote(arguments),
        Standby::Rejoin(arguments) => pairing::rejoin(arguments),
        Standby::Export(arguments) => unshipped::export(arguments),
        Standby::Replay(arguments) => replay::replay(arguments),
        Standby::Verify(connection) => verify::verify(connection),
        Standby::Remove(connection) => pairing::remove(connection),
    }
}

/// Runs `warren release`.
pub(crate) fn release(connection: &Connection) -> Result<(), Failure> {
    let api = connection.api()?;
    api.change(WriteMethod::Post, &format!("{PATH}/release"), &json!({}))?;
    connection
        .print(api.get(PATH)?, |_: Value| "This cluster serves clients and runs its links.\n".to_owned())
}
