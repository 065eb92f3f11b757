//! Shows the simulator the positions of deliveries.

use std::iter::repeat_n;

use warren_proto::session::LeaderFrame;
use warren_store::simulation::{DeliveryEvent, observe_deliveries};
use warren_types::{MessageFormat, QueueHost};

pub(super) fn observe(host: QueueHost, frame: &LeaderFrame) {
    observe_deliveries(|events| match (host, frame) {
        (QueueHost::Shard(_), LeaderFrame::Deliver { queue, deliveries, uncommitted, .. }) => {
            // A redelivery can change the annotations in an AMQP 1.0 body.
            let plain =
                deliveries.iter().filter(|delivery| delivery.message.format == MessageFormat::AMQP_091);
            events.extend(plain.map(|delivery| DeliveryEvent::Received {
                queue: *queue,
                position: delivery.position,
                body: delivery.message.body.clone(),
            }));
            events.extend(repeat_n(
                DeliveryEvent::Early,
                uncommitted.as_ref().map_or(0, |early| early.keys.len()),
            ));
        }
        (_, LeaderFrame::Located { deliveries, .. }) => {
            events.extend(
                deliveries.iter().filter_map(|location| location.moved_to).map(|_| DeliveryEvent::Moved),
            );
        }
        _ => {}
    });
}
