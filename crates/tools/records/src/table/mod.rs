//! Rows of TSV and CSV.
//!
//! `delimiter` and `header` detect the layout from a bounded number of first rows. `split` then yields one record at a
//! time, and two of its cells become the key and the value.
//!
//! Blank records are skipped. A record with a defect is reported as malformed, and reading continues. Reading stops if
//! a record suggests that the whole file has another format than the one given (`doubt`), may be a comment
//! (`comments`), or has an expiry.

mod comments;
mod delimiter;
mod doubt;
mod header;
mod split;
mod undeclared;

use bytes::Bytes;
use comments::Comments;
pub use comments::resembles_comment;
use drover_types::unescape;
use memchr::memchr;
use split::{Record, Splitter};
use undeclared::UndeclaredHeader;

use crate::input::{Input, LOOKAHEAD_BYTES};
use crate::item::{Items, refused};
use crate::{Column, Error, Format, Layout, decode_hex, expiry, spreadsheet};

/// How many rows the detection of the delimiter and the header may read.
const LOOKAHEAD_ROWS: usize = 32;

pub struct Table {
    splitter: Splitter,
    layout: Layout,
    /// Whether the file starts with a byte-order mark.
    is_marked: bool,
    /// Records that the search for the header read.
    ahead: std::vec::IntoIter<Record>,
    /// The indexes of the key and the value.
    columns: [usize; 2],
    /// The header, or else the first row. Other rows should have as many columns.
    model: Option<Record>,
    /// The indexes and names of the columns whose expiry times would be lost.
    expiry_columns: Vec<(usize, String)>,
    comments: Comments,
    undeclared: UndeclaredHeader,
}

impl Table {
    pub fn new(mut input: Input, layout: &Layout, items: &mut Items) -> Result<Self, Error> {
        let delimiter = delimiter::choose(&mut input, layout, items)?;
        let is_marked = input.is_marked();
        let mut splitter = Splitter::new(input, delimiter, layout);
        let mut ahead = if layout.header { header_candidates(&mut splitter, layout)? } else { Vec::new() };
        let mut comments = Comments::default();
        if layout.skip_lines.is_none() {
            let count = comments.above_header(&ahead, |record| header::has_names(record, layout))?;
            if let Some(first) = ahead.drain(..count).next() {
                items.warn(first.line, "the comments above the header are skipped; --comments also skips later ones");
            }
        }
        let at = header::locate(&ahead, layout, items)?;
        let mut ahead = ahead.into_iter();
        let model = ahead.nth(at);
        if let Some(Record { line, defect: Some(why), .. }) = model {
            return Err(refused(line, why));
        }
        if let Some(header) = model.as_ref().filter(|_| layout.format == Format::Tsv && !layout.raw)
            && header.cells.iter().all(|cell| matches!(cell[..], [b'"', .., b'"']))
        {
            let why = "the header is quoted, but quotes are data in TSV; pass --format csv, or --raw to keep them";
            return Err(refused(header.line, why));
        }
        let columns = header::columns(model.as_ref(), layout)?;
        if let Some(header) = &model {
            header::warn_of_columns(header, columns, layout, items);
        }
        let expiry_columns = match &model {
            Some(header) if !layout.drop_expiry => header::expiry_columns(header, columns),
            _ => Vec::new(),
        };
        let undeclared = UndeclaredHeader::new(layout);
        let layout = layout.clone();
        Ok(Self { splitter, layout, is_marked, ahead, columns, model, expiry_columns, comments, undeclared })
    }

    /// Reads one record. Returns false at the end of the file.
    pub fn advance(&mut self, items: &mut Items) -> Result<bool, Error> {
        let record = self.ahead.next().map_or_else(|| self.splitter.read(), |record| Ok(Some(record)))?;
        let Some(mut record) = record else {
            self.undeclared.decide(items);
            return Ok(false);
        };
        if record.is_blank() {
            self.check_title(&record)?;
            return Ok(true);
        }
        self.comments.check(&record, self.model.is_none())?;
        if let Some(why) = doubt::refusal(&record, self.columns, &self.layout, self.is_marked) {
            return Err(refused(record.line, why));
        }
        if let Some(why) = self.defect(&record) {
            items.row(record.line, Err(why));
            return Ok(true);
        }
        self.check_first_row(&record)?;
        self.check_expiry(&record)?;
        self.undeclared.observe(&record, self.columns, items);
        self.warn(&record, items);
        let has_escape = self.layout.format == Format::Tsv
            && !self.layout.raw
            && self.columns.iter().any(|&at| doubt::has_escape(&record.cells[at], b"nrt0"));
        self.model.get_or_insert_with(|| record.clone());
        let [key, value] = record.take_cells(self.columns).map(|cell| self.decode(cell));
        if has_escape && key.is_ok() && value.is_ok() {
            items.warn(record.line, r"\n, \r, \t and \0 are decoded as escapes; pass --raw if backslashes are literal");
        }
        items.row(record.line, key.and_then(|key| Ok((key, value?))));
        Ok(true)
    }

