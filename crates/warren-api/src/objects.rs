//! The rules that the API's JSON objects share.

/// Defines JSON objects. A missing field is parsed as its default, but the schema still lists it as required.
///
/// `name?: T` is an `Option<T>` that is absent when it has no value, whereas `name: Option<T>` is null.
macro_rules! objects {
    ($($(#[$attribute:meta])* pub struct $name:ident $(<$parameter:ident>)? {
        $($(#[$field_attribute:meta])* pub $field:ident $(: $type:ty,)? $(?: $optional:ty,)?)*
    })*) => {$(
        #[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(default)]
        #[schemars(!default)]
        $(#[$attribute])*
        pub struct $name $(<$parameter>)? {$(
            $(#[$field_attribute])*
            $(pub $field: $type,)?
            $(#[serde(skip_serializing_if = "Option::is_none")] pub $field: Option<$optional>,)?
        )*}
    )*};
}
