//! The options that select entries of a history.

use clap::Args;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser};
use warren_api::{HistoryReasons, HistoryReplayRequest, HistoryTime, parse_age, unix_time_ms};
use warren_types::dates::parse_rfc3339;
use warren_types::history::RemovalReason;
use warren_types::parking::ParkCause;

use crate::operator::api::encode;

const EARLIEST_MS: u64 = 1_000_000_000;

/// The filters of `warren history`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Filter {
    // An unset shell variable must not turn an erasure by search into one of the whole history.
    /// Select only messages that contain this text.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    search: Option<String>,
    /// Ignore case in --search.
    #[arg(long, short, requires = "search")]
    ignore_case: bool,
    /// Select only messages that were removed at or after this time: an age such as 30m, 2h or 7d, an RFC 3339 time,
    /// or Unix time in milliseconds.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<Time>,
    /// Select only messages that were removed at or before this time [default: that of the newest entry]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<Time>,
    /// Select only messages that were removed for one of these comma-separated reasons. Can be repeated.
    #[arg(long, value_name = "REASON", value_delimiter = ',', value_parser = reason_parser())]
    reason: Vec<String>,
    /// Select only messages that are parked for one of these comma-separated causes. Can be repeated.
    #[arg(long, value_name = "CAUSE", value_delimiter = ',', value_parser = ParkCause::ALL.map(ParkCause::as_str))]
    cause: Vec<String>,
    #[arg(skip)]
    is_parked: bool,
    /// Select only the entry at this position.
    #[arg(long, alias = "position", value_name = "POSITION")]
    entry: Option<u64>,
    /// Select only the messages of one purge, or of one deletion of the queue.
    #[arg(long, value_name = "ID")]
    operation: Option<u64>,
    /// Select only messages that this user removed.
    #[arg(long, value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    removed_by: Option<String>,
    /// Select only messages that a consumer with this tag removed.
    #[arg(long, value_name = "TAG", value_parser = NonEmptyStringValueParser::new())]
    consumer: Option<String>,
    /// Select only messages that were removed through this connection: its name, or the one that its client gave it.
    #[arg(long, alias = "client-name", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    connection: Option<String>,
    /// Select only messages that a client with this IP address removed.
    #[arg(long, value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    host: Option<String>,
}

/// A time on the command line, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Time {
    Unix(u64),
    Age(u64),
}

/// A filter with absolute times, so that all requests of a command select the same entries.
pub(super) struct Selection<'a> {
    filter: &'a Filter,
    since: Option<u64>,
    until: Option<u64>,
}

impl Filter {
    /// Narrows the filter to parked messages.
    pub(super) fn only_parked(&self) -> Self {
        Self { is_parked: true, ..self.clone() }
    }

    /// Returns the value of the API's `parked` filter.
    pub(super) fn parked(&self) -> Option<String> {
        if self.cause.is_empty() {
            self.is_parked.then(|| "true".to_owned())
        } else {
            Some(self.cause.join(","))
        }
    }

    /// Resolves the ages against the node's clock.
    pub(super) fn at(&self, now_ms: u64) -> Selection<'_> {
        let resolve = |time| match time {
            Time::Unix(ms) => ms,
            Time::Age(ms) => now_ms.saturating_sub(ms),
        };
        Selection { filter: self, since: self.since.map(resolve), until: self.until.map(resolve) }
    }
}

