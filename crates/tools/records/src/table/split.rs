//! Splits TSV and CSV into records and cells.
//!
//! For CSV, it first finds the end of a record and checks its quotes, which a CSV library would accept in any place. All
//! searches use `memchr`, because a loop over each byte would take most of the time of a load.

use memchr::{memchr, memchr_iter};

use super::delimiter;
use crate::input::Input;
use crate::item::refused;
use crate::{Error, Format, Layout};

const MAX_COLUMNS: usize = 1 << 16;

/// One row of a table.
#[derive(Clone)]
pub struct Record {
    pub line: u64,
    /// Empty if the record has a defect.
    pub cells: Vec<Vec<u8>>,
    pub defect: Option<String>,
    /// Whether the record is quoted and terminated as a CSV dump is.
    pub like_dump: bool,
    /// Whether the record starts with an unquoted `#`, and the layout does not say what that means.
    pub starts_with_hash: bool,
}

impl Record {
    /// The number of cells up to the last that is not empty.
    pub fn width(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1)
    }

    /// Spaces before a delimiter are a key, so they do not count as blank.
    pub fn is_blank(&self) -> bool {
        let only_spaces = matches!(&self.cells[..], [cell] if cell.trim_ascii().is_empty());
        self.defect.is_none() && (self.width() == 0 || only_spaces)
    }

    /// Moves two cells out of the record. The indexes may be equal.
    pub fn take_cells(&mut self, [first, second]: [usize; 2]) -> [Vec<u8>; 2] {
        let one = std::mem::take(&mut self.cells[first]);
        let other = if first == second { one.clone() } else { std::mem::take(&mut self.cells[second]) };
        [one, other]
    }
}

/// A position in a CSV record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Quoting {
    CellStart,
    Plain,
    Open,
    Closed,
    /// Text follows a closing quote.
    Stray,
}

impl Quoting {
    pub fn after(self, byte: u8, is_delimiter: bool) -> Self {
        match (self, byte) {
            (Self::Open, b'"') => Self::Closed,
            (Self::Open, _) | (Self::CellStart | Self::Closed, b'"') => Self::Open,
            _ if is_delimiter => Self::CellStart,
            (Self::Closed, _) => Self::Stray,
            _ => Self::Plain,
        }
    }

    /// The number of bytes at the start of `text` that leave this state as it is.
    fn unchanged_bytes(self, text: &[u8], delimiter: u8) -> usize {
        match self {
            Self::Open => bytes_before(b'"', text),
            Self::Plain => bytes_before(delimiter, text),
            Self::CellStart | Self::Closed | Self::Stray => 0,
        }
    }
}

pub struct Splitter {
    input: Input,
    pub delimiter: u8,
    is_csv: bool,
    raw: bool,
    comments: Option<bool>,
}

impl Splitter {
    pub fn new(input: Input, delimiter: u8, layout: &Layout) -> Self {
        Self { input, delimiter, is_csv: layout.format == Format::Csv, raw: layout.raw, comments: layout.comments }
    }

    pub fn read(&mut self) -> Result<Option<Record>, Error> {
        let Some(end) = self.next_line()? else { return Ok(None) };
        let has_quotes = self.is_csv && memchr(b'"', &self.input.text()[..end]).is_some();
        let (end, stray) = if has_quotes { self.quoted_end(end)? } else { (end, None) };
        let (text, rest) = self.input.text().split_at(end);
        let cells = match stray {
            Some(stray) => Err(stray_quote(text) + &delimiter::hint(&[stray])),
            None if has_quotes => Ok(unquote(text, self.delimiter)),
            None => {
                // Text mode on Windows turns CRLF into CR CR LF.
                let crs = text.iter().rev().take(if self.raw { 1 } else { 2 }).take_while(|&&byte| byte == b'\r');
                Ok(split(&text[..end - crs.count()], self.delimiter))
            }
        };
        let line = self.input.line();
        let (cells, defect) = cells.map_or_else(|why| (Vec::new(), Some(why)), |cells| (cells, None));
        if cells.len() > MAX_COLUMNS {
            return Err(refused(
                line,
                format!("the row is over the limit of {MAX_COLUMNS} columns; check --delimiter"),
            ));
        }
        let like_dump = has_quotes && matches!(text, [b'"', .., b'"']) && rest.starts_with(b"\n");
        let starts_with_hash = self.comments.is_none() && text.starts_with(b"#");
        self.input.consume_line(end);
        Ok(Some(Record { line, cells, defect, like_dump, starts_with_hash }))
    }

