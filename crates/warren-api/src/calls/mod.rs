//! The requests and responses that nodes exchange, as JSON, to serve an operator. The table in the broker's
//! `operator/calls/table.rs` gives each request its response and its implementation.
//!
//! Nodes of two releases exchange them during a rolling upgrade. A node ignores a field that it does not know, and reads
//! a missing one as its default. So a new field's default must mean the old behaviour, and a request, a field or a
//! variant is never renamed.

/// Defines requests and responses. A field that has its default is omitted, which keeps long listings small.
macro_rules! call_types {
    ($($(#[$attribute:meta])* pub struct $name:ident {
        $($(#[$field_attribute:meta])* pub $field:ident: $type:ty,)*
    })*) => {$(
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(default)]
        $(#[$attribute])*
        pub struct $name {$(
            $(#[$field_attribute])*
            #[serde(skip_serializing_if = "super::is_default")]
            pub $field: $type,
        )*}
    )*};
}

mod clients;
mod counters;
mod nodes;
mod queues;

pub use self::clients::*;
pub use self::counters::*;
pub use self::nodes::*;
pub use self::queues::*;

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
