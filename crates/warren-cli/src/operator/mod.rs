//! Warren's own commands, which are clients of a node's HTTP API. Results go to stdout, and progress and errors to
//! stderr.
//!
//! Exit codes: 0 success, 1 failure, 2 usage error, 4 not found, 6 access denied, 7 unreachable, 8 timeout.

mod alter;
mod amqp_options;
pub(crate) mod api;
mod apply;
pub(crate) mod backup;
mod batches;
pub(crate) mod check;
mod compact;
mod definitions;
mod doctor;
pub(crate) mod explain_access;
mod explain_queue;
mod failure;
mod find;
mod groups;
mod history;
mod https;
mod manage;
mod messages;
mod migrate;
mod nodes;
mod passwords;
pub(crate) mod plan;
mod plan_text;
pub(crate) mod preview;
mod queue_target;
mod queues;
mod readable;
pub(crate) mod replicas;
mod restore;
mod saved;
mod scheduled;
mod settings;
mod shard_recovery;
mod shards;
pub(crate) mod socket;
pub(crate) mod standby;
mod status;
mod table;
mod timeline;
mod top;
mod topology;
mod upgrade;

use std::io::Write as _;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::escape::escape_json;
use crate::locate::{Options, Selection};

pub use self::amqp_options::AmqpOptions;
use self::api::{Api, decode};
pub(crate) use self::backup::{BackupArguments, backup};
pub(crate) use self::compact::{CompactArguments, compact};
pub(crate) use self::definitions::{Definitions, definitions};
pub(crate) use self::doctor::{DoctorArguments, doctor};
pub(crate) use self::explain_access::{ExplainAccessArguments, explain_access};
pub use self::failure::Failure;
pub(crate) use self::find::{FindArguments, find};
pub(crate) use self::groups::{Groups, groups};
pub(crate) use self::history::{History, Parked, history, parked};
pub(crate) use self::manage::{
    Permissions, Policies, Users, Vhosts, permissions, policies, read_text, split_tags, users, vhosts,
};
pub(crate) use self::messages::{BrowseArguments, MoveArguments, browse, move_messages};
pub(crate) use self::migrate::{Migrate, migrate};
pub(crate) use self::nodes::{NodeOperation, NodesArguments, nodes};
pub(crate) use self::queues::{QueuesArguments, queues};
pub use self::restore::StoreFunctions;
pub(crate) use self::restore::{RestoreArguments, restore};
pub(crate) use self::scheduled::{Scheduled, scheduled};
pub(crate) use self::settings::{
    Limits, Parameters, TopicPermissions, limits, parameters, topic_permissions,
};
pub(crate) use self::shards::{ShardsArguments, shards};
pub(crate) use self::standby::{Standby, release, standby};
pub(crate) use self::status::status;
pub(crate) use self::timeline::{TimelineArguments, timeline};
pub(crate) use self::top::{TopArguments, top};
pub use self::topology::parse_field;
pub(crate) use self::topology::{Exchanges, exchanges};
pub(crate) use self::upgrade::{Upgrade, upgrade};

/// The connection and output options that all commands share.
#[derive(Debug, Args)]
#[command(next_help_heading = "Common options")]
pub(crate) struct Connection {
    /// URL of any node's HTTP API. Without it, the command uses a local node's admin socket, or http://127.0.0.1:15672
    /// [env: WARREN_NODE]
    #[arg(long, value_name = "URL")]
    node: Option<String>,
    /// Credentials for the HTTP API [default: guest:guest] [env: WARREN_USER]
    #[arg(long, value_name = "NAME:PASSWORD")]
    user: Option<String>,
    /// Data directory of the local node to connect to.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["node", "user"])]
    data_dir: Option<PathBuf>,
    /// Certificate (PEM) of an https node's CA, or of the node itself [default: the public root CAs] [env: WARREN_CA]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Output format. Tables are tab-separated when stdout is not a terminal.
    #[arg(long, short, value_enum, env = "WARREN_OUTPUT", default_value_t = Output::Table)]
    output: Output,
    /// Timeout for each request, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    timeout: u64,
}

impl Connection {
    fn api(&self) -> Result<Api, Failure> {
        self.api_with_timeout(self.timeout)
    }

    fn selection(&self) -> Selection {
        Selection::new(Options {
            url: self.node.as_deref(),
            user: self.user.as_deref(),
            ca: self.ca.as_deref(),
            data_dir: self.data_dir.as_deref(),
        })
    }

    fn api_with_timeout(&self, timeout_s: u64) -> Result<Api, Failure> {
        self.selection().api(timeout_s)
    }

    /// Prints a response in the selected format: unchanged as JSON, or parsed and passed to `format`.
    fn print<T: DeserializeOwned>(
        &self,
        response: Value,
        format: impl FnOnce(T) -> String,
    ) -> Result<(), Failure> {
        match self.output {
            Output::Json => print_json(&response)?,
            Output::Table => print_stdout(&format(decode(response)?)),
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    Table,
    Json,
}

/// Formats a count with a noun that forms its plural with "s".
pub(crate) fn pluralize(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Like [`pluralize`], for a count that the node may not know.
pub(crate) fn pluralize_known(count: Option<u64>, noun: &str) -> String {
    count.map_or_else(|| format!("unknown {noun}s"), |count| pluralize(count, noun))
}

/// Writes to stdout. A closed pipe (`warren queues | head`) is not an error. Any other failure, such as a full disk,
/// exits the process.
pub fn print_stdout(text: &str) {
    let mut stdout = std::io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            eprintln!("error: failed to write to stdout: {error}");
            std::process::exit(1);
        }
        Ok(()) | Err(_) => {}
    }
}

fn print_json(value: &Value) -> Result<(), Failure> {
    let text =
        serde_json::to_string_pretty(value).map_err(|error| Failure::InvalidResponse(error.to_string()))?;
    print_stdout(&format!("{}\n", escape_json(&text)));
    Ok(())
}
