//! An object whose members are the rows, as in `{"EUR":"Euro","JPY":"Yen"}`.

use std::borrow::Cow;

use bytes::Bytes;
use serde::de::IgnoredAny;

use super::frame::{self, Nesting};
use super::object::{NOT_UTF8, describe, string};
use crate::input::Input;
use crate::item::{Items, refused};
use crate::layout::same_name;
use crate::{Error, Layout, names};

/// Whether the rest of the file is one flat object that cannot be a row. A nested value may hold the real rows, and a
/// second object suggests rows with other field names. Reads at most the size of a row.
pub fn starts_here(input: &mut Input, layout: &Layout, items: &mut Items) -> Result<bool, Error> {
    let mut nesting = Nesting::default();
    let mut name_start = 1;
    let mut members = 0_usize;
    let mut has_only_fields = true;
    for at in 0..=layout.max_row_bytes {
        let is_closed = at > 0 && !nesting.is_open();
        let Some(byte) = input.peek(at)? else {
            if is_closed && members > 1 && has_only_fields {
                let why = "each member is read as a row; if the object is one row, pass --key-field and --value-field";
                items.warn(input.line(), why);
            }
            return Ok(is_closed);
        };
        if (is_closed && !byte.is_ascii_whitespace()) || nesting.push(byte).is_err() || nesting.depth > 1 {
            return Ok(false);
        }
        match (nesting.in_string, byte) {
            (true, b'\r' | b'\n') => return Ok(false),
            (false, b',') => name_start = at + 1,
            (false, b':') => match serde_json::from_slice::<String>(&input.text()[name_start..at]) {
                Ok(name) if !is_row_field(&name) => {
                    members += 1;
                    has_only_fields = has_only_fields && names::is_column(&name);
                }
                _ => return Ok(false),
            },
            _ => {}
        }
    }
    Ok(members > 1)
}

fn is_row_field(name: &str) -> bool {
    ["key", "value", "key_hex", "value_hex"].iter().any(|field| same_name(name, field))
}

/// Reads one member as a row.
pub fn read(input: &mut Input, layout: &Layout, items: &mut Items) -> Result<(), Error> {
    if frame::skip_space(input)?.is_some_and(|byte| byte != b'"') {
        return Err(frame::unexpected(input, "a name in double quotes"));
    }
    let line = input.line();
    let key = take(input)?;
    frame::expect(input, b':')?;
    if !layout.entries && matches!(frame::skip_space(input)?, Some(b'{' | b'[')) {
        return Err(refused(line, "the object is not flat; pass --entries to store nested values as their text"));
    }
    let value = take(input)?;
    items.row(line, key.and_then(|key| Ok((key, value?))));
    Ok(())
}

/// Consumes a value, and returns the content of a string or else the exact text. The inner error spoils only its row.
fn take(input: &mut Input) -> Result<Result<Bytes, String>, Error> {
    let end = frame::value(input)?;
    let text = &input.text()[..end];
    serde_json::from_slice::<IgnoredAny>(text).map_err(|error| refused(input.line(), describe(&error)))?;
    let content = match std::str::from_utf8(text) {
        Ok(text) if text.starts_with('"') => string(text).map(Cow::into_owned),
        Ok(text) => Ok(text.to_owned()),
        Err(_) => Err(NOT_UTF8.to_owned()),
    };
    input.consume(end);
    Ok(content.map(Bytes::from))
}
