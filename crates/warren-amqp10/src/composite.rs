//! Maps composite types, which are described lists (§1.4), to structs.

use warren_message::amqp10::Value;

/// A field is missing or has the wrong type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("missing or invalid {0}")]
pub struct FieldError(pub &'static str);

/// A type that a field of a composite can have.
pub trait Field: Sized {
    /// Converts a decoded value. `name` names the field in the error.
    ///
    /// # Errors
    /// Returns a [`FieldError`] if the value has another type.
    fn from_value(value: Value, name: &'static str) -> Result<Self, FieldError>;
    /// Converts the field for encoding.
    fn into_value(self) -> Value;
}

/// A symbolic value, such as a capability or an error condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Symbol(pub String);

impl From<&str> for Symbol {
    fn from(name: &str) -> Self {
        Self(name.to_owned())
    }
}

macro_rules! integer_fields {
    ($($type:ty => $variant:ident),*) => {$(
        impl Field for $type {
            fn from_value(value: Value, name: &'static str) -> Result<Self, FieldError> {
                value.as_integer().and_then(|number| number.try_into().ok()).ok_or(FieldError(name))
            }

            fn into_value(self) -> Value {
                Value::$variant(self)
            }
        }
    )*};
}

integer_fields!(u8 => UByte, u16 => UShort, u32 => UInt, u64 => ULong);

macro_rules! plain_fields {
    ($($type:ty => $variant:ident $(| $other:ident)?),*) => {$(
        impl Field for $type {
            fn from_value(value: Value, name: &'static str) -> Result<Self, FieldError> {
                match value {
                    Value::$variant(value) $(| Value::$other(value))? => Ok(value),
                    _ => Err(FieldError(name)),
                }
            }

            fn into_value(self) -> Value {
                Value::$variant(self)
            }
        }
    )*};
}

plain_fields!(bool => Bool, String => String | Symbol, Vec<u8> => Binary, Vec<(Value, Value)> => Map);

impl Field for Value {
    fn from_value(value: Value, _: &'static str) -> Result<Self, FieldError> {
        Ok(value)
    }

    fn into_value(self) -> Value {
        self
    }
}

impl Field for Symbol {
    fn from_value(value: Value, name: &'static str) -> Result<Self, FieldError> {
        String::from_value(value, name).map(Self)
    }

    fn into_value(self) -> Value {
        Value::Symbol(self.0)
    }
}

/// A field with `multiple="true"`, which may be null, one value or an array.
impl Field for Vec<Symbol> {
    fn from_value(value: Value, name: &'static str) -> Result<Self, FieldError> {
        match value {
            Value::Null => Ok(Vec::new()),
            Value::Array(all) | Value::List(all) => {
                all.into_iter().map(|one| Symbol::from_value(one, name)).collect()
            }
            one => Ok(vec![Symbol::from_value(one, name)?]),
        }
    }

    fn into_value(self) -> Value {
        if self.is_empty() {
            Value::Null
        } else {
            Value::Array(self.into_iter().map(Field::into_value).collect())
        }
    }
}

impl<T: Field> Field for Option<T> {
    fn from_value(value: Value, name: &'static str) -> Result<Self, FieldError> {
        if matches!(value, Value::Null) { Ok(None) } else { T::from_value(value, name).map(Some) }
    }

    fn into_value(self) -> Value {
        self.map_or(Value::Null, T::into_value)
    }
}

/// Returns the fields of a composite with the given descriptor.
pub(crate) fn fields_of(value: Value, code: u64) -> Option<std::vec::IntoIter<Value>> {
    let Value::Described(described) = value else { return None };
    match described.value {
        Value::List(fields) if described.descriptor.code() == Some(code) => Some(fields.into_iter()),
        _ => None,
    }
}

/// Defines a struct for each composite. An omitted field is null, so optional fields are `Option`s.
macro_rules! composites {
    ($($(#[$doc:meta])* $name:ident = $code:ident { $($field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq)]
        #[allow(missing_docs, reason = "the specification's fields")]
        pub struct $name { $(pub $field: $type,)* }

        impl $crate::Field for $name {
            fn from_value(value: $crate::Value, name: &'static str) -> Result<Self, $crate::FieldError> {
                let fields = $crate::composite::fields_of(value, $crate::descriptor::$code);
                let mut fields = fields.ok_or($crate::FieldError(name))?;
                Ok(Self { $($field: $crate::Field::from_value(
                    fields.next().unwrap_or_default(),
                    concat!("field ", stringify!($field), " of ", stringify!($name)),
                )?,)* })
            }

            fn into_value(self) -> $crate::Value {
                $crate::Value::composite($crate::descriptor::$code, vec![$($crate::Field::into_value(self.$field)),*])
            }
        }
    )*};
}

pub(crate) use composites;
