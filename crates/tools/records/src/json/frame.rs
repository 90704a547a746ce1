//! Finds where JSON values start and end, so that `serde_json` parses one bounded row at a time.

use serde::de::IgnoredAny;

use crate::Error;
use crate::input::{Input, LOOKAHEAD_BYTES};
use crate::item::refused;

/// Maximum nesting of a row, including its own braces.
const MAX_DEPTH: usize = 128;

#[derive(Default)]
pub struct Nesting {
    pub depth: usize,
    pub in_string: bool,
    escaped: bool,
}

impl Nesting {
    pub fn push(&mut self, byte: u8) -> Result<(), String> {
        match (self.in_string, byte) {
            _ if self.escaped => self.escaped = false,
            (true, b'\\') => self.escaped = true,
            (_, b'"') => self.in_string = !self.in_string,
            (false, b'{' | b'[') if self.depth == MAX_DEPTH => {
                return Err(format!("nesting is deeper than the limit of {MAX_DEPTH} levels; use a string instead"));
            }
            (false, b'{' | b'[') => self.depth += 1,
            (false, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        Ok(())
    }

    /// The number of bytes at the start of `text` that are within a string, and need not be pushed.
    fn plain_bytes(&self, text: &[u8]) -> usize {
        if self.in_string && !self.escaped { memchr::memchr2(b'"', b'\\', text).unwrap_or(text.len()) } else { 0 }
    }

    pub fn is_open(&self) -> bool {
        self.in_string || self.depth > 0
    }
}

pub fn check_depth(text: &[u8]) -> Result<(), String> {
    if memchr::memchr2_iter(b'{', b'[', text).nth(MAX_DEPTH).is_none() {
        return Ok(());
    }
    let mut nesting = Nesting::default();
    text.iter().try_for_each(|&byte| nesting.push(byte))
}

/// Consumes white space and returns the byte after it.
pub fn skip_space(input: &mut Input) -> Result<Option<u8>, Error> {
    loop {
        match input.peek(0)? {
            Some(byte) if byte.is_ascii_whitespace() => {
                input.consume(input.text().len() - input.text().trim_ascii_start().len());
            }
            _ if input.skip_mark()? => {}
            next => return Ok(next),
        }
    }
}

/// Consumes `token` if it is next.
pub fn accept(input: &mut Input, token: u8) -> Result<bool, Error> {
    let found = skip_space(input)? == Some(token);
    input.consume(found.into());
    Ok(found)
}

/// Consumes `token`, which must be next.
pub fn expect(input: &mut Input, token: u8) -> Result<(), Error> {
    if accept(input, token)? { Ok(()) } else { Err(unexpected(input, &format!("`{}`", char::from(token)))) }
}

pub fn unexpected(input: &Input, expected: &str) -> Error {
    let why = match input.text().first() {
        Some(found) => format!("invalid JSON: expected {expected}, found `{}`", found.escape_ascii()),
        None => "the file ends before its closing bracket; it may be truncated".to_owned(),
    };
    refused(input.line(), why)
}

/// Moves to the next value and returns its length.
pub fn value(input: &mut Input) -> Result<usize, Error> {
    if matches!(skip_space(input)?, None | Some(b',' | b']' | b'}')) {
        return Err(unexpected(input, "a value after the comma or colon"));
    }
    let mut nesting = Nesting::default();
    let mut end = 0;
    while let Some(byte) = input.peek(end)? {
        if !nesting.is_open() && (byte.is_ascii_whitespace() || b",]}".contains(&byte)) {
            return Ok(end);
        }
        nesting.push(byte).map_err(|why| refused(input.line(), why))?;
        end += 1;
        end += nesting.plain_bytes(&input.text()[end..]);
        input.check_size(end)?;
        if !nesting.is_open() && b"\"]}".contains(&byte) {
            return Ok(end);
        }
    }
    Err(refused(input.line(), "a quote or bracket is not closed; the file may be truncated"))
}

/// Whether an array starts here, and not a malformed line such as `[INFO] start`.
pub fn starts_array(input: &mut Input) -> Result<bool, Error> {
    if !input.text().starts_with(b"[") {
        return Ok(false);
    }
    let Some(end) = near_line_end(input, 0)? else { return Ok(true) };
    let line = input.text()[..end].trim_ascii_end();
    let Err(error) = serde_json::from_slice::<IgnoredAny>(line) else { return Ok(true) };
    if error.is_eof() && matches!(line, [.., b'[' | b',' | b':']) {
        return Ok(true);
    }
    if !error.is_eof() && line[1..].trim_ascii_start().first().is_some_and(u8::is_ascii_alphanumeric) {
        return Ok(false);
    }
    let Some(next_end) = near_line_end(input, end)? else { return Ok(true) };
    let next = input.text()[end..next_end].trim_ascii();
    Ok(!next.starts_with(b"{") || serde_json::from_slice::<IgnoredAny>(next).is_err())
}

/// The end of the next line that is not blank, if it is within the lookahead.
fn near_line_end(input: &mut Input, from: usize) -> Result<Option<usize>, Error> {
    let mut has_text = false;
    for at in from..LOOKAHEAD_BYTES {
        match input.peek(at)? {
            None => return Ok(Some(at)),
            Some(b'\r' | b'\n') if has_text => return Ok(Some(at)),
            Some(byte) => has_text |= !byte.is_ascii_whitespace(),
        }
    }
    Ok(None)
}

/// Whether the input starts with `pattern`, ignoring white space and digits. Reads only as far as it matches.
pub fn starts_like(input: &mut Input, mut pattern: &[u8]) -> Result<bool, Error> {
    for at in 0..LOOKAHEAD_BYTES {
        let [expected, rest @ ..] = pattern else { return Ok(true) };
        match input.peek(at)? {
            Some(byte) if byte == *expected => pattern = rest,
            Some(byte) if byte.is_ascii_whitespace() || byte.is_ascii_digit() => {}
            _ => break,
        }
    }
    Ok(false)
}
