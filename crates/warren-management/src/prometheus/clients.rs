//! The metrics of this node's connections and channels, and of the exchanges that they publish to.

use warren_broker::admin::{
    ChannelCounts, ChannelInfo, ConnectionInfo, ExchangeFlow, NodeMetrics, Operator, SocketStats,
};

use super::global::{
    DELIVERED_AUTO_ACK, DELIVERED_MANUAL_ACK, FETCHED_AUTO_ACK, FETCHED_MANUAL_ACK, GET_EMPTY,
};
use super::selection::Selection;
use super::{Page, escape_label};

/// A part of a metric's name, its help text and its value.
type Metric<T> = (&'static str, &'static str, fn(&T) -> u64);

const CHANNELS_HELP: &str = "Open channels.";
const CONSUMERS_HELP: &str = "Consumers on channels.";
const UNACKED_HELP: &str = "Messages delivered but not yet acknowledged.";
const UNCONFIRMED_HELP: &str = "Messages published but not yet confirmed.";

const SOCKET_BYTES: &[Metric<SocketStats>] = &[
    ("incoming_bytes_total", "Bytes received.", |socket| socket.received),
    ("outgoing_bytes_total", "Bytes sent.", |socket| socket.sent),
];
const SOCKET_CALLS: &[Metric<SocketStats>] = &[
    ("incoming_packets_total", "Reads from the socket.", |socket| socket.reads),
    ("outgoing_packets_total", "Writes to the socket.", |socket| socket.writes),
    ("pending_packets", "Bytes waiting to be sent.", |socket| socket.waiting),
];
const CHANNEL_STATE: &[Metric<ChannelInfo>] = &[
    ("channel_consumers", CONSUMERS_HELP, |channel| channel.consumers.len() as u64),
    ("channel_messages_unacked", UNACKED_HELP, |channel| channel.unacknowledged),
    ("channel_messages_unconfirmed", UNCONFIRMED_HELP, |channel| channel.unconfirmed.unwrap_or_default()),
    ("channel_messages_uncommitted", "Publishes in the open transaction.", |channel| {
        channel.uncommitted_publishes
    }),
    ("channel_acks_uncommitted", "Acks in the open transaction.", |channel| channel.uncommitted_acks),
    ("consumer_prefetch", "Prefetch limit for each new consumer.", |channel| channel.prefetch.into()),
    ("channel_prefetch", "Prefetch limit for the whole channel.", |channel| channel.global_prefetch.into()),
];
const PUBLISHED: &[Metric<ChannelCounts>] = &[
    ("messages_published", "Messages published.", |counts| counts.publish),
    ("messages_confirmed", "Messages confirmed to publishers.", |counts| counts.confirm),
];
const UNROUTABLE: &[Metric<ChannelCounts>] = &[
    ("messages_unroutable_returned", "Unroutable messages returned.", |counts| counts.return_unroutable),
    ("messages_unroutable_dropped", "Unroutable messages dropped.", |counts| counts.drop_unroutable),
];
const DELIVERED: &[Metric<ChannelCounts>] = &[
    ("messages_delivered_ack", DELIVERED_MANUAL_ACK, |counts| counts.deliver),
    ("messages_delivered", DELIVERED_AUTO_ACK, |counts| counts.deliver_no_ack),
    ("messages_redelivered", "Messages redelivered.", |counts| counts.redeliver),
    ("messages_acked", "Messages acknowledged.", |counts| counts.ack),
    ("get_ack", FETCHED_MANUAL_ACK, |counts| counts.get),
    ("get", FETCHED_AUTO_ACK, |counts| counts.get_no_ack),
    ("get_empty", GET_EMPTY, |counts| counts.get_empty),
];
const EXCHANGE: &[Metric<ExchangeFlow>] = &[
    ("published", "Messages published to the exchange.", |flow| flow.publish_in),
    ("routed", "Messages routed to queues, counted once per queue.", |flow| flow.publish_out),
    ("confirmed", "Messages confirmed to publishers.", |flow| flow.confirmed),
    ("unroutable_returned", "Unroutable messages returned.", |flow| flow.returned),
    ("unroutable_dropped", "Unroutable messages dropped.", |flow| flow.dropped),
];

