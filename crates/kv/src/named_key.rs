//! The route key that an error names, which the coordinator translates for its client.
//!
//! Released programs build [`Error`] field by field, so it can have no field for the key. Within a node, the key stands
//! between two characters that no escaped key contains, wherever rewording or added context puts it. Between nodes its
//! position is a field of the response. Clients get plain text.

use std::ops::Range;

use drover_keys::escape;

use crate::Error;

const OPEN: char = '‹';
const CLOSE: char = '›';

/// Formats a route key for the message of an error.
pub fn name_key(key: &[u8]) -> String {
    format!("{OPEN}{}{CLOSE}", escape(key))
}

/// Makes the message plain text, and returns the position of its escaped key.
pub fn take_key(error: &mut Error) -> Option<Range<usize>> {
    let (before, rest) = error.message.split_once(OPEN)?;
    let (key, after) = rest.split_once(CLOSE).unwrap_or((rest, ""));
    let position = before.len()..before.len() + key.len();
    error.message = format!("{before}{key}{after}");
    Some(position)
}

/// Undoes [`take_key`]. The message may have been cut short since.
pub fn put_key(error: &mut Error, Range { start, end }: Range<usize>) {
    let end = end.min(error.message.len());
    if error.message.get(start..end).is_some() {
        error.message.insert(end, CLOSE);
        error.message.insert(start, OPEN);
    }
}
