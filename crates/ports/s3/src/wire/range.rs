//! Selects the bytes of an object that a request asks for.

use std::ops::Range;

use super::conditions::unquote;
use super::head::RequestHead;
use crate::error::{Error, Result};
use crate::store::{MAX_PARTS, Object};

pub(crate) fn part_number(head: &RequestHead) -> Result<u32> {
    let number = head.number("partNumber")?.filter(|number| (1..=MAX_PARTS).contains(number));
    number.ok_or_else(|| Error::argument(format!("partNumber must be from 1 to {MAX_PARTS}")))
}

/// `None` selects the whole object. So does a malformed `Range`, or one with several ranges, as in S3.
pub(crate) fn of_read(head: &RequestHead, object: &Object) -> Result<Option<Range<u64>>> {
    // `If-Range` matches only an ETag, because a date cannot tell apart two versions from the same second.
    let is_current = head.header("if-range").is_none_or(|etag| unquote(etag) == object.digests.etag);
    let (bounds, size) = match (head.header("range"), head.parameter("partNumber")) {
        (Some(_), Some(_)) => return Err(Error::request("a request has either Range or partNumber")),
        (None, Some(_)) => return of_part(part_number(head)? as usize, object),
        (text, None) => (text.filter(|_| is_current).and_then(bounds), object.size),
    };
    let range = match bounds {
        Some([Some(first), Some(last)]) if first <= last => first..size.min(last.saturating_add(1)),
        Some([Some(first), None]) => first..size,
        Some([None, Some(count)]) => size.saturating_sub(count)..size,
        _ => return Ok(None),
    };
    if range.is_empty() { Err(outside(416, size)) } else { Ok(Some(range)) }
}

fn of_part(number: usize, object: &Object) -> Result<Option<Range<u64>>> {
    let range = match object.blobs.get(number - 1) {
        Some(part) => {
            let start: u64 = object.blobs[..number - 1].iter().map(|blob| blob.size).sum();
            start..start + part.size
        }
        None if number == 1 => 0..object.size,
        None => return Err(Error::new(416, "InvalidPartNumber", "the object has fewer parts")),
    };
    Ok((object.size > 0).then_some(range))
}

pub(crate) fn of_copy(head: &RequestHead, size: u64) -> Result<Range<u64>> {
    match head.header("x-amz-copy-source-range").map(bounds) {
        None => Ok(0..size),
        Some(Some([Some(_), Some(last)])) if last >= size => Err(outside(400, size)),
        Some(Some([Some(first), Some(last)])) if first <= last => Ok(first..last + 1),
        _ => Err(Error::argument("x-amz-copy-source-range must be bytes=FIRST-LAST")),
    }
}

fn bounds(text: &str) -> Option<[Option<u64>; 2]> {
    let (first, last) = text.strip_prefix("bytes=")?.split_once('-')?;
    let bound = |text: &str| if text.is_empty() { Some(None) } else { text.parse().ok().map(Some) };
    Some([bound(first)?, bound(last)?])
}

fn outside(status: u16, size: u64) -> Error {
    Error::new(status, "InvalidRange", &format!("the range lies outside the object, which has {size} bytes"))
}
