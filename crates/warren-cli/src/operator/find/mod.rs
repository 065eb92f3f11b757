//! `warren find`: searches all queues and histories of a virtual host, and shows the path of each match.

mod path;

use std::collections::HashSet;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::json;
use warren_api::{FindRequest, FindResult};

use super::api::{Api, Failure, encode};
use super::batches::Progress;
use super::manage::VhostOption;
use super::{Connection, Output, pluralize, print_json, print_stdout};
use crate::escape::escaped;

/// The minimum request timeout. It exceeds the 30 s for which a node waits for a queue's leader.
const TIMEOUT_MIN_S: u64 = 45;
/// How much of each body is fetched for a table.
const PREVIEW_BYTES: u64 = 256;
/// Maximum number of queues that a note names.
const NAMES_MAX: usize = 50;

/// The command line of `warren find`.
#[derive(Debug, Args)]
#[command(
    after_long_help = "The search does not affect consumers. It exits with 1 if it fails to search a queue, or stops at --count."
)]
pub(crate) struct FindArguments {
    /// The text to find in routing keys, properties, headers and bodies.
    #[arg(value_parser = NonEmptyStringValueParser::new(), allow_negative_numbers = true)]
    text: String,
    /// Find only messages whose message ID or correlation ID is exactly TEXT.
    #[arg(long)]
    id: bool,
    /// Ignore case.
    #[arg(long, short)]
    ignore_case: bool,
    /// Maximum number of matches.
    #[arg(long, value_name = "NUMBER", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    #[command(flatten)]
    location: VhostOption,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren find`.
pub(crate) fn find(arguments: &FindArguments) -> Result<(), Failure> {
    let FindArguments { connection, count, .. } = arguments;
    let api = connection.api_with_timeout(connection.timeout.max(TIMEOUT_MIN_S))?;
    let mut all = FindResult::default();
    let outcome = search(&api, arguments, &mut all);
    // The matches so far are printed even after an error.
    if outcome.is_err() && all.next.is_none() {
        return outcome;
    }
    let is_cut = matches(&all) > u64::from(*count);
    if is_cut && all.removed.pop().is_none() {
        all.queued.pop();
    }
    all.queued.sort_by_key(|one| one.arrived_at);
    all.removed.sort_by_key(|one| one.entry.arrived_at);
    match connection.output {
        Output::Json => print_json(&json!(all))?,
        Output::Table => print_stdout(&path::table(&all).to_string()),
    }
    report(&all);
    outcome?;
    if is_cut {
        return Err(Failure::Failed(format!(
            "more than {count} messages match, so the search has stopped; use a longer text, --id or a higher --count"
        )));
    }
    if !all.failed.is_empty() {
        return Err(Failure::Failed(format!(
            "failed to search {}",
            pluralize(all.failed.len() as u64, "queue")
        )));
    }
    if all.unreadable > 0 && all.queues_searched == 0 {
        return Err(Failure::AccessDenied(format!(
            "no queue in vhost '{}' is readable",
            arguments.location.vhost
        )));
    }
    Ok(())
}

/// Sends requests until the search has ended, or has one match more than `--count`.
fn search(api: &Api, arguments: &FindArguments, all: &mut FindResult) -> Result<(), Failure> {
    let FindArguments { text, id, ignore_case, count, location, connection } = arguments;
    let (path, mut progress) = (format!("/api/warren/find/{}", encode(&location.vhost)), Progress::new());
    loop {
        let request = FindRequest {
            search: (!id).then(|| text.clone()),
            id: id.then(|| text.clone()),
            ignore_case: ignore_case.then_some(true),
            from: all.next.clone(),
            count: Some(u64::from(*count) + 1 - matches(all)),
            truncate: (connection.output == Output::Table).then_some(PREVIEW_BYTES),
        };
        add(all, progress.send(api, || api.post(&path, &request))?);
        if all.next.is_none() || matches(all) > u64::from(*count) {
            return Ok(());
        }
        progress.update(format!("{}; {} left", summary(all), pluralize(all.queues_left, "queue")));
    }
}

fn add(all: &mut FindResult, page: FindResult) {
    // A message that was removed during the search is found in its queue, and again in the history.
    let removed: HashSet<_> =
        page.removed.iter().map(|one| (one.entry.queue_id, one.entry.original_position)).collect();
    all.queued.extend(page.queued);
    all.queued.retain(|one| !removed.contains(&(one.queue_id, one.message.position)));
    all.removed.extend(page.removed);
    all.without_history.extend(page.without_history);
    all.exclusive.extend(page.exclusive);
    all.failed.extend(page.failed);
    all.unreadable += page.unreadable;
    all.searched += page.searched;
    all.queues_searched += page.queues_searched;
    (all.queues_left, all.next) = (page.queues_left, page.next);
}

fn matches(all: &FindResult) -> u64 {
    (all.queued.len() + all.removed.len()) as u64
}

fn summary(all: &FindResult) -> String {
    format!("{} found, {} searched", matches(all), pluralize(all.searched, "message"))
}

/// Prints what the search has not covered.
fn report(all: &FindResult) {
    let print = |text: String| eprintln!("{}", escaped(&text));
    print(format!("{} in {}", summary(all), pluralize(all.queues_searched, "queue")));
    for (names, note) in [
        (
            &all.without_history,
            "these queues keep no history, so messages that have left them cannot be found",
        ),
        (&all.exclusive, "exclusive queues are not searched"),
    ] {
        if !names.is_empty() {
            print(format!("note: {note}: {}", join_names(names)));
        }
    }
    if all.unreadable > 0 {
        print(format!("note: skipped {} that the user may not read", pluralize(all.unreadable, "queue")));
    }
    for failed in &all.failed {
        print(format!("failed to search queue '{}': {}", failed.queue, failed.reason));
    }
}

fn join_names(names: &[String]) -> String {
    let shown = Vec::from_iter(names.iter().take(NAMES_MAX).map(|name| format!("'{name}'"))).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => shown,
        others => format!("{shown} and {others} more, which --output json lists"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operator::api::decode;

    #[test]
    fn a_message_that_is_removed_during_the_search_is_shown_once() {
        let queued =
            json!({ "queued": [{ "queue_id": 1, "position": 7 }, { "queue_id": 2, "position": 7 }] });
        let removed = json!({ "removed": [{ "queue_id": 1, "position": 99, "original_position": 7 }] });
        let mut all = FindResult::default();
        [queued, removed].into_iter().for_each(|page| add(&mut all, decode(page).unwrap()));
        assert_eq!(
            (Vec::from_iter(all.queued.iter().map(|one| one.queue_id)), all.removed.len()),
            (vec![2], 1)
        );
    }
}
