//! The report of a run, as a JSON object or a table.

pub(crate) mod grouped;
pub(crate) mod progress;

use serde::Serialize;

use crate::arguments::{Ack, Mode, Plan};
use crate::clock::{ns_as_seconds, process_cpu_ns};
use crate::engine::{Outcome, Termination};
use crate::latency::Summary;
use crate::ledger::Counts;
use crate::process::{Cost, round, usage};
use crate::protocol::Protocol;
use crate::report::grouped::grouped;
use crate::uri::BrokerUri;

/// A run's report.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) label: Option<String>,
    pub(crate) parameters: Parameters,
    /// How the run ended: complete, stalled, out of time, or failed.
    pub(crate) ending: &'static str,
    /// The error that ended the run.
    pub(crate) failure: Option<String>,
    /// Counts of the whole run, warm-up included.
    pub(crate) counts: Counts,
    /// Messages that were confirmed but never delivered; `None` if the run cannot determine this.
    pub(crate) lost: Option<u64>,
    /// Expected deliveries that did not arrive.
    pub(crate) undelivered: u64,
    /// Number of times that the broker blocked a publisher.
    pub(crate) blocked: u64,
    /// Length of the measured period: from the end of the warm-up to the last event.
    pub(crate) seconds: f64,
    /// Time from the program's start to the first delivery, including connection setup.
    pub(crate) first_delivery_s: Option<f64>,
    /// Time from the first delivery to the last.
    pub(crate) delivering_s: Option<f64>,
    /// Throughput in the measured period.
    pub(crate) rates: Rates,
    /// Time from publish to confirm, in milliseconds.
    pub(crate) confirm_ms: Option<Summary>,
    /// Time from publish to delivery, in milliseconds.
    pub(crate) end_to_end_ms: Option<Summary>,
    /// The brokers' combined resource usage.
    pub(crate) broker: Option<Cost>,
    /// This process's own CPU time for each message, in microseconds.
    pub(crate) client_cpu_us_per_message: Option<f64>,
}

/// The parameters that affect the results.
#[derive(Debug, Serialize)]
pub(crate) struct Parameters {
    brokers: Vec<String>,
    mode: &'static str,
    producers: usize,
    consumers: usize,
    queues: usize,
    body_bytes: usize,
    confirm_window: Option<u32>,
    manual_ack: bool,
    prefetch: u16,
    multi_ack: u32,
    persistent: bool,
    durable: bool,
    arguments: Vec<String>,
    keys: Option<u64>,
    exchange: String,
    rate: Option<f64>,
    warmup_s: f64,
}

/// Throughput in messages per second. Each rate is measured up to the last event of its kind.
#[derive(Debug, Serialize)]
pub(crate) struct Rates {
    pub(crate) published: f64,
    pub(crate) confirmed: f64,
    pub(crate) delivered: f64,
}

impl Report {
    /// Builds the report of a finished run. `began_ns` is the program's start time, and `expected` the number of
    /// messages that a consume-only run expected.
    pub(crate) fn new<D: Protocol>(plan: &Plan, outcome: &Outcome<D>, began_ns: u64, expected: u64) -> Self {
        let (measurements, window) = (&outcome.measurements, &outcome.window);
        let (counts, before) = (measurements.ledger.counts, window.counts);
        let rate = |count: u64, until_ns: u64| {
            let seconds = ns_as_seconds(until_ns.saturating_sub(window.start_ns));
            if seconds > 0.0 { round(count as f64 / seconds, 10.0) } else { 0.0 }
        };
        let seconds = |from_ns: u64, to_ns: u64| round(ns_as_seconds(to_ns.saturating_sub(from_ns)), 1_000.0);
        let first_ns = (measurements.first_delivery_ns > 0).then_some(measurements.first_delivery_ns);
        let copies = plan.distribution().copies();
        let handled = match (plan.mode, plan.confirm_window) {
            (Mode::ConsumeOnly, _) => counts.distinct() - before.distinct(),
            (Mode::Both, None) => (counts.distinct() - before.distinct()) / copies,
            (Mode::PublishOnly, None) => counts.published - before.published,
            (Mode::Both | Mode::PublishOnly, Some(_)) => counts.confirmed - before.confirmed,
        };
        let (ending, failure) = match &outcome.ending {
            Termination::Complete => ("complete", None),
            Termination::Stalled => ("stalled", None),
            Termination::DeadlineReached => ("out of time", None),
            Termination::Failed(error) => ("failed", Some(error.to_string())),
        };
        let knows_loss = plan.mode == Mode::Both && plan.confirm_window.is_some();
        let undelivered = match plan.mode {
            Mode::Both => ((counts.published.saturating_sub(counts.returned)) * copies)
                .saturating_sub(counts.distinct()),
            Mode::PublishOnly => 0,
            Mode::ConsumeOnly => expected.saturating_sub(counts.distinct() + counts.foreign),
        };
        let own_cpu_us = process_cpu_ns().saturating_sub(window.process_cpu_ns) as f64 / 1e3;
        Self {
            label: plan.common.label.clone(),
            parameters: Parameters::from_plan(plan),
            ending,
            // A failed run leaves messages in flight, and they are not known to be lost.
            lost: (knows_loss && failure.is_none()).then(|| measurements.ledger.missing()),
            failure,
            counts,
            undelivered,
            blocked: measurements.blocked,
            seconds: seconds(window.start_ns, measurements.last_ns()),
            first_delivery_s: first_ns.map(|first_ns| seconds(began_ns, first_ns)),
            delivering_s: first_ns.map(|first_ns| seconds(first_ns, measurements.last_delivery_ns)),
            rates: Rates {
                published: rate(counts.published - before.published, measurements.last_publish_ns),
                confirmed: rate(counts.confirmed - before.confirmed, measurements.last_confirm_ns),
                delivered: rate(counts.delivered - before.delivered, measurements.last_delivery_ns),
            },
            confirm_ms: measurements.confirm.summary(),
            end_to_end_ms: measurements.delivery.summary(),
            broker: window
                .usage
                .zip(usage(&plan.common.pids))
                .map(|(before, after)| Cost::between(&before, &after, window.rss_peak_bytes, handled)),
            client_cpu_us_per_message: (handled > 0).then(|| round(own_cpu_us / handled as f64, 100.0)),
        }
    }

