//! Maintains the details of a connection and its channels that appear in listings.

use tokio::sync::oneshot;
use warren_api::calls::{ChannelCounts, ChannelInfo, ConnectionInfo, HeldDeliveries};
use warren_queue::message_number;
use warren_types::connection::{self, ConnectionDetails, Event, SINGLE_CHANNEL};
use warren_types::holdings::Holding;
use warren_types::{
    AMQPValue, ChannelNumber, MIGRATION_PROPERTY, NATIVE_MARKER_PROPERTY, QueueId, STOP_AT_REFUSAL_PROPERTY,
};

use super::channel_counts::Subject;
use crate::client::{Client, Mode};

impl Client {
    /// Sets the protocol's name in listings and its name in metrics. Not called for AMQP 0-9-1.
    pub fn set_protocol(&mut self, listed: String, metrics_name: &'static str) {
        self.protocol_traffic = Some(self.caller.broker.clients.protocols().of(metrics_name));
        self.entry.set_metrics_protocol(metrics_name);
        self.entry.info.lock().protocol = listed;
        self.select_delivery_counters();
    }

    /// Counts deliveries under the connection's protocol, which is set either before or after its vhost is opened.
    pub(in crate::client) fn select_delivery_counters(&mut self) {
        if let Some(publisher) = &mut self.publisher {
            let protocol = self.entry.metrics_protocol();
            publisher.channels.deliveries = Some(self.caller.broker.clients.deliveries.of(protocol));
        }
    }

    /// Updates the connection's entry in listings. `update` must not change the name, the user or the virtual host.
    pub fn update_info(&self, update: impl FnOnce(&mut ConnectionInfo)) {
        self.caller.broker.clients.identify(self.caller.connection, &self.caller.user, &self.caller.vhost);
        update(&mut self.entry.info.lock());
    }

    pub(in crate::client) fn set_details(&mut self, details: ConnectionDetails) {
        let ConnectionDetails { protocol, heartbeat_s, frame_max, channel_max, mut client_properties } =
            details;
        if client_properties.contains_key(NATIVE_MARKER_PROPERTY) {
            // Listings must not reveal the marker.
            let mut listed = client_properties.inner().clone();
            let marker = listed.remove(NATIVE_MARKER_PROPERTY).as_ref().and_then(warren_message::scalar_text);
            self.inbox.native_marker = marker.filter(|name| name.len() <= usize::from(u8::MAX));
            client_properties = listed.into();
        }
        // Only the node's own links may bypass the interceptors.
        if self.link_vhost.is_some() && client_properties.contains_key(MIGRATION_PROPERTY) {
            self.interception = Default::default();
        }
        if client_properties.contains_key(STOP_AT_REFUSAL_PROPERTY) {
            self.confirms.sequence.get_or_insert_default();
        }
        if let Some((listed, metrics_name)) = protocol {
            self.set_protocol(listed, metrics_name);
        }
        self.update_info(|info| {
            (info.heartbeat_s, info.frame_max, info.channel_max) = (heartbeat_s, frame_max, channel_max);
            if let Some(AMQPValue::LongString(name)) = client_properties.inner().get("connection_name") {
                info.user_provided_name = Some(name.to_string());
            }
            info.client_properties = client_properties;
        });
        self.report_opened();
    }

    /// Updates the counters of a channel's traffic with a queue.
    pub(in crate::client) fn count_consumed(
        &mut self,
        channel: ChannelNumber,
        queue: QueueId,
        add: impl FnOnce(&mut ChannelCounts),
    ) {
        if let Some(publisher) = &mut self.publisher {
            publisher.channels.count(channel, Subject::Queue(queue), add);
        }
    }

    /// Makes the connection's message counters visible to the rest of the node.
    pub(in crate::client) fn share_counts(&mut self) {
        if let Some(totals) = self.publisher.as_mut().and_then(|publisher| publisher.channels.take_totals()) {
            *self.entry.messages.lock() = totals;
        }
    }

    pub(in crate::client) fn on_describe(
        &mut self,
        reply: oneshot::Sender<Vec<ChannelInfo>>,
        events: &mut Vec<Event>,
    ) {
        self.pending_describes.push(reply);
        let (number, unacknowledged) = (SINGLE_CHANNEL.0, self.unacked.len());
        match self.mode {
            Mode::Multiplexed => events.push(Event::DescribeChannels),
            Mode::Sequential if self.publisher.is_none() => self.describe(&[]),
            Mode::Sequential => {
                let holdings = self.unacked.holdings();
                self.describe(&[connection::ChannelInfo {
                    number,
                    unacknowledged,
                    holdings,
                    ..Default::default()
                }])
            }
        }
    }

    /// Sends the channels, with their consumers and counters, to the operator that is waiting for them.
    pub(in crate::client) fn describe(&mut self, channels: &[connection::ChannelInfo]) {
        self.report_channels(channels);
        let Some(reply) = self.pending_describes.pop() else { return };
        let has_channels = self.mode == Mode::Multiplexed || self.user_channels.open_count() > 0;
        let describe = |channel: &connection::ChannelInfo| {
            let counters = self
                .publisher
                .as_mut()
                .map(|publisher| publisher.channels.describe(ChannelNumber(channel.number)));
            ChannelInfo {
                number: if has_channels { channel.number } else { 0 },
                unacknowledged: channel.unacknowledged as u64,
                held: channel.holdings.iter().map(|holding| self.describe_holding(holding)).collect(),
                unconfirmed: channel.unconfirmed,
                transactional: channel.transactional,
                prefetch: channel.prefetch,
                global_prefetch: channel.channel_prefetch,
                consumers: self.consumers_of(ChannelNumber(channel.number)),
                uncommitted_publishes: channel.uncommitted_publishes,
                uncommitted_acks: channel.uncommitted_acks,
                session: channel.session.clone(),
                ..counters.unwrap_or_default()
            }
        };
        // The operator's request may have timed out.
        let _gone = reply.send(channels.iter().map(describe).collect());
    }

    fn describe_holding(&self, holding: &Holding) -> HeldDeliveries {
        HeldDeliveries {
            queue: holding.queue.0,
            subscription: holding.subscription.map(|subscription| subscription.0),
            count: holding.count,
            oldest_number: message_number(holding.oldest),
            oldest_ms: holding.oldest_ms,
            newest_ms: holding.newest_ms,
            timeout_ms: self.timeout_ms(holding.queue, holding.subscription),
        }
    }
}
