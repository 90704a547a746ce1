//! The item and the expressions of one action.

use serde_json::{Map, Value as Json};

use super::bulky;
use super::change::Kind;
use super::expressions::Expressions;
use super::request::{self, choice};
use crate::dynamotypes::{Condition, Item, Update};
use crate::{Params, Result};

pub(super) struct Parts {
    /// The whole item of a put, and otherwise the key.
    pub item: Item,
    pub update: Option<Update>,
    pub condition: Option<Condition>,
    pub returns_on_failure: bool,
}

/// The [`Parts`] of an action. Those of a large request are decoded only while they are used, to save memory.
pub(super) enum LazyParts {
    Decoded(Parts),
    /// The raw parameters, some of which are unparsed JSON text. Each use decodes them, so the first use is what
    /// reports invalid input.
    Encoded(Kind, Map<String, Json>),
}

impl LazyParts {
    pub fn new(kind: Kind, params: Params<'_>) -> Result<Self> {
        match bulky::has_text(params) {
            true => Ok(Self::Encoded(kind, params.members().clone())),
            false => Parts::parse(kind, params).map(Self::Decoded),
        }
    }

    /// Reads only the item or the key.
    pub fn unconditional(kind: Kind, params: Params<'_>) -> Result<Self> {
        match bulky::text_of(params, subject(kind)) {
            Some(text) => Ok(Self::Encoded(kind, Map::from_iter([(subject(kind).into(), text.into())]))),
            None => Parts::of_item(kind, params).map(Self::Decoded),
        }
    }

    pub fn decoded(&self) -> Option<&Parts> {
        if let Self::Decoded(parts) = self { Some(parts) } else { None }
    }

    /// Calls `read` with the decoded parts. It is synchronous, so each thread has at most one large item decoded at a
    /// time.
    pub fn with<T>(&self, read: impl FnOnce(&Parts) -> T) -> Result<T> {
        match self {
            Self::Decoded(parts) => Ok(read(parts)),
            Self::Encoded(kind, params) => Parts::parse(*kind, Params::new(params)).map(|parts| read(&parts)),
        }
    }
}

impl Parts {
    fn of_item(kind: Kind, params: Params<'_>) -> Result<Self> {
        let item = request::item(params, subject(kind))?;
        Ok(Self { item, update: None, condition: None, returns_on_failure: false })
    }

    fn parse(kind: Kind, params: Params<'_>) -> Result<Self> {
        let mut parts = Self::of_item(kind, params)?;
        let mut expressions = Expressions::of(params)?;
        if kind == Kind::Update {
            parts.update = expressions.update()?;
        }
        parts.condition = expressions.condition()?;
        let options = [("ALL_OLD", true), ("NONE", false)];
        parts.returns_on_failure = choice(params, "ReturnValuesOnConditionCheckFailure", &options)? == Some(true);
        expressions.finish().map(|()| parts)
    }
}

fn subject(kind: Kind) -> &'static str {
    if kind == Kind::Put { bulky::ITEM } else { "Key" }
}
