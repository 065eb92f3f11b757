//! Reads the settings of the event exchange.

use crate::reader::Reader;
use crate::{EventExchange, EventProtocol};

/// Returns the settings, or `None` if the exchange is disabled. They are validated in either case.
pub(crate) fn read(reader: &mut Reader<'_>) -> Option<EventExchange> {
    let default_vhost = reader.name("default_vhost");
    let vhost = reader.name_or("event_exchange_vhost", &default_vhost);
    let protocol = reader.choice(
        "event_exchange_protocol",
        &[("amqp_0_9_1", EventProtocol::Amqp091), ("amqp_1_0", EventProtocol::Amqp10)],
        EventProtocol::Amqp091,
    );
    reader.boolean("event_exchange").then_some(EventExchange { vhost, protocol })
}
