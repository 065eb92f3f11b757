//! Supplies the catalogue with the parts of a message that exchanges route by.

use warren_catalogue::Catalogue;
use warren_catalogue::routing::{HashedProperty, RouteInput, RouteSet};
use warren_message::{Properties, hashed};
use warren_types::{AMQPValue, AmqpError, Message};

use crate::cluster::Cluster;
use crate::random::random_u64;

/// Routes a message without a cache or permission checks. `cluster` lets `x-local-random` exchanges find this node's
/// queues.
///
/// # Errors
/// Returns 404 if the exchange does not exist.
pub(crate) fn route_message(
    catalogue: &Catalogue,
    vhost: &str,
    exchange: &str,
    keys: &[&str],
    message: &Message,
    cluster: Option<&Cluster>,
) -> Result<RouteSet, AmqpError> {
    let headers = || Properties::new(&message.properties).headers();
    let property = |property| hashed_property(message, property);
    let is_local = |host| cluster.is_none_or(|cluster| cluster.serves(host));
    let input = RouteInput {
        property: &property,
        random: &random_u64,
        is_local: &is_local,
        ..RouteInput::new(keys, &headers)
    };
    let mut set = RouteSet::default();
    catalogue.route(vhost, exchange, input, &mut set)?;
    Ok(set)
}

/// Returns a message property as the bytes that an `x-consistent-hash` exchange hashes.
pub(crate) fn hashed_property(message: &Message, property: HashedProperty) -> Option<AMQPValue> {
    let properties = Properties::new(&message.properties);
    match property {
        HashedProperty::MessageId => properties.message_id().map(|text| AMQPValue::LongString(text.into())),
        HashedProperty::CorrelationId => {
            properties.correlation_id().map(|text| AMQPValue::LongString(text.into()))
        }
        HashedProperty::Timestamp => properties.timestamp().map(AMQPValue::Timestamp),
        HashedProperty::NativeMessageId => hashed::message_id(message),
        HashedProperty::NativeCorrelationId => hashed::correlation_id(message),
        HashedProperty::NativeHeader(name) => hashed::header(message, &name),
    }
}
