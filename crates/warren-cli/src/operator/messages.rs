//! `warren browse` and `warren move`: messages in a queue, seen without taking them, and put elsewhere.

use clap::{ArgGroup, Args};
use serde_json::{Map, Value, json};

use super::api::{Change, Failure, encode};
use super::manage::InVhost;
use super::table::{Table, field};
use super::{Connection, Output, print_json, rows, say};

/// Characters of a payload that a table shows.
const SHOWN: usize = 60;

/// The command line of `warren browse`.
#[derive(Debug, Args)]
pub(crate) struct BrowseArguments {
    /// The queue.
    queue: String,
    /// The position to begin at; the first message without it.
    #[arg(long, value_name = "POSITION")]
    from: Option<u64>,
    /// Most messages that are shown.
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    count: u64,
    /// Only messages that contain this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Delete the message at this position, and show none.
    #[arg(long, value_name = "POSITION", conflicts_with_all = ["from", "search"])]
    delete: Option<u64>,
    #[command(flatten)]
    place: InVhost,
    #[command(flatten)]
    connection: Connection,
}

/// The command line of `warren move`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("where").required(true))]
pub(crate) struct MoveArguments {
    /// The queue that the messages are in.
    queue: String,
    /// To this queue.
    #[arg(long, value_name = "QUEUE", group = "where")]
    to: Option<String>,
    /// To this exchange.
    #[arg(long, value_name = "EXCHANGE", group = "where")]
    to_exchange: Option<String>,
    /// To where each came from before it was given up: for dead letters.
    #[arg(long, group = "where")]
    to_origin: bool,
    /// The routing key for --to-exchange; empty without it.
    #[arg(long, value_name = "KEY", requires = "to_exchange", conflicts_with_all = ["to", "to_origin"])]
    routing_key: Option<String>,
    /// Only the message at this position, as browse shows it. Can be repeated; without it all that are ready.
    #[arg(long, value_name = "POSITION")]
    position: Vec<u64>,
    /// Only messages that contain this text.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Leave the messages where they are, too.
    #[arg(long)]
    copy: bool,
    #[command(flatten)]
    place: InVhost,
    #[command(flatten)]
    connection: Connection,
}

fn path(place: &InVhost, queue: &str) -> String {
    format!("/api/warren/queues/{}/{}", encode(&place.vhost), encode(queue))
}

/// `warren browse`.
///
/// # Errors
/// [`Failure`] when the node cannot be asked or refuses, or there is no such queue.
pub(crate) fn browse(arguments: &BrowseArguments) -> Result<(), Failure> {
    let api = arguments.connection.api()?;
    let messages = format!("{}/messages", path(&arguments.place, &arguments.queue));
    if let Some(position) = arguments.delete {
        return api.change(Change::Delete, &format!("{messages}/{position}"), &Value::Null);
    }
    let mut query = format!("?count={}", arguments.count);
    if let Some(from) = arguments.from {
        query += &format!("&from={from}");
    }
    if let Some(search) = &arguments.search {
        query += &format!("&search={}", encode(search));
    }
    let found = api.get(&(messages + &query))?;
    match arguments.connection.output {
        Output::Json => print_json(&found),
        Output::Table => {
            say(&table(&found).to_string());
            if let Some(next) = found.get("next").and_then(Value::as_u64) {
                eprintln!("there are more: --from {next}");
            }
            Ok(())
        }
    }
}

fn table(found: &Value) -> Table {
    let columns = ["position", "state", "exchange", "routing key", "bytes", "payload"];
    let mut table = Table::new(&columns, columns.len());
    for message in found.get("messages").into_iter().flat_map(rows) {
        let payload: String = field(message, "payload").chars().take(SHOWN).collect();
        table.row([
            field(message, "position"),
            field(message, "state"),
            field(message, "exchange"),
            field(message, "routing_key"),
            field(message, "payload_bytes"),
            payload,
        ]);
    }
    table
}

