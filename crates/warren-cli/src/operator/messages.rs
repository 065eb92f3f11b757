//! `warren browse` and `warren move`: inspect a queue's messages without consuming them, and move them elsewhere.

use clap::{ArgGroup, Args};
use serde_json::json;
use warren_api::{BrowseResult, BrowsedMessage, MoveRequest, MoveResult, MoveTarget};

use super::api::{Api, Failure, WriteMethod, decode, encode};
use super::batches::{Progress, interruptible, is_transient};
use super::manage::VhostOption;
use super::plan::{self, Consent};
use super::table::Table;
use super::{Connection, Output, pluralize, print_json, print_stdout};

/// Number of payload characters shown in a table.
const PAYLOAD_PREVIEW_CHARS: usize = 60;

/// The command line of `warren browse`.
#[derive(Debug, Args)]
pub(crate) struct BrowseArguments {
    /// The queue's name.
    queue: String,
    /// Start at this position [default: the first message]
    #[arg(long, value_name = "POSITION")]
    from: Option<u64>,
    /// Maximum number of messages to show.
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    count: u64,
    /// Show only messages that contain this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Ignore case in --search.
    #[arg(long, short, requires = "search")]
    ignore_case: bool,
    /// Delete the message at this position instead of showing messages.
    #[arg(long, value_name = "POSITION", conflicts_with_all = ["from", "search"])]
    delete: Option<u64>,
    #[command(flatten)]
    location: VhostOption,
    #[command(flatten)]
    connection: Connection,
}

