//! `warren shards replicas`: changes the number of copies, and waits until the replicas have moved.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use warren_api::{Preview, Shard};

use super::api::{Api, Failure, WriteMethod, decode};
use super::plan::{self, Consent};
use super::plan_text::render;
use super::{Connection, pluralize};

const PATH: &str = "/api/warren/shards/replicas";
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the shards must have their numbers. The metadata leader needs a moment to see a new request.
const STEADY_TIME: Duration = Duration::from_secs(1);
/// Without a move for this long, the missing replicas are waiting for nodes or for space.
const STALL_TIME: Duration = Duration::from_secs(10);

/// The arguments of `warren shards replicas`.
#[derive(Debug, Args)]
pub(super) struct Replicas {
    /// The number of replicas that every shard should have, from 1 to 9.
    count: u32,
    /// Show the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Accept a lower number, with which the cluster tolerates fewer failures.
    #[arg(long)]
    force: bool,
    /// How long to wait until the replicas have moved; 0 returns immediately.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait: u64,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn replicas(
    Replicas { count, dry_run, force, wait, connection }: &Replicas,
) -> Result<(), Failure> {
    let (api, body, consent) = (connection.api()?, json!({ "count": count }), Consent::from_force(*force));
    let response = plan::preview(&api, WriteMethod::Put, PATH, &body).map_err(|failure| match failure {
        Failure::NotFound { .. } => {
            Failure::Failed("this command needs Warren 0.5.0 on all nodes".to_owned())
        }
        other => other,
    })?;
    let preview: Preview = decode(response.clone())?;
    if !dry_run {
        consent.check(&preview)?;
    }
    connection.print(response, |preview| render(&preview))?;
    if *dry_run {
        return Ok(());
    }
    api.change(WriteMethod::Put, &consent.request_path(PATH, &preview), &body)?;
    if *wait == 0 {
        return Ok(());
    }
    let has_its_number = |shard: &Shard| shard.members.len() as u64 == shard.wanted_copies;
    match wait_for_shards(&api, *wait, has_its_number)? {
        Some(reason) => Err(Failure::Unfinished(format!("the number is set, but {reason}"))),
        None => Ok(()),
    }
}

/// Waits until every shard is settled and `is_done`. Returns the explanation if the moves end before that.
///
/// # Errors
/// Fails if the moves take longer than `wait_s`.
pub(crate) fn wait_for_shards(
    api: &Api,
    wait_s: u64,
    is_done: impl Fn(&Shard) -> bool,
) -> Result<Option<String>, Failure> {
    let started = Instant::now();
    let (mut members, mut last_move, mut reported) = (Vec::new(), started, 0);
    loop {
        let is_late = started.elapsed() >= Duration::from_secs(wait_s);
        match api.get_as::<Vec<Shard>>("/api/warren/shards") {
            Ok(mut shards) => {
                shards.retain(|shard| shard.shard.is_some());
                let current = Vec::from_iter(shards.iter().map(|shard| shard.members.clone()));
                if members != current || shards.iter().any(|shard| !shard.settled && shard.leader.is_some()) {
                    (members, last_move) = (current, Instant::now());
                }
                let open = shards.iter().filter(|shard| !shard.settled || !is_done(shard)).count() as u64;
                let subject = format!("the replicas of {}", pluralize(open, "shard"));
                if open == 0 && (last_move.elapsed() >= STEADY_TIME || is_late) {
                    return Ok(None);
                } else if last_move.elapsed() >= STALL_TIME {
                    return Ok(Some(format!(
                        "{subject} are not moving, for example for lack of nodes or disk space; `warren doctor` has the details"
                    )));
                } else if is_late {
                    return Err(Failure::Unfinished(format!(
                        "still waiting for {subject} after {wait_s} s; the operation continues in the background"
                    )));
                } else if open > 0 && std::mem::replace(&mut reported, open) != open {
                    eprintln!("waiting for {subject}");
                }
            }
            Err(Failure::Unreachable { .. } | Failure::Timeout { .. } | Failure::Refused { .. })
                if !is_late => {}
            Err(failure) => return Err(failure),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
