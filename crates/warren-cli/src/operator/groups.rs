//! `warren groups`: lists a queue's message groups, and pauses, resumes, purges or limits one of them.

use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgGroup, Args, Subcommand};
use serde_json::json;
use warren_api::{Group, GroupLimitsRequest, GroupList, GroupPurgeResult, GroupRequest};
use warren_types::groups::Rate;

use super::api::{Api, Failure, WriteMethod, decode, encode};
use super::queue_target::QueueTarget;
use super::table::{Table, or_dash};
use super::{Output, pluralize, print_json, print_stdout};
use crate::escape::{escaped, is_unprintable};

/// How tables show the group of messages without a key.
const NO_KEY: &str = "(no key)";

/// The command line of `warren groups`.
#[derive(Debug, Subcommand)]
pub(crate) enum Groups {
    /// List a queue's groups with their message counts and limits.
    List(ListArguments),
    /// Stop a group's deliveries until it is resumed. The group does not need to have messages yet.
    Pause(GroupTarget),
    /// Resume a group that is paused, or that is held after a failure.
    Resume(GroupTarget),
    /// Delete a group's ready messages, and those that are waiting for a retry.
    Purge(GroupTarget),
    /// Override the queue's limits for one group. Limits that are not given stay unchanged.
    Limit(LimitArguments),
}

/// The arguments of `warren groups list`.
#[derive(Debug, Args)]
pub(crate) struct ListArguments {
    /// Sort in descending order by ready messages, unacknowledged messages, or the age of the oldest ready message.
    #[arg(long, value_name = "ORDER", value_parser = ["ready", "unacked", "age"], default_value = "ready")]
    sort: String,
    /// Maximum number of groups to show, up to 1000.
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    count: u32,
    /// Show only the group with this key.
    #[arg(long, conflicts_with = "prefix")]
    key: Option<String>,
    /// Show only groups whose key starts with this text.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Show only groups in this state.
    #[arg(long, value_parser = ["running", "paused", "held"])]
    state: Option<String>,
    #[command(flatten)]
    queue: QueueTarget,
}

/// The group that a command applies to.
#[derive(Debug, Args)]
pub(crate) struct GroupTarget {
    #[command(flatten)]
    queue: QueueTarget,
    /// The group's key. An empty string ('') selects the messages without a key.
    #[arg(help_heading = None::<&str>)]
    key: String,
    /// Decode KEY from base64. `warren groups list` shows this form for keys that are not printable text.
    #[arg(long, help_heading = None::<&str>)]
    base64: bool,
}

/// The arguments of `warren groups limit`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limits").required(true).multiple(true))]
pub(crate) struct LimitArguments {
    /// Maximum number of unacknowledged messages; 0 is unlimited, and `default` removes the override.
    #[arg(long, value_name = "NUMBER", group = "limits", value_parser = parse_count::<u32>)]
    concurrency: Option<Limit<u32>>,
    /// Maximum deliveries per second, which may be fractional; `default` removes the override.
    #[arg(long, value_name = "NUMBER", group = "limits", value_parser = parse_rate)]
    rate: Option<Limit<f64>>,
    /// Maximum number of ready messages; `default` removes the override.
    #[arg(long, value_name = "NUMBER", group = "limits", value_parser = parse_count::<u64>)]
    max_length: Option<Limit<u64>>,
    /// Remove all of the group's overrides.
    #[arg(long, group = "limits", conflicts_with_all = ["concurrency", "rate", "max_length"])]
    clear: bool,
    /// Change the limits even if that removes messages.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    dry_run: super::preview::DryRun,
    #[command(flatten)]
    target: GroupTarget,
}

/// A limit on the command line. `None` stands for the queue's limit.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Limit<T>(Option<T>);

fn parse_count<T: FromStr<Err = std::num::ParseIntError>>(text: &str) -> Result<Limit<T>, String> {
    if text == "default" {
        return Ok(Limit(None));
    }
    let count = text.parse().map_err(|error| format!("expected a whole number or `default`: {error}"))?;
    Ok(Limit(Some(count)))
}

fn parse_rate(text: &str) -> Result<Limit<f64>, &'static str> {
    if text == "default" {
        return Ok(Limit(None));
    }
    let rate = text.parse().ok().filter(|rate| Rate::from_per_second(*rate).is_some());
    rate.map(|rate| Limit(Some(rate))).ok_or("expected a number from 0.000001 to 1000000000, or `default`")
}

