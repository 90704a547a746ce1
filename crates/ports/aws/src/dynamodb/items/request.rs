//! Reads the parameters that several operations share.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use bytes::Bytes;

use super::bulky;
use super::expressions::Expressions;
use crate::dynamodb::errors::{broken_bound, constraint};
use crate::dynamotypes::{Item, Projection, item_from_json, item_from_text};
use crate::{Dialect, Error, Params, Result};

/// The projection of a request that has no other expression.
pub(super) fn projection(params: Params<'_>) -> Result<Option<Projection>> {
    let mut expressions = Expressions::of(params)?;
    let projection = expressions.projection()?;
    expressions.finish().map(|()| projection)
}

/// A required item or key.
pub(super) fn item(params: Params<'_>, name: &str) -> Result<Item> {
    let json = params.get(name).ok_or_else(|| Error::missing(name))?;
    Ok(bulky::text_of(params, name).map_or_else(|| item_from_json(json), item_from_text)?)
}

/// An enumeration. The error lists `options` in their order.
pub(super) fn choice<T: Copy>(params: Params<'_>, name: &str, options: &[(&str, T)]) -> Result<Option<T>> {
    let Some(text) = params.string(name)? else { return Ok(None) };
    options.iter().find(|option| option.0 == text).map(|option| Some(option.1)).ok_or_else(|| {
        let names: Vec<_> = options.iter().map(|option| option.0).collect();
        constraint(text, &path_of(name), format_args!("satisfy enum value set: [{}]", names.join(", ")))
    })
}

pub(crate) fn integer(params: Params<'_>, name: &str, range: RangeInclusive<u32>) -> Result<Option<u32>> {
    let Some(value) = params.integer(name)? else { return Ok(None) };
    match broken_bound(value, i64::from(*range.start())..=i64::from(*range.end())) {
        Some(bound) => Err(constraint(value, &path_of(name), format_args!("have value {bound}"))),
        None => Ok(Some(value as u32)),
    }
}

/// Refuses a list or a map that is empty or has more than `max` members.
pub(super) fn check_count(count: usize, path: &str, max: usize) -> Result<()> {
    let Some(bound) = broken_bound(count, 1..=max) else { return Ok(()) };
    let message = format!("Value at '{path}' failed to satisfy constraint: Member must have length {bound}");
    Err(numbered(Error::validation(message)))
}

pub(super) fn check_distinct<'a>(mut rows: impl Iterator<Item = &'a Bytes>, message: &str) -> Result<()> {
    let mut seen = HashSet::new();
    if rows.all(|row| seen.insert(row)) { Ok(()) } else { Err(Error::validation(message)) }
}

/// Adds the prefix that some of DynamoDB's operations give a validation error.
pub(super) fn numbered(error: Error) -> Error {
    const PREFIX: &str = "1 validation error detected: ";
    if error.name(Dialect::DynamoDb) != "ValidationException" || error.message().starts_with(PREFIX) {
        return error;
    }
    Error::validation(format!("{PREFIX}{error}"))
}

/// How DynamoDB's errors spell a parameter.
fn path_of(name: &str) -> String {
    name[..1].to_ascii_lowercase() + &name[1..]
}