/// The command line of `warren move`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true))]
pub(crate) struct MoveArguments {
    /// The source queue.
    queue: String,
    /// Move the messages to this queue.
    #[arg(long, value_name = "QUEUE", group = "target")]
    to: Option<String>,
    /// Publish the messages to this exchange.
    #[arg(long, value_name = "EXCHANGE", group = "target")]
    to_exchange: Option<String>,
    /// Return each dead letter to the queue that it came from.
    #[arg(long, group = "target")]
    to_origin: bool,
    /// The routing key for --to-exchange [default: empty]
    #[arg(long, value_name = "KEY", requires = "to_exchange", conflicts_with_all = ["to", "to_origin"])]
    routing_key: Option<String>,
    /// Move only the message at this position, as shown by `warren browse`. Can be repeated [default: all ready
    /// messages]
    #[arg(long, value_name = "POSITION")]
    position: Vec<u64>,
    /// Move only messages that contain this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Ignore case in --search.
    #[arg(long, short, requires = "search")]
    ignore_case: bool,
    /// Move only the dead letters that were first dead-lettered from this queue.
    #[arg(long, value_name = "QUEUE")]
    original_queue: Option<String>,
    /// Only show the plan.
    #[arg(long)]
    dry_run: bool,
    /// Copy the messages instead of moving them.
    #[arg(long)]
    copy: bool,
    /// Also move the messages that are scheduled or wait for a retry. Scheduled messages keep their due times.
    #[arg(long)]
    include_delayed: bool,
    #[command(flatten)]
    location: VhostOption,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn path(location: &VhostOption, queue: &str) -> String {
    location.path("warren/queues", queue)
}

/// Runs `warren browse`.
pub(crate) fn browse(arguments: &BrowseArguments) -> Result<(), Failure> {
    let api = arguments.connection.api()?;
    let messages = format!("{}/messages", path(&arguments.location, &arguments.queue));
    if let Some(position) = arguments.delete {
        return api.delete(&format!("{messages}/{position}"));
    }
    let mut query = format!("?count={}", arguments.count);
    if let Some(from) = arguments.from {
        query += &format!("&from={from}");
    }
    if let Some(search) = &arguments.search {
        query += &format!("&search={}", encode(search));
    }
    if arguments.ignore_case {
        query += "&ignore_case=true";
    }
    let response = api.get(&(messages + &query))?;
    if arguments.connection.output == Output::Json {
        return print_json(&response);
    }
    let result: BrowseResult = decode(response)?;
    print_stdout(&table(&result).to_string());
    if let Some(next) = result.next {
        eprintln!("more messages follow: continue with --from {next}");
    }
    Ok(())
}

fn table(result: &BrowseResult) -> Table {
    let columns = ["position", "state", "exchange", "routing key", "bytes", "payload"];
    let mut table = Table::new(&columns, columns.len());
    for message in &result.messages {
        table.row([
            message.position.to_string(),
            message.state.clone(),
            message.exchange.clone(),
            message.routing_key.clone(),
            message.payload_bytes.to_string(),
            payload_preview(message),
        ]);
    }
    table
}

/// Returns the start of a message's payload, for a table.
pub(super) fn payload_preview(message: &BrowsedMessage) -> String {
    message.payload.chars().take(PAYLOAD_PREVIEW_CHARS).collect()
}

/// Runs `warren move`.
pub(crate) fn move_messages(arguments: &MoveArguments) -> Result<(), Failure> {
    let path = format!("{}/move", path(&arguments.location, &arguments.queue));
    if arguments.dry_run {
        let plan = plan::preview(
            &arguments.connection.api()?,
            WriteMethod::Post,
            &path,
            &json!(move_request(arguments)),
        )?;
        return arguments.connection.print(plan, |plan| super::plan_text::render(&plan));
    }
    interruptible(|| move_batches(arguments, &path))
}

fn move_batches(arguments: &MoveArguments, path: &str) -> Result<(), Failure> {
    let api = arguments.connection.api()?;
    let (mut request, mut total) = (move_request(arguments), MoveResult::default());
    let plan = plan::approve(&api, WriteMethod::Post, path, &json!(request), Consent::Requested)?;
    // A node without previews would ignore this filter, and move every message.
    if arguments.original_queue.is_some() && plan.plan.is_empty() {
        api.reject_missing(&arguments.location.path("queues", &arguments.queue))?;
        return Err(Failure::Failed("--original-queue requires a node of release 0.5.0 or later".to_owned()));
    }
    let (path, mut progress) = (plan::with_token(path, &plan), Progress::new());
    // Each request moves one batch of a long queue, and returns the position of the next batch.
    loop {
        let batch: MoveResult = progress.send_once(|| {
            api.post(&path, &request).inspect_err(|failure| {
                if is_transient(&api, failure) {
                    eprintln!("warning: the failed request may have sent more messages, and some may be in both queues");
                }
            })
        })?;
        total.moved += batch.moved;
        total.held += batch.held;
        total.refused += batch.refused;
        total.full += batch.full;
        total.unconfirmed += batch.unconfirmed;
        // The node counts every message that it has not examined, also those outside the plan.
        let planned = plan.selected_count.checked_sub(total.moved + total.held + total.refused);
        total.left =
            planned.filter(|_| plan.selected_count > 0).map_or(batch.left, |planned| planned.min(batch.left));
        total.delayed_left = batch.delayed_left;
        if batch.next.is_none() {
            break;
        }
        progress.update(summary(&total, arguments.copy));
        (request.from, request.until) = (batch.next, Some(batch.until));
    }
    if total.unconfirmed > 0 {
        eprintln!("warning: {} may be in both queues", pluralize(total.unconfirmed, "message"));
    }
    if arguments.connection.output == Output::Json {
        let MoveResult { moved, held, refused, left, delayed_left, .. } = total;
        print_json(
            &json!({ "moved": moved, "held": held, "refused": refused, "left": left, "delayed_left": delayed_left }),
        )?;
    } else {
        print_stdout(&format!("{}\n", summary(&total, arguments.copy)));
    }
    check_complete(&api, arguments, &total)
}

/// Fails unless every selected message has reached the target, so that a script does not go on to delete the source.
fn check_complete(api: &Api, arguments: &MoveArguments, total: &MoveResult) -> Result<(), Failure> {
    let MoveArguments { queue, location, position, .. } = arguments;
    let source = format!("queue '{queue}' in vhost '{}'", location.vhost);
    let (target, target_path) = match (&arguments.to, &arguments.to_exchange) {
        (Some(name), _) => (format!("queue '{name}'"), Some(location.path("queues", name))),
        (None, Some(name)) => {
            (format!("exchange '{name}'"), (!name.is_empty()).then(|| location.path("exchanges", name)))
        }
        (None, None) => ("an original queue".to_owned(), None),
    };
    if let Some(path) = target_path.filter(|_| total.moved == 0) {
        api.reject_missing(&path)?;
    }
    if total.full > 0 {
        let messages = pluralize(total.refused + total.left, "message");
        return Err(Failure::Failed(format!(
            "failed to send {messages} from {source} to {target}: the destination is at its length limit; consume messages or raise the limit"
        )));
    }
    if total.refused > 0 {
        let messages = pluralize(total.refused, "message");
        return Err(Failure::Failed(format!(
            "failed to send {messages} from {source} to {target}: unroutable or rejected"
        )));
    }
    if total.held > 0 || (total.moved == 0 && !position.is_empty()) {
        return Err(Failure::Failed(format!(
            "a selected message of {source} is unacknowledged, delayed or gone"
        )));
    }
    if total.moved > 0 {
        return Ok(());
    }
    if let Some(text) = &arguments.search {
        return Err(Failure::Failed(format!("no ready message of {source} contains '{text}'")));
    }
    if let Some(origin) = &arguments.original_queue {
        return Err(Failure::Failed(format!(
            "no ready message of {source} is a dead letter from '{origin}'"
        )));
    }
    let rest: BrowseResult = api.get_as(&format!("{}/messages?count=1&truncate=0", path(location, queue)))?;
    if total.delayed_left > 0 || rest.messages.iter().any(|message| message.state != "ready") {
        return Err(Failure::Failed(format!("all messages of {source} are unacknowledged or delayed")));
    }
    Ok(())
}

fn summary(total: &MoveResult, copied: bool) -> String {
    let mut text = format!("{} {}", total.moved, if copied { "copied" } else { "moved" });
    for (count, state) in [(total.held, "not ready or gone"), (total.refused, "not accepted by any queue")] {
        if count > 0 {
            text += &format!(", {count} {state}");
        }
    }
    format!(
        "{text}, {} left{}",
        total.left + total.refused,
        delayed_note(if copied { 0 } else { total.delayed_left })
    )
}

/// Returns the end of a summary, which mentions the delayed messages that a move or purge has left behind.
pub(super) fn delayed_note(left: u64) -> String {
    if left == 0 {
        String::new()
    } else {
        format!("; {left} delayed still in the queue (see --include-delayed)")
    }
}

fn move_request(arguments: &MoveArguments) -> MoveRequest {
    let target = |exchange: &str, routing_key: &str| MoveTarget {
        exchange: Some(exchange.to_owned()),
        routing_key: Some(routing_key.to_owned()),
    };
    MoveRequest {
        to: match (&arguments.to, &arguments.to_exchange) {
            (Some(queue), _) => Some(target("", queue)),
            (None, Some(exchange)) => Some(target(exchange, arguments.routing_key.as_deref().unwrap_or(""))),
            (None, None) => None,
        },
        to_origin: arguments.to_origin.then_some(true),
        positions: (!arguments.position.is_empty()).then(|| arguments.position.clone()),
        search: arguments.search.clone(),
        ignore_case: arguments.ignore_case.then_some(true),
        original_queue: arguments.original_queue.clone(),
        copy: arguments.copy.then_some(true),
        include_delayed: arguments.include_delayed.then_some(true),
        ..MoveRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        arguments: MoveArguments,
    }

    fn parse(line: &str) -> Result<serde_json::Value, clap::Error> {
        let words = std::iter::once("move").chain(line.split(' '));
        Line::try_parse_from(words).map(|line| json!(move_request(&line.arguments)))
    }

    #[test]
    fn the_arguments_become_a_move_request() {
        for (line, body) in [
            ("dead --to work", json!({ "to": { "exchange": "", "routing_key": "work" } })),
            ("dead --to-origin --position 3 --position 5", json!({ "to_origin": true, "positions": [3, 5] })),
            (
                "dead --to-exchange x --routing-key k --search t --copy",
                json!({ "to": { "exchange": "x", "routing_key": "k" }, "search": "t", "copy": true }),
            ),
            ("dead --to-exchange x", json!({ "to": { "exchange": "x", "routing_key": "" } })),
        ] {
            assert_eq!(parse(line).unwrap(), body, "{line}");
        }
        for line in ["dead", "dead --to a --to-origin", "dead --to a --routing-key k"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_message_is_always_shown_on_one_line() {
        let found = json!({ "messages": [{ "position": 3, "state": "ready", "exchange": "", "routing_key": "q",
            "payload": "a\nb\u{1b}[2J", "payload_bytes": 6 }] });
        assert_eq!(
            table(&decode(found).unwrap()).plain(),
            "position\tstate\texchange\trouting key\tbytes\tpayload\n3\tready\t\tq\t6\ta\u{fffd}b\u{fffd}[2J\n"
        );
    }
}
