//! Sends firehose copies of the messages that operators publish and fetch in a traced virtual host.

use std::sync::Arc;

use warren_catalogue::Catalogue;
use warren_types::{ChannelNumber, Message, QueueId};

use crate::client::stats::firehose::{TraceContext, TraceEvent};
use crate::context::Broker;
use crate::session::handle::SessionInput;

/// The channel number that trace messages report for an operator's actions.
const CHANNEL: ChannelNumber = ChannelNumber(1);

/// An operator's action on messages.
pub(super) enum TracedAction<'a> {
    /// The operator published a message, which was routed to the given queues.
    Published(&'a Message, Vec<QueueId>),
    /// The operator fetched messages from the named queue. Each message is paired with its redelivered flag.
    Got(&'a str, &'a [(bool, Message)]),
}

/// Whether the virtual host is traced.
pub(super) fn is_traced(catalogue: &Catalogue, vhost: &str) -> bool {
    catalogue.vhost_metadata(vhost).is_some_and(|vhost| vhost.traced)
}

/// Sends trace copies of an operator's action if the virtual host is traced. Does not wait for confirms.
pub(super) async fn send_trace(broker: &Arc<Broker>, user: &str, vhost: &str, done: TracedAction<'_>) {
    let mut hosts = Vec::new();
    {
        let catalogue = broker.catalogue().read();
        if !is_traced(&catalogue, vhost) {
            return;
        }
        let id = broker.clients.next_id();
        let node = &broker.config().node_name;
        // The name has RabbitMQ's format for connections without a socket.
        let name = format!("<{node}.0.{}.0>", id.0);
        let trace_context = TraceContext { connection: (id, &name), channel: CHANNEL, user, vhost, node };
        match done {
            TracedAction::Published(message, queues) => {
                let names = queues.iter().filter_map(|queue| catalogue.queue_by_id(*queue));
                let names = names.filter(|spec| !warren_catalogue::is_hidden(&spec.name));
                let queues: Vec<String> = names.map(|spec| spec.name.to_string()).collect();
                trace_context.copy(
                    &catalogue,
                    message,
                    &TraceEvent::Published { queues: &queues },
                    &mut hosts,
                );
            }
            TracedAction::Got(queue, messages) => {
                for (redelivered, message) in messages {
                    let seen = TraceEvent::Delivered { queue, redelivered: *redelivered };
                    trace_context.copy(&catalogue, message, &seen, &mut hosts);
                }
            }
        }
    }
    for (host, batch) in hosts {
        // A node that is stopping sends no copies.
        let _stopping = broker.session(host).inputs().send(SessionInput::publish(batch)).await;
    }
}
