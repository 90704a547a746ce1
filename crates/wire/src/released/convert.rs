//! The conversion between a released type and the node's type of the same name.

use drover_kv::{Error, Reason};

use crate::WireError;

/// A released type whose counterpart inside the node can grow.
pub trait Released: Sized {
    /// The node's type.
    type Node;

    /// Converts an argument of a released function.
    fn into_node(self) -> Self::Node;

    /// Converts the result of a released function.
    ///
    /// # Errors
    /// If the value uses a variant or a field that the released type lacks.
    fn from_node(value: Self::Node) -> Result<Self, Unreleased>;
}

/// A value that the released types cannot express.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, thiserror::Error)]
#[error("{UNRELEASED}")]
#[non_exhaustive]
pub struct Unreleased;

const UNRELEASED: &str = "the types of release 0.5 cannot express this operation or its result";

impl From<Unreleased> for WireError {
    fn from(_: Unreleased) -> Self {
        WireError::Contradiction(UNRELEASED)
    }
}

impl From<Unreleased> for Error {
    fn from(_: Unreleased) -> Self {
        Error::unknown(Reason::Internal, format!("{UNRELEASED}; it may have been applied"))
    }
}

impl<T: Released> Released for Box<T> {
    type Node = Box<T::Node>;

    fn into_node(self) -> Self::Node {
        Box::new(T::into_node(*self))
    }

    fn from_node(value: Self::Node) -> Result<Self, Unreleased> {
        T::from_node(*value).map(Box::new)
    }
}

impl<T: Released> Released for Vec<T> {
    type Node = Vec<T::Node>;

    fn into_node(self) -> Self::Node {
        self.into_iter().map(T::into_node).collect()
    }

    fn from_node(value: Self::Node) -> Result<Self, Unreleased> {
        value.into_iter().map(T::from_node).collect()
    }
}

impl<T: Released, E> Released for Result<T, E> {
    type Node = Result<T::Node, E>;

    fn into_node(self) -> Self::Node {
        self.map(T::into_node)
    }

    fn from_node(value: Self::Node) -> Result<Self, Unreleased> {
        value.map_or_else(|error| Ok(Err(error)), |value| T::from_node(value).map(Ok))
    }
}

impl Released for Error {
    type Node = drover_kv::node::Error;

    fn into_node(self) -> Self::Node {
        self.into()
    }

    fn from_node(value: Self::Node) -> Result<Self, Unreleased> {
        Ok(value.into())
    }
}

/// Implements [`Released`] from a list of the released fields or variants. Fields after a semicolon are converted in
/// turn, and the others are moved.
///
/// A new variant of the node's enum needs no entry: it is [`Unreleased`]. A new field of the node's struct goes under
/// `adds`, with the value that released programs imply. `into_node` and `from_node` give extra match arms, which come first.
#[doc(hidden)]
#[macro_export]
macro_rules! mirror {
    (
        struct $released:ty => $node:ty { $($moved:ident),* $(; $($converted:ident),*)? }
        $(adds { $($added:ident: $implied:expr),* })?
    ) => {
        impl $crate::Released for $released {
            type Node = $node;

            #[inline]
            fn into_node(self) -> $node {
                Self::Node {
                    $($moved: self.$moved,)*
                    $($($converted: $crate::Released::into_node(self.$converted),)*)?
                    $($($added: $implied,)*)?
                }
            }

            #[inline]
            fn from_node(value: $node) -> Result<Self, $crate::Unreleased> {
                $($(if value.$added != $implied {
                    return Err(Default::default());
                })*)?
                Ok(Self { $($moved: value.$moved,)* $($($converted: $crate::Released::from_node(value.$converted)?,)*)? })
            }
        }
    };
    (
        enum $released:ty => $node:ty {$(
            $variant:ident
            $({ $($moved:ident),* $(; $converted:ident)? })?
            $(($($moved_item:ident),* $(; $converted_item:ident)?))?
        ),*}
        $(into_node { $($into_node:tt)* } from_node { $($from_node:tt)* })?
    ) => {
        impl $crate::Released for $released {
            type Node = $node;

            #[inline]
            fn into_node(self) -> $node {
                match self {
                    $($($into_node)*)?
                    $(Self::$variant $({ $($moved,)* $($converted)? })? $(($($moved_item,)* $($converted_item)?))? => {
                        Self::Node::$variant
                        $({ $($moved,)* $($converted: $crate::Released::into_node($converted))? })?
                        $(($($moved_item,)* $($crate::Released::into_node($converted_item))?))?
                    })*
                }
            }

            #[inline]
            fn from_node(value: $node) -> Result<Self, $crate::Unreleased> {
                Ok(match value {
                    $($($from_node)*)?
                    $(Self::Node::$variant $({ $($moved,)* $($converted)? })? $(($($moved_item,)* $($converted_item)?))? => {
                        Self::$variant
                        $({ $($moved,)* $($converted: $crate::Released::from_node($converted)?)? })?
                        $(($($moved_item,)* $($crate::Released::from_node($converted_item)?)?))?
                    })*
                    #[allow(unreachable_patterns, reason = "the node's enum may have no other variant yet")]
                    _ => return Err(Default::default()),
                })
            }
        }
    };
}