    /// Formats the report as a table.
    pub(crate) fn table(&self) -> String {
        let mut lines = Lines::default();
        let ending = match &self.failure {
            Some(failure) => format!("{}: {failure}", self.ending),
            None => self.ending.to_owned(),
        };
        lines.add("outcome", ending);
        lines.add("measured", format!("{} s", self.seconds));
        let counts = &self.counts;
        for (name, count, rate) in [
            ("published", counts.published, Some(self.rates.published)),
            ("confirmed", counts.confirmed, Some(self.rates.confirmed)),
            ("delivered", counts.delivered, Some(self.rates.delivered)),
            ("nacked", counts.nacked, None),
            ("returned", counts.returned, None),
            ("redelivered", counts.redelivered, None),
            ("duplicates", counts.duplicates, None),
            ("unflagged duplicates", counts.duplicates_unflagged, None),
            ("out of order", counts.out_of_order, None),
            ("from other runs", counts.foreign, None),
            ("undelivered", self.undelivered, None),
        ] {
            let rate = rate.map(|rate| format!("  {}/s", grouped(rate as u64))).unwrap_or_default();
            lines.add(name, format!("{}{rate}", grouped(count)));
        }
        let lost = self.lost.map_or("unknown (needs confirms and consumers)".to_owned(), grouped);
        lines.add("lost", lost);
        if self.blocked > 0 {
            lines.add("publishers blocked", format!("{} times", self.blocked));
        }
        lines.latency("confirm latency", self.confirm_ms.as_ref());
        lines.latency("end-to-end latency", self.end_to_end_ms.as_ref());
        if let Some(cost) = &self.broker {
            lines.cost(cost, "message");
        }
        if let Some(each) = self.client_cpu_us_per_message {
            lines.add("client CPU", format!("{each} us per message"));
        }
        lines.0
    }
}

impl Parameters {
    fn from_plan(plan: &Plan) -> Self {
        let uris = plan.producer_uris.iter().chain(&plan.consumer_uris);
        let mut brokers: Vec<_> = uris.map(BrokerUri::address).collect();
        brokers.sort();
        brokers.dedup();
        Self {
            brokers,
            mode: match plan.mode {
                Mode::Both => "publish and consume",
                Mode::PublishOnly => "publish only",
                Mode::ConsumeOnly => "consume only",
            },
            producers: plan.producers,
            consumers: plan.consumers,
            queues: plan.queues,
            body_bytes: plan.body_bytes,
            confirm_window: plan.confirm_window,
            manual_ack: plan.ack == Ack::Manual,
            prefetch: plan.prefetch,
            multi_ack: plan.multi_ack,
            persistent: plan.persistent,
            durable: plan.queue_settings.durable,
            arguments: plan
                .queue_settings
                .arguments
                .iter()
                .map(|(name, value)| format!("{name}={value:?}"))
                .collect(),
            keys: plan.headers.keys.as_ref().map(|keys| keys.count),
            exchange: format!("{:?}", plan.exchange).to_lowercase(),
            rate: plan.rate,
            warmup_s: ns_as_seconds(plan.warmup_ns),
        }
    }
}

/// A table of names and values.
#[derive(Debug, Default)]
pub(crate) struct Lines(pub(crate) String);

impl Lines {
    /// Adds a line.
    pub(crate) fn add(&mut self, name: &str, value: impl std::fmt::Display) {
        self.0.push_str(&format!("{name:<28}{value}\n"));
    }

    /// Adds latencies, if there are any.
    pub(crate) fn latency(&mut self, name: &str, summary: Option<&Summary>) {
        if let Some(Summary { p50, p95, p99, p999, max, .. }) = summary {
            self.add(name, format!("p50 {p50}  p95 {p95}  p99 {p99}  p99.9 {p999}  max {max} ms"));
        }
    }

    /// Adds the brokers' resource usage, in total and per `item`.
    pub(crate) fn cost(&mut self, cost: &Cost, item: &str) {
        const MIB: f64 = 1_048_576.0;
        let each = |value: Option<f64>, unit: &str| {
            value.map(|value| format!(", {value} {unit} per {item}")).unwrap_or_default()
        };
        self.add("broker CPU", format!("{} s{}", cost.cpu_s, each(cost.cpu_us_per_message, "us")));
        let (peak, start) = (cost.rss_peak_bytes as f64 / MIB, cost.rss_start_bytes as f64 / MIB);
        self.add("broker memory", format!("peak {peak:.1} MiB, at the start {start:.1} MiB"));
        match cost.written_bytes {
            Some(bytes) => {
                let mib = bytes as f64 / MIB;
                self.add(
                    "broker disk writes",
                    format!("{mib:.1} MiB{}", each(cost.written_bytes_per_message, "bytes")),
                );
            }
            None => self.add("broker disk writes", "not readable (another user's process)"),
        }
    }
}