    /// Moves past any declared comments, whose quotes mean nothing, and returns the length of the next line.
    fn next_line(&mut self) -> Result<Option<usize>, Error> {
        loop {
            match self.input.next_line()? {
                Some(end) if self.comments == Some(true) && self.input.text().starts_with(b"#") => {
                    self.input.consume_line(end);
                }
                end => return Ok(end),
            }
        }
    }

    /// Extends a record over its quoted line breaks. Returns its end, and the first byte of any text that follows a
    /// closing quote.
    fn quoted_end(&mut self, mut end: usize) -> Result<(usize, Option<u8>), Error> {
        let mut state = Quoting::CellStart;
        let mut from = 0;
        let mut stray = None;
        loop {
            let mut text = &self.input.text()[from..end];
            while let Some((&byte, rest)) = text[state.unchanged_bytes(text, self.delimiter)..].split_first() {
                state = state.after(byte, byte == self.delimiter);
                stray = stray.or((state == Quoting::Stray).then_some(byte));
                text = rest;
            }
            // Stray text on a later line means that another row's opening quote was taken for the closing one.
            if (stray.is_some() && from > 0) || (state == Quoting::Open && self.input.peek(end)?.is_none()) {
                let why = "a quote is not closed, so the following rows would become part of this one; close it, or \
                           pass --format tsv --raw with a --delimiter if quotes are data";
                return Err(refused(self.input.line(), format!("{why}{}", delimiter::hint(stray.as_slice()))));
            }
            if state != Quoting::Open {
                return Ok((end, stray));
            }
            from = end;
            end = self.input.line_end(end + 1)?;
        }
    }
}

fn stray_quote(text: &[u8]) -> String {
    match text.starts_with(b"\"\0") {
        true => "text follows a closing quote; if the file is UTF-16, pass --encoding utf-16le".to_owned(),
        false => "text follows a closing quote; quote the whole cell and double the quotes inside it".to_owned(),
    }
}

/// The number of bytes before the first `byte`, or else all of them.
fn bytes_before(byte: u8, text: &[u8]) -> usize {
    memchr(byte, text).unwrap_or(text.len())
}

/// The cells of a record without quoting, or one more than the limit allows.
fn split(text: &[u8], delimiter: u8) -> Vec<Vec<u8>> {
    let mut start = 0;
    let ends = memchr_iter(delimiter, text).chain([text.len()]).take(MAX_COLUMNS + 1);
    ends.map(|end| text[std::mem::replace(&mut start, end + 1)..end].to_vec()).collect()
}

/// The cells of a record whose quotes have been checked, or one more than the limit allows.
fn unquote(mut text: &[u8], delimiter: u8) -> Vec<Vec<u8>> {
    let mut cells = Vec::new();
    loop {
        let (cell, rest) = match text.strip_prefix(b"\"") {
            Some(quoted) => quoted_cell(quoted),
            None => {
                let (cell, rest) = text.split_at(bytes_before(delimiter, text));
                (cell.to_vec(), rest)
            }
        };
        cells.push(cell);
        match rest {
            [_delimiter, next @ ..] if cells.len() <= MAX_COLUMNS => text = next,
            _ => return cells,
        }
    }
}

/// Takes the text after an opening quote. Returns the cell, and the text after its closing quote.
fn quoted_cell(mut text: &[u8]) -> (Vec<u8>, &[u8]) {
    let mut cell = Vec::new();
    loop {
        let (part, rest) = text.split_at(bytes_before(b'"', text));
        cell.extend_from_slice(part);
        let Some(next) = rest.strip_prefix(b"\"\"") else { return (cell, rest.get(1..).unwrap_or_default()) };
        cell.push(b'"');
        text = next;
    }
}
