//! Attribute values, and their sizes as DynamoDB counts them.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use crate::dynamotypes::Number;

/// The largest [`item_size`].
pub const MAX_ITEM_BYTES: usize = 400 << 10;
/// The most steps in the path from an item to a value.
pub(crate) const MAX_NESTING: usize = 32;
pub(crate) const TOO_DEEP: &str = "Nesting Levels have exceeded supported limits";
/// The size of an empty list or map.
pub(crate) const CONTAINER_BYTES: usize = 3;
pub(crate) const TYPE_NAMES: [&str; 10] = ["B", "NULL", "SS", "BOOL", "L", "BS", "N", "NS", "S", "M"];

/// Attributes by name.
pub type Item = BTreeMap<String, Value>;

/// The value of an attribute. Variants have DynamoDB's names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A string.
    S(String),
    /// A number.
    N(Number),
    /// A byte string.
    B(Vec<u8>),
    /// A Boolean.
    Bool(bool),
    /// Null, which differs from a missing attribute.
    Null,
    /// A list.
    L(Vec<Value>),
    /// A map.
    M(Item),
    /// A non-empty set of strings.
    Ss(BTreeSet<String>),
    /// A non-empty set of numbers.
    Ns(BTreeSet<Number>),
    /// A non-empty set of byte strings.
    Bs(BTreeSet<Vec<u8>>),
}

impl Value {
    /// The name of the type in JSON, such as `S` or `BOOL`.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::S(_) => "S",
            Self::N(_) => "N",
            Self::B(_) => "B",
            Self::Bool(_) => "BOOL",
            Self::Null => "NULL",
            Self::L(_) => "L",
            Self::M(_) => "M",
            Self::Ss(_) => "SS",
            Self::Ns(_) => "NS",
            Self::Bs(_) => "BS",
        }
    }

    /// The bytes that the value counts towards DynamoDB's limits.
    pub fn size(&self) -> usize {
        match self {
            Self::S(text) => text.len(),
            Self::N(number) => number.size(),
            Self::B(bytes) => bytes.len(),
            Self::Bool(_) | Self::Null => 1,
            Self::L(list) => CONTAINER_BYTES + list.len() + list.iter().map(Self::size).sum::<usize>(),
            Self::M(map) => CONTAINER_BYTES + map.len() + item_size(map),
            Self::Ss(set) => set.iter().map(String::len).sum(),
            Self::Ns(set) => set.iter().map(|number| number.size()).sum(),
            Self::Bs(set) => set.iter().map(Vec::len).sum(),
        }
    }

    /// The steps in the longest path into this value.
    pub(crate) fn nesting(&self) -> usize {
        match self {
            Self::L(list) => list.iter().map(|value| 1 + value.nesting()).max().unwrap_or(0),
            Self::M(map) => map.values().map(|value| 1 + value.nesting()).max().unwrap_or(0),
            _ => 0,
        }
    }

    /// Only two strings, two numbers or two byte strings have an order.
    pub(crate) fn order(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::S(left), Self::S(right)) => Some(left.cmp(right)),
            (Self::N(left), Self::N(right)) => Some(left.cmp(right)),
            (Self::B(left), Self::B(right)) => Some(left.cmp(right)),
            _ => None,
        }
    }
}

/// The bytes that the names and values of an item count towards DynamoDB's limits.
pub fn item_size(item: &Item) -> usize {
    item.iter().map(|(name, value)| name.len() + value.size()).sum()
}