/// Writes the node's sums. No connection is asked for them, so a slow client cannot delay a scrape.
pub(super) fn write_totals(page: &mut Page, figures: &NodeMetrics, channels: u64) {
    let (usage, queues) = (&figures.usage, figures.totals.all());
    for (name, help, of) in SOCKET_BYTES.iter().chain(SOCKET_CALLS) {
        page.single(&format!("rabbitmq_connection_{name}"), help, of(&usage.sockets));
    }
    for (name, help, of) in PUBLISHED.iter().chain(DELIVERED) {
        page.single(&format!("rabbitmq_channel_{name}_total"), help, of(&usage.messages));
    }
    for (name, help, of) in PUBLISHED.iter().chain(UNROUTABLE) {
        page.single(&format!("rabbitmq_exchange_{name}_total"), help, of(&usage.messages));
    }
    page.gauge("rabbitmq_connection_channels", CHANNELS_HELP, channels);
    page.gauge("rabbitmq_channel_messages_unconfirmed", UNCONFIRMED_HELP, usage.unconfirmed);
    // The queues' leaders report these two, which gives the same sum over the cluster.
    page.gauge("rabbitmq_channel_consumers", CONSUMERS_HELP, queues.consumers);
    page.gauge("rabbitmq_channel_messages_unacked", UNACKED_HELP, queues.unacked);
}

/// Appends the ID to the names that several connections share, such as both ends of a shovel within this cluster.
/// Prometheus drops duplicate series.
pub(super) fn make_names_unique(connections: &mut [ConnectionInfo]) {
    connections.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let shared = connections.chunk_by_mut(|one, other| one.name == other.name).filter(|same| same.len() > 1);
    for connection in shared.flatten() {
        connection.name = format!("{} #{}", connection.name, connection.id.0);
    }
}

pub(super) fn write_per_client(
    page: &mut Page,
    prefix: &str,
    selection: &Selection,
    connections: &[ConnectionInfo],
) {
    // RabbitMQ identifies a connection by a label that is named `channel`.
    let label = |one: &ConnectionInfo| format!("connection=\"{0}\",channel=\"{0}\"", escape_label(&one.name));
    for (family, metrics) in
        [("connection_coarse_metrics", SOCKET_BYTES), ("connection_metrics", SOCKET_CALLS)]
    {
        for (name, help, of) in metrics.iter().filter(|_| selection.has(family)) {
            let rows = connections.iter().map(|one| (label(one), of(&one.socket_stats)));
            page.rows(&format!("{prefix}_connection_{name}"), help, rows);
        }
    }
    if selection.has("connection_metrics") {
        let rows = connections.iter().map(|one| (label(one), one.channels.into()));
        page.rows(&format!("{prefix}_connection_channels"), CHANNELS_HELP, rows);
    }
    write_per_channel(page, prefix, selection, connections);
}

fn write_per_channel(page: &mut Page, prefix: &str, selection: &Selection, connections: &[ConnectionInfo]) {
    let (mut channels, mut exchanges, mut queues) = (Vec::new(), Vec::new(), Vec::new());
    let includes_queue = selection.queue_names();
    for connection in connections {
        let (name, vhost) = (escape_label(&connection.name), escape_label(&connection.vhost));
        for channel in connection.opened_channels() {
            let label = format!("channel=\"{name} ({})\"", channel.number);
            let labels =
                |key: &str, name: &str| format!("{label},vhost=\"{vhost}\",{key}=\"{}\"", escape_label(name));
            exchanges
                .extend(channel.by_exchange.iter().map(|(name, counts)| (labels("exchange", name), counts)));
            let selected = channel.by_queue.iter().filter(|(name, _)| includes_queue(name));
            queues.extend(selected.map(|(name, counts)| (labels("queue", name), counts)));
            channels.push((label, channel));
        }
    }
    for (name, help, of) in CHANNEL_STATE.iter().filter(|_| selection.has("channel_metrics")) {
        let rows = channels.iter().map(|(label, channel)| (label.clone(), of(channel)));
        page.rows(&format!("{prefix}_{name}"), help, rows);
    }
    // `/metrics/per-object` already has node totals under these names, which dashboards use.
    let unroutable = if prefix == "rabbitmq" { &[] } else { UNROUTABLE };
    for (family, metrics, series) in [
        ("channel_exchange_metrics", PUBLISHED, &exchanges),
        ("channel_exchange_metrics", unroutable, &exchanges),
        ("channel_queue_metrics", DELIVERED, &queues),
    ] {
        for (name, help, of) in metrics.iter().filter(|_| selection.has(family)) {
            let rows = series.iter().map(|(labels, counts)| (labels.clone(), of(counts)));
            page.rows(&format!("{prefix}_channel_{name}_total"), help, rows);
        }
    }
}

/// Writes the per-exchange counters of the messages that this node's clients have published.
pub(super) fn write_per_exchange(page: &mut Page, prefix: &str, admin: &Operator, selection: &Selection) {
    let mut flows = admin.local_exchange_traffic();
    flows.retain(|flow| selection.includes(&flow.vhost));
    let label = |flow: &ExchangeFlow| {
        format!("vhost=\"{}\",exchange=\"{}\"", escape_label(&flow.vhost), escape_label(&flow.name))
    };
    for (name, help, of) in EXCHANGE {
        let rows = flows.iter().map(|flow| (label(flow), of(flow)));
        page.rows(&format!("{prefix}_exchange_messages_{name}_total"), help, rows);
    }
}
