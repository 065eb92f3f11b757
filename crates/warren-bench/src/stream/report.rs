//! The report of `warren bench stream`.

use serde::Serialize;

use super::arguments::StreamArguments;
use super::client::Client;
use super::run::Sample;
use crate::clock::ns_as_seconds;
use crate::error::BenchError;
use crate::latency::{Latency, Summary};
use crate::process::{Cost, round};
use crate::report::Lines;
use crate::report::grouped::grouped;

/// The result of one publisher or consumer.
#[derive(Debug)]
pub(super) struct Outcome {
    /// The connection, which stays open so that closing it is not measured.
    pub(super) client: Client,
    /// The time of the last confirm or delivery.
    pub(super) end_ns: u64,
    pub(super) chunks: u64,
    pub(super) latency: Latency,
}

/// Everything that a run measured.
#[derive(Debug)]
pub(super) struct Measured {
    pub(super) publishers: Vec<Outcome>,
    pub(super) consumers: Vec<Outcome>,
    /// The sample at the end of the warm-up.
    pub(super) baseline: Sample,
    pub(super) last: Sample,
    pub(super) rss_peak_bytes: u64,
}

/// Counts cover the whole run. Times, rates, latencies and costs exclude the warm-up.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    label: Option<String>,
    /// The address that each publisher connected to.
    publisher_addresses: Vec<String>,
    consumer_addresses: Vec<String>,
    seconds: f64,
    confirmed: u64,
    confirmed_per_second: f64,
    /// Deliveries to all consumers.
    delivered: u64,
    delivered_per_second: f64,
    delivered_bytes_per_second: f64,
    chunks: u64,
    /// Time until all messages of one socket write were confirmed.
    confirm_ms: Option<Summary>,
    /// Publish-to-delivery latency, which is only measured at a fixed rate.
    delivery_ms: Option<Summary>,
    /// The brokers' cost per confirmed message, or per delivery in a replay.
    broker: Option<Cost>,
    client_cpu_s: f64,
    client_cpu_us_per_message: Option<f64>,
}

impl Report {
    pub(super) fn new(arguments: &StreamArguments, measured: &Measured) -> Result<Self, BenchError> {
        let Measured { publishers, consumers, baseline, last, rss_peak_bytes } = measured;
        let seconds = |outcomes: &[Outcome]| {
            let end_ns = outcomes.iter().map(|outcome| outcome.end_ns).max().unwrap_or(0);
            ns_as_seconds(end_ns.saturating_sub(baseline.time_ns))
        };
        let rate =
            |count: u64, seconds: f64| if seconds > 0.0 { (count as f64 / seconds).round() } else { 0.0 };
        let addresses =
            |outcomes: &[Outcome]| outcomes.iter().map(|outcome| outcome.client.address.clone()).collect();
        let (publish_s, consume_s) = (seconds(publishers), seconds(consumers));
        let (confirmed, delivered) =
            (last.confirmed - baseline.confirmed, last.delivered - baseline.delivered);
        let messages = if arguments.replay { delivered } else { confirmed };
        let client_cpu_s = ns_as_seconds(last.client_cpu_ns.saturating_sub(baseline.client_cpu_ns));
        let usage = baseline.broker.zip(last.broker);
        Ok(Self {
            label: arguments.common.label.clone(),
            publisher_addresses: addresses(publishers),
            consumer_addresses: addresses(consumers),
            seconds: round(publish_s.max(consume_s), 1_000.0),
            confirmed: last.confirmed,
            confirmed_per_second: rate(confirmed, publish_s),
            delivered: last.delivered,
            delivered_per_second: rate(delivered, consume_s),
            delivered_bytes_per_second: rate(last.delivered_bytes - baseline.delivered_bytes, consume_s),
            chunks: consumers.iter().map(|outcome| outcome.chunks).sum(),
            confirm_ms: merged_latency(publishers)?,
            delivery_ms: merged_latency(consumers)?,
            broker: usage.map(|(before, after)| Cost::between(&before, &after, *rss_peak_bytes, messages)),
            client_cpu_s: round(client_cpu_s, 1_000.0),
            client_cpu_us_per_message: (messages > 0)
                .then(|| round(client_cpu_s * 1e6 / messages as f64, 1_000.0)),
        })
    }

    pub(super) fn table(&self) -> String {
        let mut lines = Lines::default();
        let count = |count: u64, rate: f64| format!("{}  {}/s", grouped(count), grouped(rate as u64));
        lines.add("duration", format!("{} s", self.seconds));
        if !self.publisher_addresses.is_empty() {
            lines.add("confirmed", count(self.confirmed, self.confirmed_per_second));
        }
        if !self.consumer_addresses.is_empty() {
            let megabytes = self.delivered_bytes_per_second / 1e6;
            let delivered = count(self.delivered, self.delivered_per_second);
            lines.add("delivered", format!("{delivered}  {megabytes:.1} MB/s"));
            lines.add("chunks", grouped(self.chunks));
        }
        lines.latency("confirm latency", self.confirm_ms.as_ref());
        lines.latency("delivery latency", self.delivery_ms.as_ref());
        if let Some(cost) = &self.broker {
            lines.cost(cost, "message");
        }
        let each = self.client_cpu_us_per_message.map(|us| format!(", {us} us per message"));
        lines.add("client CPU", format!("{} s{}", self.client_cpu_s, each.unwrap_or_default()));
        lines.0
    }
}

fn merged_latency(outcomes: &[Outcome]) -> Result<Option<Summary>, BenchError> {
    let mut latency = Latency::new()?;
    outcomes.iter().for_each(|outcome| latency.merge(&outcome.latency));
    Ok(latency.summary())
}
