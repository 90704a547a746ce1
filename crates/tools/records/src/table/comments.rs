//! Lines that start with `#`, in a file whose layout does not say whether it has comments.
//!
//! Keys such as `#ff0000` are common, so the character alone proves nothing. A line without a delimiter cannot be a row,
//! and is reported as malformed. A line with one is refused if it reads like a comment, or if the file has other comments.

use super::split::Record;
use crate::Error;
use crate::item::refused;

const ADVICE: &str = "pass --comments to skip the lines that start with #, or --no-comments to read them as data";

/// Why a line that starts with `#` and lacks a column is malformed.
pub const MALFORMED: &str = "starts with # and is not a row; pass --comments to skip such lines";

/// Whether a line's first cell starts as comments usually do.
pub fn resembles_comment(cell: &[u8]) -> bool {
    matches!(cell, [b'#'] | [b'#', b' ' | b'#', ..])
}

/// What the lines that start with `#` have shown so far.
#[derive(Default)]
pub struct Comments {
    /// Whether one of them can only be a comment.
    has_comment: bool,
    /// The line of the first that has the columns of a row.
    first_row: Option<u64>,
}

impl Comments {
    /// Refuses the file once a comment may have become a row. `is_first` says that no row precedes the record.
    pub fn check(&mut self, record: &Record, is_first: bool) -> Result<(), Error> {
        let Some(cell) = record.cells.first().filter(|_| record.starts_with_hash) else { return Ok(()) };
        if record.cells.len() > 1 {
            self.first_row.get_or_insert(record.line);
        }
        // Among rows, `#` or `##` is more likely a key.
        self.has_comment |= record.cells.len() == 1 || cell.starts_with(b"# ") || (is_first && resembles_comment(cell));
        match self.first_row {
            Some(line) if self.has_comment => {
                Err(refused(line, format!("this is either a comment or a row; {ADVICE}")))
            }
            _ => Ok(()),
        }
    }

    /// Returns how many of the first records are comments above the header. `is_header` recognizes it by its names.
    pub fn above_header(&mut self, records: &[Record], is_header: impl Fn(&Record) -> bool) -> Result<usize, Error> {
        let may_be_comment = |record: &&Record| (record.starts_with_hash || record.is_blank()) && !is_header(record);
        let (opening, rest) = records.split_at(records.iter().take_while(may_be_comment).count());
        // A header may name its first column `#`.
        let is_comment = |record: &Record| match &record.cells[..] {
            _ if !record.starts_with_hash => false,
            [first, _, ..] => first != b"#" && resembles_comment(first),
            _ => true,
        };
        self.has_comment = opening.iter().any(is_comment);
        if !self.has_comment {
            return Ok(0);
        }
        match (opening.iter().rfind(|record| record.width() > 1), rest.first()) {
            (_, Some(next)) if is_header(next) => Ok(opening.len()),
            (None, Some(_)) => Ok(opening.len()),
            (None, None) => Err(refused(opening[0].line, format!("no header was found below this comment; {ADVICE}"))),
            (Some(last), _) => {
                let why = format!(
                    "this is either a comment or the header; pass --comments to skip the lines that start with #, or \
                     --skip-lines {} if it is the header",
                    last.line - 1
                );
                Err(refused(last.line, why))
            }
        }
    }
}
