//! `warren migrate finish`: waits until every message has moved, and ends the migration.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::Value;
use warren_api::migrate::Mode;

use super::accounts::Accounts;
use super::old_broker::connected_clients;
use super::options::Options;
use super::progress::Progress;
use super::retained::{RetainedArguments, Topics};
use super::state::{MIGRATION_PATH, State, no_migration, set_mode};
use super::streams;
use super::sync::{ensure_no_drops, import_changes};
use super::text::{bullet_list, join_names, push_finding};
use crate::operator::api::{Api, Failure, WriteMethod};
use crate::operator::print_stdout;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long the old broker must stay empty and unused. RabbitMQ refreshes its statistics every 5 seconds.
const FORWARD_QUIET_PERIOD: Duration = Duration::from_secs(6);
/// How long this cluster must stay empty during a rollback. This can be short, because Warren's message
/// counts are always current.
const ROLLBACK_QUIET_PERIOD: Duration = Duration::from_secs(2);
/// How long `finish` waits without progress. This exceeds the 15 seconds that a failed node's links may need
/// to resume.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long `finish` waits if only the old broker's statistics lag. RabbitMQ's guide suggests refreshing them as
/// rarely as every 60 seconds.
const STATISTICS_TIMEOUT: Duration = Duration::from_secs(150);
/// The time within which RabbitMQ refreshes its statistics, even at that interval.
const STATISTICS_REFRESH: Duration = Duration::from_secs(65);

/// Runs `warren migrate finish`.
pub(super) fn run(api: &Api, accepts_uncounted: bool) -> Result<(), Failure> {
    let state = State::read(api)?;
    let (progress, summary) = if state.mode == Mode::Return {
        let mut progress = wait_until_complete(api, Mode::Return, accepts_uncounted, Duration::ZERO)?;
        // These clients may never have used the old broker, so they do not block the rollback.
        push_finding(
            &mut progress.left_behind,
            "Clients that are still connected to this cluster",
            &connected_clients(api, state.old.vhost.as_deref())?,
            "Messages that they publish from now on stay here.",
        );
        (progress, "All messages are back on the old broker")
    } else {
        ensure_no_clients(&state)?;
        ensure_no_drops(api, &state, &Options::default())?;
        set_mode(api, Mode::Drain)?;
        let progress = drain(api, accepts_uncounted).inspect_err(|_| {
            // Consumers may return to the old broker, and they need its messages. If this fails, `status` shows
            // the mode.
            if State::read(api).is_ok_and(|state| state.mode == Mode::Drain) {
                let _failed = set_mode(api, Mode::Follow);
            }
        })?;
        (progress, "All messages have moved")
    };
    api.change(WriteMethod::Delete, MIGRATION_PATH, &Value::Null)?;
    if progress.left_behind.is_empty() {
        print_stdout(&format!("{summary}. The migration has ended.\n"));
    } else {
        print_stdout(&format!(
            "The migration has ended. {summary}, except:\n{}",
            bullet_list(&progress.left_behind)
        ));
    }
    Ok(())
}

/// Runs `warren migrate finish --force`.
pub(super) fn force(api: &Api) -> Result<(), Failure> {
    api.get(MIGRATION_PATH).map_err(no_migration)?;
    api.change(WriteMethod::Delete, MIGRATION_PATH, &Value::Null)?;
    print_stdout(
        "The migration has ended without checks. Messages that had not moved stay where they are.\n",
    );
    Ok(())
}

/// Waits until all messages have moved here, and accounts for them.
fn drain(api: &Api, accepts_uncounted: bool) -> Result<Progress, Failure> {
    let old = State::read(api)?.old;
    let minimum = minimum_wait(&old.own_links()?, old.is_warren()?);
    if !minimum.is_zero() {
        print_stdout(&format!(
            "The old broker's own links may hold messages. Waiting at least {} s for its statistics to count them.\n",
            minimum.as_secs()
        ));
    }
    let mut progress = wait_until_complete(api, Mode::Drain, accepts_uncounted, minimum)?;
    let state = State::read(api)?;
    let retained = Topics::find(&state.old, &RetainedArguments::default(), &state.retained)?.copy(api)?;
    let Accounts { table, unbalanced, exceptions } = Accounts::of(&state.links);
    print_stdout(&table.to_string());
    if !unbalanced.is_empty() {
        let reason = format!(
            "more messages left the old broker than arrived or were dropped: {}",
            join_names(&unbalanced)
        );
        return Err(finish_error(&progress, &reason));
    }
    push_finding(
        &mut progress.left_behind,
        "Links that still run on the old broker",
        &Vec::from_iter(state.old.own_links()?),
        "Messages that they deliver there from now on stay there. Define them here, and delete them there.",
    );
    progress.left_behind.extend([exceptions, retained, streams::current_limitations(&state)?].concat());
    progress.left_behind.append(&mut progress.differences);
    Ok(progress)
}

