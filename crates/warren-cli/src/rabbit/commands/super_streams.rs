//! Commands that create and delete super streams. A super stream is an exchange whose bindings lead to its
//! partitions, which are streams.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use warren_types::size::parse_size;
use warren_types::stream::PARTITION_ORDER;

use super::lists::{list_in_vhost, text};
use super::streams::path;
use crate::operator::api::{Failure, encode};
use crate::rabbit::command::{Action, Command, STREAMS};
use crate::rabbit::command_line::{CommandLine, Kind, flag};
use crate::rabbit::error::{CommandError, EX_SOFTWARE, EX_USAGE};
use crate::rabbit::node::Target;
use crate::rabbit::output::Output;

const DEFAULT_PARTITIONS: u64 = 3;
const DAY_S: u64 = 86_400;

pub(crate) const COMMANDS: &[Command] = &[
    Command::new("add_super_stream", STREAMS)
        .about("Creates a super stream and its partitions")
        .usage(
            "<name> [--vhost <vhost>] [--partitions <partitions> | --binding-keys <key,...>] \
             [--max-length-bytes <size>] [--max-age <ISO 8601 duration>]",
        )
        .arity(1, 1)
        .flags(&[
            flag("partitions", Kind::Integer),
            flag("binding-keys", Kind::Text),
            flag("routing-keys", Kind::Text),
            flag("max-length-bytes", Kind::Text),
            flag("max-age", Kind::Text),
            flag("stream-max-segment-size-bytes", Kind::Text),
            flag("leader-locator", Kind::Text),
            flag("initial-cluster-size", Kind::Integer),
        ])
        .banner("Adding a super stream...")
        .action(Action::OnNode(add)),
    Command::new("delete_super_stream", STREAMS)
        .about("Deletes a super stream and its partitions")
        .usage("<name> [--vhost <vhost>]")
        .arity(1, 1)
        .banner("Deleting a super stream...")
        .action(Action::OnNode(delete)),
];

fn add(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let request = request(line).map_err(|text| CommandError::Argument { code: EX_USAGE, text })?;
    match node.api.put(&path("stream/super-streams", line, ""), &request) {
        Err(Failure::NotFound { .. }) => Err(CommandError::vhost_not_found(line.vhost())),
        Err(Failure::Refused { reason, .. }) => Err(CommandError::Failed { code: EX_SOFTWARE, text: reason }),
        Err(failure) => Err(failure.into()),
        Ok(()) => Ok(Output::Text(format!("Super stream {} has been created", line.argument(0)))),
    }
}

/// Validates the options of `add_super_stream`, and converts them to the body of the HTTP request.
fn request(line: &CommandLine) -> Result<Value, String> {
    let arguments = stream_arguments(line)?;
    // `--routing-keys` is the older name of `--binding-keys`.
    match ["partitions", "binding-keys", "routing-keys"].map(|option| line.option(option)) {
        [_, Some(_), Some(_)] => Err("Specify --binding-keys only.".to_owned()),
        [Some(_), Some(_), None] | [Some(_), None, Some(_)] => {
            Err("Specify --partitions or --binding-keys, not both.".to_owned())
        }
        [None, Some(keys), None] | [None, None, Some(keys)] => {
            Ok(json!({ "binding-keys": keys, "arguments": arguments }))
        }
        [count, None, None] => {
            let count = count.map_or(Some(DEFAULT_PARTITIONS), positive);
            let count = count.ok_or("The partition number must be greater than 0")?;
            Ok(json!({ "partitions": count, "arguments": arguments }))
        }
    }
}

/// Returns the partitions' arguments. As in the stream protocol, all values are strings.
fn stream_arguments(line: &CommandLine) -> Result<Map<String, Value>, String> {
    let mut arguments = Map::new();
    let mut add = |option: &str, argument: &str, expected: &str, convert: fn(&str) -> Option<String>| {
        if let Some(given) = line.option(option) {
            let value =
                convert(given).ok_or_else(|| format!("Invalid value for --{option}: expected {expected}"))?;
            arguments.insert(argument.to_owned(), Value::String(value));
        }
        Ok::<(), String>(())
    };
    for option in ["max-length-bytes", "stream-max-segment-size-bytes"] {
        add(option, option, "a size such as 500mb or 20gb", |size| Some(parse_size(size).ok()?.to_string()))?;
    }
    add("max-age", "max-age", "an ISO 8601 duration such as PT10M30S or P5DT8H", |age| {
        Some(format!("{}s", duration_s(age)?))
    })?;
    add("leader-locator", "queue-leader-locator", "client-local or balanced", |locator| match locator {
        "client-local" | "balanced" => Some(locator.to_owned()),
        "random" | "least-leaders" => Some("balanced".to_owned()),
        _ => None,
    })?;
    add("initial-cluster-size", "initial-cluster-size", "a positive integer", |size| {
        Some(positive(size)?.to_string())
    })?;
    Ok(arguments)
}

