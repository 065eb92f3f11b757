//! `warren history`: lists, replays and erases the messages that have left a queue.

mod counts;
mod deleted;
mod filter;
mod parked;
pub(super) mod undo;

use std::sync::Once;

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use serde_json::{Value, json};
use warren_api::{
    HistoryEntry, HistoryEraseResult, HistoryPage, HistoryReplayRequest, HistoryReplayResult, HistorySummary,
    Preview, ReplayDestination,
};
use warren_types::dates::DateFormat;

use self::counts::Counts;
pub(super) use self::deleted::{DeletedArguments, UndeleteArguments, list_deleted, undelete};
use self::filter::Filter;
pub(super) use self::filter::check_time;
pub(crate) use self::parked::{Parked, parked};
use super::api::{Api, Failure, WriteMethod, decode};
use super::batches::{Progress, interruptible, is_transient, retry};
use super::messages::payload_preview;
use super::plan::{self, Consent};
use super::queue_target::QueueTarget;
use super::table::{Table, or_dash};
use super::{Connection, Output, print_json, print_stdout};
use crate::escape::escaped;

/// The command line of `warren history`.
#[derive(Debug, Subcommand)]
pub(crate) enum History {
    /// List the messages that have left a queue, oldest first, with the time and the reason.
    List {
        #[command(flatten)]
        filter: Filter,
        /// Start at this entry [default: the oldest entry]
        #[arg(long, value_name = "POSITION")]
        from: Option<u64>,
        /// Maximum number of entries to show.
        #[arg(long, value_name = "NUMBER", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
        count: u64,
        #[command(flatten)]
        queue: QueueTarget,
    },
    /// Append removed messages to the queue again, in their original order.
    ///
    /// Each original message returns once, even if it has several entries. A queue receives each entry at most once, so
    /// you can repeat a replay that was interrupted, with the --until that it has printed. The command exits with 1 if a
    /// selected entry is lost, or if the destination reaches its length limit.
    Replay {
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
    /// Permanently erase entries from a queue's history.
    ///
    /// Without a filter, the command erases the whole history. Messages that are still in the queue are not affected.
    Erase {
        #[command(flatten)]
        filter: Filter,
        /// Only count the entries.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        queue: QueueTarget,
    },
}

/// Runs `warren history`.
pub(crate) fn history(command: &History) -> Result<(), Failure> {
    match command {
        History::List { filter, from, count, queue } => list(queue, filter, *from, *count),
        History::Replay { filter, to, dry_run, queue } => replay(queue, filter, to.as_deref(), *dry_run),
        History::Erase { filter, dry_run, queue } => erase(queue, filter, *dry_run),
    }
}

/// The state of a history at the start of a command.
struct Status {
    /// The node's time, which this machine's clock may differ from.
    now_ms: u64,
    /// No entry was removed later than this.
    newest_ms: u64,
    /// A message that says that the queue has no history, if that is the case.
    absence: Option<String>,
}

impl Status {
    fn fetch(api: &Api, queue: &QueueTarget, filter: &Filter) -> Result<Self, Failure> {
        // The only interval of this summary is the node's current millisecond.
        let summary: HistorySummary =
            api.get_as(&queue.extension_path("history/summary?interval=1&intervals=1"))?;
        let absence = (!summary.enabled && summary.messages == 0 && filter.parked().is_none()).then(|| {
            format!("{} keeps no history: it must be durable and have a history-ttl", queue.description())
        });
        Ok(Self { now_ms: summary.since, newest_ms: summary.newest_at.unwrap_or(summary.since), absence })
    }

