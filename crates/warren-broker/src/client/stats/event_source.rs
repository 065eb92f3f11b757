//! Reports a connection's activity to the event exchange. Without the exchange, nothing is tracked.

use std::collections::BTreeMap;

use warren_api::calls::ConsumerInfo;
use warren_types::connection::{ChannelInfo, Event};
use warren_types::{ChannelNumber, SubscriptionId};

use crate::audit::Protocol;
use crate::client::Client;
use crate::events::connection::{ConnectionEvents, ConsumerEvents};

/// Publishes the final events of a connection and its consumers when it is dropped.
pub(in crate::client) struct EventSource {
    consumers: BTreeMap<SubscriptionId, ConsumerEvents>,
    pub(in crate::client) connection: ConnectionEvents,
}

impl Client {
    /// Publishes `connection.created` if the virtual host is open. Called once the connection's details are set.
    pub fn report_opened(&mut self) {
        let broker = &self.caller.broker;
        if broker.events.settings().is_some() && self.publisher.is_some() && self.event_source.is_none() {
            let connection = ConnectionEvents::open(&broker.events, self.entry.connection_info());
            self.event_source = Some(Box::new(EventSource { consumers: BTreeMap::new(), connection }));
        }
    }

    /// Asks the protocol layer for its channels after their number has changed. Only AMQP 0-9-1 has channel events.
    pub(in crate::client) fn request_channels(&self, events: &mut Vec<Event>) {
        if self.event_source.is_some() && self.protocol == Protocol::Amqp {
            events.push(Event::DescribeChannels);
        }
    }

    pub(in crate::client) fn report_channels(&mut self, open: &[ChannelInfo]) {
        if self.protocol == Protocol::Amqp
            && let Some(mut source) = self.event_source.take()
        {
            let consumer_count = |number| self.consumers_of(ChannelNumber(number)).len();
            source
                .connection
                .set_channels(open.iter().map(|channel| channel.number).collect(), consumer_count);
            self.event_source = Some(source);
        }
    }

    pub(in crate::client) fn report_consumer(
        &mut self,
        subscription: SubscriptionId,
        channel: ChannelNumber,
        consumer: &ConsumerInfo,
    ) {
        let channel = if self.protocol == Protocol::Amqp { channel.0 } else { 0 };
        if let Some(source) = &mut self.event_source {
            source.consumers.insert(subscription, source.connection.add_consumer(channel, consumer));
        }
    }

    pub(in crate::client) fn report_consumer_removed(&mut self, subscription: SubscriptionId) {
        if let Some(source) = &mut self.event_source {
            source.consumers.remove(&subscription);
        }
    }
}
