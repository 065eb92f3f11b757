//! Validates a publish's properties before it is routed, and extracts its extra routing keys. This implements
//! RabbitMQ's `expiration`, validated user-id and sender-selected distribution. Most messages use none of
//! these features, and the property flags are enough to detect that.

use warren_catalogue::Catalogue;
use warren_message::scheduling::{ON_DUPLICATE, check_on_duplicate};
use warren_message::{LINEAGE_HEADER, Lineage, Properties, clear_cycle_markers, with_header, with_reply_to};
use warren_types::request::{Publish, REPLY_QUEUE};
use warren_types::{AmqpError, Message, ReplyCode, ShortStr};

use super::router::Route;
use crate::client::caller::Caller;

/// Property flag bits (0-9-1 §4.2.6.1), most significant first.
const HEADERS: u16 = 1 << 13;
const REPLY_TO: u16 = 1 << 9;
const EXPIRATION: u16 = 1 << 8;
const USER_ID: u16 = 1 << 4;

/// The result of [`inspect`].
#[derive(Default)]
pub(crate) struct Inspection {
    /// The routing keys in `CC` and `BCC`.
    pub(crate) extra_keys: Vec<String>,
    /// The error in `x-on-duplicate`, which matters only to queues with message keys. See [`check_keyed_queues`].
    pub(crate) on_duplicate_error: Option<AmqpError>,
}

/// Whether the message has no property that needs inspection.
pub(crate) fn is_plain(message: &Message) -> bool {
    match message.properties.first_chunk::<2>() {
        Some(flags) => u16::from_be_bytes(*flags) & (HEADERS | REPLY_TO | EXPIRATION | USER_ID) == 0,
        None => true,
    }
}

/// Validates the properties and returns the routing keys in `CC` and `BCC`. Also removes `BCC` from the
/// message, excludes its existing `x-death` entries from cycle detection, and replaces the direct reply-to
/// pseudo-queue in `reply-to` with the channel's `reply_queue`.
///
/// # Errors
/// Returns 406, with RabbitMQ's error text, if the expiration is malformed, a `CC` or `BCC` header is not an
/// array, or the message uses direct reply-to and the channel has no reply consumer.
pub(crate) fn inspect(
    reply_queue: Option<&ShortStr>,
    publish: &mut Publish,
) -> Result<Inspection, AmqpError> {
    if Properties::new(&publish.message.properties).reply_to() == Some(REPLY_QUEUE) {
        let Some(reply_queue) = reply_queue else {
            return Err(AmqpError::new(ReplyCode::PreconditionFailed, "fast reply consumer does not exist"));
        };
        publish.message.properties = with_reply_to(&publish.message.properties, reply_queue);
    }
    let properties = Properties::new(&publish.message.properties);
    properties.expiration_ms()?;
    if !properties.has_any_header(&["CC", "BCC", "x-death", ON_DUPLICATE, LINEAGE_HEADER]) {
        return Ok(Inspection::default());
    }
    let keys = properties.extra_routing_keys()?;
    // Remove the header even if it contains no routing keys.
    if properties.header("BCC").is_some() {
        publish.message.properties = with_header(&publish.message.properties, "BCC", None);
    }
    Lineage::remove_forged(&mut publish.message.properties);
    // When a client republishes a message, its existing `x-death` entries no longer count for dead-letter
    // cycle detection.
    if let Some(properties) = clear_cycle_markers(&publish.message.properties) {
        publish.message.properties = properties;
    }
    Ok(Inspection {
        extra_keys: keys.iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect(),
        on_duplicate_error: check_on_duplicate(&publish.message).err(),
    })
}

/// Refuses a message with an unusable `x-on-duplicate` header if any of its queues would act on the header.
///
/// # Errors
/// Returns `error` if the route leads to a queue with message keys.
pub(crate) fn check_keyed_queues(
    catalogue: &Catalogue,
    route: &Route,
    error: AmqpError,
) -> Result<(), AmqpError> {
    let has_message_keys = route
        .queues()
        .filter_map(|queue| catalogue.queue_by_id(queue))
        .any(|spec| catalogue.queue_settings(spec).has_message_keys);
    if has_message_keys { Err(error) } else { Ok(()) }
}

/// Validates the message's user-id. As in RabbitMQ, this check comes last, after the topic permissions.
///
/// # Errors
/// Returns 406 if the user-id names another user and the caller is not an impersonator.
pub(crate) fn check_user(caller: &Caller, message: &Message) -> Result<(), AmqpError> {
    match Properties::new(&message.properties).user_id_bytes() {
        Some(user)
            if user != caller.user.as_bytes()
                && !caller.principal.may_impersonate(&caller.broker.catalogue().read()) =>
        {
            let user = String::from_utf8_lossy(user);
            Err(AmqpError::new(
                ReplyCode::PreconditionFailed,
                format!("user_id property set to '{user}' but authenticated user was '{}'", caller.user),
            ))
        }
        Some(_) | None => Ok(()),
    }
}
