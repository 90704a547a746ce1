//! Chooses the delimiter: `--delimiter`, then a `sep=` line, then the one that most of the first rows contain.

use super::LOOKAHEAD_ROWS;
use super::split::Quoting;
use crate::input::{Input, LOOKAHEAD_BYTES};
use crate::item::{Items, refused};
use crate::{Error, Format, Layout};

const CANDIDATES: [u8; 3] = *b",;\t";

pub fn choose(input: &mut Input, layout: &Layout, items: &mut Items) -> Result<u8, Error> {
    let declared = declared(input, layout, items)?;
    match layout.delimiter.or(declared) {
        Some(delimiter) => Ok(delimiter),
        None if layout.format == Format::Tsv => Ok(b'\t'),
        None => vote(&sample(input, layout.header)?, layout.header, input.line(), items),
    }
}

/// Consumes Excel's `sep=` line, if there is one.
fn declared(input: &mut Input, layout: &Layout, items: &mut Items) -> Result<Option<u8>, Error> {
    let Some(end) = input.next_line()? else { return Ok(None) };
    let line = &input.text()[..end];
    let text = line.strip_suffix(b"\r").unwrap_or(line);
    let text = text.strip_prefix(b"\"").and_then(|text| text.strip_suffix(b"\"")).unwrap_or(text);
    let Some((name, &[delimiter, ref rest @ ..])) = text.split_at_checked(4) else { return Ok(None) };
    // A spreadsheet pads the line to the width of the table.
    let is_padded = layout.format == Format::Csv
        && b",;\t|".contains(&delimiter)
        && rest.iter().all(|byte| CANDIDATES.contains(byte));
    if !name.eq_ignore_ascii_case(b"sep=") || delimiter == b'"' || !(rest.is_empty() || is_padded) {
        return Ok(None);
    }
    // In a TSV dump, this line is a key and its value.
    if layout.format == Format::Tsv && delimiter == b'\t' && !layout.header && !line.ends_with(b"\r") {
        items.warn(input.line(), "`sep=` is read as a key; pass --skip-lines 1 if it declares the delimiter");
        return Ok(None);
    }
    input.consume_line(end);
    Ok(Some(delimiter))
}

/// The candidates that a row has outside quotes.
#[derive(Default)]
struct Seen {
    /// In order of first appearance.
    candidates: Vec<u8>,
    /// Whether a space follows the first of them, as in prose.
    spaced: bool,
    /// Whether the first comma is before a space or between digits.
    comma_is_text: bool,
}

fn sample(input: &mut Input, may_have_title: bool) -> Result<Vec<Seen>, Error> {
    let (mut rows, mut row, mut state) = (Vec::new(), Seen::default(), Quoting::CellStart);
    for at in 0..LOOKAHEAD_BYTES {
        let Some(byte) = input.peek(at)? else { break };
        let is_break = matches!(byte, b'\r' | b'\n');
        state = state.after(byte, is_break || CANDIDATES.contains(&byte));
        if state != Quoting::CellStart || row.candidates.contains(&byte) {
            continue;
        }
        if !is_break {
            row.spaced |= row.candidates.is_empty() && input.peek(at + 1)? == Some(b' ');
            if byte == b',' {
                let after_digit = input.text()[..at].last().is_some_and(u8::is_ascii_digit);
                row.comma_is_text =
                    input.peek(at + 1)?.is_some_and(|next| next == b' ' || (after_digit && next.is_ascii_digit()));
            }
            row.candidates.push(byte);
        } else if !row.candidates.is_empty() {
            let is_plain = rows.is_empty() && row.candidates == b"," && !(may_have_title && row.comma_is_text);
            rows.push(std::mem::take(&mut row));
            if is_plain || rows.len() == LOOKAHEAD_ROWS {
                break;
            }
        }
    }
    rows.extend((!row.candidates.is_empty()).then_some(row));
    Ok(rows)
}

fn vote(rows: &[Seen], has_header: bool, line: u64, items: &mut Items) -> Result<u8, Error> {
    let votes = |candidate: u8| rows.iter().filter(|row| row.candidates.contains(&candidate)).count();
    let most = CANDIDATES.into_iter().map(votes).max().unwrap_or(0);
    let best: Vec<u8> = CANDIDATES.into_iter().filter(|&candidate| most > 0 && votes(candidate) == most).collect();
    let split_at_commas = "rows are split at commas, but also have semicolons or tabs; --delimiter chooses";
    match best[..] {
        [] => Ok(b','),
        [only] if has_header && rows[0].candidates == [only] => Ok(only),
        // The rows without a comma may be malformed.
        [only]
            if only != b','
                && [only, b','].iter().all(|candidate| rows[0].candidates.contains(candidate))
                && votes(b',') * 2 >= rows.len()
                && rows.iter().all(|row| !row.comma_is_text) =>
        {
            items.warn(line, split_at_commas);
            Ok(b',')
        }
        [only] => {
            if CANDIDATES.into_iter().any(|other| other != only && votes(other) * 2 > rows.len()) {
                items.warn(line, "two delimiters fit most rows, and the more common one is used; --delimiter chooses");
            }
            Ok(only)
        }
        _ if rows.iter().all(|row| row.candidates[0] == b',' && !row.spaced) => {
            items.warn(line, split_at_commas);
            Ok(b',')
        }
        [one, other, ..] => {
            let (one, other) = (char::from(one), char::from(other));
            Err(refused(line, format!("either {one:?} or {other:?} could separate the columns; pass --delimiter")))
        }
    }
}