fn ensure_no_clients(state: &State) -> Result<(), Failure> {
    let clients = state.old.clients().inspect_err(|_| {
        print_stdout("If the old broker is permanently lost, end the migration with `warren migrate finish --force`.\n");
    })?;
    if clients.is_empty() {
        return Ok(());
    }
    Err(Failure::Failed(format!("these clients still use the old broker: {}", join_names(&clients))))
}

/// Returns how long after the last client has left the old broker's counts may still be too low. Only its statistics
/// count a message that one of its own links holds unacknowledged, and only Warren's are always current.
fn minimum_wait(own_links: &BTreeSet<String>, is_warren: bool) -> Duration {
    if own_links.is_empty() || is_warren { Duration::ZERO } else { STATISTICS_REFRESH }
}

fn wait_until_complete(
    api: &Api,
    mode: Mode,
    accepts_uncounted: bool,
    minimum: Duration,
) -> Result<Progress, Failure> {
    let started = Instant::now();
    let is_forward = mode != Mode::Return;
    let settle = if is_forward { FORWARD_QUIET_PERIOD } else { ROLLBACK_QUIET_PERIOD };
    let mut complete_since = None;
    let (mut last_counts, mut last_change) = (None, Instant::now());
    let mut last_summary = String::new();
    loop {
        let state = State::read(api)?;
        if state.mode != mode {
            return Err(Failure::Failed(format!(
                "another command changed the mode to {}",
                state.mode.name()
            )));
        }
        if is_forward {
            ensure_no_clients(&state)?;
        }
        let is_refreshed = started.elapsed() >= minimum;
        let mut progress = Progress::read(api, &state)?;
        if accepts_uncounted {
            progress.accept_uncounted_nodes();
        }
        if !progress.uncounted_nodes.is_empty() {
            return Err(finish_error(&progress, "delayed messages may be left behind"));
        }
        // A new queue here may belong to an application that never used the old broker, so the operator decides
        // whether its messages move back.
        if !progress.blockers.is_empty() || (!is_forward && !progress.unlinked.is_empty()) {
            return Err(finish_error(&progress, "some messages would be left behind"));
        }
        complete_since = progress.is_complete().then(|| complete_since.unwrap_or_else(Instant::now));
        let is_settled = is_refreshed && complete_since.is_some_and(|since| since.elapsed() >= settle);
        // Definitions are synced first, because moved messages may be dead-lettered through them, and again at
        // the end.
        let needs_sync = last_counts.is_none()
            || is_settled
            || !progress.unlinked.is_empty()
            || !progress.deleted.is_empty();
        let has_synced =
            is_forward && needs_sync && import_changes(api, &state, &progress, &Options::default())?;
        if has_synced {
            complete_since = None;
        } else if is_settled {
            return Ok(progress);
        }
        let moved: u64 = state.links.values().map(|link| link.forwarded).sum();
        let counts = Some((moved, progress.remaining, state.links.len()));
        let timeout = if progress.awaits_statistics { STATISTICS_TIMEOUT } else { STALL_TIMEOUT };
        if counts != last_counts || progress.delayed > 0 || progress.is_complete() {
            (last_counts, last_change) = (counts, Instant::now());
        } else if last_change.elapsed() > timeout {
            let reason = format!(
                "no message has moved for {} s, and {} remain",
                timeout.as_secs(),
                progress.remaining
            );
            return Err(finish_error(&progress, &reason));
        }
        let state_line = match progress.awaits_statistics {
            true => {
                "The links find no more messages. Waiting for the old broker's statistics to confirm that."
                    .to_owned()
            }
            false => format!("{} messages are left to move.", progress.remaining),
        };
        let summary_line = format!("{state_line}\n{}", bullet_list(&progress.problems()));
        if !progress.is_complete() && !has_synced && summary_line != last_summary {
            print_stdout(&summary_line);
            last_summary = summary_line;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn finish_error(progress: &Progress, reason: &str) -> Failure {
    print_stdout(&bullet_list(&progress.problems()));
    Failure::Failed(format!("failed to finish the migration: {reason}; use `--force` to end it anyway"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rabbitmq_with_links_of_its_own_is_given_time_to_refresh_its_statistics() {
        let links = BTreeSet::from(["Shovel own".to_owned()]);
        assert!(minimum_wait(&links, false).as_secs() > 60);
        assert!(minimum_wait(&links, true).is_zero());
        assert!(minimum_wait(&BTreeSet::new(), false).is_zero());
    }
}
