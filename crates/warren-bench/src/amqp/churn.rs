//! `warren bench churn`: opens and closes connections, channels or queues as fast as possible, waiting for each
//! response.

use std::process::ExitCode;

use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::amqp::client::Client;
use crate::amqp::topology::{declare_queue, delete_queue};
use crate::arguments::{CommonArguments, QueueArguments};
use crate::clock::{monotonic_ns, ns_as_seconds, process_cpu_ns, seconds_as_ns};
use crate::error::BenchError;
use crate::latency::{Latency, Summary};
use crate::names::{DEFAULT_PREFIX, with_random_suffix};
use crate::print;
use crate::process::{Cost, round, usage};
use crate::report::Lines;
use crate::report::grouped::grouped;
use crate::uri::Scheme;
use crate::workers::{run_workers, worker_share};

/// The command line of `warren bench churn`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ChurnArguments {
    /// The kind of object to open and close.
    #[arg(value_enum)]
    what: ObjectKind,
    #[command(flatten)]
    pub(crate) common: CommonArguments,
    /// The start of the queues' names. A random suffix follows it.
    #[arg(long, value_name = "PREFIX", default_value = DEFAULT_PREFIX)]
    queue_prefix: String,
    #[command(flatten)]
    queue: QueueArguments,
    /// Number of concurrent workers.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 4,
        value_parser = clap::value_parser!(u16).range(1..=1_000),
    )]
    workers: u16,
    /// Stop after N cycles in total.
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Stop after S seconds [default: 10, unless --count is given]
    #[arg(long, value_name = "S")]
    seconds: Option<f64>,
}

/// The kind of object to open and close.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
enum ObjectKind {
    /// Connect, log in, open a channel, and close the connection.
    Connection,
    /// Open and close a channel on an existing connection.
    Channel,
    /// Declare and delete a queue.
    Queue,
}

#[derive(Debug, Serialize)]
struct Report {
    label: Option<String>,
    what: ObjectKind,
    workers: u16,
    /// Number of objects that were opened and closed.
    count: u64,
    seconds: f64,
    per_second: f64,
    /// Time to open and close one object, in milliseconds.
    cycle_ms: Option<Summary>,
    broker: Option<Cost>,
    client_cpu_us_each: Option<f64>,
}

/// Duration of a run if neither `--seconds` nor `--count` is given.
const DEFAULT_SECONDS: f64 = 10.0;

/// Runs the benchmark and prints its report.
pub(crate) fn churn(arguments: &ChurnArguments) -> Result<ExitCode, BenchError> {
    let uris = arguments.common.uris(Scheme::Amqp)?;
    let settings = arguments.queue.settings()?;
    let unlimited = arguments.count.is_none();
    let seconds = arguments.seconds.or(unlimited.then_some(DEFAULT_SECONDS));
    let workers = usize::from(arguments.workers);
    // Checking each name first would distort the measurement.
    let prefix = with_random_suffix(&arguments.queue_prefix);
    let before = usage(&arguments.common.pids);
    let (start_ns, own_before_ns) = (monotonic_ns(), process_cpu_ns());
    let until_ns = seconds.map_or(u64::MAX, |seconds| start_ns + seconds_as_ns(seconds));
    let latencies = run_workers(workers, |worker| {
        let uri = uris
            .iter()
            .cycle()
            .nth(worker)
            .ok_or_else(|| BenchError::Usage("no URI was given".to_owned()))?;
        let limit = arguments.count.map_or(u64::MAX, |count| worker_share(count, worker, workers));
        let mut latency = Latency::new()?;
        let mut connection = match arguments.what {
            ObjectKind::Connection => None,
            ObjectKind::Channel | ObjectKind::Queue => Some(Client::open_with_channel(uri)?),
        };
        let mut done = 0;
        while done < limit {
            let from_ns = monotonic_ns();
            if from_ns >= until_ns {
                break;
            }
            match (&mut connection, arguments.what) {
                (Some(client), ObjectKind::Channel) => {
                    client.open_channel(CHURNED_CHANNEL)?;
                    client.close_channel(CHURNED_CHANNEL)?;
                }
                (Some(client), ObjectKind::Queue) => {
                    let name = format!("{prefix}-{worker}-{done}");
                    declare_queue(client, &name, &settings)?;
                    if !arguments.queue.keep {
                        delete_queue(client, &name)?;
                    }
                }
                (None, _) | (Some(_), ObjectKind::Connection) => Client::open_with_channel(uri)?.close()?,
            }
            latency.record(from_ns, monotonic_ns());
            done += 1;
        }
        connection.map_or(Ok(()), Client::close)?;
        Ok(latency)
    })?;
    let seconds = ns_as_seconds(monotonic_ns() - start_ns);
    let mut latency = Latency::new()?;
    latencies.iter().for_each(|one| latency.merge(one));
    let count = latency.count();
    let own_cpu_us = process_cpu_ns().saturating_sub(own_before_ns) as f64 / 1e3;
    let after = usage(&arguments.common.pids);
    let report = Report {
        label: arguments.common.label.clone(),
        what: arguments.what,
        workers: arguments.workers,
        count,
        seconds: round(seconds, 1_000.0),
        per_second: round(count as f64 / seconds, 10.0),
        cycle_ms: latency.summary(),
        broker: before
            .zip(after)
            .map(|(before, after)| Cost::between(&before, &after, before.rss_bytes, count)),
        client_cpu_us_each: (count > 0).then(|| round(own_cpu_us / count as f64, 100.0)),
    };
    print(arguments.common.output, &report, || report.table());
    Ok(ExitCode::SUCCESS)
}

/// The channel that is opened and closed. Channel 1 stays open.
const CHURNED_CHANNEL: u16 = 2;

impl Report {
    fn table(&self) -> String {
        let mut lines = Lines::default();
        let (singular, plural) = match self.what {
            ObjectKind::Connection => ("connection", "connections"),
            ObjectKind::Channel => ("channel", "channels"),
            ObjectKind::Queue => ("queue", "queues"),
        };
        lines.add(
            plural,
            format!("{} in {} s  {}/s", grouped(self.count), self.seconds, grouped(self.per_second as u64)),
        );
        lines.latency("cycle latency", self.cycle_ms.as_ref());
        if let Some(cost) = &self.broker {
            lines.cost(cost, singular);
        }
        if let Some(each) = self.client_cpu_us_each {
            lines.add("client CPU", format!("{each} us per {singular}"));
        }
        lines.0
    }
}
