//! The formats of `load` and `dump`, and their writer. The reader is [`drover_records`].
//!
//! The format comes from `--format` or the file's extension; an unknown extension is an error. Whatever [`Writer`]
//! writes must read back as the same keys and values, whichever bytes they contain.

mod writer;

use std::path::Path;

use clap::ValueEnum;
use drover_records::Layout;
pub use writer::Writer;

use super::UsageError;

/// The format of a data file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Tsv,
    Csv,
    #[value(alias = "json", alias = "ndjson")]
    Jsonl,
}

impl Format {
    /// Infers the format from the file extension, in any case.
    pub fn of(path: &Path) -> Result<Self, UsageError> {
        match path.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
            Some("tsv" | "tab" | "txt") => Ok(Format::Tsv),
            Some("csv") => Ok(Format::Csv),
            Some("jsonl" | "ndjson" | "json") => Ok(Format::Jsonl),
            Some("xlsx" | "xls" | "ods") => Err(UsageError(format!("{path:?} is a workbook; use a CSV file"))),
            Some("gz" | "zst" | "xz" | "bz2" | "zip") => {
                Err(UsageError(format!("{path:?} is compressed; use a pipe, with --format")))
            }
            _ => Err(UsageError(format!("cannot infer the format of {path:?}; pass --format"))),
        }
    }

    /// The reader's defaults for this format.
    pub fn layout(self) -> Layout {
        Layout::new(match self {
            Format::Tsv => drover_records::Format::Tsv,
            Format::Csv => drover_records::Format::Csv,
            Format::Jsonl => drover_records::Format::Json,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_extension_selects_the_format_in_any_case() {
        for (name, format) in [("a.tsv", Format::Tsv), ("a.b.CSV", Format::Csv), ("x/y.Json", Format::Jsonl)] {
            assert_eq!(Format::of(Path::new(name)).unwrap(), format);
        }
        assert!(Format::of(Path::new("rows")).is_err());
    }
}
