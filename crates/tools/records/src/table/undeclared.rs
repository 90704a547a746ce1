//! Warns if the first row of a file without `--header` looks like a header. It delays no row.

use super::split::Record;
use crate::item::Items;
use crate::{Layout, names};

pub const WARNING: &str = "this looks like a header but is read as a row; pass --header to skip it";

/// How many rows with digits make a header of the words above them, and how many suffice at the end of the file.
const ENOUGH_ROWS: usize = 16;
const MIN_ROWS: usize = 2;

#[derive(Clone, Copy)]
pub enum UndeclaredHeader {
    /// No row has had both a key and a value.
    Start,
    /// The row on `line` has only words. `has_digits` is for every key, and every value, of the `rows` since.
    Possible {
        line: u64,
        rows: usize,
        has_digits: [bool; 2],
    },
    Decided,
}

impl UndeclaredHeader {
    pub fn new(layout: &Layout) -> Self {
        if layout.header || layout.hex { Self::Decided } else { Self::Start }
    }

    pub fn observe(&mut self, record: &Record, columns: [usize; 2], items: &mut Items) {
        let cells = columns.map(|at| &record.cells[at]);
        match *self {
            Self::Decided => {}
            _ if cells.iter().any(|cell| cell.is_empty()) => {}
            Self::Start => {
                let [key, value] = cells.map(|cell| std::str::from_utf8(cell).unwrap_or_default());
                let has_labels = names::is_label(key) && names::is_label(value);
                *self = Self::Decided;
                if has_labels && (names::is_identifier(key) || names::is_column(value)) {
                    items.warn(record.line, WARNING);
                } else if has_labels && !record.like_dump {
                    *self = Self::Possible { line: record.line, rows: 0, has_digits: [true; 2] };
                }
            }
            Self::Possible { line, rows, has_digits } => {
                let has_digits = [0, 1].map(|at| has_digits[at] && cells[at].iter().any(u8::is_ascii_digit));
                *self = Self::Possible { line, rows: rows + 1, has_digits };
                if rows + 1 == ENOUGH_ROWS {
                    self.decide(items);
                }
            }
        }
    }

    /// Decides from the rows so far.
    pub fn decide(&mut self, items: &mut Items) {
        if let Self::Possible { line, rows: MIN_ROWS.., has_digits: [true, _] | [_, true] } = *self {
            items.warn(line, WARNING);
        }
        *self = Self::Decided;
    }
}
