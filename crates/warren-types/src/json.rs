//! The JSON form of values that serde cannot represent exactly or compactly. Use it as `#[serde(with = "json")]`.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::table::{self, FieldTable};

/// A type that is serialized in another form.
pub trait JsonForm: Sized {
    /// That form.
    type Form: Serialize + DeserializeOwned;

    /// Converts the value to its form.
    fn to_form(&self) -> Self::Form;

    /// Returns `None` if the form is invalid.
    fn from_form(form: Self::Form) -> Option<Self>;
}

/// Serializes a value in its form.
///
/// # Errors
/// Returns the serializer's error.
pub fn serialize<T: JsonForm, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_form().serialize(serializer)
}

/// Deserializes a value from its form.
///
/// # Errors
/// Returns an error if the form is invalid.
pub fn deserialize<'de, T: JsonForm, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    let form = <T::Form as Deserialize>::deserialize(deserializer)?;
    T::from_form(form).ok_or_else(|| D::Error::custom("invalid binary value"))
}

impl JsonForm for Bytes {
    type Form = String;

    fn to_form(&self) -> String {
        STANDARD.encode(self)
    }

    fn from_form(form: String) -> Option<Self> {
        STANDARD.decode(form).ok().map(Self::from)
    }
}

/// A table keeps its AMQP encoding, because JSON has neither its integer types nor NaN.
impl JsonForm for FieldTable {
    type Form = String;

    fn to_form(&self) -> String {
        let mut bytes = Vec::new();
        table::encode(self, &mut bytes);
        STANDARD.encode(bytes)
    }

    fn from_form(form: String) -> Option<Self> {
        table::decode(&STANDARD.decode(form).ok()?).ok()
    }
}

impl JsonForm for Arc<str> {
    type Form = String;

    fn to_form(&self) -> String {
        self.to_string()
    }

    fn from_form(form: String) -> Option<Self> {
        Some(form.into())
    }
}

impl<T: Clone + Serialize + DeserializeOwned> JsonForm for Arc<T> {
    type Form = T;

    fn to_form(&self) -> T {
        T::clone(self)
    }

    fn from_form(form: T) -> Option<Self> {
        Some(Self::new(form))
    }
}

impl<T: JsonForm> JsonForm for Option<T> {
    type Form = Option<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().map(T::to_form)
    }

    fn from_form(form: Self::Form) -> Option<Self> {
        form.map_or(Some(None), |form| T::from_form(form).map(Some))
    }
}
