//! A macro that generates counter structs, with addition, subtraction and Protobuf conversion, from a list of
//! fields.

/// Defines a struct of counters and its conversion to and from the Protobuf message with the same
/// name and fields in `$module`.
macro_rules! counters {
    ($(#[$doc:meta])* $name:ident in $module:ident { $($(#[$what:meta])* $field:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$what])* pub $field: u64,)*
        }

        impl $name {
            /// Returns the increase in each counter since `earlier`.
            #[must_use]
            pub fn since(self, earlier: Self) -> Self {
                Self { $($field: self.$field.saturating_sub(earlier.$field),)* }
            }

            /// Adds two sets of counters.
            #[must_use]
            pub fn saturating_add(self, other: Self) -> Self {
                Self { $($field: self.$field.saturating_add(other.$field),)* }
            }
        }

        wire_structs! { $name <=> $module::$name { $($field),* } }
    };
}

pub(crate) use counters;
