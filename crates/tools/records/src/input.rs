//! Buffered text with lookahead, line numbers and the limit on a row's size.

use std::io::Read;

use memchr::{memchr, memchr2, memchr2_iter};

use crate::encoding::Decoded;
use crate::item::refused;
use crate::{Error, Format, Layout};

/// How far detection looks ahead.
pub const LOOKAHEAD_BYTES: usize = 64 << 10;
/// A buffer past the first size grows directly to the second, which holds any row within the default limit.
const LARGE_ROW_BYTES: usize = 1 << 20;
const LARGE_CAPACITY_BYTES: usize = 65 << 20;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The text that has not been consumed. Offsets count from its start, which parsers keep at the start of a row.
pub struct Input {
    source: Decoded,
    buffer: Vec<u8>,
    start: usize,
    line: u64,
    /// Whether a CR alone ends a line.
    cr_ends_line: bool,
    /// Whether the last consumed byte was such a CR, so that an LF belongs to the same line break.
    after_cr: bool,
    is_binary: bool,
    max_row_bytes: usize,
}

impl Input {
    pub fn new(source: Box<dyn Read + Send>, layout: &Layout) -> Result<Self, Error> {
        let mut input = Self {
            source: Decoded::new(source, layout)?,
            buffer: Vec::new(),
            start: 0,
            line: 1,
            cr_ends_line: true,
            after_cr: false,
            is_binary: layout.is_binary(),
            max_row_bytes: layout.max_row_bytes,
        };
        input.cr_ends_line = layout.format == Format::Csv || !input.uses_lf(layout.format)?;
        for _ in 0..layout.skip_lines.unwrap_or(0) {
            let Some(end) = input.next_line()? else { break };
            input.consume_line(end);
        }
        Ok(input)
    }

    /// Whether an LF is at or near the first line break. A CR alone is then data.
    fn uses_lf(&mut self, format: Format) -> Result<bool, Error> {
        // A JSON array may be one line of any length.
        let from = if format == Format::Json { 0 } else { self.line_end(0)? };
        for at in from..from + LOOKAHEAD_BYTES {
            match self.peek(at)? {
                Some(b'\n') => return Ok(true),
                Some(_) => {}
                None => break,
            }
        }
        Ok(false)
    }

    /// The number of the current line.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Whether the file starts with a byte-order mark.
    pub fn is_marked(&self) -> bool {
        self.source.is_marked
    }

    /// The buffered text.
    pub fn text(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    /// The byte at an offset, or `None` past the end of the file.
    pub fn peek(&mut self, at: usize) -> Result<Option<u8>, Error> {
        while self.start + at >= self.buffer.len() {
            self.buffer.drain(..std::mem::take(&mut self.start));
            if self.buffer.len() > LARGE_ROW_BYTES {
                // Untouched capacity costs no memory, while repeated doubling leaves copies behind.
                self.buffer.reserve(LARGE_CAPACITY_BYTES.saturating_sub(self.buffer.len()));
            }
            if !self.source.append_to(&mut self.buffer)? {
                let Some(encoding) = self.source.invalid else { return Ok(None) };
                self.consume(self.buffer.len());
                let why = format!("the text is not valid {}; fix the file or pass another --encoding", encoding.name());
                return Err(refused(self.line, why));
            }
        }
        Ok(Some(self.buffer[self.start + at]))
    }

    /// Refuses a row of this size if it is over the limit.
    pub fn check_size(&self, row_bytes: usize) -> Result<(), Error> {
        let limit = self.max_row_bytes;
        if row_bytes <= limit {
            return Ok(());
        }
        let advice = "look for an unclosed quote or missing line breaks, or raise --max-row-bytes";
        Err(refused(self.line, format!("the row is longer than the limit of {limit} bytes; {advice}")))
    }

    /// The offset of the first line break at or after `at`, or of the end of the file.
    pub fn line_end(&mut self, mut at: usize) -> Result<usize, Error> {
        while self.peek(at)?.is_some() {
            let rest = &self.text()[at..];
            let found = if self.cr_ends_line { memchr2(b'\n', b'\r', rest) } else { memchr(b'\n', rest) };
            at += found.unwrap_or(rest.len());
            self.check_size(at)?;
            if found.is_some() {
                break;
            }
        }
        Ok(at)
    }

    /// Moves to the text of the next line and returns its length, or `None` at the end of the file.
    pub fn next_line(&mut self) -> Result<Option<usize>, Error> {
        if self.after_cr && self.peek(0)? == Some(b'\n') {
            self.consume(1);
        }
        self.skip_mark()?;
        self.peek(0)?.map(|_| self.line_end(0)).transpose()
    }

    /// Skips a byte-order mark, which concatenated files have at the start of a line. Returns whether there was one.
    pub fn skip_mark(&mut self) -> Result<bool, Error> {
        let found = !self.is_binary
            && self.peek(0)? == Some(0xef)
            && self.peek(2)?.is_some()
            && self.text().starts_with(BYTE_ORDER_MARK);
        if found {
            self.consume(BYTE_ORDER_MARK.len());
        }
        Ok(found)
    }

    /// Consumes the text before `end`, and the line break there.
    pub fn consume_line(&mut self, end: usize) {
        self.consume(self.text().len().min(end + 1));
    }

    /// Consumes buffered bytes and counts their line breaks.
    pub fn consume(&mut self, count: usize) {
        let text = &self.buffer[self.start..][..count];
        let breaks = memchr2_iter(b'\n', b'\r', text).filter(|&at| match (text[at], at) {
            (b'\r', _) => self.cr_ends_line,
            (_, 0) => !self.after_cr,
            _ => !self.cr_ends_line || text[at - 1] != b'\r',
        });
        self.line += breaks.count() as u64;
        self.after_cr = text.last().map_or(self.after_cr, |&last| self.cr_ends_line && last == b'\r');
        self.start += count;
    }
}
