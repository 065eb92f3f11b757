//! `warren standby promote`.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use warren_api::{StandbyAbortRequest, StandbyPromoteRequest, StandbyStatus};

use super::long_call::{self, POLL_INTERVAL, retry};
use super::status::last_cut;
use super::{PATH, Promote};
use crate::escape::escaped;
use crate::operator::api::{Api, Failure, WriteMethod, decode};
use crate::operator::plan::{self, Consent};

/// How long to wait for the former primary to become the standby. The promotion is complete without it.
const SWAP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn promote(Promote { force, connection, .. }: &Promote) -> Result<(), Failure> {
    let api = connection.api()?;
    let before: StandbyStatus = api.get_as(PATH)?;
    if before.state == "standby" {
        let step = match (force, before.connected) {
            (true, _) => "applying the last complete cut",
            (false, true) => "stopping the primary and draining its logs",
            (false, false) => "waiting for the primary, which is not connected; if it is lost, use --force",
        };
        eprintln!("{step}");
    }
    let request = StandbyPromoteRequest { force: Some(*force), request_id: Some(long_call::request_id()) };
    let progress = || match api.get_as::<StandbyStatus>(PATH) {
        Ok(status) => format!("the promotion is in the stage {}", escaped(&status.stage)),
        Err(_) => "the promotion is still running".to_owned(),
    };
    let (path, body) = (format!("{PATH}/promote"), json!(request));
    // A failover must not wait for a preview that fails.
    let plan = plan::approve(&api, WriteMethod::Post, &path, &body, Consent::Requested).unwrap_or_default();
    let promoted = long_call::post(&api, &plan::with_token(&path, &plan), &body, progress)
        .or_else(|failure| recover(&api, &before, failure))?;
    if *force {
        return connection.print(promoted, |status: StandbyStatus| {
            format!(
                "This cluster is now the primary (epoch {}). It serves from the cut at {}.\n\
                 When the former primary is back, run `warren standby rejoin` on it.\n",
                status.epoch,
                last_cut(&status)
            )
        });
    }
    connection.print(wait_for_swap(&api, promoted)?, |status: StandbyStatus| {
        let standby = if is_swapped(&status) { "is" } else { "is not yet" };
        format!(
            "This cluster is now the primary (epoch {}), and the former primary {standby} its standby.\n",
            status.epoch
        )
    })
}

/// Handles a failed request. The promotion may have completed anyway, for example while the node restarted.
fn recover(api: &Api, before: &StandbyStatus, failure: Failure) -> Result<Value, Failure> {
    if before.state != "standby" {
        return Err(failure);
    }
    if let Ok(response) = api.get(PATH) {
        let now: StandbyStatus = decode(response.clone())?;
        if now.state == "primary" && now.epoch > before.epoch {
            eprintln!("warning: {}", escaped(&failure.to_string()));
            return Ok(response);
        }
    }
    if !long_call::is_temporary(&failure) {
        return Err(failure);
    }
    Err(failure.with_hint(
        "check `warren standby status` on any node of this cluster; repeat the command to resume the promotion, or \
         pass --abort",
    ))
}

/// A new primary is connected only once the other cluster has requested its logs, which only a standby does.
fn is_swapped(status: &StandbyStatus) -> bool {
    status.connected && status.stage != "awaiting_rejoin"
}

/// Waits until the former primary follows this cluster, and returns the latest status.
fn wait_for_swap(api: &Api, mut response: Value) -> Result<Value, Failure> {
    let started = Instant::now();
    while !is_swapped(&decode(response.clone())?) {
        if started.elapsed() >= SWAP_TIMEOUT {
            eprintln!(
                "warning: the former primary has not become the standby within {} s; it does so by itself when it can \
                 reach this cluster",
                SWAP_TIMEOUT.as_secs()
            );
            break;
        }
        std::thread::sleep(POLL_INTERVAL);
        response = api.get(PATH).unwrap_or(response);
    }
    Ok(response)
}

pub(super) fn abort(Promote { force, connection, .. }: &Promote) -> Result<(), Failure> {
    let api = connection.api()?;
    let body = json!(StandbyAbortRequest { force: Some(*force) });
    plan::run(&api, WriteMethod::Post, &format!("{PATH}/abort"), &body, Consent::Requested)?;
    connection.print(retry(|| api.get(PATH))?, |status: StandbyStatus| {
        let outcome = match status.role.as_str() {
            "standby" => "The primary serves again as soon as this standby reaches it.",
            _ => "This cluster serves clients again.",
        };
        format!("Aborted the promotion. {outcome}\n")
    })
}
