//! Reads the data files of `drover load`: TSV, CSV, JSON lines, arrays and objects, and exports of etcd and Consul.
//!
//! # Model
//!
//! `encoding` converts the source to UTF-8, `input` buffers it and counts lines, and `table` or `json` makes rows of it.
//! A problem has one of three outcomes:
//!
//! | outcome | when |
//! |---|---|
//! | [`Item::Warning`] | the format defines the meaning, but the author may have intended another |
//! | [`Item::Malformed`] | one row cannot be read, and the start of the next is certain |
//! | [`Error`] | the problem also puts other rows in doubt, so reading stops |
//!
//! `sort` puts the rows of a large input in key order, and `batch` cuts them into requests.
//!
//! # Invariants
//!
//! - Every dump reads back unchanged, whatever its keys and values. No detection rule may match one, so a TSV dump
//!   escapes a key that [resembles a comment](resembles_comment).
//! - A row that says that it expires never becomes permanent, except with [`Layout::drop_expiry`].
//! - Memory is a small multiple of [`Layout::max_row_bytes`], whatever the input.
//! - The reader waits for later lines only if the first leaves the layout open, so a slow pipe loads as it arrives.
//! - Messages never contain control characters from the file.

mod batch;
mod encoding;
mod expiry;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod input;
mod item;
mod json;
mod layout;
mod names;
mod repeats;
mod sort;
pub mod spreadsheet;
mod table;

use std::io::Read;

pub use batch::{Put, chunks, chunks_within, last_rows};
use bytes::Bytes;
use data_encoding::HEXLOWER_PERMISSIVE;
pub use encoding_rs::Encoding;
use input::Input;
use item::Items;
pub use item::{Error, Item, Problem, Row};
pub use layout::{Column, Format, Layout};
pub use repeats::Repeats;
pub use sort::{RowSort, Rows, SortedBatch, SortedRows, SortedStart};
pub use table::resembles_comment;

/// The rows of a file and their problems, in order. Ends after the first error.
pub struct Reader {
    parser: Option<Parser>,
    items: Items,
}

enum Parser {
    Table(Box<table::Table>),
    Json(Box<json::Json>),
}

impl Reader {
    /// Reads the start of `source` to detect what `layout` leaves open.
    ///
    /// # Errors
    /// If the source cannot be read, or its encoding, delimiter or header is ambiguous.
    pub fn new(source: impl Read + Send + 'static, layout: &Layout) -> Result<Self, Error> {
        let input = Input::new(Box::new(source), layout)?;
        let mut items = Items::default();
        let parser = match layout.format {
            Format::Tsv | Format::Csv => Parser::Table(Box::new(table::Table::new(input, layout, &mut items)?)),
            Format::Json => Parser::Json(Box::new(json::Json::new(input, layout))),
        };
        Ok(Self { parser: Some(parser), items })
    }
}

impl Iterator for Reader {
    type Item = Result<Item, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(item) = self.items.pop() {
                return Some(Ok(item));
            }
            let more = match self.parser.as_mut()? {
                Parser::Table(table) => table.advance(&mut self.items),
                Parser::Json(json) => json.advance(&mut self.items),
            };
            match more {
                Ok(true) => {}
                Ok(false) => self.parser = None,
                Err(error) => {
                    self.parser = None;
                    self.items = Items::default();
                    return Some(Err(error));
                }
            }
        }
    }
}

/// Reads pairs of hexadecimal digits.
///
/// # Errors
/// If the text has other characters or an odd length.
pub fn parse_hex(text: &str) -> Result<Bytes, String> {
    decode_hex(text.as_bytes())
}

fn decode_hex(digits: &[u8]) -> Result<Bytes, String> {
    HEXLOWER_PERMISSIVE.decode(digits).map(Bytes::from).map_err(|_| "not pairs of hexadecimal digits".to_owned())
}

#[cfg(test)]
mod tests;