    /// The record whose columns the others must match. A value column given by number allows any.
    fn binding_model(&self) -> Option<&Record> {
        self.model.as_ref().filter(|_| !matches!(self.layout.value, Some(Column::At(_))))
    }

    /// The number of columns up to the key and the value.
    fn needed(&self) -> usize {
        self.columns[0].max(self.columns[1]) + 1
    }

    fn defect(&self, record: &Record) -> Option<String> {
        if record.defect.is_some() {
            return record.defect.clone();
        }
        let count = record.cells.len();
        if let Some((at, what)) = self.columns.into_iter().zip(["key", "value"]).find(|(at, _)| *at >= count) {
            if record.starts_with_hash {
                return Some(comments::MALFORMED.to_owned());
            }
            let first = &record.cells[0];
            let hint = if first.contains(&self.splitter.delimiter) { String::new() } else { delimiter::hint(first) };
            return Some(format!("has {count} column(s), the {what} is in column {}{hint}", at + 1));
        }
        if self.layout.format == Format::Tsv
            && count > self.model.as_ref().map_or(self.needed(), |model| model.cells.len())
            && record.cells[..count - 1].iter().skip(1).any(|cell| cell.contains(&b'\r'))
        {
            return Some(
                "a CR separates rows here, but other lines end with LF; use one kind of line break".to_owned(),
            );
        }
        if self.layout.format == Format::Tsv
            && !self.layout.raw
            && count > self.needed()
            && self.columns.iter().any(|&at| doubt::is_cut_quote(&record.cells[at..]))
        {
            let why =
                "a quoted cell has a tab, but quotes are data in TSV; pass --format csv --delimiter tab, or --raw";
            return Some(why.to_owned());
        }
        // A spreadsheet pads all rows to the widest, so the model's empty cells do not excuse a stray delimiter.
        let model = self.binding_model().filter(|model| record.width() > model.width().max(self.needed()))?;
        let exceeds_header = self.layout.header && record.width() > model.cells.len();
        (exceeds_header || self.has_stray_delimiter(record)).then(|| self.too_wide(record, model))
    }

    /// Tells a stray delimiter from an optional column, in a record that is wider than another.
    fn has_stray_delimiter(&self, wide: &Record) -> bool {
        self.has_split_value(wide)
            || (self.splitter.delimiter == b',' && doubt::has_split_cell(&wide.cells[..=self.needed()]))
    }

    /// Whether a stray comma may have pushed the value, or a part of it, into an ignored column, as in `apple,19,90`,
    /// `7,Doe, Jo` and `Doe, Jo,7`.
    fn has_split_value(&self, record: &Record) -> bool {
        let [key, value] = self.columns;
        let Some([cell, next]) = record.cells.get(value..value + 2) else { return false };
        let is_ignored = key != value + 1 && !next.is_empty();
        let is_split = cell.starts_with(b" ") || next.starts_with(b" ") || doubt::is_split_number(cell, next);
        self.splitter.delimiter == b',' && is_ignored && is_split
    }

    /// Without a header, the first row has no model. It is refused if it may have a stray delimiter, because all the
    /// others may have one too. A weaker sign counts once a narrower row follows.
    fn check_first_row(&self, record: &Record) -> Result<(), Error> {
        match self.binding_model() {
            None if self.layout.value.is_none() && self.has_split_value(record) => {
                let why = "a comma either starts a further column or is part of a cell, as in 19,90; quote such cells, \
                           or pass --value-column 2 to ignore the further columns";
                Err(refused(record.line, why))
            }
            Some(first)
                if !self.layout.header && first.width() > record.cells.len() && self.has_stray_delimiter(first) =>
            {
                Err(refused(first.line, self.too_wide(first, record)))
            }
            _ => Ok(()),
        }
    }

    /// A spreadsheet pads a title with empty cells, so only the `blank` record below tells it from a key without a value.
    fn check_title(&self, blank: &Record) -> Result<(), Error> {
        match &self.model {
            Some(first)
                if !self.layout.header
                    && self.layout.skip_lines.is_none()
                    && first.width() == 1
                    && first.line + 1 == blank.line
                    && blank.cells.len() > 1 =>
            {
                let why = format!(
                    "this is either a title or a key with an empty value; pass --skip-lines {} or --skip-lines 0",
                    first.line
                );
                Err(refused(first.line, why))
            }
            _ => Ok(()),
        }
    }

    fn check_expiry(&self, record: &Record) -> Result<(), Error> {
        let is_set = |at: usize| record.cells.get(at).is_some_and(|cell| expiry::is_set(cell));
        match self.expiry_columns.iter().find(|(at, _)| is_set(*at)) {
            Some((_, name)) => Err(refused(record.line, expiry::refusal("column", name))),
            None => Ok(()),
        }
    }

