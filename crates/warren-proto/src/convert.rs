//! Conversion between Warren's types and the generated Protobuf types.
//!
//! A mapping is written once and gives both directions. The compiler rejects a mapping that omits a field or a
//! variant of either side. `field via Codec` converts a field with a [`Codec`] instead of its type's [`Wire`].

use std::sync::Arc;

use bytes::Bytes;
use warren_types::{
    ConnectionId, FieldTable, Generation, NodeId, Position, QueueId, RequestId, SessionId, ShardId,
    SubscriptionId, UnixMillis, table,
};

use crate::DecodeError;
use crate::error::decode_all;

/// The message and field that are being decoded.
#[derive(Clone, Copy)]
pub(crate) struct Context {
    what: &'static str,
    field: &'static str,
    max_items: usize,
}

impl Context {
    /// `what` names the message in errors. None of its lists may be longer than `max_items`.
    pub(crate) const fn new(what: &'static str, max_items: usize) -> Self {
        Self { what, field: "", max_items }
    }

    pub(crate) fn field(self, field: &'static str) -> Self {
        Self { field, ..self }
    }

    pub(crate) fn invalid(self) -> DecodeError {
        DecodeError::Field { what: self.what, field: self.field }
    }

    pub(crate) fn unknown(self) -> DecodeError {
        DecodeError::Unknown { what: self.what }
    }

    pub(crate) fn malformed(self, error: prost::DecodeError) -> DecodeError {
        DecodeError::Malformed { what: self.what, reason: error.to_string() }
    }
}

/// A type whose Protobuf form is `W`.
pub(crate) trait Wire<W>: Sized {
    fn to_wire(&self) -> W;
    fn from_wire(wire: W, at: Context) -> Result<Self, DecodeError>;
}

/// One of several possible conversions between `T` and its Protobuf form `W`.
pub(crate) trait Codec<T, W> {
    fn to_wire(value: &T) -> W;
    fn from_wire(wire: W, at: Context) -> Result<T, DecodeError>;
}

/// A nested message that must be present.
pub(crate) struct Required;

impl<W, T: Wire<W>> Codec<T, Option<W>> for Required {
    fn to_wire(value: &T) -> Option<W> {
        Some(value.to_wire())
    }

    fn from_wire(wire: Option<W>, at: Context) -> Result<T, DecodeError> {
        T::from_wire(wire.ok_or_else(|| at.invalid())?, at)
    }
}

/// A nested message that is absent when it has its default value, which keeps long listings small.
pub(crate) struct OmitDefault;

impl<W, T: Wire<W> + Default + PartialEq> Codec<T, Option<W>> for OmitDefault {
    fn to_wire(value: &T) -> Option<W> {
        (*value != T::default()).then(|| value.to_wire())
    }

    fn from_wire(wire: Option<W>, at: Context) -> Result<T, DecodeError> {
        wire.map_or_else(|| Ok(T::default()), |wire| T::from_wire(wire, at))
    }
}

impl<W, T: Wire<W>> Wire<Option<W>> for Option<T> {
    fn to_wire(&self) -> Option<W> {
        self.as_ref().map(T::to_wire)
    }

    fn from_wire(wire: Option<W>, at: Context) -> Result<Self, DecodeError> {
        wire.map(|wire| T::from_wire(wire, at)).transpose()
    }
}

impl<W, T: Wire<W>> Wire<Vec<W>> for Vec<T> {
    fn to_wire(&self) -> Vec<W> {
        self.iter().map(T::to_wire).collect()
    }

    fn from_wire(wire: Vec<W>, at: Context) -> Result<Self, DecodeError> {
        if wire.len() > at.max_items {
            return Err(at.invalid());
        }
        decode_all(wire, |item| T::from_wire(item, at))
    }
}

impl Wire<Bytes> for FieldTable {
    fn to_wire(&self) -> Bytes {
        let mut bytes = Vec::new();
        table::encode(self, &mut bytes);
        bytes.into()
    }

    fn from_wire(wire: Bytes, at: Context) -> Result<Self, DecodeError> {
        table::decode(&wire).map_err(|_| at.invalid())
    }
}

impl Wire<String> for Arc<str> {
    fn to_wire(&self) -> String {
        self.to_string()
    }

    fn from_wire(wire: String, _: Context) -> Result<Self, DecodeError> {
        Ok(wire.into())
    }
}

impl Wire<u32> for u16 {
    fn to_wire(&self) -> u32 {
        (*self).into()
    }

    fn from_wire(wire: u32, at: Context) -> Result<Self, DecodeError> {
        wire.try_into().map_err(|_| at.invalid())
    }
}

/// Implements [`Wire`] for types that are their own Protobuf form.
macro_rules! wire_identity {
    ($($name:ty),*) => {$(
        impl $crate::convert::Wire<Self> for $name {
            #[inline]
            fn to_wire(&self) -> Self {
                Clone::clone(self)
            }

            #[inline]
            fn from_wire(wire: Self, _: $crate::convert::Context) -> Result<Self, $crate::DecodeError> {
                Ok(wire)
            }
        }
    )*};
}

