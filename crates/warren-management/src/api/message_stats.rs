//! Builds the `message_stats` (counters and their rates) of channels, connections, vhosts and exchanges.

use warren_api::MessageStats;
use warren_broker::admin::{ChannelCounts, ChannelInfo, ExchangeFlow, VhostFlow};
use warren_types::rates::PERIOD_MS;

use super::rates::counter;

/// Sums the counters of channels. Returns `None` if they have had no traffic.
pub(super) fn for_channels(channels: &[ChannelInfo]) -> Option<MessageStats> {
    let sum = |of: fn(&ChannelInfo) -> ChannelCounts| {
        channels.iter().map(of).fold(ChannelCounts::default(), ChannelCounts::saturating_add)
    };
    let (total, recent) =
        (sum(|channel| channel.total), sum(|channel| channel.recent.rescaled(channel.recent_ms)));
    (total != ChannelCounts::default()).then(|| from_counts(total, recent, PERIOD_MS))
}

pub(super) fn for_vhost(flow: &VhostFlow) -> Option<MessageStats> {
    (flow.total != ChannelCounts::default())
        .then(|| from_counts(flow.total, flow.recent, flow.sockets.recent_ms))
}

fn from_counts(total: ChannelCounts, recent: ChannelCounts, ms: u64) -> MessageStats {
    let read = |of: fn(&ChannelCounts) -> u64| counter(of(&total), of(&recent), ms);
    let mut stats = MessageStats::default();
    (stats.publish, stats.publish_details) = read(|counts| counts.publish);
    (stats.confirm, stats.confirm_details) = read(|counts| counts.confirm);
    (stats.return_unroutable, stats.return_unroutable_details) = read(|counts| counts.return_unroutable);
    (stats.drop_unroutable, stats.drop_unroutable_details) = read(|counts| counts.drop_unroutable);
    (stats.deliver, stats.deliver_details) = read(|counts| counts.deliver);
    (stats.deliver_no_ack, stats.deliver_no_ack_details) = read(|counts| counts.deliver_no_ack);
    (stats.get, stats.get_details) = read(|counts| counts.get);
    (stats.get_no_ack, stats.get_no_ack_details) = read(|counts| counts.get_no_ack);
    (stats.get_empty, stats.get_empty_details) = read(|counts| counts.get_empty);
    (stats.deliver_get, stats.deliver_get_details) =
        read(|counts| counts.deliver + counts.deliver_no_ack + counts.get + counts.get_no_ack);
    (stats.redeliver, stats.redeliver_details) = read(|counts| counts.redeliver);
    (stats.ack, stats.ack_details) = read(|counts| counts.ack);
    stats
}

pub(super) fn for_exchange(flow: &ExchangeFlow) -> MessageStats {
    let mut stats = MessageStats::default();
    (stats.publish_in, stats.publish_in_details) = counter(flow.publish_in, flow.recent_in, flow.recent_ms);
    (stats.publish_out, stats.publish_out_details) =
        counter(flow.publish_out, flow.recent_out, flow.recent_ms);
    stats
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testing::TestNode;

    #[tokio::test(flavor = "multi_thread")]
    async fn channels_connections_and_exchanges_report_message_stats() {
        let node = TestNode::start().await;
        let client = node.client("guest");
        let mut connection = node.connect("guest").await;
        connection.publish("logs", "a/b", "four").await;
        connection.consume("hello").await;
        connection.ack_first().await;
        let stats =
            json!({ "message_stats": { "publish": 1, "publish_details": {}, "deliver_get": 2, "ack": 1 } });
        client.wait_for("/api/channels", json!([stats])).await;
        client.wait_for(&format!("/api/connections/{}", connection.segment()), stats).await;
        let stats =
            json!({ "message_stats": { "publish_in": 1, "publish_out": 1, "publish_out_details": {} } });
        client.wait_for("/api/exchanges/%2F/logs", stats).await;
        let all = client.get("/api/exchanges/%2F").await.body;
        let find =
            |name: &str| all.as_array().unwrap().iter().find(|exchange| exchange["name"] == name).unwrap();
        assert_eq!(find("amq.direct").get("message_stats"), None);
        assert_eq!(find("logs")["message_stats"]["publish_out"], 1);
    }
}
