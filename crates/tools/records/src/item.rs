//! What the reader yields.

use std::collections::VecDeque;

use bytes::Bytes;
use drover_types::Timestamp;

/// A key and its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The line on which the row starts, counted from 1.
    pub line: u64,
    /// The key, which is not empty.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The cluster time at which the value expires.
    pub expire_at: Option<Timestamp>,
}

/// A problem at a line of the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct Problem {
    /// The line, counted from 1.
    pub line: u64,
    /// The cause and the remedy.
    pub why: String,
}

/// One result of reading. Exhaustive, because a caller must not ignore any kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    /// A row.
    Row(Row),
    /// A row that cannot be read.
    Malformed(Problem),
    /// The first place where the file may not mean what its format says.
    Warning(Problem),
}

/// Why reading stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The file is ambiguous, damaged or over a limit.
    #[error(transparent)]
    Refused(Problem),
    /// The layout names a column that the file lacks.
    #[error("{0}")]
    NoColumn(String),
}

pub(crate) fn refused(line: u64, why: impl Into<String>) -> Error {
    Error::Refused(Problem { line, why: why.into() })
}

/// A row's key, value and expiry, or why it is malformed.
pub(crate) type Parsed = Result<(Bytes, Bytes, Option<Timestamp>), String>;

/// Items that the caller has not taken yet.
#[derive(Default)]
pub(crate) struct Items {
    queue: VecDeque<Item>,
    warned: Vec<&'static str>,
}

impl Items {
    pub fn row(&mut self, line: u64, parsed: Result<(Bytes, Bytes), String>) {
        self.expiring_row(line, parsed.map(|(key, value)| (key, value, None)));
    }

    pub fn expiring_row(&mut self, line: u64, parsed: Parsed) {
        self.queue.push_back(match parsed {
            Ok((key, ..)) if key.is_empty() => Item::Malformed(Problem { line, why: "the key is empty".to_owned() }),
            Ok((key, value, expire_at)) => Item::Row(Row { line, key, value, expire_at }),
            Err(why) => Item::Malformed(Problem { line, why }),
        });
    }

    /// Adds a warning, unless it was given before.
    pub fn warn(&mut self, line: u64, why: &'static str) {
        if !self.warned.contains(&why) {
            self.warned.push(why);
            self.queue.push_back(Item::Warning(Problem { line, why: why.to_owned() }));
        }
    }

    pub fn pop(&mut self) -> Option<Item> {
        self.queue.pop_front()
    }
}