/// Runs `warren groups`.
pub(crate) fn groups(command: &Groups) -> Result<(), Failure> {
    match command {
        Groups::List(arguments) => list(arguments),
        Groups::Pause(target) => pause(target),
        Groups::Resume(target) => resume(target),
        Groups::Purge(target) => purge(target),
        Groups::Limit(arguments) => limit(arguments),
    }
}

fn list(arguments: &ListArguments) -> Result<(), Failure> {
    let ListArguments { sort, count, key, prefix, state, queue } = arguments;
    let mut path = queue.path(&format!("groups?sort={sort}&count={count}"));
    for (name, value) in [("key", key), ("prefix", prefix), ("state", state)] {
        if let Some(value) = value {
            path += &format!("&{name}={}", encode(value));
        }
    }
    let response = queue.connection.api()?.get(&path)?;
    if queue.connection.output == Output::Json {
        return print_json(&response);
    }
    let list: GroupList = decode(response)?;
    print_stdout(&table(&list.items).to_string());
    if list.matching > list.items.len() as u64 {
        let shown = list.items.len();
        eprintln!("showing {shown} of {} groups: raise --count, or filter with --prefix", list.matching);
    }
    if list.messages_ungrouped > 0 {
        let messages = pluralize(list.messages_ungrouped, "message");
        eprintln!("regrouping is in progress ({messages} left), so the counts are incomplete");
    }
    Ok(())
}

fn table(groups: &[Group]) -> Table {
    let columns = [
        "key",
        "state",
        "ready",
        "unacked",
        "delayed",
        "oldest s",
        "concurrency",
        "rate",
        "max length",
        "overrides",
        "key base64",
    ];
    let mut table = Table::new(&columns, 2);
    for group in groups {
        let overrides = [
            group.overrides.concurrency.map(|_| "concurrency"),
            group.overrides.rate.map(|_| "rate"),
            group.overrides.max_length.map(|_| "max-length"),
        ];
        let overrides: Vec<&str> = overrides.into_iter().flatten().collect();
        table.row([
            if group.key.is_empty() { NO_KEY.to_owned() } else { group.key.clone() },
            group.state.clone(),
            group.messages_ready.to_string(),
            group.messages_unacknowledged.to_string(),
            group.messages_delayed.to_string(),
            or_dash(group.oldest_message_age_ms.map(|age_ms| age_ms / 1000)),
            group.concurrency.to_string(),
            or_dash(group.rate),
            or_dash(group.max_length),
            or_dash((!overrides.is_empty()).then(|| overrides.join(","))),
            or_dash(is_ambiguous(&group.key).then_some(&group.key_base64)),
        ]);
    }
    table
}

/// Whether the key cannot be copied from a table. The server replaces invalid UTF-8 with U+FFFD.
fn is_ambiguous(key: &str) -> bool {
    key == NO_KEY
        || key.trim() != key
        || key.chars().any(|character| is_unprintable(character) || character == char::REPLACEMENT_CHARACTER)
}

impl GroupTarget {
    fn description(&self) -> String {
        format!("group '{}' of {}", self.key, self.queue.description())
    }

    /// Whether the queue has neither messages nor settings for this key. The node accepts commands for any key.
    fn is_unknown(&self, api: &Api) -> Result<bool, Failure> {
        match find(api, &self.queue, &self.key_base64()?) {
            // A user may control groups without the permission to list them.
            Err(Failure::AccessDenied(_)) => Ok(false),
            found => Ok(found?.is_none()),
        }
    }

    fn warn_unknown(&self) {
        eprintln!("warning: {} has no messages yet", escaped(&self.description()));
    }

    fn request(&self) -> Result<GroupRequest, Failure> {
        Ok(GroupRequest { key: None, key_base64: Some(self.key_base64()?) })
    }

    fn key_base64(&self) -> Result<String, Failure> {
        if !self.base64 {
            return Ok(STANDARD.encode(&self.key));
        }
        match STANDARD.decode(&self.key) {
            Ok(_) => Ok(self.key.clone()),
            Err(error) => Err(Failure::Usage(format!("the key is not valid base64: {error}"))),
        }
    }
}

fn pause(target: &GroupTarget) -> Result<(), Failure> {
    let (request, api) = (target.request()?, target.queue.connection.api()?);
    if target.is_unknown(&api)? {
        target.warn_unknown();
    }
    api.put(&target.queue.path("groups/pause"), &request)
}

