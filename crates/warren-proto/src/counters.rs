//! A macro that generates counter structs, with addition, subtraction and Protobuf conversion, from a list of
//! fields.

/// Defines a struct of counters and its conversion to and from the Protobuf message with the same
/// field names.
macro_rules! counters {
    ($(#[$doc:meta])* $name:ident as $wire:ident { $($(#[$what:meta])* $field:ident,)* }) => {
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

            /// Converts the counters to a Protobuf message. Returns `None` if every counter is 0, which keeps
            /// long listings small.
            pub(crate) fn to_wire(self) -> Option<$wire> {
                (self != Self::default()).then_some($wire { $($field: self.$field,)* })
            }

            pub(crate) fn from_wire(counters: Option<$wire>) -> Self {
                counters.map(|counters| Self { $($field: counters.$field,)* }).unwrap_or_default()
            }
        }
    };
}

pub(crate) use counters;