impl Selection<'_> {
    /// Excludes later removals. Otherwise a retry could replay a message again that a consumer has just removed.
    pub(super) fn up_to(self, newest_ms: u64) -> Self {
        // The node refuses a range that ends before it starts, which only the user's own times may cause.
        let end = newest_ms.max(self.since.unwrap_or_default());
        Self { until: Some(self.until.map_or(end, |until| until.min(end))), ..self }
    }

    /// Returns the options with which a later command selects the same times.
    pub(super) fn time_options(&self) -> String {
        let option = |(name, time): (&str, Option<u64>)| Some(format!("--{name} {}", time?));
        Vec::from_iter([("since", self.since), ("until", self.until)].into_iter().filter_map(option))
            .join(" ")
    }

    /// Returns the query parameters, each preceded by `&`.
    pub(super) fn query(&self) -> String {
        let Filter { search, reason, entry, operation, removed_by, consumer, connection, host, .. } =
            self.filter;
        let text =
            |key, value: &Option<String>| value.as_ref().map(|text| format!("&{key}={}", encode(text)));
        let parts = [
            text("search", search),
            self.filter.ignore_case.then(|| "&ignore_case=true".to_owned()),
            self.since.map(|ms| format!("&since={ms}")),
            self.until.map(|ms| format!("&until={ms}")),
            (!reason.is_empty()).then(|| format!("&reason={}", reason.join(","))),
            self.filter.parked().map(|causes| format!("&parked={causes}")),
            entry.map(|entry| format!("&entry={entry}")),
            operation.map(|operation| format!("&operation={operation}")),
            text("user", removed_by),
            text("consumer", consumer),
            text("connection", connection),
            text("host", host),
        ];
        parts.into_iter().flatten().collect()
    }

    pub(super) fn replay_request(&self) -> HistoryReplayRequest {
        let Filter { search, reason, entry, operation, removed_by, consumer, connection, host, .. } =
            self.filter;
        HistoryReplayRequest {
            parked: self.filter.parked(),
            entry: *entry,
            operation: *operation,
            user: removed_by.clone(),
            consumer: consumer.clone(),
            connection: connection.clone(),
            host: host.clone(),
            search: search.clone(),
            ignore_case: self.filter.ignore_case.then_some(true),
            since: self.since.map(HistoryTime::Millis),
            until: self.until.map(HistoryTime::Millis),
            reason: (!reason.is_empty()).then(|| HistoryReasons::List(reason.clone())),
            ..HistoryReplayRequest::default()
        }
    }
}

fn parse_time(text: &str) -> Result<Time, &'static str> {
    // A small number is probably an age without its unit, and would select the whole history.
    let number = || text.parse().ok().map(unix_time_ms).filter(|ms| *ms == 0 || *ms >= EARLIEST_MS);
    let time =
        parse_age(text).map(Time::Age).or_else(|| number().or_else(|| parse_rfc3339(text)).map(Time::Unix));
    time.ok_or("expected an age such as 30m, 2h or 7d, a time such as 2026-12-22T02:00:00Z, or Unix time in milliseconds")
}

/// Validates a time that the node resolves itself.
pub(in crate::operator) fn check_time(text: &str) -> Result<String, &'static str> {
    parse_time(text).map(|_| text.to_owned())
}

fn reason_parser() -> PossibleValuesParser {
    // `QueueDeleted` has the same name as `Deleted`.
    let reasons = RemovalReason::ALL.into_iter().filter(|reason| *reason != RemovalReason::QueueDeleted);
    PossibleValuesParser::new(reasons.map(RemovalReason::as_str))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        filter: Filter,
    }

    fn parse(line: &str) -> Result<Filter, clap::Error> {
        Line::try_parse_from(std::iter::once("history").chain(line.split(' '))).map(|line| line.filter)
    }

    #[test]
    fn ages_are_resolved_once_and_a_change_never_reaches_into_the_future() {
        let filter = parse("--since 2s --search a&b --reason acked,purged --reason maxlen").unwrap();
        assert_eq!(filter.at(9000).query(), "&search=a%26b&since=7000&reason=acked,purged,maxlen");
        assert_eq!(
            json!(filter.at(9000).up_to(9000).replay_request()),
            json!({ "search": "a&b", "since": 7000, "until": 9000, "reason": ["acked", "purged", "maxlen"] })
        );
        for (until, expected) in [("1970-01-01T01:00:01.5+01:00", 1500), ("0", 0), ("1798580524544", 9000)] {
            let filter = parse(&format!("--until {until}")).unwrap();
            assert_eq!(filter.at(9000).up_to(9000).query(), format!("&until={expected}"), "{until}");
        }
    }

    #[test]
    fn malformed_and_empty_filters_are_usage_errors() {
        for line in [
            "--search=",
            "--since=",
            "--since yesterday",
            "--since 3600",
            "--until 2w",
            "--reason lost",
            "--reason=",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
