//! Validates requests, as far as that needs no keyspace.

use bytes::Bytes;
use drover_kit::objects::Result;
use drover_types::{End, Interval};
use drover_wire::proto::v1::RevertObjectsRequest;

use crate::services::invalid;

pub fn optional(field: Bytes) -> Option<Bytes> {
    Some(field).filter(|field| !field.is_empty())
}

pub fn limit(requested: u32, default: u32, most: u32) -> Result<u32> {
    match requested {
        0 => Ok(default),
        _ if requested <= most => Ok(requested),
        _ => Err(invalid(format!("the limit is {requested}, but at most {most} is allowed"))),
    }
}

pub fn names(start: &Bytes, end: &Bytes) -> Result<Interval> {
    Interval::new(start.clone(), optional(end.clone()).map_or(End::Unbounded, End::Key))
        .map_err(|_| invalid("the end of the range is not above its start"))
}

/// The keyspace that has the old state.
pub fn source(request: &RevertObjectsRequest) -> &str {
    if request.from_keyspace.is_empty() { &request.keyspace } else { &request.from_keyspace }
}

/// The names that a revert reads, and those that it may write.
pub fn reverted_names(request: &RevertObjectsRequest) -> Result<[Interval; 2]> {
    let old = names(&request.start, &request.end)?;
    let is_one = old == Interval::point(request.start.clone());
    let is_own = source(request) == request.keyspace;
    let new = match request.rename.clone() {
        None => old.clone(),
        Some(name) if is_one => Interval::point(name),
        Some(prefix) => Interval::prefix(prefix),
    };
    let why = match &request.rename {
        _ if request.to == 0 || request.until == 0 => "a revert needs both of its times",
        _ if is_own && request.to > request.until => "--until is before --to",
        _ if !request.item.is_empty() && !is_one => "an item needs the name of one table",
        Some(name) if name.is_empty() => "the new name is empty",
        Some(_) if !Interval::prefix(request.start.clone()).covers(&old) => "only a name or a prefix can be renamed",
        Some(_) if is_own && new.overlaps(&old) => "the new names overlap the old ones",
        _ => return Ok([old, new]),
    };
    Err(invalid(why))
}
