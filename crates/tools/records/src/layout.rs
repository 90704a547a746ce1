//! What the user says about a file. The reader detects the rest.

use encoding_rs::Encoding;

/// The syntax of a data file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Columns with backslash escapes and no quoting.
    Tsv,
    /// Columns quoted as in RFC 4180.
    Csv,
    /// JSON lines, an array of objects, one object of rows, or an export of etcd or Consul.
    Json,
}

/// A column or a JSON field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Column {
    /// A position, counted from 1.
    At(std::num::NonZeroUsize),
    /// A name, in any case.
    Named(String),
}

impl std::str::FromStr for Column {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse::<usize>() {
            Ok(at) => at.try_into().map(Column::At).map_err(|_| "columns are counted from 1".to_owned()),
            Err(_) if text.is_empty() => Err("expected a column number or name".to_owned()),
            Err(_) => Ok(Column::Named(text.to_owned())),
        }
    }
}

/// How a file stores keys and values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The syntax.
    pub format: Format,
    /// Column or field of the key.
    pub key: Option<Column>,
    /// Column or field of the value.
    pub value: Option<Column>,
    /// Whether a row names the columns.
    pub header: bool,
    /// Lines to ignore at the start. If set, the header is the next row.
    pub skip_lines: Option<u64>,
    /// Whether the lines of a table that start with `#` are comments. If unset, a doubtful one is refused.
    pub comments: Option<bool>,
    /// The byte between columns.
    pub delimiter: Option<u8>,
    /// The encoding, unless the file has a byte-order mark.
    pub encoding: Option<&'static Encoding>,
    /// Whether cells are literal bytes, and Consul's base64 is kept.
    pub raw: bool,
    /// Whether cells hold hexadecimal digits.
    pub hex: bool,
    /// Whether to undo [`crate::spreadsheet::neutralize`].
    pub spreadsheet: bool,
    /// Whether the file is known to be etcdctl's output, with values.
    pub etcd: bool,
    /// Whether each member of a JSON object is known to be a row.
    pub entries: bool,
    /// Whether to ignore expiry times and etcd's leases.
    pub drop_expiry: bool,
    /// Maximum size of one row's text.
    pub max_row_bytes: usize,
}

impl Layout {
    /// The defaults of a format. The row limit fits a value of 8 MiB in which every byte needs a JSON escape.
    pub fn new(format: Format) -> Self {
        Self {
            format,
            key: None,
            value: None,
            header: false,
            skip_lines: None,
            comments: None,
            delimiter: None,
            encoding: None,
            raw: false,
            hex: false,
            spreadsheet: false,
            etcd: false,
            entries: false,
            drop_expiry: false,
            max_row_bytes: 64 << 20,
        }
    }

    /// Whether the user has declared the file binary, so that nothing in it is a byte-order mark.
    pub(crate) fn is_binary(&self) -> bool {
        self.raw && self.encoding == Some(encoding_rs::UTF_8)
    }

    /// Whether the user has chosen a column or a field.
    pub(crate) fn has_columns(&self) -> bool {
        self.key.is_some() || self.value.is_some()
    }

    /// The names under which to look for the key and the value.
    pub(crate) fn names(&self) -> [&str; 2] {
        [(&self.key, "key"), (&self.value, "value")].map(|(column, default)| match column {
            Some(Column::Named(name)) => name.as_str(),
            _ => default,
        })
    }
}

/// Compares names, ignoring case and surrounding spaces.
pub(crate) fn same_name(one: &str, other: &str) -> bool {
    let one = one.trim();
    let other = other.trim();
    match one.is_ascii() {
        true => one.eq_ignore_ascii_case(other),
        false => one.chars().flat_map(char::to_lowercase).eq(other.chars().flat_map(char::to_lowercase)),
    }
}
