//! `warren shards`: lists shards, and adds shards and waits until they have leaders.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::json;
use warren_api::Shard;

use super::api::{Failure, WriteMethod};
use super::replicas::{Replicas, replicas};
use super::shard_recovery::{Recover, recover};
use super::status::shards_table;
use super::{Connection, pluralize};

const PATH: &str = "/api/warren/shards";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The arguments of `warren shards`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct ShardsArguments {
    #[command(subcommand)]
    command: Option<Shards>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Debug, Subcommand)]
enum Shards {
    /// List the metadata group and the shards, with their leaders, replicas, size, load and moves (the default).
    ///
    /// `warren queues --shard NUMBER` lists a shard's queues.
    List(Connection),
    /// Restart a shard that has permanently lost its majority, from its best remaining copy.
    ///
    /// The other shards keep serving. Confirmed messages may be lost, so the command needs --force. If the missing
    /// nodes can still start, start them instead.
    Recover(Recover),
    /// Add shards until the cluster has TOTAL of them.
    ///
    /// New queues are placed on the new shards, and existing queues stay where they are. Shards cannot be removed.
    Grow(Grow),
    /// Change the number of replicas of every shard, while clients run.
    ///
    /// It shows its plan first: the moves, their size, and the node failures that the cluster then tolerates. With the
    /// present number, it approves the queues' requests for more replicas that predate the upgrade to 0.5.0.
    Replicas(Replicas),
}

#[derive(Debug, Args)]
struct Grow {
    /// The number of shards that the cluster should have, at most 1024.
    total: u32,
    /// How long to wait until every shard has a leader; 0 returns immediately.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait: u64,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren shards`.
pub(crate) fn shards(arguments: &ShardsArguments) -> Result<(), Failure> {
    match &arguments.command {
        None => list(&arguments.connection),
        Some(Shards::List(connection)) => list(connection),
        Some(Shards::Recover(arguments)) => recover(arguments),
        Some(Shards::Grow(arguments)) => grow(arguments),
        Some(Shards::Replicas(arguments)) => replicas(arguments),
    }
}

fn list(connection: &Connection) -> Result<(), Failure> {
    connection.print(connection.api()?.get(PATH)?, |shards: Vec<Shard>| shards_table(&shards).to_string())
}

fn grow(Grow { total, wait, connection }: &Grow) -> Result<(), Failure> {
    let (api, started) = (connection.api()?, Instant::now());
    api.change(WriteMethod::Put, PATH, &json!({ "count": total }))?;
    if *wait == 0 {
        return Ok(());
    }
    let mut reported = 0;
    loop {
        let is_late = started.elapsed() >= Duration::from_secs(*wait);
        match api.get_as::<Vec<Shard>>(PATH).map(|shards| count_leaderless(&shards, *total)) {
            Ok(0) => return Ok(()),
            Ok(leaderless) if is_late => {
                return Err(Failure::Unfinished(format!(
                    "still waiting for the leaders of {} after {wait} s; the operation continues in the background",
                    pluralize(leaderless, "shard")
                )));
            }
            Ok(leaderless) if leaderless != reported => {
                eprintln!("waiting for the leaders of {}", pluralize(leaderless, "shard"));
                reported = leaderless;
            }
            Ok(_) => {}
            Err(Failure::Unreachable { .. } | Failure::Timeout { .. } | Failure::Refused { .. })
                if !is_late => {}
            Err(failure) => return Err(failure),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Also counts the shards that are not listed, because a load balancer may pick a node that does not know them yet.
fn count_leaderless(shards: &[Shard], total: u32) -> u64 {
    let is_led = |shard: &&Shard| shard.leader.is_some() && shard.shard.is_some_and(|id| id <= total);
    u64::from(total).saturating_sub(shards.iter().filter(is_led).count() as u64)
}