fn resume(target: &GroupTarget) -> Result<(), Failure> {
    let (request, api) = (target.request()?, target.queue.connection.api()?);
    if target.is_unknown(&api)? {
        return Err(Failure::missing(target.description()));
    }
    api.put(&target.queue.path("groups/resume"), &request)
}

fn purge(target: &GroupTarget) -> Result<(), Failure> {
    let (request, connection) = (json!(target.request()?), &target.queue.connection);
    let api = connection.api()?;
    let response = api.request(WriteMethod::Post, &target.queue.path("groups/purge"), &request)?;
    let GroupPurgeResult { purged, operation, .. } = decode(response.clone())?;
    if purged == 0 && target.is_unknown(&api)? {
        return Err(Failure::missing(target.description()));
    }
    connection.print(response, |result: GroupPurgeResult| {
        format!("{} purged\n", pluralize(result.purged, "message"))
    })?;
    super::history::undo::note_purge(&target.queue, operation);
    Ok(())
}

fn limit(arguments: &LimitArguments) -> Result<(), Failure> {
    let LimitArguments { concurrency, rate, max_length, clear, force, dry_run, target } = arguments;
    let (key_base64, api) = (target.key_base64()?, target.queue.connection.api()?);
    // The request replaces all of the group's overrides, so it must repeat those that stay unchanged.
    let group = if *clear { None } else { find(&api, &target.queue, &key_base64)? };
    if *clear && target.is_unknown(&api)? {
        return Err(Failure::missing(target.description()));
    } else if !*clear && group.is_none() {
        target.warn_unknown();
    }
    let current = group.unwrap_or_default().overrides;
    let request = GroupLimitsRequest {
        key: None,
        key_base64: Some(key_base64),
        concurrency: concurrency.map_or(current.concurrency, |limit| limit.0),
        rate: rate.map_or(current.rate, |limit| limit.0),
        max_length: max_length.map_or(current.max_length, |limit| limit.0),
    };
    let (path, consent) = (target.queue.path("groups/limits"), super::plan::Consent::from_force(*force));
    dry_run.run(&target.queue.connection, (WriteMethod::Put, &path, &json!(request)), consent)
}

fn find(api: &Api, queue: &QueueTarget, key_base64: &str) -> Result<Option<Group>, Failure> {
    let list: GroupList = api.get_as(&queue.path(&format!("groups?key_base64={}", encode(key_base64))))?;
    Ok(list.items.into_iter().next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_cannot_be_copied_are_also_shown_in_base64() {
        for (key, shown, base64) in [
            (&b"acme"[..], "acme", "-"),
            ("Zoë 兎".as_bytes(), "Zoë 兎", "-"),
            (&b""[..], "(no key)", "-"),
            (&b"(no key)"[..], "(no key)", "KG5vIGtleSk="),
            (&b"a "[..], "a ", "YSA="),
            (&b"a\t\x1b"[..], "a\u{fffd}\u{fffd}", "YQkb"),
            (&b"\xff"[..], "\u{fffd}", "/w=="),
        ] {
            let group = json!({ "key": String::from_utf8_lossy(key), "key_base64": STANDARD.encode(key),
                "state": "held", "messages_ready": 3, "oldest_message_age_ms": 2500, "concurrency": 1, "rate": 0.5,
                "overrides": { "rate": 0.5 } });
            let text = table(&[decode(group).unwrap()]).plain();
            let expected = format!("{shown}\theld\t3\t0\t0\t2\t1\t0.5\t-\trate\t{base64}");
            assert_eq!(text.lines().nth(1), Some(&*expected));
        }
    }

    #[test]
    fn a_limit_is_a_number_in_range_or_default() {
        assert_eq!(parse_rate("0.5"), Ok(Limit(Some(0.5))));
        assert_eq!(parse_rate("default"), Ok(Limit(None)));
        for text in ["0", "-1", "NaN", "inf", "2e9", "fast", ""] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
        assert_eq!(parse_count::<u32>("0"), Ok(Limit(Some(0))));
        assert_eq!(parse_count::<u32>("default"), Ok(Limit(None)));
        for text in ["-1", "1.5", "4294967296", ""] {
            assert!(parse_count::<u32>(text).is_err(), "{text}");
        }
    }
}
