//! Chooses the delimiter: `--delimiter`, then a `sep=` line, then the one that most of the first rows contain.

use super::split::Quoting;
use super::{LOOKAHEAD_ROWS, resembles_comment};
use crate::input::{Input, LOOKAHEAD_BYTES};
use crate::item::{Items, refused};
use crate::{Error, Format, Layout};

const CANDIDATES: [u8; 4] = *b",;\t|";
/// The delimiters that a message suggests. Those that are not candidates are too common in data to be detected.
const SUGGESTED: &[u8] = b",;\t|:^~";

pub fn choose(input: &mut Input, layout: &Layout, items: &mut Items) -> Result<u8, Error> {
    let declared = declared(input, layout, items)?;
    match layout.delimiter.or(declared) {
        Some(delimiter) => Ok(delimiter),
        None if layout.format == Format::Tsv => Ok(b'\t'),
        None => vote(&without_data_bars(sample(input, layout)?), layout.header, input.line(), items),
    }
}

/// The end of a message that suggests another delimiter, if this text of one cell has one.
pub fn hint(text: &[u8]) -> String {
    let first_of = |bytes: &[u8]| text.iter().copied().find(|byte| bytes.contains(byte));
    first_of(&CANDIDATES).or_else(|| first_of(SUGGESTED)).map_or_else(String::new, |other| {
        format!("; if {0:?} separates the columns, pass --format csv --delimiter {0:?}", char::from(other))
    })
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
        && CANDIDATES.contains(&delimiter)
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

/// Reads the first rows. Comments say nothing about the delimiter, so it leaves them out.
fn sample(input: &mut Input, layout: &Layout) -> Result<Vec<Seen>, Error> {
    let mut rows = Vec::new();
    let mut row = Seen::default();
    let mut state = Quoting::CellStart;
    let mut in_comment = false;
    for at in 0..LOOKAHEAD_BYTES {
        let Some(byte) = input.peek(at)? else { break };
        let is_break = matches!(byte, b'\r' | b'\n');
        in_comment = !is_break && (in_comment || (state == Quoting::CellStart && starts_comment(input, at, layout)?));
        if in_comment {
            continue;
        }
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
            let may_be_title = layout.header && row.comma_is_text;
            let is_plain = rows.is_empty() && matches!(&row.candidates[..], b"," | b",|") && !may_be_title;
            rows.push(std::mem::take(&mut row));
            if is_plain || rows.len() == LOOKAHEAD_ROWS {
                break;
            }
        }
    }
    rows.extend((!row.candidates.is_empty()).then_some(row));
    Ok(rows)
}

fn starts_comment(input: &mut Input, at: usize, layout: &Layout) -> Result<bool, Error> {
    if !matches!(input.text()[..=at], [b'#'] | [.., b'\r' | b'\n', b'#']) {
        return Ok(false);
    }
    match layout.comments {
        Some(declared) => Ok(declared),
        None => Ok(input.peek(at + 1)?.is_some_and(|next| resembles_comment(&[b'#', next]))),
    }
}

fn count(rows: &[Seen], candidate: u8) -> usize {
    rows.iter().filter(|row| row.candidates.contains(&candidate)).count()
}

/// Keys such as `user|7` are common, so `|` loses a tie. The exception is `apple|19,90`, whose comma may be text.
fn without_data_bars(mut rows: Vec<Seen>) -> Vec<Seen> {
    let bars = count(&rows, b'|');
    let is_commonest = CANDIDATES.into_iter().all(|other| other == b'|' || count(&rows, other) < bars);
    if !is_commonest && !rows.iter().all(|row| row.candidates == b"|," && row.comma_is_text) {
        rows.iter_mut().for_each(|row| row.candidates.retain(|&candidate| candidate != b'|'));
        rows.retain(|row| !row.candidates.is_empty());
    }
    rows
}

fn vote(rows: &[Seen], has_header: bool, line: u64, items: &mut Items) -> Result<u8, Error> {
    let votes = |candidate: u8| count(rows, candidate);
    let most = CANDIDATES.into_iter().map(votes).max().unwrap_or(0);
    let best: Vec<u8> = CANDIDATES.into_iter().filter(|&candidate| most > 0 && votes(candidate) == most).collect();
    let split_at_commas = "rows are split at commas, but also have semicolons, tabs or '|'; --delimiter chooses";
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
            let one = char::from(one);
            let other = char::from(other);
            Err(refused(line, format!("either {one:?} or {other:?} could separate the columns; pass --delimiter")))
        }
    }
}