    fn too_wide(&self, wide: &Record, narrow: &Record) -> String {
        format!(
            "has {} columns, but line {} has {}; {} a cell that contains {:?}, or pass --value-column {} to ignore the \
             extra columns",
            wide.width(),
            narrow.line,
            narrow.width().max(self.needed()),
            if self.layout.format == Format::Csv { "quote" } else { "escape" },
            char::from(self.splitter.delimiter),
            self.columns[1] + 1,
        )
    }

    fn warn(&self, record: &Record, items: &mut Items) {
        let mut warn = |why| items.warn(record.line, why);
        match &self.model {
            _ if !self.layout.header
                && (self.model.is_none() || record.line <= LOOKAHEAD_ROWS as u64)
                && header::has_names(record, &self.layout) =>
            {
                warn(undeclared::WARNING);
            }
            Some(header) if self.layout.header && header.cells == record.cells => {
                warn("this repeats the header but is read as a row; load concatenated files one at a time");
            }
            _ => {}
        }
        if !self.layout.header
            && self
                .binding_model()
                .is_some_and(|first| first.width() > record.cells.len() || record.width() > first.cells.len())
        {
            warn("rows differ in width, so a stray delimiter may cut a value short; --value-column NUMBER allows this");
        } else if self.layout.value.is_none() && record.width() > self.needed() {
            warn("columns other than the key and the value are ignored; --value-column chooses the value");
        }
        if record.starts_with_hash && self.model.is_none() {
            warn("this starts with # but is read as a row; pass --comments to skip such lines");
        }
        if self.layout.raw || record.like_dump {
            return;
        }
        if self.layout.encoding.is_none() && doubt::is_like_utf16(record) {
            warn("this row looks like UTF-16, and its NULs are kept; use one encoding, or pass --raw if it is binary");
        }
        if self.layout.format == Format::Csv {
            if record.cells.iter().any(|cell| doubt::holds_rows(cell, self.splitter.delimiter)) {
                warn(
                    "a quoted cell has lines that look like rows; if quotes are data, pass --format tsv --raw with a \
                     --delimiter",
                );
            }
            if self.model.is_none() && self.layout.delimiter.is_none() && record.cells[0].contains(&b'|') {
                warn("'|' is read as data; pass --delimiter '|' if it separates the columns");
            }
        }
        for cell in self.columns.map(|at| &record.cells[at]) {
            match self.layout.format {
                Format::Tsv if cell.starts_with(b"\"") => {
                    warn("quotes are data in TSV; if they enclose cells, pass --format csv --delimiter tab");
                }
                Format::Csv if std::str::from_utf8(cell).is_err() => warn(
                    "bytes that are not UTF-8 are kept as they are; pass --encoding (such as windows-1252) if they are \
                     text, or --raw if they are binary",
                ),
                _ if cell.starts_with(b" ") || cell.ends_with(b" ") => {
                    warn("spaces around a cell are part of it; remove them unless they are intended");
                }
                _ => {}
            }
        }
    }

    fn decode(&self, cell: Vec<u8>) -> Result<Bytes, String> {
        let bytes = match &self.layout {
            Layout { hex: true, .. } => decode_hex(&cell)?,
            Layout { format: Format::Tsv, raw: false, .. } => unescape_cell(cell)?,
            _ => Bytes::from(cell),
        };
        Ok(if self.layout.spreadsheet { spreadsheet::restore(bytes) } else { bytes })
    }
}

/// Reads from the first record that is not blank until one is certainly the header, or the lookahead ends.
fn header_candidates(splitter: &mut Splitter, layout: &Layout) -> Result<Vec<Record>, Error> {
    let mut records = Vec::new();
    let mut bytes = 0;
    while let Some(record) = splitter.read()? {
        if records.is_empty() && record.is_blank() {
            continue;
        }
        let found = layout.skip_lines.is_some() || header::has_names(&record, layout);
        bytes += record.cells.iter().map(|cell| cell.len() + 1).sum::<usize>();
        records.push(record);
        if found || records.len() == LOOKAHEAD_ROWS || bytes > LOOKAHEAD_BYTES {
            break;
        }
    }
    Ok(records)
}

fn unescape_cell(cell: Vec<u8>) -> Result<Bytes, String> {
    let text = String::from_utf8(cell)
        .map_err(|_| "is not UTF-8; pass --encoding (such as windows-1252) for text, or --raw to keep the bytes")?;
    if memchr(b'\\', text.as_bytes()).is_none() {
        return Ok(Bytes::from(text));
    }
    let unescaped = match text.as_bytes() {
        br"\N" => Err(r"\N is a database's NULL: export as CSV instead".to_owned()),
        // A dump writes these four bytes as `\xNN`.
        [b'A'..=b'Z' | b'c'..=b'e', b':', b'\\', b'n' | b'r' | b't' | b'0', ..] => {
            Err("a cell is either a Windows path or has an escape: write an escape as \\xNN".to_owned())
        }
        _ => unescape(&text),
    };
    unescaped.map(Bytes::from).map_err(|why| format!("{why}, or pass --raw if backslashes are literal"))
}
