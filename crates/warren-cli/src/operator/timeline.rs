//! `warren timeline`: lists what happened on all nodes during a period.

use clap::Args;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser};
use warren_api::timeline::{KINDS, MissingNode, Timeline, TimelineEntry, format_duration};
use warren_types::dates::format_time;

use super::api::{Failure, decode, encode};
use super::history::check_time;
use super::table::{Table, or_dash};
use super::{Connection, Output};

/// The arguments of `warren timeline`.
#[derive(Debug, Args)]
pub(crate) struct TimelineArguments {
    /// Start of the period: an age such as 30m, 12h or 7d, an RFC 3339 time, or Unix time in milliseconds [default: 24
    /// hours before its end]
    #[arg(long, value_name = "TIME", value_parser = check_time)]
    since: Option<String>,
    /// End of the period, in the same formats [default: now]
    #[arg(long, value_name = "TIME", value_parser = check_time)]
    until: Option<String>,
    /// List only the entries of this virtual host [default: all]
    #[arg(long, short = 'p', value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    vhost: Option<String>,
    /// List only the entries of this queue, of the policies that match its name, and of its leader.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    queue: Option<String>,
    /// List only entries of these comma-separated kinds. Can be repeated.
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = PossibleValuesParser::new(KINDS))]
    kind: Vec<String>,
    /// List only the entries whose description, user or client contains this text, ignoring case.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    search: Option<String>,
    /// List every event of a series, and the brief problems that are part of a restart or an election.
    #[arg(long)]
    expand: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `warren timeline`. It prints what it has, and fails, if a node's entries are missing.
pub(crate) fn timeline(arguments: &TimelineArguments) -> Result<(), Failure> {
    let TimelineArguments { since, until, vhost, queue, kind, search, expand, connection } = arguments;
    let filters =
        [("since", since), ("until", until), ("vhost", vhost), ("queue", queue), ("search", search)];
    let filters = filters.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    let filters = filters.chain(kind.iter().map(|kind| ("kind", kind)));
    let query = String::from_iter(filters.map(|(name, value)| format!("&{name}={}", encode(value))));
    let response = connection.api()?.get(&format!("/api/warren/timeline?expand={expand}{query}"))?;
    let timeline: Timeline = decode(response.clone())?;
    connection.print(response, |timeline: Timeline| table(&timeline.entries).to_string())?;
    if timeline.entries.is_empty() && connection.output == Output::Table {
        eprintln!("no matching events since {}", format_time(timeline.since));
    }
    if timeline.entries.iter().any(|entry| entry.count > 1) && connection.output == Output::Table {
        eprintln!("note: --expand lists the similar events separately");
    }
    if let Some(time) = timeline.dropped_until {
        let time = format_time(time);
        eprintln!(
            "warning: some events of the busiest sources up to {time} were dropped to limit the timeline's size"
        );
    }
    if timeline.missing_nodes.is_empty() {
        return Ok(());
    }
    let describe = |MissingNode { name, reason }: &MissingNode| match name {
        Some(name) => format!("node {name} {reason}"),
        None => format!("a node {reason}"),
    };
    let missing = Vec::from_iter(timeline.missing_nodes.iter().map(describe)).join("; ");
    Err(Failure::Failed(format!("the timeline is incomplete: {missing}")))
}

fn table(entries: &[TimelineEntry]) -> Table {
    let mut table = Table::new(&["time", "kind", "vhost", "user", "event"], usize::MAX);
    for entry in entries {
        let user = entry.user.as_deref().map(|user| if user.is_empty() { "(admin socket)" } else { user });
        let host = entry.peer_host.as_ref().map(|host| format!(" from {host}")).unwrap_or_default();
        table.row([
            format_time(entry.time),
            entry.kind.clone(),
            or_dash(entry.vhost.as_ref()),
            or_dash(user) + &host,
            entry.summary.clone() + &ending(entry),
        ]);
    }
    table
}

fn ending(entry: &TimelineEntry) -> String {
    let until = entry.until.unwrap_or(entry.time);
    let (time, duration) = (format_time(until), format_duration(until.saturating_sub(entry.time)));
    match entry.state.as_deref() {
        Some("ongoing") => "; ongoing".to_owned(),
        Some("ended") => format!("; ended at {time}, after {duration}"),
        Some(_) => format!("; last seen at {time}"),
        None if until / 1000 > entry.time / 1000 => format!("; until {time}"),
        None => String::new(),
    }
}
