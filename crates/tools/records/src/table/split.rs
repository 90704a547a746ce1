//! Splits TSV and CSV into records and cells.
//!
//! `csv_core` accepts any quoting, so this module first finds the end of a record and checks its quotes.

use csv_core::{ReadRecordResult, ReaderBuilder};

use super::delimiter;
use crate::input::Input;
use crate::item::refused;
use crate::{Error, Format, Layout};

const MAX_COLUMNS: usize = 1 << 16;

/// One row of a table.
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
}

pub struct Splitter {
    input: Input,
    pub delimiter: u8,
    /// `None` for TSV.
    csv: Option<csv_core::Reader>,
    raw: bool,
    comments: Option<bool>,
}

impl Splitter {
    pub fn new(input: Input, delimiter: u8, layout: &Layout) -> Self {
        let csv = (layout.format == Format::Csv).then(|| {
            let mut csv = ReaderBuilder::new().delimiter(delimiter).build();
            // The first read strips a byte-order mark, which would shift the quotes after they were checked.
            csv.read_field(b"\n", &mut [0]);
            csv
        });
        Self { input, delimiter, csv, raw: layout.raw, comments: layout.comments }
    }

    pub fn read(&mut self) -> Result<Option<Record>, Error> {
        let Some(end) = self.next_line()? else { return Ok(None) };
        let has_quotes = self.csv.is_some() && self.input.text()[..end].contains(&b'"');
        let (end, stray) = if has_quotes { self.quoted_end(end)? } else { (end, None) };
        let (text, rest) = self.input.text().split_at(end);
        let cells = match (&mut self.csv, stray) {
            (_, Some(stray)) => Err(stray_quote(text) + &delimiter::hint(&[stray])),
            (Some(csv), None) if has_quotes => Ok(unquote(csv, text, self.delimiter)),
            _ => {
                // Text mode on Windows turns CRLF into CR CR LF.
                let crs = text.iter().rev().take(if self.raw { 1 } else { 2 }).take_while(|&&byte| byte == b'\r');
                let cells = text[..end - crs.count()].split(|&byte| byte == self.delimiter);
                Ok(cells.take(MAX_COLUMNS + 1).map(<[u8]>::to_vec).collect())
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
            for &byte in &self.input.text()[from..end] {
                state = state.after(byte, byte == self.delimiter);
                stray = stray.or((state == Quoting::Stray).then_some(byte));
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

/// The cells of a complete record, or one more than the limit allows.
fn unquote(csv: &mut csv_core::Reader, text: &[u8], delimiter: u8) -> Vec<Vec<u8>> {
    let most_cells = memchr::memchr_iter(delimiter, text).count().min(MAX_COLUMNS) + 1;
    let mut bytes = vec![0; text.len() + 1];
    let mut ends = vec![0; most_cells];
    let (result, _, written, mut count) = csv.read_record(text, &mut bytes, &mut ends);
    if result == ReadRecordResult::InputEmpty {
        count += csv.read_record(b"\n", &mut bytes[written..], &mut ends[count..]).3;
    }
    let mut start = 0;
    ends[..count].iter().map(|&end| bytes[std::mem::replace(&mut start, end)..end].to_vec()).collect()
}
