//! Reads the output of `aws dynamodb scan`, one item at a time.
//!
//! A file has one or more *pages*. A page is an object with `Items`, or that list alone, as `--query Items` prints it.

use std::cell::Cell;
use std::fmt;
use std::io::{self, BufRead, Read};
use std::path::Path;

use drover_types::escape_controls;
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::reader::{DAMAGED, MAX_LINE_BYTES, place};
use crate::error::{Context, Error, Result};

/// The members that say that another page follows.
const CURSORS: [&str; 2] = ["NextToken", "LastEvaluatedKey"];
const OTHER_MEMBERS: [&str; 5] = ["Items", "Count", "ScannedCount", "ConsumedCapacity", "ResponseMetadata"];

/// Receives the text of an item, and the number of its first line.
type Each<'a> = &'a mut dyn FnMut(u64, &str) -> Result<()>;

/// Whether a file that starts like this is a scan.
pub fn recognizes(start: &[u8]) -> bool {
    let start = Vec::from_iter(start.iter().copied().filter(|byte| !byte.is_ascii_whitespace()));
    let opens_with = |name: &&str| start.starts_with(format!("{{\"{name}\"").as_bytes());
    start.starts_with(b"[") || CURSORS.iter().chain(&OTHER_MEMBERS).any(opens_with)
}

/// Returns whether the file has the last page of a scan.
pub fn read(path: &Path, text: &mut dyn BufRead, each: Each<'_>) -> Result<bool> {
    let position = &Position { line: Cell::new(1), item_bytes: Cell::new(0) };
    let mut input = serde_json::Deserializer::from_reader(Source { text, position, in_indentation: true });
    let mut pages = Pages { path, position, each, error: None };
    let mut has_end = false;
    let error = loop {
        match pages.deserialize(&mut input) {
            Ok(is_last) => has_end |= is_last,
            Err(error) => break error,
        }
        match input.end() {
            Ok(()) => return Ok(has_end),
            Err(error) if error.is_io() => break error,
            // Another page follows.
            Err(_) => {}
        }
    };
    Err(pages.error.unwrap_or_else(|| {
        let why = error.to_string().replace(&format!(" at line {} column {}", error.line(), error.column()), "");
        let kind = if error.is_io() || error.is_eof() { DAMAGED } else { "this is not the JSON of a scan" };
        Error::Input(format!("{kind}: {:.300}", escape_controls(&why, &[]))).context(place(path, position.line.get()))
    }))
}

struct Position {
    line: Cell<u64>,
    /// The bytes since the end of the last item or page.
    item_bytes: Cell<usize>,
}

/// Counts lines and limits the size of an item. It drops indentation, which can be most of a deeply nested item.
struct Source<'a> {
    text: &'a mut dyn BufRead,
    position: &'a Position,
    in_indentation: bool,
}

impl Read for Source<'_> {
    /// Returns one byte at a time, as serde_json asks for them.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Position { line, item_bytes } = self.position;
        while let (Some(slot), Some(&byte)) = (buffer.first_mut(), self.text.fill_buf()?.first()) {
            self.text.consume(1);
            if self.in_indentation && byte == b' ' {
                continue;
            }
            *slot = byte;
            self.in_indentation = byte == b'\n';
            line.set(line.get() + u64::from(byte == b'\n'));
            if item_bytes.replace(item_bytes.get() + 1) > MAX_LINE_BYTES {
                return Err(io::Error::other(format!("an item is longer than {} MiB", MAX_LINE_BYTES >> 20)));
            }
            return Ok(1);
        }
        Ok(0)
    }
}

/// Reads a page, and returns whether it is the last.
struct Pages<'a> {
    path: &'a Path,
    position: &'a Position,
    each: Each<'a>,
    /// A deserializer's own errors cannot carry it.
    error: Option<Error>,
}

impl<'de> DeserializeSeed<'de> for &mut Pages<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<bool, D::Error> {
        self.position.item_bytes.set(0);
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Pages<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of items")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
        while let Some(item) = items.next_element::<Box<RawValue>>()? {
            self.position.item_bytes.set(0);
            let line = self.position.line.get() - item.get().matches('\n').count() as u64;
            self.error = (self.each)(line, item.get()).with_context(|| place(self.path, line)).err();
            if self.error.is_some() {
                return Err(de::Error::custom(""));
            }
        }
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<bool, A::Error> {
        let mut has_items = false;
        let mut is_last = true;
        while let Some(name) = members.next_key::<String>()? {
            if name == "Items" {
                members.next_value_seed(&mut *self)?;
                has_items = true;
            } else if members.next_value::<Option<IgnoredAny>>()?.is_some() && CURSORS.contains(&name.as_str()) {
                is_last = false;
            }
        }
        if has_items { Ok(is_last) } else { Err(de::Error::missing_field("Items")) }
    }
}
