//! The `rabbitmq_global_...` counters. Every label combination is exported from the start, because `rate()` would
//! miss the first increment of a series that appears with the value 1.

use std::fmt::Write as _;

use warren_broker::admin::{
    COMMIT_BOUNDS_US, ChannelCounts, NodeMetrics, SIZE_BOUNDS, Sizes, StreamActivity, Traffic,
};

use super::Page;

const PROTOCOL: &str = "protocol=\"amqp091\"";
const STREAM_PROTOCOL: &str = "protocol=\"stream\"";
/// The bucket bounds of RabbitMQ's message size histogram. Dashboards match them as strings, so the
/// formatting matters.
const SIZE_BUCKET_LABELS: [&str; SIZE_BOUNDS.len()] =
    ["100.0", "1000.0", "10000.0", "100000.0", "1e+06", "1e+07", "5e+07", "1e+08"];

pub(super) const DELIVERED_MANUAL_ACK: &str = "Messages delivered with manual acknowledgement.";
pub(super) const DELIVERED_AUTO_ACK: &str = "Messages delivered with automatic acknowledgement.";
pub(super) const FETCHED_MANUAL_ACK: &str = "Messages fetched with basic.get and manual acknowledgement.";
pub(super) const FETCHED_AUTO_ACK: &str = "Messages fetched with basic.get and automatic acknowledgement.";
pub(super) const GET_EMPTY: &str = "basic.get calls that found no message.";

/// The publisher statistics of one protocol.
struct PublisherStats {
    labels: String,
    publishers: u64,
    done: Traffic,
    to_confirm: u64,
    /// The number of messages in each size bucket.
    sizes: Vec<u64>,
    bytes: u64,
}

impl PublisherStats {
    fn new(labels: String, publishers: u64, done: Traffic, published: &Sizes) -> Self {
        let classes = published.to_confirm.iter().zip(published.others);
        let (sizes, to_confirm) = (classes.map(|(one, other)| one + other).collect(), published.confirmed());
        Self { labels, publishers, done, to_confirm, sizes, bytes: published.bytes }
    }

    /// Subtracts another protocol's counters from these.
    fn subtract(self, part: &Self) -> Self {
        let sizes = self.sizes.iter().zip(&part.sizes).map(|(all, some)| all.saturating_sub(*some)).collect();
        Self {
            publishers: self.publishers.saturating_sub(part.publishers),
            done: self.done.since(part.done),
            to_confirm: self.to_confirm.saturating_sub(part.to_confirm),
            sizes,
            bytes: self.bytes.saturating_sub(part.bytes),
            ..self
        }
    }
}

/// Splits the publisher statistics by protocol. The first item is AMQP 0-9-1, computed as the totals minus
/// the other protocols.
fn by_protocol(figures: &NodeMetrics, done: &Traffic) -> Vec<PublisherStats> {
    let others = figures.protocols.iter().map(|one| {
        PublisherStats::new(
            format!("protocol=\"{}\"", one.protocol),
            one.publishers,
            one.done,
            &one.published,
        )
    });
    let others: Vec<PublisherStats> = others.collect();
    let all = PublisherStats::new(PROTOCOL.to_owned(), figures.publishers, *done, &figures.published);
    std::iter::once(others.iter().fold(all, PublisherStats::subtract)).chain(others).collect()
}

pub(super) fn write_publish_metrics(
    page: &mut Page,
    figures: &NodeMetrics,
    done: &Traffic,
    stream_clients: &StreamActivity,
) {
    let mut protocols = by_protocol(figures, done);
    // A stream connection declares its publishers, so they are counted instead of the connections.
    let publishers = stream_clients.publishers.len() as u64;
    match protocols.iter_mut().find(|one| one.labels == STREAM_PROTOCOL) {
        Some(stream) => stream.publishers = publishers,
        None => protocols.push(PublisherStats::new(
            STREAM_PROTOCOL.to_owned(),
            publishers,
            Traffic::default(),
            &Sizes::default(),
        )),
    }
    let rows =
        |of: fn(&PublisherStats) -> u64| protocols.iter().map(move |one| (one.labels.clone(), of(one)));
    let publishers = rows(|one| one.publishers);
    let help = "Channels that have published, and stream protocol publishers.";
    page.rows("rabbitmq_global_publishers", help, publishers);
    let unroutable = "Unroutable messages that were";
    type Getter = fn(&PublisherStats) -> u64;
    let counters: [(&str, String, Getter); 6] = [
        ("received", "Messages received from publishers.".to_owned(), |one| one.done.publish),
        ("received_confirm", "Messages received from publishers that use confirms.".to_owned(), |one| {
            one.to_confirm
        }),
        ("routed", "Messages routed to queues, counted once per queue.".to_owned(), |one| one.done.routed),
        ("confirmed", "Messages confirmed to publishers.".to_owned(), |one| one.done.confirm),
        ("unroutable_returned", format!("{unroutable} returned."), |one| one.done.return_unroutable),
        ("unroutable_dropped", format!("{unroutable} dropped."), |one| one.done.drop_unroutable),
    ];
    for (name, help, of) in counters {
        page.rows(&format!("rabbitmq_global_messages_{name}_total"), &help, rows(of));
        // Existing dashboards and alerts also use the older names of the two unroutable counters.
        if name.starts_with("unroutable") {
            let all: u64 = protocols.iter().map(of).sum();
            page.single(&format!("rabbitmq_channel_messages_{name}_total"), &help, all);
        }
    }
    let name = "rabbitmq_message_size_bytes";
    page.write_header(name, "Body sizes of published messages, in bytes.", "histogram");
    for one in protocols {
        let (labels, bounds) = (format!("{},", one.labels), SIZE_BUCKET_LABELS.map(str::to_owned));
        page.histogram(name, &labels, &bounds, one.sizes, &one.bytes.to_string());
    }
}

