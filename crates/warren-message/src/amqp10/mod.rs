//! The AMQP 1.0 type system and message format, and the conversions to and from AMQP 0-9-1.
//!
//! A message from an AMQP 1.0 publisher has the format [`AMQP_10`](warren_types::MessageFormat::AMQP_10). Its body
//! holds the sections from the message annotations to the footer, exactly as they were published. Its properties
//! hold the AMQP 0-9-1 translation, on which the broker routes, expires and dead-letters it.
//!
//! - [`Published::parse`] turns a transfer's payload into such a message.
//! - [`encode_delivery`] encodes a message of any format for an AMQP 1.0 consumer.
//! - [`to_amqp_091`] converts a message for the consumers of other protocols.

mod annotate;
mod deaths;
mod decode;
mod deliver;
pub mod descriptor;
pub mod encode;
mod fields;
pub mod filter;
pub(crate) mod lookup;
mod publish;
mod sections;
#[cfg(test)]
pub(crate) mod tests;
pub mod uri;
mod value;

pub(crate) use self::annotate::replace_annotations;
pub use self::annotate::{annotate, merge_annotations};
pub(crate) use self::deaths::{DEATHS_ANNOTATION, with_published_deaths};
pub use self::decode::{DEPTH_MAX, DecodeError, EMPTY_VALUES_MAX, VALUES_MAX, decode};
pub(crate) use self::deliver::RECEIVED_TIME;
pub use self::deliver::{ENCODED_CONTENT_TYPE, PriorDeliveries, encode_delivery};
pub(crate) use self::fields::UUID_PREFIX;
pub use self::fields::{from_field, from_table, to_field};
pub use self::lookup::{annotation, lost_milliseconds};
pub(crate) use self::publish::ID_HEADERS;
pub use self::publish::{ENCODED_BODY_TYPE, Published, to_amqp_091};
pub use self::sections::{BodyKind, MessageError, MessageProperties, Sections};
pub use self::value::{Described, Descriptor, Value};
