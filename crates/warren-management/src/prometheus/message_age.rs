//! Metrics of how long messages wait, and of the pauses and message groups that make them wait.

use std::fmt::Write as _;

use warren_broker::admin::{DeliveryWaits, QueueInfo, WaitTimes};

use super::Page;
use super::global::seconds;
use crate::stats::age_ms;

/// Writes the histogram of the time that messages spend in queues.
pub(super) fn write_wait_times(page: &mut Page, waits: &WaitTimes) {
    let name = "warren_queue_wait_seconds";
    page.write_header(name, "Time from a message's arrival in a queue to its first delivery.", "histogram");
    let bounds = WaitTimes::BOUNDS_MS.map(ms_as_seconds);
    page.histogram(name, "", &bounds, waits.counts, &ms_as_seconds(waits.sum_ms));
}

/// Writes the gauges of each queue whose leader responded.
pub(super) fn write_per_queue(
    page: &mut Page,
    prefix: &str,
    queues: &[QueueInfo],
    label: impl Fn(&QueueInfo) -> String,
) {
    let known = || queues.iter().filter_map(|queue| Some((queue, queue.detail?)));
    let ages = known().map(|(queue, detail)| {
        (format!("{{{}}}", label(queue)), ms_as_seconds(age_ms(detail.oldest_ready_at).unwrap_or(0)))
    });
    let help = "Time since the oldest ready message arrived, or 0 if no message is ready.";
    page.formatted_gauge(&format!("{prefix}_queue_oldest_message_age_seconds"), help, ages);
    let active = known().filter(|(_, detail)| detail.waits.deliveries > 0);
    write_delivery_waits(page, prefix, active.map(|(queue, detail)| (label(queue), detail.waits)));
    let paused = known().map(|(queue, detail)| (label(queue), detail.is_paused.into()));
    page.rows(&format!("{prefix}_queue_paused"), "1 while the queue is paused.", paused);
    let parked = known().map(|(queue, detail)| (label(queue), detail.parked.total().messages));
    let help = "Messages that could not be delivered or forwarded, and are parked.";
    page.rows(&format!("{prefix}_queue_messages_parked"), help, parked);
    let grouped = known().filter(|(queue, _)| queue.group_by.is_some());
    let groups = grouped.map(|(queue, detail)| (label(queue), detail.groups));
    let help = "Message groups in a queue that has `x-group-by`.";
    page.rows(&format!("{prefix}_queue_groups"), help, groups);
}

fn write_delivery_waits(
    page: &mut Page,
    prefix: &str,
    queues: impl Iterator<Item = (String, DeliveryWaits)>,
) {
    let name = format!("{prefix}_queue_delivery_wait_seconds");
    let help = "Time from a message's arrival to its first delivery, over the last one to two minutes. Absent without such deliveries.";
    page.write_header(&name, help, "summary");
    for (labels, waits) in queues {
        let DeliveryWaits { p50_ms, p90_ms, p95_ms, p99_ms, max_ms, total_deliveries, total_ms, .. } = waits;
        for (quantile, ms) in
            [("0.5", p50_ms), ("0.9", p90_ms), ("0.95", p95_ms), ("0.99", p99_ms), ("1", max_ms)]
        {
            // Writing to a string cannot fail.
            let _infallible =
                writeln!(page.0, "{name}{{{labels},quantile=\"{quantile}\"}} {}", ms_as_seconds(ms));
        }
        let _infallible = writeln!(page.0, "{name}_sum{{{labels}}} {}", ms_as_seconds(total_ms));
        let _infallible = writeln!(page.0, "{name}_count{{{labels}}} {total_deliveries}");
    }
}

fn ms_as_seconds(ms: u64) -> String {
    let (whole, fraction) = (ms / 1000, seconds(ms % 1000 * 1000));
    format!("{whole}{}", fraction.trim_start_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn milliseconds_are_written_as_seconds() {
        for (ms, text) in [(0, "0"), (5, "0.005"), (10_000, "10"), (20_500, "20.5")] {
            assert_eq!(ms_as_seconds(ms), text);
        }
        assert_eq!(ms_as_seconds(u64::MAX), "18446744073709551.615");
    }
}
