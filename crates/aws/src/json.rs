//! Measures and parses a request's JSON. Does no I/O.
//!
//! A tree can take a hundred times the memory of its text, so a first pass without allocations finds an upper bound.

use serde_json::{Map, Value};

use crate::tree::Tree;
use crate::{Error, Result};

/// Each of DynamoDB's 32 levels takes two here, and a request adds a few.
pub(crate) const MAX_DEPTH: usize = 100;
/// The first node of a B-tree.
const OBJECT_BYTES: usize = 640;
/// The first allocation of a list, or a further member's share of a half-empty node.
const ELEMENT_BYTES: usize = 128;
/// The allocator's rounding of a short string.
const STRING_BYTES: usize = 16;

/// The memory of `text` and its tree together. It also covers the part of malformed text that [`parse`] reads.
pub(crate) fn measure(text: &[u8]) -> Result<usize> {
    let (mut bytes, mut depth, mut rest) = (2 * text.len(), 0_usize, text);
    while let [first, after @ ..] = rest {
        rest = after;
        match first {
            b'{' => (bytes, depth) = (bytes + OBJECT_BYTES, depth + 1),
            b'[' => (bytes, depth) = (bytes + ELEMENT_BYTES, depth + 1),
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => bytes += ELEMENT_BYTES,
            b'"' => (bytes, rest) = (bytes + STRING_BYTES, after_string(rest)),
            _ => {}
        }
        if depth > MAX_DEPTH {
            return Err(Error::validation("Nesting Levels have exceeded supported limits"));
        }
    }
    Ok(bytes)
}

fn after_string(mut text: &[u8]) -> &[u8] {
    loop {
        match memchr::memchr2(b'"', b'\\', text).map(|at| &text[at..]) {
            Some([b'"', rest @ ..]) => return rest,
            Some([_, _escaped, rest @ ..]) => text = rest,
            _ => return &[],
        }
    }
}

pub(crate) fn parse(text: &[u8]) -> Result<Map<String, Value>> {
    match serde_json::from_slice(text) {
        Ok(Tree(Value::Object(members))) => Ok(members),
        Ok(_) => Err(Error::serialization("the body must be a JSON object")),
        Err(error) => Err(Error::serialization(format!("the body is not valid JSON: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_brackets_outside_strings_count() {
        let text = br#"{"a\\":["\"[{,",1]}"#;
        assert_eq!(measure(text), Ok(2 * text.len() + OBJECT_BYTES + 2 * ELEMENT_BYTES + 2 * STRING_BYTES));
        assert!(measure(&[b'['; MAX_DEPTH]).is_ok() && measure(&[b'['; MAX_DEPTH + 1]).is_err());
    }

    #[test]
    fn every_value_round_trips_even_under_the_private_key_of_serde_json() {
        let text =
            r#"{"a":{"$serde_json::private::RawValue":"[[1]]"},"b":[null,true,-1,18446744073709551615,0.5,"\n"]}"#;
        assert_eq!(Value::Object(parse(text.as_bytes()).unwrap()).to_string(), text);
    }
}
