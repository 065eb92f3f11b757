//! Maintains the details of a connection and its channels that appear in listings.

use tokio::sync::oneshot;
use warren_proto::operate::{ChannelInfo, ConnectionInfo};
use warren_types::connection::{self, ConnectionDetails, Event, SINGLE_CHANNEL};
use warren_types::{AMQPValue, ChannelNumber};

use crate::client::{Client, Mode};

impl Client {
    /// Sets the protocol's name in listings and its name in metrics. Not called for AMQP 0-9-1.
    pub fn set_protocol(&mut self, listed: String, metrics_name: &'static str) {
        self.protocol_traffic = Some(self.caller.broker.clients().protocols().of(metrics_name));
        self.entry.set_metrics_protocol(metrics_name);
        self.entry.info.lock().protocol = listed;
    }

    /// Updates the connection's entry in listings.
    pub fn update_info(&self, update: impl FnOnce(&mut ConnectionInfo)) {
        let mut info = self.entry.info.lock();
        if info.user.is_empty() {
            info.user = self.caller.user.to_string();
        }
        info.vhost = self.caller.vhost.to_string();
        update(&mut info);
    }

    pub(in crate::client) fn set_details(&mut self, details: ConnectionDetails) {
        let ConnectionDetails { protocol, heartbeat_s, frame_max, channel_max, client_properties } = details;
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

    pub(in crate::client) fn on_describe(
        &mut self,
        reply: oneshot::Sender<Vec<ChannelInfo>>,
        events: &mut Vec<Event>,
    ) {
        self.pending_describes.push(reply);
        let (number, unacknowledged) = (SINGLE_CHANNEL.0, self.unacked.len());
        match self.mode {
            Mode::Multiplexed => events.push(Event::DescribeChannels),
            Mode::Sequential if self.user_channels.open_count() == 0 => self.describe(&[]),
            Mode::Sequential => {
                self.describe(&[connection::ChannelInfo { number, unacknowledged, ..Default::default() }])
            }
        }
    }

    /// Sends the channels, with their consumers and counters, to the operator that is waiting for them.
    pub(in crate::client) fn describe(&mut self, channels: &[connection::ChannelInfo]) {
        self.report_channels(channels);
        let Some(reply) = self.pending_describes.pop() else { return };
        let describe = |channel: &connection::ChannelInfo| {
            let (total, recent, recent_ms) = self.channel_counts(ChannelNumber(channel.number));
            ChannelInfo {
                number: channel.number,
                unacknowledged: channel.unacknowledged as u64,
                unconfirmed: channel.unconfirmed,
                transactional: channel.transactional,
                prefetch: channel.prefetch,
                global_prefetch: channel.channel_prefetch,
                consumers: self.consumers_of(ChannelNumber(channel.number)),
                total,
                recent,
                recent_ms,
            }
        };
        // The operator's request may have timed out.
        let _gone = reply.send(channels.iter().map(describe).collect());
    }
}
