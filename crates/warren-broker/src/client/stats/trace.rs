//! Sends copies of a client's publishes and deliveries to the firehose, if its virtual host is traced.

use warren_types::{ChannelNumber, Message, QueueId};

use super::firehose::{TraceContext, TraceEvent};
use crate::client::Client;
use crate::session::handle::SessionInput;

impl Client {
    /// Whether this connection's virtual host is traced.
    pub(in crate::client) fn is_traced(&mut self) -> bool {
        let Some(publisher) = &mut self.publisher else { return false };
        publisher.refresh(&self.caller);
        publisher.is_traced()
    }

    /// Sends trace copies of the messages published since the last call.
    pub(in crate::client) fn trace_published(&mut self) {
        let Some(publisher) = &mut self.publisher else { return };
        let published = publisher.take_traced();
        if published.is_empty() {
            return;
        }
        let mut hosts = Vec::new();
        {
            let catalogue = self.caller.broker.catalogue().read();
            for (channel, message, queues) in published {
                let names = queues.iter().filter_map(|queue| catalogue.queue_by_id(*queue));
                let names = names.filter(|spec| !warren_catalogue::is_hidden(&spec.name));
                let queues: Vec<String> = names.map(|spec| spec.name.to_string()).collect();
                let seen = TraceEvent::Published { queues: &queues };
                self.trace_context(channel).copy(&catalogue, &message, &seen, &mut hosts);
            }
        }
        for (host, batch) in hosts {
            self.send(host, SessionInput::publish(batch));
        }
    }

    /// Sends trace copies of deliveries from a queue. Each entry of `delivered` holds the channel, the
    /// redelivered flag and the message.
    pub(in crate::client) fn trace_delivered(
        &mut self,
        queue: QueueId,
        delivered: &[(ChannelNumber, bool, Message)],
    ) {
        if delivered.is_empty() {
            return;
        }
        let mut hosts = Vec::new();
        {
            let catalogue = self.caller.broker.catalogue().read();
            let Some(spec) = catalogue.queue_by_id(queue) else { return };
            for (channel, redelivered, message) in delivered {
                let seen = TraceEvent::Delivered { queue: &spec.name, redelivered: *redelivered };
                self.trace_context(*channel).copy(&catalogue, message, &seen, &mut hosts);
            }
        }
        for (host, batch) in hosts {
            self.send(host, SessionInput::publish(batch));
        }
    }

    fn trace_context(&self, channel: ChannelNumber) -> TraceContext<'_> {
        TraceContext {
            connection: (self.caller.connection, &self.name),
            channel,
            user: &self.caller.user,
            vhost: &self.caller.vhost,
            node: &self.caller.broker.config().node_name,
        }
    }
}
