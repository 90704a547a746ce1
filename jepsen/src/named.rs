//! Enums whose variants have names on the command line.

/// Defines an enum from a list of documented variants and their names.
macro_rules! named {
    ($(#[$meta:meta])* pub enum $type:ident { $($(#[doc = $doc:literal])+ $variant:ident: $name:literal;)+ }) => {
        $(#[$meta])*
        pub enum $type {
            $($(#[doc = $doc])+ $variant,)+
        }

        impl $type {
            /// All variants, in the order of their definition.
            pub const ALL: &[$type] = &[$($type::$variant),+];

            /// Returns the command-line name.
            pub fn name(self) -> &'static str {
                match self {
                    $($type::$variant => $name,)+
                }
            }

            /// Looks up a variant by its command-line name.
            pub fn by_name(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|variant| variant.name() == name)
            }
        }
    };
}

pub(crate) use named;
