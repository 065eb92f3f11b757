//! Generates counter structs. One list of fields yields sums, differences and the Protobuf conversion.

/// Makes the struct and its conversion to and from the generated message, whose fields have the same names.
macro_rules! counters {
    ($(#[$doc:meta])* $name:ident as $wire:ident { $($(#[$what:meta])* $field:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$what])* pub $field: u64,)*
        }

        impl $name {
            /// The increase since `earlier`.
            #[must_use]
            pub fn since(self, earlier: Self) -> Self {
                Self { $($field: self.$field.saturating_sub(earlier.$field),)* }
            }

            /// The sum of both.
            #[must_use]
            pub fn and(self, other: Self) -> Self {
                Self { $($field: self.$field.saturating_add(other.$field),)* }
            }

            /// The Protobuf message; `None` when every counter is 0, which keeps long listings small.
            pub(crate) fn to_wire(self) -> Option<$wire> {
                (self != Self::default()).then_some($wire { $($field: self.$field,)* })
            }

            pub(crate) fn from_wire(told: Option<$wire>) -> Self {
                told.map(|told| Self { $($field: told.$field,)* }).unwrap_or_default()
            }
        }
    };
}

pub(crate) use counters;
