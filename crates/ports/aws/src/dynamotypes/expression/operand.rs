//! Operands, and their evaluation against an item.

use std::borrow::Cow;
use std::sync::Arc;

use super::path::Path;
use crate::dynamotypes::error::{Error, invalid};
use crate::dynamotypes::value::CONTAINER_BYTES;
use crate::dynamotypes::{Item, MAX_ITEM_BYTES, Number, Value};

#[derive(Debug, Clone)]
pub(super) enum Operand {
    Constant(Arc<Value>),
    Path(Path),
    Size(Path),
    IfNotExists(Path, Box<Operand>),
    ListAppend(Box<[Operand; 2]>),
}

/// Why an operand has no value. This fails an update, while a condition treats it as a missing attribute.
#[derive(Debug)]
pub(super) enum Undefined {
    Missing,
    WrongType,
    TooLarge,
}

impl From<Undefined> for Error {
    fn from(reason: Undefined) -> Self {
        invalid(match reason {
            Undefined::Missing => "The provided expression refers to an attribute that does not exist in the item",
            Undefined::WrongType => "An operand in the update expression has an incorrect data type",
            Undefined::TooLarge => "Item size to update has exceeded the maximum allowed size",
        })
    }
}

/// The bytes that may still be copied before the result cannot fit in an item.
pub(super) struct Budget(usize);

impl Budget {
    pub fn new() -> Self {
        Self(MAX_ITEM_BYTES)
    }

    pub fn spend(&mut self, bytes: usize) -> Result<(), Undefined> {
        self.0 = self.0.checked_sub(bytes).ok_or(Undefined::TooLarge)?;
        Ok(())
    }
}

impl Operand {
    pub fn evaluate<'a>(&'a self, item: &'a Item) -> Result<Cow<'a, Value>, Undefined> {
        match self {
            Self::Constant(value) => Ok(Cow::Borrowed(value)),
            Self::Path(path) => path.get(item).map(Cow::Borrowed).ok_or(Undefined::Missing),
            Self::Size(path) => path.get(item).and_then(length).map(Cow::Owned).ok_or(Undefined::Missing),
            Self::IfNotExists(path, default) => match path.get(item) {
                Some(value) => Ok(Cow::Borrowed(value)),
                None => default.evaluate(item),
            },
            Self::ListAppend(_) => {
                let mut list = Vec::new();
                self.append_to(&mut list, item, &mut Budget::new())?;
                Ok(Cow::Owned(Value::L(list)))
            }
        }
    }

    /// Nested calls share one list and one budget, so they copy each element once.
    fn append_to(&self, list: &mut Vec<Value>, item: &Item, budget: &mut Budget) -> Result<(), Undefined> {
        match self {
            Self::ListAppend(parts) => parts.iter().try_for_each(|part| part.append_to(list, item, budget)),
            Self::IfNotExists(path, default) if path.get(item).is_none() => default.append_to(list, item, budget),
            _ => {
                let value = self.evaluate(item)?;
                let Value::L(elements) = &*value else { return Err(Undefined::WrongType) };
                budget.spend(value.size() - CONTAINER_BYTES)?;
                list.extend_from_slice(elements);
                Ok(())
            }
        }
    }

    pub fn constant(&self) -> Option<&Value> {
        if let Self::Constant(value) = self { Some(value) } else { None }
    }

    /// Whether both are the same placeholder or read the same path.
    pub fn repeats(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Constant(one), Self::Constant(two)) => Arc::ptr_eq(one, two),
            (Self::Path(one), Self::Path(two)) | (Self::Size(one), Self::Size(two)) => one == two,
            _ => false,
        }
    }
}

/// The result of `size`.
pub(super) fn length(value: &Value) -> Option<Value> {
    let length = match value {
        Value::S(text) if text.is_ascii() => text.len(),
        Value::S(text) => text.encode_utf16().count(),
        Value::B(bytes) => bytes.len(),
        Value::L(list) => list.len(),
        Value::M(map) => map.len(),
        Value::Ss(set) => set.len(),
        Value::Ns(set) => set.len(),
        Value::Bs(set) => set.len(),
        Value::N(_) | Value::Bool(_) | Value::Null => return None,
    };
    Some(Value::N(Number::new(false, length as u128, 0).expect("a length has at most 20 digits")))
}
