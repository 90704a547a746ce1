//! Keeps a spreadsheet from running a cell as a formula, or from taking its quote for the start of a quoted cell.
//!
//! TSV has escapes, so it hides the character from the spreadsheet and still reads back unchanged. CSV has none. It
//! needs a leading apostrophe, which the reader removes only on request.

use bytes::Bytes;

/// The first characters of a formula, and those that a spreadsheet may drop before one.
const TRIGGERS: &[u8] = b"=+-@\t\r\n";

/// Whether a spreadsheet would run this CSV cell. A signed number is not a formula, and neither is a sign alone.
pub fn is_formula(cell: &[u8]) -> bool {
    matches!(cell.trim_ascii_start(), [first, _, ..] if TRIGGERS.contains(first)) && !is_number(cell)
}

fn is_number(cell: &[u8]) -> bool {
    std::str::from_utf8(cell.trim_ascii_start()).is_ok_and(|text| text.parse().is_ok_and(f64::is_finite))
}

/// Takes the escaped text of a TSV cell, and also escapes the character that would start a formula or a quoted cell.
pub fn escape_start(mut text: String) -> String {
    let at = text.len() - text.trim_ascii_start().len();
    if text[at..].starts_with('"') || is_formula(text.as_bytes()) {
        let escape = format!("\\x{:02x}", text.as_bytes()[at]);
        text.replace_range(at..=at, &escape);
    }
    text
}

/// Looks past apostrophes so that the mapping is reversible, and past quotes because spreadsheets remove them from TSV.
fn has_trigger(cell: &[u8]) -> bool {
    cell.iter().find(|byte| !b"'\" \x0c".contains(byte)).is_some_and(|first| TRIGGERS.contains(first))
}

/// Adds an apostrophe if the cell could start a formula. A number stays one.
pub fn neutralize(cell: &Bytes) -> Bytes {
    if has_trigger(cell) && !is_number(cell) { [b"'", &cell[..]].concat().into() } else { cell.clone() }
}

/// The inverse of [`neutralize`].
pub(crate) fn restore(cell: Bytes) -> Bytes {
    if cell.starts_with(b"'") && has_trigger(&cell) { cell.slice(1..) } else { cell }
}
