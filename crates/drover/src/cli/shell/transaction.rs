//! A session's open transaction.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_client::{End, Interval, Transaction, TransactionContents, TxnId, Update};
use drover_report::json::extend;
use serde_json::{Value, json};

use super::state::State;
use super::words::word;
use crate::cli::{Notation, Output};

/// An open transaction. It exists only in this process until it commits, so it needs no heartbeat, and dropping it
/// aborts it.
#[derive(Debug)]
pub struct OpenTransaction {
    /// The client's transaction handle.
    pub txn: Transaction,
    /// Whether writes are disallowed.
    pub read_only: bool,
    since: Instant,
}

impl OpenTransaction {
    /// A transaction that begins now.
    pub fn now(txn: Transaction, read_only: bool) -> Self {
        Self { txn, read_only, since: Instant::now() }
    }

    /// The session's state while this transaction is open.
    pub fn state(&self) -> State {
        if self.read_only { State::Reading } else { State::Writing }
    }

    /// The number of keys that it has written.
    pub fn writes(&self) -> usize {
        self.txn.written_keys()
    }

    /// Prints the transaction's writes and reads so far.
    pub fn show(&self, as_json: bool, notation: Notation, output: &mut Output) -> std::io::Result<()> {
        let id = self.txn.id();
        let contents = self.txn.contents();
        let age = self.since.elapsed();
        let increments = self.txn.increments();
        let ttl_ms = |key: &Bytes| crate::cli::kv::ttl_ms(self.txn.buffered_ttl(key));
        if as_json {
            let increment = |(key, by): &(Bytes, i64)| {
                let fields = ttl_ms(key).map_or(json!({ "by": by }), |ms| json!({ "by": by, "ttl_ms": ms }));
                extend(notation.entry_json(key, None), fields)
            };
            let mut object = contents_json(notation, id, self.read_only, &contents, age);
            object["increments"] = increments.iter().map(increment).collect();
            return output.json(&object);
        }
        output.lines(contents_lines(notation, id, self.read_only, &contents, age))?;
        if !increments.is_empty() {
            output.line(&count(increments.len(), "increment", "increments"))?;
        }
        increments.iter().try_for_each(|(key, by)| {
            let ttl = ttl_ms(key).map_or(String::new(), |ms| format!(" --ttl {ms}ms"));
            output.line(&format!("  increment {} {by}{ttl}", word(notation, key)))
        })
    }
}

/// Formats `n` with a singular or plural noun.
pub fn count(n: usize, one: &str, many: &str) -> String {
    format!("{n} {}", if n == 1 { one } else { many })
}

/// Formats writes and reads as the commands that perform them.
fn contents_lines(
    notation: Notation,
    id: TxnId,
    read_only: bool,
    contents: &TransactionContents,
    age: Duration,
) -> Vec<String> {
    let age = humantime::format_duration(Duration::from_secs(age.as_secs()));
    let snapshot = match contents.start_ts {
        Some(start_ts) => format!("reads the snapshot at {start_ts}"),
        None => "takes its snapshot with its first read".to_owned(),
    };
    let mut lines =
        vec![format!("transaction {id}{}, open for {age}, {snapshot}", if read_only { ", read only" } else { "" })];
    let writes = contents.writes.len();
    if !read_only {
        lines.push(format!("{}, invisible to other clients until commit", count(writes, "write", "writes")));
    }
    for (key, update) in &contents.writes {
        let key = word(notation, key);
        lines.push(match update {
            Update::Put { value, ttl_ms: None } => format!("  put {key} {}", word(notation, value)),
            Update::Put { value, ttl_ms: Some(ms) } => format!("  put {key} {} --ttl {ms}ms", word(notation, value)),
            Update::Delete => format!("  delete {key}"),
        });
    }
    let keys = contents.read_keys.len();
    let ranges = contents.read_intervals.len();
    lines.push(format!("{} and {} read", count(keys, "key", "keys"), count(ranges, "range", "ranges")));
    lines.extend(contents.read_keys.iter().map(|key| format!("  get {}", word(notation, key))));
    lines.extend(contents.read_intervals.iter().map(|range| format!("  {}", scan_of(notation, range))));
    lines
}

