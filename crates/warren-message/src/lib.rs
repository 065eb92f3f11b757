//! Message metadata for all protocols: properties, headers, and what dead-lettering adds to them. Messages
//! are stored with their properties in the AMQP 0-9-1 encoding, and other protocols convert to and from it.
//!
//! - [`Properties`] reads them lazily, [`PropertiesBuilder`] builds new ones.
//! - [`dead_letter`] builds the message that is published to a dead-letter exchange.
//! - [`amqp10`] has the AMQP 1.0 message format and its conversions.
//! - [`scheduling`] reads group keys, message keys and delivery times.
//! - [`chunk`] converts between the stream protocol's chunks and ordinary messages.

pub mod amqp10;
mod builder;
pub mod chunk;
mod death;
mod failures;
mod format;
pub mod hashed;
mod headers;
mod interceptors;
mod life;
mod mqtt_expiry;
mod ordered;
mod properties;
mod publish_id;
mod replay;
mod revival;
pub mod scheduling;
mod scheduling_headers;
mod search;
mod table_form;

pub use builder::PropertiesBuilder;
pub use death::{DeadMessage, Death, DeathSummary, dead_letter, earlier_rejections};
pub use failures::{LINEAGE_HEADER, Lineage, take_earlier_failures};
pub use format::PropertiesError;
pub use headers::with_counts;
pub use interceptors::{Interceptors, has_received_time};
pub use life::clear_cycle_markers;
pub use mqtt_expiry::without_mqtt_publish_time;
pub use ordered::{OrderedHeaders, scalar_text};
pub use properties::{
    EXPIRATION_MAX_MS, Properties, Property, PropertyValue, check, clear_continuation_flag, with_header,
    with_property, with_reply_to, without_header,
};
pub use publish_id::PublishId;
pub use replay::mark_replayed;
pub use revival::{original_queue, reset_failures, restore_dead_lettered};
pub use search::Matcher;
pub use table_form::{from_table, to_table};
