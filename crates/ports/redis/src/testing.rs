//! Runs data commands on an empty transaction, for unit tests.

use bytes::Bytes;
use drover_kit::adapter::Txn;
use drover_types::{PhysicalMs, Timestamp};

use crate::{Context, Db, Reply, dispatch};

/// The time at which the commands run.
const NOW_MS: u64 = 1_700_000_000_000;

/// A database without keys. Its transaction is leaked, so that a test needs only this one value.
pub(crate) fn empty_db() -> Db<'static> {
    let txn = Txn::empty(Timestamp::new(PhysicalMs::new(NOW_MS).unwrap(), 0));
    Db::new(Box::leak(Box::new(txn)), Box::leak(Box::<Context>::default()))
}

/// Runs each `> COMMAND` line, and compares its reply with the next line. A final `*` there matches any text.
pub(crate) async fn golden(script: &str) {
    let db = &mut empty_db();
    let mut lines = script.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    while let Some(line) = lines.next() {
        let reply = run(db, line.strip_prefix("> ").expect("a command")).await;
        let expected = lines.next().expect("a reply");
        if !expected.strip_suffix('*').is_some_and(|start| reply.starts_with(start)) {
            assert_eq!(reply, expected, "{line}");
        }
    }
}

/// Runs one command, and shows its reply on one line.
pub(crate) async fn run(db: &mut Db<'_>, line: &str) -> String {
    show(&dispatch::call(db, &words(line)).await.unwrap_or_else(Reply::from))
}

/// Splits a command at spaces. `''` is the empty string.
pub(crate) fn words(line: &str) -> Vec<Bytes> {
    line.split_whitespace().map(|word| if word == "''" { Bytes::new() } else { word.to_owned().into() }).collect()
}

fn show(reply: &Reply) -> String {
    let list = |items: Vec<String>| format!("[{}]", items.join(", "));
    match reply {
        Reply::Bulk(text) if text.is_empty() => "''".to_owned(),
        Reply::Simple(text) | Reply::Error(text) | Reply::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
        Reply::Integer(integer) => integer.to_string(),
        Reply::Double(double) => double.to_string(),
        Reply::Null | Reply::NullArray => "nil".to_owned(),
        Reply::Array(items) | Reply::Set(items) => list(items.iter().map(show).collect()),
        Reply::Map(pairs) => list(pairs.iter().flat_map(|(key, value)| [show(key), show(value)]).collect()),
        other => format!("{other:?}"),
    }
}