fn scan_of(notation: Notation, range: &Interval) -> String {
    let start = if range.start().is_empty() { "-".to_owned() } else { word(notation, range.start()) };
    match range.end() {
        End::Unbounded => format!("scan {start} -"),
        End::Key(end) => format!("scan {start} {}", word(notation, end)),
    }
}

fn contents_json(
    notation: Notation,
    id: TxnId,
    read_only: bool,
    contents: &TransactionContents,
    age: Duration,
) -> Value {
    let write = |(key, update): &(Bytes, Update)| match update {
        Update::Put { value, ttl_ms: None } => notation.entry_json(key, Some(value)).into(),
        Update::Put { value, ttl_ms: Some(ms) } => {
            extend(notation.entry_json(key, Some(value)), json!({ "ttl_ms": ms }))
        }
        Update::Delete => extend(notation.entry_json(key, None), json!({ "deleted": true })),
    };
    json!({
        "transaction": id.to_string(),
        "read_only": read_only,
        "age_ms": u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
        "snapshot": contents.start_ts.map(|start_ts| start_ts.to_string()),
        "writes": contents.writes.iter().map(write).collect::<Value>(),
        "read_keys": contents.read_keys.iter().map(|key| notation.entry_json(key, None)).collect::<Vec<_>>(),
        "read_ranges": contents.read_intervals.iter().map(|range| notation.range_json(range)).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use drover_client::Timestamp;

    use super::*;

    fn contents() -> TransactionContents {
        TransactionContents {
            start_ts: Some(Timestamp::from_raw(65_537)),
            writes: vec![
                ("a b".into(), Update::Put { value: "1".into(), ttl_ms: None }),
                ("c".into(), Update::Put { value: "\0".into(), ttl_ms: Some(500) }),
                ("d".into(), Update::Delete),
            ],
            read_keys: vec!["e".into()],
            read_intervals: vec![Interval::all(), Interval::new("f", End::Key("g".into())).unwrap()],
        }
    }

    #[test]
    fn transaction_contents_are_shown_as_commands() {
        let lines =
            contents_lines(Notation::Escaped, TxnId([1; 16]), false, &contents(), Duration::from_millis(61_900));
        let expect = [
            "transaction 01010101010101010101010101010101, open for 1m 1s, reads the snapshot at 1.1",
            "3 writes, invisible to other clients until commit",
            "  put \"a b\" 1",
            "  put c \\x00 --ttl 500ms",
            "  delete d",
            "1 key and 2 ranges read",
            "  get e",
            "  scan - -",
            "  scan f g",
        ];
        assert_eq!(lines, expect);
        let empty = TransactionContents::default();
        let lines = contents_lines(Notation::Escaped, TxnId([1; 16]), true, &empty, Duration::ZERO);
        assert!(lines[0].ends_with(", read only, open for 0s, takes its snapshot with its first read"), "{lines:?}");
        assert_eq!(lines[1..], ["0 keys and 0 ranges read"]);
    }

    #[test]
    fn transaction_contents_are_lossless_in_json() {
        let shown = contents_json(Notation::Escaped, TxnId([1; 16]), false, &contents(), Duration::from_millis(7));
        let expect = json!({
            "transaction": "01".repeat(16),
            "read_only": false,
            "age_ms": 7,
            "snapshot": "1.1",
            "writes": [
                { "key": "a b", "value": "1" },
                { "key": "c", "value": "\0", "ttl_ms": 500 },
                { "key": "d", "deleted": true },
            ],
            "read_keys": [{ "key": "e" }],
            "read_ranges": [{ "start": "" }, { "start": "f", "end": "g" }],
        });
        assert_eq!(shown, expect);
    }
}
