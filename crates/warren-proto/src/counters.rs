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
            /// The number of counters.
            pub const COUNT: usize = [$(stringify!($field)),*].len();

            /// Returns the counters in the order of their fields.
            #[must_use]
            pub fn to_array(self) -> [u64; $name::COUNT] {
                [$(self.$field),*]
            }

            /// The inverse of [`Self::to_array`].
            #[must_use]
            pub fn from_array(values: [u64; $name::COUNT]) -> Self {
                let [$($field),*] = values;
                Self { $($field),* }
            }

            /// Converts the increases in `period_ms` to rates that can be added.
            #[must_use]
            pub fn rescaled(self, period_ms: u64) -> Self {
                Self { $($field: warren_types::rates::rescale(self.$field, period_ms),)* }
            }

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