wire_identity!(bool, u32, u64, i64, String, Bytes);

macro_rules! wire_newtype {
    ($inner:ty: $($name:ty),*) => {$(
        impl Wire<$inner> for $name {
            #[inline]
            fn to_wire(&self) -> $inner {
                self.0
            }

            #[inline]
            fn from_wire(wire: $inner, _: Context) -> Result<Self, DecodeError> {
                Ok(Self(wire))
            }
        }
    )*};
}

wire_newtype!(u32: ShardId);
wire_newtype!(u64: Generation);
wire_newtype!(u64: ConnectionId, NodeId, Position, QueueId, RequestId, SessionId, SubscriptionId, UnixMillis);

/// Shadows a variable with its converted value.
macro_rules! convert {
    ($method:ident($field:ident $(, $at:ident)?)) => {
        let $field = $crate::convert::Wire::$method($field $(, $at.field(stringify!($field)))?);
    };
    ($method:ident($field:ident $(, $at:ident)?) $codec:ident) => {
        let $field = <$codec as $crate::convert::Codec<_, _>>::$method($field $(, $at.field(stringify!($field)))?);
    };
}

/// Maps structs to messages. `field as name` gives a field's name in the message. The fields after `local` are not
/// sent, and are decoded as their defaults.
macro_rules! wire_structs {
    ($($name:ident <=> $module:ident::$message:ident {
        $($field:ident $(as $renamed:ident)? $(via $codec:ident)?),* $(; local $($local:ident),*)?
    })*) => {$(
        impl $crate::convert::Wire<$module::$message> for $name {
            fn to_wire(&self) -> $module::$message {
                let Self { $($field,)* $($($local: _,)*)? } = self;
                $(convert!(to_wire($field) $($codec)?);)*
                $module::$message { $($($renamed:)? $field),* }
            }

            fn from_wire(wire: $module::$message, at: $crate::convert::Context) -> Result<Self, $crate::DecodeError> {
                let $module::$message { $($($renamed:)? $field),* } = wire;
                $(convert!(from_wire($field, at) $($codec)?);)*
                Ok(Self { $($field: $field?,)* $($($local: Default::default(),)*)? })
            }
        }
    )*};
}

/// Maps enums without fields to Protobuf enums. `Variant as Name` gives a variant's name there. Any other value is
/// refused.
macro_rules! wire_enums {
    (@value $module:ident::$wire:ident $variant:ident $($_own:ident)?) => { $module::$wire::$variant };
    ($($name:ident <=> $module:ident::$wire:ident { $($variant:ident $(as $renamed:ident)?),* })*) => {$(
        impl $crate::convert::Wire<i32> for $name {
            fn to_wire(&self) -> i32 {
                i32::from(match self { $(Self::$variant => wire_enums!(@value $module::$wire $($renamed)? $variant),)* })
            }

            fn from_wire(wire: i32, at: $crate::convert::Context) -> Result<Self, $crate::DecodeError> {
                match $module::$wire::try_from(wire) {
                    $(Ok(wire_enums!(@value $module::$wire $($renamed)? $variant)) => Ok(Self::$variant),)*
                    _ => Err(at.invalid()),
                }
            }
        }
    )*};
}

/// Maps an enum to a `oneof`. Each side of a row is both a pattern and an expression, and `(_)` is an empty message.
/// `to_wire` and `from_wire` hold ordinary match arms for the variants whose two sides have different fields.
macro_rules! wire_oneof {
    (@content _) => { Default::default() };
    (@content $content:expr) => { $content };
    ($name:ident <=> $oneof:ident {$(
        $variant:ident $(($inner:ident $(via $inner_codec:ident)?))? $({ $($field:ident $(via $codec:ident)?),* })?
            <=> $case:ident($($content:tt)*),
    )*} $(to_wire { $($to:tt)* } from_wire { $($from:tt)* })?) => {
        impl $crate::convert::Wire<$oneof> for $name {
            fn to_wire(&self) -> $oneof {
                match self {
                    $(Self::$variant $(($inner))? $({ $($field),* })? => {
                        $(convert!(to_wire($inner) $($inner_codec)?);)?
                        $($(convert!(to_wire($field) $($codec)?);)*)?
                        $oneof::$case(wire_oneof!(@content $($content)*))
                    })*
                    $($($to)*)?
                }
            }

            fn from_wire(wire: $oneof, at: $crate::convert::Context) -> Result<Self, $crate::DecodeError> {
                Ok(match wire {
                    $($oneof::$case($($content)*) => {
                        $(convert!(from_wire($inner, at) $($inner_codec)?);)?
                        $($(convert!(from_wire($field, at) $($codec)?);)*)?
                        Self::$variant $(($inner?))? $({ $($field: $field?),* })?
                    })*
                    $($($from)*)?
                })
            }
        }
    };
}
