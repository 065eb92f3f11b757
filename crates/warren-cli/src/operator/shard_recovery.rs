//! `warren shards recover`: restarts a shard that has lost its majority, and waits until it has a leader.

use std::time::{Duration, Instant};

use clap::Args;
use serde_json::json;
use warren_api::{Preview, Shard};

use super::Connection;
use super::api::{Api, Failure, WriteMethod, decode};
use super::plan::{self, Consent};
use super::plan_text::render;
use crate::escape::escaped;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The arguments of `warren shards recover`.
#[derive(Debug, Args)]
pub(super) struct Recover {
    /// The shard's number, as `warren shards` lists it.
    shard: u32,
    /// Show the shard's queues and what may be lost, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Accept that confirmed messages may be lost.
    #[arg(long)]
    force: bool,
    /// How long to wait until the shard has a leader; 0 returns immediately.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait: u64,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn recover(Recover { shard, dry_run, force, wait, connection }: &Recover) -> Result<(), Failure> {
    let (api, path) = (connection.api()?, format!("/api/warren/shards/{shard}/recover"));
    let preview = match plan::preview(&api, WriteMethod::Post, &path, &json!({})) {
        Err(Failure::NotFound { .. }) if find(&api, *shard)?.is_none() => {
            let failure = Failure::Failed(format!("the cluster has no shard {shard}"));
            return Err(failure.with_hint("`warren shards` lists the shards"));
        }
        Err(Failure::NotFound { .. } | Failure::Refused { status: 405, .. }) => {
            return Err(Failure::Failed("this node's release cannot recover a shard".to_owned()));
        }
        response => response?,
    };
    if *dry_run {
        return connection.print(preview, |preview| render(&preview));
    }
    let (preview, consent): (Preview, _) = (decode(preview)?, Consent::from_force(*force));
    consent.check(&preview)?;
    // Scripts get the whole plan too, because publishers need its queues and its time afterwards.
    eprint!("{}", render(&preview));
    api.request(WriteMethod::Post, &consent.request_path(&path, &preview), &json!({}))?;
    if *wait > 0 {
        let leader = wait_for_leader(&api, *shard, *wait)?;
        eprintln!("shard {shard} is recovered, and {} leads it", escaped(&leader));
    }
    Ok(())
}

fn find(api: &Api, shard: u32) -> Result<Option<Shard>, Failure> {
    Ok(api.get_as::<Vec<Shard>>("/api/warren/shards")?.into_iter().find(|one| one.shard == Some(shard)))
}

fn wait_for_leader(api: &Api, shard: u32, wait: u64) -> Result<String, Failure> {
    let started = Instant::now();
    loop {
        let is_late = started.elapsed() >= Duration::from_secs(wait);
        match find(api, shard).map(|found| found.and_then(|found| found.leader)) {
            Ok(Some(leader)) => return Ok(leader),
            Ok(None) if is_late => {
                return Err(Failure::Unfinished(format!(
                    "still waiting for the leader of shard {shard} after {wait} s; the recovery continues in the background"
                )));
            }
            Ok(None) => {}
            Err(Failure::Unreachable { .. } | Failure::Timeout { .. } | Failure::Refused { .. })
                if !is_late => {}
            Err(failure) => return Err(failure),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