/// Writes the metrics of the consumers that are connected to this node.
pub(super) fn write_delivery_metrics(
    page: &mut Page,
    figures: &NodeMetrics,
    stream_clients: &StreamActivity,
) {
    let protocols = || {
        let all = figures.consumers.iter().map(|one| (format!("protocol=\"{}\"", one.protocol), one));
        all.filter(|(label, _)| label != STREAM_PROTOCOL)
    };
    let consumers = protocols().map(|(label, one)| (label, one.consumers));
    let stream = (STREAM_PROTOCOL.to_owned(), stream_clients.consumers.len() as u64);
    page.rows(
        "rabbitmq_global_consumers",
        "Consumers that are connected to this node.",
        consumers.chain([stream]),
    );
    type Getter = fn(ChannelCounts) -> u64;
    let delivered: Getter = |tally| {
        let ChannelCounts { deliver, deliver_no_ack, get, get_no_ack, .. } = tally;
        deliver.saturating_add(deliver_no_ack).saturating_add(get).saturating_add(get_no_ack)
    };
    let counters: [(&str, &str, Getter); 8] = [
        ("delivered", "Messages delivered to consumers or fetched with basic.get.", delivered),
        ("delivered_consume_manual_ack", DELIVERED_MANUAL_ACK, |tally| tally.deliver),
        ("delivered_consume_auto_ack", DELIVERED_AUTO_ACK, |tally| tally.deliver_no_ack),
        ("delivered_get_manual_ack", FETCHED_MANUAL_ACK, |tally| tally.get),
        ("delivered_get_auto_ack", FETCHED_AUTO_ACK, |tally| tally.get_no_ack),
        ("get_empty", GET_EMPTY, |tally| tally.get_empty),
        ("redelivered", "Messages redelivered.", |tally| tally.redeliver),
        ("acknowledged", "Messages acknowledged by consumers.", |tally| tally.ack),
    ];
    for (name, help, of) in counters {
        let rows = protocols().flat_map(|(label, one)| {
            one.by_queue_type
                .map(|(kind, counts)| (format!("{label},queue_type=\"rabbit_{kind}_queue\""), of(counts)))
        });
        // The stream protocol has no acknowledgements, so RabbitMQ counts its deliveries only in the total.
        let labels = || format!("{STREAM_PROTOCOL},queue_type=\"rabbit_stream_queue\"");
        let rows = rows.chain((name == "delivered").then(|| (labels(), figures.stream_delivered)));
        page.rows(&format!("rabbitmq_global_messages_{name}_total"), help, rows);
    }
}

/// Writes the histogram of commit latency, which publisher confirms wait for.
pub(super) fn commits(page: &mut Page, figures: &NodeMetrics) {
    let name = "warren_commit_seconds";
    page.write_header(
        name,
        "Commit latency of shard log entries, which publisher confirms wait for.",
        "histogram",
    );
    page.histogram(
        name,
        "",
        &COMMIT_BOUNDS_US.map(seconds),
        figures.commits.classes,
        &seconds(figures.commits.sum_us),
    );
}

/// Formats microseconds as seconds.
pub(super) fn seconds(us: u64) -> String {
    let mut text = format!("{}.{:06}", us / 1_000_000, us % 1_000_000);
    let digits = text.trim_end_matches('0').trim_end_matches('.').len();
    text.truncate(digits.max(1));
    text
}

impl Page {
    /// Writes a histogram from non-cumulative bucket counts, the last of which is for `+Inf`. `labels` is empty or
    /// ends with a comma.
    pub(super) fn histogram(
        &mut self,
        name: &str,
        labels: &str,
        bounds: &[String],
        classes: impl IntoIterator<Item = u64>,
        sum: &str,
    ) {
        let bounds = bounds.iter().map(String::as_str).chain(["+Inf"]);
        let mut count = 0;
        for (bound, more) in bounds.zip(classes) {
            count += more;
            let _infallible = writeln!(self.0, "{name}_bucket{{{labels}le=\"{bound}\"}} {count}");
        }
        let labels = labels.trim_end_matches(',');
        let labels = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        let _infallible = writeln!(self.0, "{name}_sum{labels} {sum}\n{name}_count{labels} {count}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn microseconds_are_written_as_seconds() {
        for (us, text) in
            [(0, "0"), (500, "0.0005"), (1_000_000, "1"), (20_500_000, "20.5"), (10_000_000, "10")]
        {
            assert_eq!(seconds(us), text);
        }
    }
}
