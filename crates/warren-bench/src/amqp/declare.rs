//! `warren bench declare`: declares and deletes many queues over one connection, and reports time and memory.

use std::process::ExitCode;

use clap::Args;
use serde::Serialize;

use crate::amqp::client::Client;
use crate::amqp::topology::{find_queue, put_declare, put_delete};
use crate::amqp::wire::{MethodId, method};
use crate::arguments::{CommonArguments, QueueArguments};
use crate::clock::{monotonic_ns, ns_as_seconds};
use crate::error::BenchError;
use crate::names::{DEFAULT_PREFIX, already_exists, with_random_suffix};
use crate::print;
use crate::process::{Cost, Usage, round, usage};
use crate::report::Lines;
use crate::report::grouped::grouped;
use crate::uri::Scheme;

/// The command line of `warren bench declare`.
#[derive(Clone, Debug, Args)]
pub(crate) struct DeclareArguments {
    #[command(flatten)]
    pub(crate) common: CommonArguments,
    /// Name the queues PREFIX-0, PREFIX-1 and so on [default: bench and a random suffix]
    #[arg(long, value_name = "PREFIX")]
    queue_prefix: Option<String>,
    /// Do not check for existing queues with these names. They are deleted at the end, unless --keep is given.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    queue: QueueArguments,
    /// Number of queues to declare.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1_000,
        value_parser = clap::value_parser!(u64).range(1..=10_000_000),
    )]
    count: u64,
    /// Maximum number of declarations in flight; 1 waits for each response.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = clap::value_parser!(u32).range(1..=10_000),
    )]
    pipeline: u32,
}

#[derive(Debug, Serialize)]
struct Report {
    label: Option<String>,
    count: u64,
    pipeline: u32,
    declared: Phase,
    /// Measurements of the deletion phase, or `None` with `--keep`.
    deleted: Option<Phase>,
    /// Increase in the brokers' total memory per queue.
    memory_bytes_per_queue: Option<f64>,
}

#[derive(Debug, Serialize)]
struct Phase {
    seconds: f64,
    per_second: f64,
    broker: Option<Cost>,
}

/// Runs the benchmark and prints its report.
pub(crate) fn declare(arguments: &DeclareArguments) -> Result<ExitCode, BenchError> {
    let settings = arguments.queue.settings()?;
    let uris = arguments.common.uris(Scheme::Amqp)?;
    let uri = uris.first().ok_or_else(|| BenchError::Usage("no URI was given".to_owned()))?;
    let mut client = Client::open_with_channel(uri)?;
    let prefix = arguments.queue_prefix.clone().unwrap_or_else(|| with_random_suffix(DEFAULT_PREFIX));
    let name = |number: u64| format!("{prefix}-{number}");
    // With --keep, an existing queue is only declared again.
    let may_delete_existing = arguments.queue_prefix.is_some() && !arguments.queue.keep && !arguments.force;
    if may_delete_existing && let Some(queue) = find_queue(&mut client, (0..arguments.count).map(name))? {
        return Err(already_exists(&queue, "--queue-prefix"));
    }
    let put = |out: &mut Vec<u8>, number: u64| put_declare(out, &name(number), &settings);
    let (declared, before, after) = phase(&mut client, arguments, "declared", method::QUEUE_DECLARE_OK, put)?;
    let deleted = if arguments.queue.keep {
        None
    } else {
        let put = |out: &mut Vec<u8>, number: u64| put_delete(out, &name(number));
        Some(phase(&mut client, arguments, "deleted", method::QUEUE_DELETE_OK, put)?.0)
    };
    client.close()?;
    let grown = before.zip(after).map(|(before, after)| after.rss_bytes.saturating_sub(before.rss_bytes));
    let report = Report {
        label: arguments.common.label.clone(),
        count: arguments.count,
        pipeline: arguments.pipeline,
        declared,
        deleted,
        memory_bytes_per_queue: grown.map(|bytes| round(bytes as f64 / arguments.count as f64, 1.0)),
    };
    print(arguments.common.output, &report, || report.table());
    Ok(ExitCode::SUCCESS)
}

/// Sends one request per queue and waits for all responses. Also returns the brokers' usage before and after.
fn phase(
    client: &mut Client,
    arguments: &DeclareArguments,
    done: &'static str,
    response: MethodId,
    put: impl Fn(&mut Vec<u8>, u64),
) -> Result<(Phase, Option<Usage>, Option<Usage>), BenchError> {
    let (count, pipeline) = (arguments.count, u64::from(arguments.pipeline));
    let before = usage(&arguments.common.pids);
    let start_ns = monotonic_ns();
    let (mut sent, mut received, mut reported_s) = (0, 0, 0);
    let mut out = Vec::new();
    while received < count {
        // Refill half of the pipeline at a time, so that one write carries many requests.
        if sent < count && sent - received <= pipeline / 2 {
            let until = count.min(received + pipeline);
            out.clear();
            (sent..until).for_each(|number| put(&mut out, number));
            sent = until;
            client.socket.send(&out)?;
        }
        client.wait_for(response, "a declaration")?;
        received += 1;
        let elapsed_s = ns_as_seconds(monotonic_ns() - start_ns) as u64;
        if elapsed_s > reported_s && !arguments.common.quiet {
            reported_s = elapsed_s;
            eprintln!("{elapsed_s:>4} s  {done} {} of {}", grouped(received), grouped(count));
        }
    }
    let seconds = ns_as_seconds(monotonic_ns() - start_ns);
    let after = usage(&arguments.common.pids);
    let broker =
        before.zip(after).map(|(before, after)| Cost::between(&before, &after, before.rss_bytes, count));
    let phase =
        Phase { seconds: round(seconds, 1_000.0), per_second: round(count as f64 / seconds, 10.0), broker };
    Ok((phase, before, after))
}

impl Report {
    fn table(&self) -> String {
        let mut lines = Lines::default();
        let deleted = self.deleted.as_ref().map(|phase| ("deleted", phase));
        for (name, phase) in std::iter::once(("declared", &self.declared)).chain(deleted) {
            let rate = grouped(phase.per_second as u64);
            lines.add(name, format!("{} queues in {} s  {rate}/s", grouped(self.count), phase.seconds));
            if let Some(cost) = &phase.broker {
                lines.cost(cost, "queue");
            }
        }
        if let Some(bytes) = self.memory_bytes_per_queue {
            lines
                .add("memory per queue", format!("{} bytes, summed over all brokers", grouped(bytes as u64)));
        }
        lines.0
    }
}