    fn note_absence(&self) {
        if let Some(text) = &self.absence {
            eprintln!("{}", escaped(text));
        }
    }
}

fn list(queue: &QueueTarget, filter: &Filter, from: Option<u64>, count: u64) -> Result<(), Failure> {
    let api = queue.connection.api()?;
    let status = Status::fetch(&api, queue, filter)?;
    status.note_absence();
    let query = filter.at(status.now_ms).query();
    let mut all = HistoryPage { next: Some(from.unwrap_or_default()), ..HistoryPage::default() };
    let mut progress = Progress::new();
    // A request examines a limited number of entries, so a search may return empty pages.
    while let Some(from) = all.next.filter(|_| (all.messages.len() as u64) < count) {
        if all.searched > 0 {
            progress.update(format!("{} searched, {} found", all.searched, all.messages.len()));
        }
        let missing = count - all.messages.len() as u64;
        let page: HistoryPage =
            api.get_as(&queue.extension_path(&format!("history?from={from}&count={missing}{query}")))?;
        all.messages.extend(page.messages);
        (all.next, all.searched) = (page.next, all.searched + page.searched);
    }
    if queue.connection.output == Output::Json {
        return print_json(&json!(all));
    }
    print_stdout(&table(&all.messages).to_string());
    if let Some(next) = all.next {
        eprintln!("more entries may follow: continue with --from {next}");
    }
    Ok(())
}

fn table(entries: &[HistoryEntry]) -> Table {
    let columns = [
        "position",
        "removed",
        "reason",
        "deliveries",
        "user",
        "consumer",
        "routing key",
        "bytes",
        "payload",
        "host",
        "connection",
        "client name",
        "operation",
        "parked",
    ];
    let mut table = Table::new(&columns, columns.len());
    for entry in entries {
        table.row([
            entry.message.position.to_string(),
            format_exact_time(entry.removed_at),
            entry.reason.clone(),
            entry.deliveries.to_string(),
            or_dash(entry.user.as_ref()),
            or_dash(entry.consumer.as_ref()),
            entry.message.routing_key.clone(),
            entry.message.payload_bytes.to_string(),
            payload_preview(&entry.message),
            or_dash(entry.host.as_ref()),
            or_dash(entry.connection.as_ref()),
            or_dash(entry.client_name.as_ref()),
            or_dash(entry.operation),
            or_dash(entry.parked.as_ref()),
        ]);
    }
    table
}

/// Includes the milliseconds, so that `--since` and `--until` select an entry by its time.
fn format_exact_time(unix_ms: u64) -> String {
    DateFormat::Millis.format_ms(unix_ms)
}

fn replay(queue: &QueueTarget, filter: &Filter, to: Option<&str>, dry_run: bool) -> Result<(), Failure> {
    interruptible(|| replay_batches(queue, filter, to, dry_run))
}

fn replay_batches(
    queue: &QueueTarget,
    filter: &Filter,
    to: Option<&str>,
    dry_run: bool,
) -> Result<(), Failure> {
    let (api, path) = (queue.connection.api()?, queue.extension_path("history/replay"));
    let Status { now_ms, newest_ms, absence } = retry(&api, || Status::fetch(&api, queue, filter))?;
    if let Some(text) = absence {
        return Err(Failure::Failed(text));
    }
    let selection = filter.at(now_ms).up_to(newest_ms);
    let mut request = HistoryReplayRequest {
        to: to.map(|name| ReplayDestination::Queue(name.to_owned())),
        dry_run: dry_run.then_some(true),
        ..selection.replay_request()
    };
    let plan =
        retry(&api, || plan::approve(&api, WriteMethod::Post, &path, &json!(request), Consent::Requested))?;
    let path = plan::with_token(&path, &plan);
    // Without the times, a second command would also replay the copies that consumers have removed meanwhile.
    let again = format!("run the command again with {}", selection.time_options());
    let explain_resumption = Once::new();
    let explain = || {
        if !dry_run {
            explain_resumption.call_once(|| eprintln!("to continue an interrupted replay, {again}"));
        }
    };
    let verb = if filter.parked().is_some() { "returned" } else { "replayed" };
    let verb = &if dry_run { format!("would be {verb}") } else { verb.to_owned() };
    let (mut total, mut progress) = (Counts::default(), Progress::new());
    loop {
        let sent = progress.send(&api, || api.post(&path, &request));
        let batch: HistoryReplayResult = sent.inspect_err(|failure| {
            if is_transient(&api, failure) {
                explain();
            }
        })?;
        warn_of_scope(&batch);
        total = Counts {
            replayed: total.replayed + batch.replayed,
            skipped: total.skipped + batch.skipped,
            refused: batch.refused,
            oversized: total.oversized + batch.oversized,
            superseded: total.superseded + batch.superseded,
            duplicates: total.duplicates + batch.duplicates,
            missing: total.missing + batch.missing,
            // A dry run loses nothing, and only warns.
            lost: if dry_run { 0 } else { total.lost + batch.lost },
            left: batch.left,
        };
        if batch.next.is_none() {
            print_result(&queue.connection, &json!(total), &total.summary(verb))?;
            return total
                .check(&to.map_or_else(|| queue.description(), |name| format!("queue '{name}'")), &again);
        }
        explain();
        progress.update(total.summary(verb));
        request.from = batch.next;
    }
}

/// Warns if a selection is likely to cover more than the operator expects.
fn warn_of_scope(batch: &HistoryReplayResult) {
    if batch.operations > 1 {
        eprintln!(
            "warning: the selection covers {} purges or deletions; to select one, use --operation with an ID from `warren history list`",
            batch.operations
        );
    }
}

fn erase(queue: &QueueTarget, filter: &Filter, dry_run: bool) -> Result<(), Failure> {
    interruptible(|| erase_batches(queue, filter, dry_run))
}

fn erase_batches(queue: &QueueTarget, filter: &Filter, dry_run: bool) -> Result<(), Failure> {
    let api = queue.connection.api()?;
    let status = retry(&api, || Status::fetch(&api, queue, filter))?;
    status.note_absence();
    let query = filter.at(status.now_ms).up_to(status.newest_ms).query();
    let verb = if dry_run { "would be erased" } else { "erased" };
    let (mut erased, mut searched, mut from, mut progress) = (0, 0, 0, Progress::new());
    let path_from =
        |from: u64| queue.extension_path(&format!("history?from={from}&dry_run={dry_run}{query}"));
    let approve =
        || plan::approve(&api, WriteMethod::Delete, &path_from(0), &Value::Null, Consent::Requested);
    let plan = if dry_run { Preview::default() } else { retry(&api, approve)? };
    loop {
        let path = plan::with_token(&path_from(from), &plan);
        let batch: HistoryEraseResult =
            decode(progress.send(&api, || api.request(WriteMethod::Delete, &path, &Value::Null))?)?;
        (erased, searched) = (erased + batch.erased, searched + batch.searched);
        let Some(next) = batch.next else {
            let result = json!({ "erased": erased, "searched": searched });
            return print_result(&queue.connection, &result, &format!("{erased} {verb}"));
        };
        progress.update(format!("{erased} {verb}, {searched} searched"));
        from = next;
    }
}

fn print_result(connection: &Connection, result: &Value, summary: &str) -> Result<(), Failure> {
    match connection.output {
        Output::Json => print_json(result)?,
        Output::Table => print_stdout(&format!("{summary}\n")),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_shown_on_one_line_with_its_reason() {
        let page = json!({ "messages": [{ "position": 3, "state": "removed", "routing_key": "q", "payload": "a\nb",
            "payload_bytes": 3, "reason": "acked", "removed_at": 1_797_904_800_999_u64, "deliveries": 2,
            "user": "ann", "consumer": null, "host": "10.0.0.7" }] });
        let page: HistoryPage = decode(page).unwrap();
        assert_eq!(
            table(&page.messages).plain().lines().nth(1),
            Some("3\t2026-12-22T02:00:00.999Z\tacked\t2\tann\t-\tq\t3\ta\u{fffd}b\t10.0.0.7\t-\t-\t-\t-")
        );
    }
}
