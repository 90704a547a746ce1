//! Measures and parses a request's JSON. Does no I/O.
//!
//! A parsed JSON tree can take a hundred times the memory of its text, so a first pass without allocations finds an
//! upper bound. If that is high, the API's [bulky](crate::Api::bulky) members are left unparsed, as JSON text.

use serde_json::{Map, Value};

use crate::tree::{Builder, Mode, Paths};
use crate::{Error, Result};

/// The deepest JSON nesting. Each of DynamoDB's 32 levels of attributes takes two, and the request around them adds a
/// few.
pub(crate) const MAX_DEPTH: usize = 100;
/// The estimated memory of an object: the first node of its B-tree.
const OBJECT_BYTES: usize = 640;
/// The estimated memory of an element: a list's first allocation, or an object member's share of a half-empty B-tree
/// node.
const ELEMENT_BYTES: usize = 128;
/// The estimated memory that the allocator adds to a string.
const STRING_BYTES: usize = 16;
/// If the tree would be larger than this, its bulky members are left as text.
const SMALL_TREE_BYTES: usize = 4 << 20;

/// How a body will be parsed.
pub(crate) struct Plan<'a> {
    text: &'a [u8],
    bulky: Paths,
    mode: Mode,
    /// An upper bound on the memory of the text and its tree together. It also holds for malformed text, which is
    /// parsed up to the error.
    pub bytes: usize,
}

impl<'a> Plan<'a> {
    pub fn new(text: &'a [u8], bulky: Paths) -> Result<Self> {
        let mut mode = Mode::Whole;
        let mut bytes = overhead(text)?;
        if bytes > SMALL_TREE_BYTES {
            let mut builder = Builder::new(bulky, Mode::Measure);
            builder.read(text).map_err(malformed)?;
            mode = Mode::Shallow;
            bytes -= builder.saved_bytes;
        }
        Ok(Self { text, bulky, mode, bytes: 2 * text.len() + bytes })
    }

    pub fn parse(self) -> Result<Map<String, Value>> {
        match Builder::new(self.bulky, self.mode).read(self.text).map_err(malformed)? {
            Value::Object(members) => Ok(members),
            _ => Err(Error::serialization("the body must be a JSON object")),
        }
    }
}

fn malformed(error: serde_json::Error) -> Error {
    Error::serialization(format!("the body is not valid JSON: {error}"))
}

/// The memory of the tree of `text`, besides the bytes of its strings.
pub(crate) fn overhead(text: &[u8]) -> Result<usize> {
    let mut bytes = 0;
    let mut depth = 0_usize;
    let mut rest = text;
    while let [first, after @ ..] = rest {
        rest = after;
        match first {
            b'{' => {
                bytes += OBJECT_BYTES;
                depth += 1;
            }
            b'[' => {
                bytes += ELEMENT_BYTES;
                depth += 1;
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => bytes += ELEMENT_BYTES,
            b'"' => {
                bytes += STRING_BYTES;
                rest = after_string(rest);
            }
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_brackets_outside_strings_count() {
        let text = br#"{"a\\":["\"[{,",1]}"#;
        assert_eq!(overhead(text), Ok(OBJECT_BYTES + 2 * ELEMENT_BYTES + 2 * STRING_BYTES));
        assert!(overhead(&[b'['; MAX_DEPTH]).is_ok() && overhead(&[b'['; MAX_DEPTH + 1]).is_err());
    }

    #[test]
    fn every_value_round_trips_even_under_the_private_key_of_serde_json() {
        let text =
            r#"{"a":{"$serde_json::private::RawValue":"[[1]]"},"b":[null,true,-1,18446744073709551615,0.5,"\n"]}"#;
        assert_eq!(Value::Object(Plan::new(text.as_bytes(), &[]).unwrap().parse().unwrap()).to_string(), text);
    }

    #[test]
    fn bulky_members_stay_text_in_a_large_tree_and_a_string_there_is_always_text() {
        for (count, is_text) in [(SMALL_TREE_BYTES / OBJECT_BYTES / 2, false), (SMALL_TREE_BYTES / OBJECT_BYTES, true)]
        {
            let many = json!(vec![json!({}); count]);
            let text = json!({"a": [{"x": {"v": many}, "y": {"v": "[]"}, "z": {"v": null}}], "v": "[]"}).to_string();
            let plan = Plan::new(text.as_bytes(), &[&["a", "*", "v"]]).unwrap();
            assert_eq!(plan.bytes < 3 * text.len(), is_text);
            let many = if is_text { many.to_string().into() } else { many };
            let expected = json!({"a": [{"x": {"v": many}, "y": {"v": "\"[]\""}, "z": {"v": null}}], "v": "[]"});
            assert!(Value::Object(plan.parse().unwrap()) == expected, "{count}");
        }
    }
}
