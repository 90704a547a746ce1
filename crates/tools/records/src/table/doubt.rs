//! Signs that a valid record does not mean what its format says.

use memchr::{memchr, memchr2};

use super::split::Record;
use crate::{Format, Layout};

/// Why the file must be refused at this record. `is_marked` says whether it has a byte-order mark, which no dump has.
pub fn refusal(record: &Record, columns: [usize; 2], layout: &Layout, is_marked: bool) -> Option<&'static str> {
    if layout.raw || layout.encoding.is_some() || record.like_dump {
        return None;
    }
    if is_like_utf16(record) && record.cells.last().is_some_and(|cell| cell.ends_with(b"\r\0")) {
        return Some("the file changes to UTF-16 here; save it in one encoding, or pass --raw to keep the bytes");
    }
    if !is_marked || layout.format != Format::Tsv {
        return None;
    }
    if record.cells.iter().any(|cell| cell.starts_with(b"\"")) {
        return Some(
            "a quote either encloses a cell or is data; pass --format csv --delimiter tab for a spreadsheet's export, \
             or --raw to keep quotes",
        );
    }
    let mut cells = columns.into_iter().filter_map(|at| record.cells.get(at));
    cells.any(|cell| has_escape(cell, b"nrt0\\")).then_some(
        "a backslash is either text or an escape; pass --format csv --delimiter tab for a spreadsheet's export, --raw \
         for other text, or the file's --encoding (utf-8 or utf-16) to decode escapes",
    )
}

/// Whether NULs surround the first delimiter.
pub fn is_like_utf16(record: &Record) -> bool {
    matches!(&record.cells[..], [first, second, ..] if first.ends_with(b"\0") && second.starts_with(b"\0"))
}

/// Whether a backslash escapes one of `letters`.
pub fn has_escape(cell: &[u8], letters: &[u8]) -> bool {
    let Some(first) = memchr(b'\\', cell) else { return false };
    let mut bytes = cell[first..].iter();
    while bytes.any(|&byte| byte == b'\\') {
        if bytes.next().is_some_and(|letter| letters.contains(letter)) {
            return true;
        }
    }
    false
}

/// Whether the cell has further lines, each with a delimiter.
pub fn holds_rows(cell: &[u8], delimiter: u8) -> bool {
    let Some(first_break) = memchr2(b'\r', b'\n', cell) else { return false };
    let mut lines = cell[first_break..].split(|byte| b"\r\n".contains(byte)).filter(|line| !line.is_empty()).peekable();
    lines.peek().is_some() && lines.all(|line| line.contains(&delimiter))
}

/// Whether the first cell opens a quote that a later cell closes.
pub fn is_cut_quote(cells: &[Vec<u8>]) -> bool {
    let [first, rest @ ..] = cells else { return false };
    first.starts_with(b"\"") && !first.ends_with(b"\"") && rest.iter().any(|cell| cell.ends_with(b"\""))
}

/// Whether the comma between two cells may be part of a number, as in `19,90`.
pub fn is_split_number(left: &[u8], right: &[u8]) -> bool {
    left.last().is_some_and(u8::is_ascii_digit) && right.first().is_some_and(u8::is_ascii_digit)
}

/// Whether a cell after the first continues the one before it, as in `Smith, Robert` or `1,000`.
pub fn has_split_cell(cells: &[Vec<u8>]) -> bool {
    cells.windows(2).any(|pair| {
        let digits = pair[1].iter().take_while(|byte| byte.is_ascii_digit()).count();
        pair[1].starts_with(b" ") || (digits == 3 && pair[0].last().is_some_and(u8::is_ascii_digit))
    })
}
