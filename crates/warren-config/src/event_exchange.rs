//! Reads the settings of the event exchange.

use warren_broker::{EventExchange, EventProtocol};

use crate::reader::Reader;

/// Returns the settings, or `None` if the exchange is disabled. They are validated in either case.
pub(crate) fn read(reader: &mut Reader<'_>, default_vhost: &str) -> Option<EventExchange> {
    let default_vhost = reader.name("default_vhost", default_vhost);
    let vhost = reader.name("event_exchange_vhost", &default_vhost);
    let protocol = reader.choice(
        "event_exchange_protocol",
        &[("amqp_0_9_1", EventProtocol::Amqp091), ("amqp_1_0", EventProtocol::Amqp10)],
        EventProtocol::Amqp091,
    );
    reader.boolean("event_exchange", false).then_some(EventExchange { vhost, protocol })
}
