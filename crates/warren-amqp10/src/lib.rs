//! AMQP 1.0 without I/O. [`frame`] and [`performative`] are the codec, which clients use too, and [`Machine`] is the
//! server's side of a connection. The type system and the message format are in `warren-message`.
//!
//! Section numbers refer to the OASIS AMQP 1.0 standard. Where it leaves a choice, the server follows RabbitMQ 4.

pub mod address;
pub mod client;
mod composite;
pub mod error;
pub mod frame;
mod machine;
pub mod performative;

pub use warren_message::amqp10::{Described, Descriptor, Value, descriptor};

pub use self::composite::{Field, FieldError, Symbol};
pub use self::error::Error;
pub use self::machine::{Machine, Settings};