/// `warren move`.
///
/// # Errors
/// [`Failure`] when the node cannot be asked or refuses, or there is no such queue.
pub(crate) fn move_messages(arguments: &MoveArguments) -> Result<(), Failure> {
    let path = format!("{}/move", path(&arguments.place, &arguments.queue));
    let (api, mut order, mut done) = (arguments.connection.api()?, order(arguments), Done::default());
    // A request moves a share of a long queue, and says where the next one begins.
    loop {
        let answer = api.answer(Change::Post, &path, &Value::Object(order.clone())).inspect_err(|_| {
            if done.moved > 0 {
                eprintln!("{} before that", done.shown(arguments.copy));
            }
        })?;
        done.add(&answer);
        match answer.get("next") {
            None | Some(Value::Null) => break,
            Some(next) => order.insert("from".to_owned(), next.clone()),
        };
        order.insert("until".to_owned(), answer.get("until").cloned().unwrap_or_default());
    }
    match arguments.connection.output {
        Output::Json => print_json(&json!({ "moved": done.moved, "held": done.held, "refused": done.refused,
            "left": done.left })),
        Output::Table => {
            say(&format!("{}\n", done.shown(arguments.copy)));
            Ok(())
        }
    }
}

/// What all requests of a move have come to.
#[derive(Debug, Default)]
struct Done {
    moved: u64,
    /// Not moved, for consumers have them.
    held: u64,
    /// Not moved, for nobody took them.
    refused: u64,
    left: u64,
}

impl Done {
    fn add(&mut self, answer: &Value) {
        let count = |key: &str| answer.get(key).and_then(Value::as_u64).unwrap_or_default();
        self.moved += count("moved");
        self.held += count("held");
        self.refused += count("refused");
        self.left = count("left");
    }

    fn shown(&self, copied: bool) -> String {
        let mut text = format!("{} {}", self.moved, if copied { "copied" } else { "moved" });
        for (count, why) in [(self.held, "with consumers"), (self.refused, "that no queue took")] {
            if count > 0 {
                text += &format!(", {count} {why}");
            }
        }
        format!("{text}, {} left", self.left)
    }
}

/// The request's body.
fn order(arguments: &MoveArguments) -> Map<String, Value> {
    let mut order = Map::new();
    let mut put = |key: &str, value: Value| order.insert(key.to_owned(), value);
    if !arguments.position.is_empty() {
        put("positions", json!(arguments.position));
    }
    if let Some(search) = &arguments.search {
        put("search", json!(search));
    }
    if arguments.copy {
        put("copy", json!(true));
    }
    match (&arguments.to, &arguments.to_exchange) {
        (Some(queue), _) => put("to", json!({ "exchange": "", "routing_key": queue })),
        (None, Some(exchange)) => put(
            "to",
            json!({ "exchange": exchange, "routing_key": arguments.routing_key.as_deref().unwrap_or("") }),
        ),
        (None, None) => put("to_origin", json!(true)),
    };
    order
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

    fn of(line: &str) -> Result<Value, clap::Error> {
        let words = std::iter::once("move").chain(line.split(' '));
        Line::try_parse_from(words).map(|line| Value::Object(order(&line.arguments)))
    }

    #[test]
    fn a_move_says_what_and_where_to() {
        for (line, body) in [
            ("dead --to work", json!({ "to": { "exchange": "", "routing_key": "work" } })),
            ("dead --to-origin --position 3 --position 5", json!({ "to_origin": true, "positions": [3, 5] })),
            (
                "dead --to-exchange x --routing-key k --search t --copy",
                json!({ "to": { "exchange": "x", "routing_key": "k" }, "search": "t", "copy": true }),
            ),
            ("dead --to-exchange x", json!({ "to": { "exchange": "x", "routing_key": "" } })),
        ] {
            assert_eq!(of(line).unwrap(), body, "{line}");
        }
        for line in ["dead", "dead --to a --to-origin", "dead --to a --routing-key k"] {
            assert!(of(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_message_is_one_line_whatever_is_in_it() {
        let found = json!({ "messages": [{ "position": 3, "state": "ready", "exchange": "", "routing_key": "q",
            "payload": "a\nb\u{1b}[2J", "payload_bytes": 6 }] });
        assert_eq!(
            table(&found).plain(),
            "position\tstate\texchange\trouting key\tbytes\tpayload\n3\tready\t\tq\t6\ta\u{fffd}b\u{fffd}[2J\n"
        );
    }
}
