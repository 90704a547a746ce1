//! Keeps a spreadsheet from running a cell as a formula, by a leading apostrophe that can be removed again.

use bytes::Bytes;

/// The first characters of a formula, and those that a spreadsheet may drop before one.
const TRIGGERS: &[u8] = b"=+-@\t\r\n";

/// Whether a spreadsheet would run this CSV cell. A signed number is not a formula.
pub fn is_formula(cell: &[u8]) -> bool {
    let cell = cell.trim_ascii_start();
    let is_number = || std::str::from_utf8(cell).is_ok_and(|text| text.parse().is_ok_and(f64::is_finite));
    cell.first().is_some_and(|first| TRIGGERS.contains(first)) && !is_number()
}

/// Looks past apostrophes so that the mapping is reversible, and past quotes because spreadsheets remove them from TSV.
fn needs_apostrophe(cell: &[u8]) -> bool {
    cell.iter().find(|byte| !b"'\" \x0c".contains(byte)).is_some_and(|first| TRIGGERS.contains(first))
}

/// Adds an apostrophe if the cell could start a formula.
pub fn neutralize(cell: &Bytes) -> Bytes {
    if needs_apostrophe(cell) { [b"'", &cell[..]].concat().into() } else { cell.clone() }
}

/// The inverse of [`neutralize`].
pub(crate) fn restore(cell: Bytes) -> Bytes {
    if cell.starts_with(b"'") && needs_apostrophe(&cell) { cell.slice(1..) } else { cell }
}
