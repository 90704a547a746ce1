//! Writes rows in the formats that `drover load` reads.

use csv::{QuoteStyle, WriterBuilder};
use drover_client::Entry;
use drover_records::resembles_comment;
use drover_records::spreadsheet::{escape_start, neutralize};

use super::Format;
use crate::cli::kv::row_json;
use crate::cli::{Notation, Output};

/// Writes rows in one of the formats.
pub struct Writer<'a> {
    notation: Notation,
    sink: Sink<'a>,
    /// Whether to neutralize formulas.
    pub spreadsheet: bool,
}

enum Sink<'a> {
    Tsv(&'a mut Output),
    Csv(Box<csv::Writer<&'a mut Output>>),
    Jsonl(&'a mut Output),
}

impl<'a> Writer<'a> {
    /// Creates a writer. CSV holds raw bytes or hexadecimal digits; the other formats use escapes.
    pub fn new(format: Format, notation: Notation, sink: &'a mut Output) -> Self {
        let sink = match format {
            Format::Tsv => Sink::Tsv(sink),
            // Always quote: readers would strip a leading byte order mark from an unquoted first key.
            Format::Csv => Sink::Csv(Box::new(WriterBuilder::new().quote_style(QuoteStyle::Always).from_writer(sink))),
            Format::Jsonl => Sink::Jsonl(sink),
        };
        Self { notation, sink, spreadsheet: false }
    }

    /// Writes a row.
    ///
    /// # Errors
    /// If writing to the sink fails.
    pub fn row(&mut self, Entry { key, version }: &Entry) -> std::io::Result<()> {
        let [key, value] =
            &[key, &version.value].map(|cell| if self.spreadsheet { neutralize(cell) } else { cell.clone() });
        match (&mut self.sink, self.notation) {
            (Sink::Tsv(sink), notation) => sink.line(&tsv_line(notation, key, value)),
            (Sink::Csv(sink), notation @ Notation::Hex) => {
                sink.write_record([notation.format(key), notation.format(value)]).map_err(into_io_error)
            }
            (Sink::Csv(sink), _) => sink.write_record([key, value]).map_err(into_io_error),
            (Sink::Jsonl(sink), notation) => sink.json(&row_json(notation, key, version, false)),
        }
    }

    /// Flushes the buffer.
    ///
    /// # Errors
    /// If writing to the sink fails.
    pub fn finish(self) -> std::io::Result<()> {
        match self.sink {
            Sink::Tsv(sink) | Sink::Jsonl(sink) => sink.flush(),
            Sink::Csv(mut sink) => sink.flush(),
        }
    }
}

/// Also escapes what a spreadsheet would take for a formula or a quoted cell, and `load` for a comment.
fn tsv_line(notation: Notation, key: &[u8], value: &[u8]) -> String {
    let [key, value] = [key, value].map(|cell| escape_start(notation.format(cell)));
    match resembles_comment(key.as_bytes()) {
        true => format!("\\x23{}\t{value}", &key[1..]),
        false => format!("{key}\t{value}"),
    }
}

/// Preserves the kind of an I/O error, so that a broken pipe still counts as success.
fn into_io_error(error: csv::Error) -> std::io::Error {
    match error.into_kind() {
        csv::ErrorKind::Io(error) => error,
        kind => std::io::Error::other(format!("{kind:?}")),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use bytes::Bytes;
    use drover_client::{Timestamp, Versioned};
    use drover_records::{Item, Reader};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::super::output::tests::Captured;
    use super::*;

    fn written(format: Format, notation: Notation, spreadsheet: bool, rows: &[(Vec<u8>, Vec<u8>)]) -> Vec<u8> {
        let captured = Captured::default();
        let mut output = Output::to(captured.clone());
        let mut writer = Writer::new(format, notation, &mut output);
        writer.spreadsheet = spreadsheet;
        for (key, value) in rows {
            let key = Bytes::copy_from_slice(key);
            let value = Bytes::copy_from_slice(value);
            let version = Versioned { value, commit_ts: Timestamp::from_raw(65_537), expire_at: None };
            writer.row(&Entry { key, version }).unwrap();
        }
        writer.finish().unwrap();
        captured.bytes()
    }

    fn read_back(format: Format, hex: bool, spreadsheet: bool, text: Vec<u8>) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut layout = format.layout();
        layout.hex = hex;
        layout.spreadsheet = spreadsheet;
        let rows = Reader::new(Cursor::new(text), &layout).unwrap().filter_map(|item| match item.unwrap() {
            Item::Row(row) => Some((row.key.to_vec(), row.value.to_vec())),
            Item::Warning(_) => None,
            Item::Malformed(problem) => panic!("{problem}"),
        });
        rows.collect()
    }

    /// Bytes that the reader's detection looks for.
    fn special() -> Vec<Vec<u8>> {
        let all = b"\"|,|;|\t|\n|\r|\\| |'|=|-5|#|# |[|{|\0a\0|\xef\xbb\xbf|\xff\xfe|sep=|\"sep=|key|value|null|C:|PK\x03\x04";
        all.split(|&byte| byte == b'|').map(<[u8]>::to_vec).collect()
    }

    fn cell(least: usize) -> impl Strategy<Value = Vec<u8>> {
        let piece = prop_oneof![any::<u8>().prop_map(|byte| vec![byte]), proptest::sample::select(special())];
        proptest::collection::vec(piece, least..6).prop_map(|pieces| pieces.concat())
    }

    fn assert_round_trip(rows: &[(Vec<u8>, Vec<u8>)]) {
        for format in [Format::Tsv, Format::Csv, Format::Jsonl] {
            for notation in [Notation::Escaped, Notation::Hex] {
                let text = written(format, notation, false, rows);
                assert_eq!(read_back(format, notation == Notation::Hex, false, text), rows, "{format:?} {notation:?}");
            }
        }
        for format in [Format::Tsv, Format::Csv] {
            let text = written(format, Notation::Escaped, true, rows);
            assert_eq!(read_back(format, false, true, text.clone()), rows, "{format:?}");
            let mut cells = read_back(format, false, false, text).into_iter().flat_map(<[_; 2]>::from);
            assert!(!cells.any(|cell| drover_records::spreadsheet::is_formula(&cell)), "{rows:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn arbitrary_rows_round_trip_in_every_format(rows in proptest::collection::vec((cell(1), cell(0)), 0..8)) {
            assert_round_trip(&rows);
        }
    }

    #[test]
    fn no_first_row_is_taken_for_a_mark_a_directive_or_a_header() {
        for key in special() {
            for value in special().into_iter().chain([Vec::new()]) {
                assert_round_trip(&[(key.clone(), value)]);
            }
        }
    }

    #[test]
    fn tsv_escapes_the_start_of_a_formula_or_a_quoted_cell_and_keeps_numbers() {
        for (cell, shown) in [
            ("=6*7", r"\x3d6*7"),
            (" @a", r" \x40a"),
            ("-1+2", r"\x2d1+2"),
            ("\"open", r"\x22open"),
            ("-5", "-5"),
            ("+1.5e3", "+1.5e3"),
            ("-", "-"),
            ("a=\"b\"", "a=\"b\""),
        ] {
            let rows = [(cell.into(), cell.into())];
            assert_eq!(written(Format::Tsv, Notation::Escaped, false, &rows), format!("{shown}\t{shown}\n").as_bytes());
            assert_round_trip(&rows);
        }
    }

    #[test]
    fn hex_notation_applies_to_every_format() {
        let rows = [(b"k\n".to_vec(), b"\xff".to_vec())];
        let shown = |format, notation| String::from_utf8(written(format, notation, false, &rows)).unwrap();
        assert_eq!(shown(Format::Tsv, Notation::Escaped), "k\\x0a\t\\xff\n");
        assert_eq!(shown(Format::Tsv, Notation::Hex), "6b0a\tff\n");
        assert_eq!(shown(Format::Csv, Notation::Hex), "\"6b0a\",\"ff\"\n");
        let object = "{\"commit_ts\":\"1.1\",\"key_hex\":\"6b0a\",\"value_hex\":\"ff\"}\n";
        assert_eq!(shown(Format::Jsonl, Notation::Hex), object);
    }
}