fn positive(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number| *number > 0)
}

/// Parses an ISO 8601 duration. As in RabbitMQ, a year has 365 days and a month has 30.
fn duration_s(text: &str) -> Option<u64> {
    let rest = text.strip_prefix('P')?;
    let (date, time) = rest.split_once('T').unwrap_or((rest, ""));
    let date_units = [('Y', 365 * DAY_S), ('M', 30 * DAY_S), ('D', DAY_S)];
    let mut total: Option<u64> = None;
    for (mut part, units) in [(date, date_units), (time, [('H', 3600), ('M', 60), ('S', 1)])] {
        for (unit, seconds) in units {
            if let Some((count, after)) = part.split_once(unit) {
                let seconds = count.parse::<u64>().ok()?.checked_mul(seconds)?;
                (total, part) = (Some(total.unwrap_or(0).checked_add(seconds)?), after);
            }
        }
        if !part.is_empty() {
            return None;
        }
    }
    total
}

fn delete(line: &CommandLine, node: &Target) -> Result<Output, CommandError> {
    let name = line.argument(0);
    let queues = list_in_vhost(line, node, "queues")?;
    let Some(bindings) = bindings(line, node, name)? else {
        let text = format!("Super stream {name} does not exist");
        return Err(CommandError::Failed { code: EX_SOFTWARE, text });
    };
    let bound: BTreeSet<&str> = bindings.iter().map(|binding| text(binding, "/destination")).collect();
    let partitions = queues
        .iter()
        .filter(|queue| text(queue, "/type") == "stream" && bound.contains(text(queue, "/name")))
        .map(|stream| format!("/api/queues/{}/{}", encode(line.vhost()), encode(text(stream, "/name"))));
    // The exchange goes last, so that the command can be repeated after a failure.
    for path in partitions.chain([path("exchanges", line, "")]) {
        match node.api.delete(&path) {
            Ok(()) | Err(Failure::NotFound { .. }) => {}
            Err(failure) => return Err(failure.into()),
        }
    }
    Ok(Output::Text(format!("Super stream {name} has been deleted")))
}

/// Returns a stream's index in a super stream, or `None` if it is not one of its partitions.
pub(super) fn partition_index(
    line: &CommandLine,
    node: &Target,
    super_stream: &str,
    stream: &str,
) -> Result<Option<i64>, CommandError> {
    let bindings = bindings(line, node, super_stream)?.unwrap_or_default();
    let binding = bindings.iter().find(|binding| text(binding, "/destination") == stream);
    let order = binding.and_then(|binding| binding.get("arguments")?.get(PARTITION_ORDER));
    Ok(order.and_then(|order| order.as_i64().or_else(|| order.as_str()?.parse().ok())))
}

/// Lists the bindings from a super stream to queues. Returns `None` if there is no such super stream.
fn bindings(line: &CommandLine, node: &Target, name: &str) -> Result<Option<Vec<Value>>, CommandError> {
    // A predeclared exchange is never a super stream. The default exchange is bound to every stream.
    if name.is_empty() || name.starts_with("amq.") {
        return Ok(None);
    }
    let exchange = format!("/api/exchanges/{}/{}", encode(line.vhost()), encode(name));
    match node.api.get(&exchange) {
        Err(Failure::NotFound { .. }) => return Ok(None),
        found => found?,
    };
    let mut bindings: Vec<Value> = node.api.get_as(&format!("{exchange}/bindings/source"))?;
    bindings.retain(|binding| text(binding, "/destination_type") == "queue");
    Ok(Some(bindings))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_follow_iso_8601() {
        for (text, expected) in [
            ("PT10M30S", Some(630)),
            ("P5DT8H", Some(460_800)),
            ("P1Y1M", Some(395 * DAY_S)),
            ("P1MT1M", Some(30 * DAY_S + 60)),
            ("P", None),
            ("7D", None),
            ("P1H", None),
            ("PT1S1M", None),
            ("P999999999999999Y", None),
        ] {
            assert_eq!(duration_s(text), expected, "{text}");
        }
    }
}
