//! Ops, as callers build them and as segments store them.

use serde::{Deserialize, Serialize};

use crate::format::{Json, to_text};
use crate::limits::{MAX_BATCH_BYTES, MAX_NAME_BYTES};
use crate::{Error, Result};

/// One change to one collection, for [`Journal::apply`](crate::Journal::apply).
///
/// Building an op never fails. If its value cannot be stored, `apply` refuses the whole batch.
#[derive(Debug, Clone)]
#[must_use = "an op does nothing until it is passed to Journal::apply"]
pub struct Op(Result<Change>);

impl Op {
    pub(crate) fn new(name: &str, action: serde_json::Result<Action>) -> Self {
        Self(match action {
            Ok(action) if (1..=MAX_NAME_BYTES).contains(&name.len()) => Ok(Change(name.to_owned(), action)),
            Ok(_) => Err(Error::Invalid(format!("the collection name {name:?} must have 1 to {MAX_NAME_BYTES} bytes"))),
            Err(error) => Err(Error::Invalid(format!("a value for {name:?} cannot be stored as JSON: {error}"))),
        })
    }
}

/// A single op is a batch.
impl IntoIterator for Op {
    type Item = Self;
    type IntoIter = std::iter::Once<Self>;

    fn into_iter(self) -> Self::IntoIter {
        std::iter::once(self)
    }
}

/// The validated ops of one call.
#[derive(Default)]
pub(crate) struct Batch {
    pub ops: Vec<Change>,
    pub bytes: usize,
}

impl Batch {
    pub fn new(ops: impl IntoIterator<Item = Op>) -> Result<Self> {
        let mut batch = Self::default();
        for Op(change) in ops {
            let change = change?;
            batch.bytes += to_text(&change).len() + ",".len();
            if batch.bytes > MAX_BATCH_BYTES {
                return Err(Error::Invalid(format!("the batch exceeds {MAX_BATCH_BYTES} bytes and must be split")));
            }
            batch.ops.push(change);
        }
        Ok(batch)
    }
}

/// A collection's name and what to do with it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Change(pub String, pub Action);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    ScalarSet(Json),
    ScalarDelete,
    Int(Arithmetic),
    SetAdd(Json),
    SetRemove(Json),
    IntMap(Json, Arithmetic),
    IntMapDelete(Json),
    MapSet(Json, Json),
    MapDelete(Json),
    ListAppend(Json),
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Arithmetic {
    Set(i64),
    Add(i64),
    Mul(i64),
    Div(i64),
}

impl Arithmetic {
    pub fn apply(self, value: &mut i64) {
        *value = match self {
            Self::Set(new) => new,
            Self::Add(delta) => value.wrapping_add(delta),
            Self::Mul(factor) => value.wrapping_mul(factor),
            Self::Div(0) => *value,
            Self::Div(divisor) => value.wrapping_div(divisor),
        };
    }
}
