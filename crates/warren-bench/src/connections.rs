//! `warren bench connections`: opens many connections, with a channel each where the protocol has channels,
//! holds them open, and reports time and memory.

use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use clap::Args;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde::Serialize;

use crate::arguments::CommonArguments;
use crate::clock::{monotonic_ns, ns_as_seconds, seconds_as_ns};
use crate::error::BenchError;
use crate::latency::{Latency, Summary};
use crate::print;
use crate::process::{Cost, round, usage};
use crate::protocol::Control;
use crate::report::Lines;
use crate::report::grouped::grouped;
use crate::workers::{run_workers, worker_share};

/// The command line of `warren bench connections`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ConnectionsArguments {
    #[command(flatten)]
    pub(crate) common: CommonArguments,
    /// Number of connections to open.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1_000,
        value_parser = clap::value_parser!(u64).range(1..=100_000),
    )]
    count: u64,
    /// Number of connections to open concurrently.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 8,
        value_parser = clap::value_parser!(u16).range(1..=1_000),
    )]
    workers: u16,
    /// Keep the connections open for S seconds.
    #[arg(long, value_name = "S", default_value_t = 2.0)]
    hold: f64,
}

#[derive(Debug, Serialize)]
struct Report {
    label: Option<String>,
    count: u64,
    /// Seconds until all connections were open.
    seconds: f64,
    per_second: f64,
    /// Time to open a connection, in milliseconds.
    open_ms: Option<Summary>,
    broker: Option<Cost>,
    /// Increase in the brokers' total memory per connection, measured after the hold time.
    memory_bytes_per_connection: Option<f64>,
}

/// Number of file descriptors that this process needs in addition to its connections.
const RESERVED_FILE_DESCRIPTORS: u64 = 50;

/// Runs the benchmark and prints its report.
///
/// # Errors
/// Returns an error if a connection fails or the open file limit is too low.
pub(crate) fn connections<D: Control>(arguments: &ConnectionsArguments) -> Result<ExitCode, BenchError> {
    raise_file_limit(arguments.count + RESERVED_FILE_DESCRIPTORS)?;
    let uris = arguments.common.uris(D::SCHEME)?;
    let workers = usize::from(arguments.workers);
    let before = usage(&arguments.common.pids);
    let start_ns = monotonic_ns();
    let opened = run_workers(workers, |worker| {
        let mut latency = Latency::new()?;
        let mut clients = Vec::new();
        let uris = uris.iter().cycle().skip(worker);
        for (_, uri) in (0..worker_share(arguments.count, worker, workers)).zip(uris) {
            let from_ns = monotonic_ns();
            clients.push(D::open_idle(uri)?);
            latency.record(from_ns, monotonic_ns());
        }
        Ok((latency, clients))
    })?;
    let seconds = ns_as_seconds(monotonic_ns() - start_ns);
    let opened_usage = usage(&arguments.common.pids);
    thread::sleep(Duration::from_nanos(seconds_as_ns(arguments.hold)));
    let held = usage(&arguments.common.pids);
    let mut latency = Latency::new()?;
    let mut clients = Vec::new();
    for (one, some) in opened {
        latency.merge(&one);
        clients.extend(some);
    }
    // A clean close proves that each connection was still alive.
    clients.into_iter().try_for_each(D::close)?;
    let count = arguments.count;
    let grown = before.zip(held).map(|(before, held)| held.rss_bytes.saturating_sub(before.rss_bytes));
    let peak = held.map_or(0, |held| held.rss_bytes);
    let report = Report {
        label: arguments.common.label.clone(),
        count,
        seconds: round(seconds, 1_000.0),
        per_second: round(count as f64 / seconds, 10.0),
        open_ms: latency.summary(),
        broker: before.zip(opened_usage).map(|(before, after)| Cost::between(&before, &after, peak, count)),
        memory_bytes_per_connection: grown.map(|bytes| round(bytes as f64 / count as f64, 1.0)),
    };
    print(arguments.common.output, &report, || report.table());
    Ok(ExitCode::SUCCESS)
}

/// Raises this process's open file limit to `needed`. Fails if the hard limit is lower.
fn raise_file_limit(needed: u64) -> Result<(), BenchError> {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= needed) {
        return Ok(());
    }
    if limit.maximum.is_some_and(|maximum| maximum < needed) {
        let maximum = limit.maximum.unwrap_or_default();
        return Err(BenchError::Usage(format!(
            "the open file limit is {maximum}, but {needed} are needed: raise it (ulimit -n) or lower --count"
        )));
    }
    limit.current = Some(needed);
    setrlimit(Resource::Nofile, limit)
        .map_err(|error| BenchError::System { operation: "raise the open file limit", source: error.into() })
}

impl Report {
    fn table(&self) -> String {
        let mut lines = Lines::default();
        let rate = grouped(self.per_second as u64);
        lines.add("connections opened", format!("{} in {} s  {rate}/s", grouped(self.count), self.seconds));
        lines.latency("connect latency", self.open_ms.as_ref());
        if let Some(cost) = &self.broker {
            lines.cost(cost, "connection");
        }
        if let Some(bytes) = self.memory_bytes_per_connection {
            lines.add(
                "memory per connection",
                format!("{} bytes, summed over all brokers", grouped(bytes as u64)),
            );
        }
        lines.0
    }
}
