//! The flags of `drover load`.

use std::path::PathBuf;

use bytesize::ByteSize;
use drover_records::{Column, Encoding, Layout};

use crate::cli::UsageError;
use crate::cli::records::Format;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The file; `-` for standard input
    pub(super) file: PathBuf,
    /// Input format; jsonl also reads other JSON, such as etcd's and Consul's [default: inferred from the file extension]
    #[arg(long, ignore_case = true)]
    format: Option<Format>,
    /// Column of the key, counted from 1, or its name with --header [default: 1]
    #[arg(long, value_name = "COLUMN", conflicts_with = "key_field")]
    key_column: Option<Column>,
    /// Column of the value, counted from 1, or its name with --header [default: 2]
    #[arg(long, value_name = "COLUMN", conflicts_with = "value_field")]
    value_column: Option<Column>,
    /// Field of the key in JSON [default: key]
    #[arg(long, value_name = "FIELD")]
    key_field: Option<String>,
    /// Field of the value in JSON [default: value]
    #[arg(long, value_name = "FIELD")]
    value_field: Option<String>,
    /// The first row, below any title, names the columns; if it has `key` and `value`, those are used
    #[arg(long)]
    header: bool,
    /// Ignore this many lines at the start of the file
    #[arg(long, value_name = "N")]
    skip_lines: Option<u64>,
    /// Ignore the lines that start with `#`
    #[arg(long)]
    comments: bool,
    /// Read the lines that start with `#` as data, even if they resemble comments
    #[arg(long, conflicts_with = "comments")]
    no_comments: bool,
    /// Character between columns, or `tab` [default: tab in TSV; detected in CSV]
    #[arg(long, value_name = "CHARACTER", value_parser = parse_delimiter)]
    delimiter: Option<u8>,
    /// Encoding of a file without a byte-order mark, such as windows-1252 or utf-16le [default: utf-8]
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    encoding: Option<&'static Encoding>,
    /// Take cells as literal bytes, including backslashes in TSV and base64 in Consul's export
    #[arg(long)]
    raw: bool,
    /// Remove the apostrophes that `dump --spreadsheet` put before formulas
    #[arg(long)]
    spreadsheet: bool,
    /// The input is from `etcdctl get -w json` [default: detected in JSON]
    #[arg(long, conflicts_with_all = ["key_field", "value_field"])]
    etcd: bool,
    /// Each member of a JSON object is a row [default: detected if the file is one flat object]
    #[arg(long, conflicts_with_all = ["key_field", "value_field", "etcd"])]
    entries: bool,
    /// Make rows permanent that have an expiry, such as `expire_at`, `ttl` or a lease in etcd
    #[arg(long)]
    drop_expiry: bool,
    /// Maximum size of one row's text [default: 64MiB]
    #[arg(long, value_name = "SIZE")]
    max_row_bytes: Option<ByteSize>,
    /// Maximum number of concurrent writes; 1 writes single rows in file order, and no table files
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..))]
    pub(super) parallel: u16,
    /// Compare the file with the cluster instead of writing. Keeps the file's keys in memory
    #[arg(long)]
    pub(super) verify: bool,
    /// Check the file and show its first rows, without a cluster
    #[arg(long, conflicts_with = "verify")]
    pub(super) dry_run: bool,
}

impl Args {
    pub(super) fn layout(&self, hex: bool) -> Result<Layout, UsageError> {
        let format = match (self.format, Format::of(&self.file)) {
            (Some(format), _) => format,
            (None, _) if self.etcd || self.entries => Format::Jsonl,
            (None, Err(_)) if self.spreadsheet || self.delimiter.is_some() => Format::Csv,
            // Only CSV has the quotes that come with other delimiters.
            (None, Ok(Format::Tsv)) if self.delimiter.is_some_and(|delimiter| delimiter != b'\t') => Format::Csv,
            (None, inferred) => inferred?,
        };
        let json = format == Format::Jsonl;
        let fields = self.key_field.is_some() || self.value_field.is_some();
        let columns = self.key_column.is_some() || self.value_column.is_some() || self.header;
        let conflicts = [
            (json && columns, "JSON lines have fields: use --key-field and --value-field"),
            (json && self.delimiter.is_some(), "--delimiter applies only to TSV and CSV"),
            (json && (self.comments || self.no_comments), "--comments and --no-comments apply only to TSV and CSV"),
            (json && self.spreadsheet, "--spreadsheet applies only to TSV and CSV"),
            (!json && fields, "TSV and CSV have columns: use --key-column and --value-column"),
            (!json && self.etcd, "--etcd applies only to JSON"),
            (!json && self.entries, "--entries applies only to JSON"),
            (hex && self.raw, "--raw cannot be combined with --hex"),
            (hex && self.spreadsheet, "--spreadsheet cannot be combined with --hex"),
        ];
        if let Some((_, why)) = conflicts.into_iter().find(|(applies, _)| *applies) {
            return Err(UsageError(format!("{why}; nothing was written")));
        }
        let mut layout = format.layout();
        layout.key = self.key_column.clone().or(self.key_field.clone().map(Column::Named));
        layout.value = self.value_column.clone().or(self.value_field.clone().map(Column::Named));
        layout.header = self.header;
        layout.skip_lines = self.skip_lines;
        layout.comments = (self.comments || self.no_comments).then_some(self.comments);
        layout.delimiter = self.delimiter;
        layout.encoding = self.encoding;
        layout.raw = self.raw;
        layout.hex = hex;
        layout.spreadsheet = self.spreadsheet;
        layout.etcd = self.etcd;
        layout.entries = self.entries;
        layout.drop_expiry = self.drop_expiry;
        if let Some(size) = self.max_row_bytes {
            layout.max_row_bytes = usize::try_from(size.0).unwrap_or(usize::MAX);
        }
        Ok(layout)
    }
}

fn parse_delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\\\r\n".contains(byte) => Ok(*byte),
        _ => Err("use `tab`, or one ASCII character other than a quote, a backslash or a line break"),
    }
}

fn parse_encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    // Python's names for encodings that the WHATWG list labels differently.
    let name = match name {
        "latin-1" => "latin1",
        "cp932" => "shift_jis",
        "utf-8-sig" => "utf-8",
        other => other,
    };
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("use a name such as utf-8, utf-16le, utf-16be, windows-1252, latin1, macintosh, shift_jis or gbk")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(line: &str, hex: bool) -> Option<Layout> {
        crate::tests::parsed::<Args>(line).ok()?.layout(hex).ok()
    }

    #[test]
    fn options_that_do_not_fit_the_format_are_refused() {
        for line in ["a.csv --header --key-column id", "- --format json --key-field id"] {
            assert_eq!(layout(line, false).unwrap().key, Some(Column::Named("id".into())));
        }
        assert_eq!(layout("- --delimiter tab", false).unwrap().delimiter, Some(b'\t'));
        for line in [
            "-",
            "a.jsonl --key-column 1",
            "a.jsonl --delimiter ,",
            "a.jsonl --spreadsheet",
            "a.jsonl --comments",
            "a.tsv --comments --no-comments",
            "a.tsv --value-field v",
            "a.csv --delimiter ab",
            "a.csv --encoding klingon",
            "a.csv --dry-run --verify",
            "- --format csv --etcd",
            "- --format csv --entries",
        ] {
            assert_eq!(layout(line, false), None, "{line}");
        }
        assert!(layout("a.tsv", true).unwrap().hex);
        assert_eq!(layout("a.tsv --raw", true), None);
    }
}
