//! `drover txn`: runs a script as one transaction, and inspects and resolves transactions.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use clap::Subcommand;
use drover_client::{
    Client, End as Bound, Error, Expectation, Interval, PreparedPage, PreparedTransaction, Transaction,
    TransactionStatus, TxnId,
};
use drover_report::json::extend;
use serde_json::{Map, Value, json};

use super::interrupt::InFlight;
use super::kv::{no_value_json, row_line};
use super::notation::parse_period;
use super::settle::print_verdict;
use super::shell::words;
use super::{Exit, Global, Notation, Output, Settle, UsageError, change, notice};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the operations in a file or on standard input as one transaction
    ///
    /// Write one operation per line. Spaces separate words; quote a word that contains spaces.
    /// A JSON object or array needs no quotes. Lines that begin with # are skipped.
    ///   get KEY                    prints key, tab, value
    ///   scan START [END] [LIMIT]   prints rows from START up to END (- for no bound)
    ///   put KEY VALUE              writes
    ///   delete KEY                 deletes
    ///   delete-range START END     deletes the keys from START up to END (- for no bound)
    ///   increment KEY [BY]         adds to a counter without reading it
    ///     [--ttl DURATION]         and expires the counter after this long, if it is new
    ///   snapshot get|scan ...      reads without conflicting with other writes
    ///   expect KEY VALUE           aborts with exit code 1 unless the key has this value
    ///   expect-absent KEY          aborts with exit code 1 unless the key is absent
    #[command(verbatim_doc_comment)]
    Run {
        /// The script; omit or use - for standard input
        file: Option<PathBuf>,
    },
    /// List the transactions that hold locks, and what they are waiting for
    List,
    /// Show the status of a transaction
    Status {
        /// Transaction id: 32 hexadecimal digits
        id: TxnId,
        /// Key of the transaction's first write, where its outcome is recorded
        primary: String,
    },
    /// Resolve a decided transaction's locks, or roll back an expired one
    Resolve {
        /// Transaction id: 32 hexadecimal digits
        id: TxnId,
        /// Roll back the transaction even if it may still be running
        #[arg(long)]
        force: bool,
    },
}

/// One operation of a script.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Operation {
    Get(Bytes),
    Scan(Interval, usize),
    Put(Bytes, Bytes),
    Delete(Bytes),
    DeleteRange(Interval),
    Increment(Bytes, i64, Option<Duration>),
    SnapshotGet(Bytes),
    SnapshotScan(Interval, usize),
    Expect(Bytes, Expectation),
}

/// The result of a script.
enum ScriptResult {
    Rows(Vec<(Bytes, Option<Bytes>)>),
    /// An expectation on this key failed.
    No(Bytes),
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    match command {
        Command::Run { file } => script(global, file, output).await,
        Command::List => list(global, output).await,
        Command::Status { id, primary } => {
            let primary = global.notation().parse_key(&primary)?;
            let status = global.connect().await?.transaction_status(id, primary).await?;
            show_status(global, output, id, status)?;
            Ok(if status == TransactionStatus::Nothing { Exit::No } else { Exit::Done })
        }
        Command::Resolve { id, force } => {
            let client = global.connect().await?;
            let status = change(Settle::Again, client.resolve_transaction(id, force)).await?;
            show_status(global, output, id, status)?;
            Ok(Exit::Done)
        }
    }
}

fn parse(text: &str, notation: Notation) -> Result<Vec<Operation>, UsageError> {
    let mut operations = Vec::new();
    let (text, _) = encoding_rs::UTF_8.decode_with_bom_removal(text.as_bytes());
    for (number, line) in (1..).zip(text.lines()) {
        // Skip comments before splitting, because they may contain unclosed quotes.
        if line.trim_start().starts_with('#') {
            continue;
        }
        let at_line = |error: UsageError| UsageError(format!("line {number}: {error}"));
        let mut words = words::split(line).map_err(at_line)?;
        if let Some(warning) = words::warning(line) {
            notice(&format!("warning: line {number}: {warning}"));
        }
        if let Some(name) = words.first_mut() {
            name.make_ascii_lowercase();
        }
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        if !words.is_empty() {
            operations.push(parse_line(&words, notation).map_err(at_line)?);
        }
    }
    Ok(operations)
}

fn parse_line(words: &[&str], notation: Notation) -> Result<Operation, UsageError> {
    let bytes = |text: &str| notation.parse(text);
    let interval = |start: &str, end: &str| {
        let start = if start == "-" { Bytes::new() } else { bytes(start)? };
        let end = if end == "-" { Bound::Unbounded } else { Bound::Key(bytes(end)?) };
        Interval::new(start, end).map_err(|error| UsageError(error.to_string()))
    };
    Ok(match words {
        ["get", key] => Operation::Get(bytes(key)?),
        ["put", key, value] => Operation::Put(bytes(key)?, bytes(value)?),
        ["put", key] => Operation::Put(bytes(key)?, Bytes::new()),
        ["delete" | "del", key] => Operation::Delete(bytes(key)?),
        ["expect", key, value] => Operation::Expect(bytes(key)?, Expectation::Value(bytes(value)?)),
        ["expect-absent", key] => Operation::Expect(bytes(key)?, Expectation::Absent),
        ["scan", start, rest @ ..] if rest.len() <= 2 => {
            let limit = match rest.get(1) {
                None => 0,
                Some(text) => text.parse().map_err(|_| UsageError(format!("{text:?} is not a number of rows")))?,
            };
            Operation::Scan(interval(start, rest.first().unwrap_or(&"-"))?, limit)
        }
        // An empty bound may come from an unset variable.
        ["delete-range", "", _] => return Err(UsageError("START is empty; use - for no bound".to_owned())),
        ["delete-range", start, end] => Operation::DeleteRange(interval(start, end)?),
        ["increment", key, rest @ ..] => parse_increment(bytes(key)?, rest)?,
        ["snapshot", read @ ..] => match parse_line(read, notation)? {
            Operation::Get(key) => Operation::SnapshotGet(key),
            Operation::Scan(interval, limit) => Operation::SnapshotScan(interval, limit),
            _ => return Err(UsageError("only get and scan can follow snapshot".to_owned())),
        },
        ["begin" | "commit" | "abort" | "rollback"] => {
            let why = "the whole script is one transaction, which commits at its end; nothing was changed";
            return Err(UsageError(format!("{why}; use `drover shell` for {}", words[0])));
        }
        [] => return Err(UsageError("nothing to do".to_owned())),
        [name, ..] => {
            let known = "get KEY, scan START [END] [LIMIT], put KEY VALUE, delete KEY, delete-range START END, \
                         increment KEY [BY] [--ttl DURATION], snapshot get|scan ..., expect KEY VALUE, \
                         expect-absent KEY";
            return Err(UsageError(format!(
                "{name:?} is unknown or has the wrong arguments; expected one of: {known}"
            )));
        }
    })
}

/// Parses the `words` after the key of an increment.
fn parse_increment(key: Bytes, words: &[&str]) -> Result<Operation, UsageError> {
    let (by, ttl) = match *words {
        [] => ("1", None),
        [by] => (by, None),
        ["--ttl", ttl] => ("1", Some(ttl)),
        [by, "--ttl", ttl] | ["--ttl", ttl, by] => (by, Some(ttl)),
        _ => return Err(UsageError("expected increment KEY [BY] [--ttl DURATION]".to_owned())),
    };
    let by = by.parse().map_err(|_| UsageError(format!("{by:?} is not a 64-bit integer")))?;
    let ttl = ttl.map(parse_period).transpose().map_err(|why| UsageError(format!("--ttl: {why}")))?;
    Ok(Operation::Increment(key, by, ttl))
}

async fn script(global: &Global, file: Option<PathBuf>, output: &mut Output) -> anyhow::Result<Exit> {
    let text = match file.filter(|path| path.as_os_str() != "-") {
        Some(path) => std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?,
        None => std::io::read_to_string(std::io::stdin()).context("reading standard input")?,
    };
    let operations = parse(&text, global.notation())?;
    let client = global.connect().await?;
    match commit(&client, &operations).await? {
        ScriptResult::Rows(rows) => {
            for (key, value) in rows {
                print(global, output, &key, value.as_ref())?;
            }
            Ok(Exit::Done)
        }
        ScriptResult::No(key) => {
            if global.json {
                output.json(&extend(global.notation().entry_json(&key, None), json!({ "succeeded": false })))?;
            }
            notice(&format!("{} is not as expected; nothing was changed", global.notation().format(&key)));
            Ok(Exit::No)
        }
    }
}

/// Runs the operations, with retries, until they commit, fail or a signal interrupts the commit.
async fn commit(client: &Client, operations: &[Operation]) -> anyhow::Result<ScriptResult> {
    let (in_flight, mut signals) = InFlight::listen()?;
    let last: RefCell<Option<Transaction>> = RefCell::default();
    let run = |txn: Transaction| async {
        // Any previous attempt definitely failed.
        in_flight.clear();
        let result = perform(&txn, operations).await?;
        last.replace(Some(txn));
        in_flight.set();
        Ok(result)
    };
    let done = signals.write(client.transaction(run)).await;
    in_flight.clear();
    done.map_err(|error| match last.take().and_then(|txn| Some((txn.id(), txn.primary()?))) {
        Some((id, primary)) => Settle::Txn { id, primary }.add_to(error),
        None => error.into(),
    })
}

async fn perform(txn: &Transaction, operations: &[Operation]) -> Result<ScriptResult, Error> {
    let mut rows = Vec::new();
    let present = |(key, value)| (key, Some(value));
    for operation in operations {
        match operation.clone() {
            Operation::Get(key) => rows.push((key.clone(), txn.get(key).await?)),
            Operation::SnapshotGet(key) => rows.push((key.clone(), txn.snapshot().get(key).await?)),
            Operation::Scan(range, limit) => rows.extend(txn.scan(range, false, limit).await?.into_iter().map(present)),
            Operation::SnapshotScan(range, limit) => {
                rows.extend(txn.snapshot().scan(range, false, limit).await?.into_iter().map(present));
            }
            Operation::DeleteRange(range) => drop(txn.delete_range(range).await?),
            Operation::Increment(key, by, None) => txn.increment(key, by)?,
            Operation::Increment(key, by, Some(ttl)) => txn.increment_ttl(key, by, ttl)?,
            Operation::Put(key, value) => txn.put(key, value),
            Operation::Delete(key) => txn.delete(key),
            Operation::Expect(key, expect) => {
                let now = txn.get(key.clone()).await?;
                let holds = match expect {
                    Expectation::Value(value) => now.as_ref() == Some(&value),
                    Expectation::Absent | Expectation::Present | Expectation::Version(_) => now.is_none(),
                };
                if !holds {
                    // Discard the buffered writes, so that the commit changes nothing.
                    txn.discard();
                    return Ok(ScriptResult::No(key));
                }
            }
        }
    }
    Ok(ScriptResult::Rows(rows))
}

fn print(global: &Global, output: &mut Output, key: &[u8], value: Option<&Bytes>) -> std::io::Result<()> {
    let notation = global.notation();
    match (global.json, value) {
        (true, Some(_)) => output.json(&notation.entry_json(key, value)),
        (true, None) => output.json(&no_value_json(notation, key)),
        (false, Some(value)) => output.line(&row_line(notation, key, value)),
        (false, None) => output.line(&notation.format(key)),
    }
}

async fn list(global: &Global, output: &mut Output) -> anyhow::Result<Exit> {
    let (found, names) = prepared(&global.connect().await?).await?;
    let notation = global.notation();
    if global.json {
        found.transactions.iter().try_for_each(|txn| output.json(&prepared_json(notation, &names, txn)))?;
    } else {
        prepared_table(notation, &names, output, &found.transactions)?;
    }
    found.whole()?;
    Ok(Exit::Done)
}

/// The keyspace of each listed transaction outside `default`.
pub type KeyspaceNames = std::collections::BTreeMap<TxnId, String>;

/// Fetches all transactions that hold locks, merged into one page.
pub async fn prepared(client: &Client) -> Result<(PreparedPage, KeyspaceNames), Error> {
    let mut found = PreparedPage::default();
    let mut names = KeyspaceNames::new();
    let known = client.cached_keyspaces();
    let name = |id: u32| known.iter().find(|one| one.id == id).map_or_else(|| id.to_string(), |one| one.name.clone());
    loop {
        let (page, keyspaces) = client.prepared_transactions_with_keyspaces(found.cursor.take()).await?;
        names.extend(keyspaces.into_iter().map(|(txn, id)| (txn, name(id))));
        join_pages(&mut found.transactions, page.transactions);
        found.away.extend(page.away);
        found.away.sort_unstable();
        found.away.dedup();
        found.cursor = page.cursor;
        if found.cursor.is_none() {
            return Ok((found, names));
        }
    }
}

/// Merges a page into `found`. Locks are paged in key order, so a transaction may span several pages.
fn join_pages(found: &mut Vec<PreparedTransaction>, page: Vec<PreparedTransaction>) {
    for txn in page {
        match found.iter_mut().find(|known| known.id == txn.id) {
            Some(known) => {
                known.keys.extend(txn.keys);
                known.status = txn.status;
            }
            None => found.push(txn),
        }
    }
}

/// A transaction that holds locks, as JSON.
pub fn prepared_json(notation: Notation, names: &KeyspaceNames, txn: &PreparedTransaction) -> Value {
    let mut row = Map::new();
    row.insert("id".to_owned(), txn.id.to_string().into());
    row.insert("start_ts".to_owned(), txn.start_ts.to_string().into());
    row.extend(names.get(&txn.id).map(|name| ("keyspace".to_owned(), name.as_str().into())));
    notation.add_json(&mut row, "primary", &txn.primary);
    let keys = txn.keys.iter().map(|key| notation.format(key));
    row.insert("keys".to_owned(), keys.collect::<Vec<_>>().into());
    row.insert("status".to_owned(), txn.status.map_or(Value::Null, status_json));
    row.insert("waits_for".to_owned(), waits_for(txn.status).into());
    row.into()
}

/// Prints a table of transactions that hold locks.
pub fn prepared_table(
    notation: Notation,
    names: &KeyspaceNames,
    output: &mut Output,
    found: &[PreparedTransaction],
) -> std::io::Result<()> {
    let row = |txn: &PreparedTransaction| {
        vec![
            txn.id.to_string(),
            names.get(&txn.id).map_or(String::new(), |name| format!("[{name}]")) + &notation.format(&txn.primary),
            txn.keys.len().to_string(),
            txn.start_ts.to_string(),
            waits_for(txn.status),
        ]
    };
    output.table(&["transaction", "primary", "locks", "snapshot", "waits for"], found.iter().map(row).collect())
}

/// Describes what a transaction's locks are waiting for.
fn waits_for(status: Option<TransactionStatus>) -> String {
    let Some(status) = status else { return "not known: the group of its primary does not answer".to_owned() };
    match status {
        TransactionStatus::Nothing => "its primary to be prepared, or its locks to expire".to_owned(),
        TransactionStatus::Prepared { expire_at } => {
            format!("its coordinator to decide; may be rolled back from {expire_at} on")
        }
        TransactionStatus::Committed { commit_ts } => format!("its locks to be resolved; committed at {commit_ts}"),
        TransactionStatus::RolledBack { .. } => "its locks to be removed; rolled back".to_owned(),
    }
}

fn status_json(status: TransactionStatus) -> Value {
    match status {
        TransactionStatus::Nothing => json!({ "state": "nothing" }),
        TransactionStatus::Prepared { expire_at } => {
            json!({ "state": "prepared", "expire_at": expire_at.to_string() })
        }
        TransactionStatus::Committed { commit_ts } => {
            json!({ "state": "committed", "commit_ts": commit_ts.to_string() })
        }
        TransactionStatus::RolledBack { settled } => json!({ "state": "rolled back", "settled": settled }),
    }
}

/// Prints the status of a transaction.
pub fn show_status(global: &Global, output: &mut Output, id: TxnId, status: TransactionStatus) -> std::io::Result<()> {
    let text = match status {
        TransactionStatus::Nothing => {
            "nothing is known of it: it has not committed yet, or its record has expired".to_owned()
        }
        TransactionStatus::Prepared { expire_at } => format!("prepared; its locks live until {expire_at} at least"),
        TransactionStatus::Committed { commit_ts } => format!("committed at {commit_ts}"),
        TransactionStatus::RolledBack { settled: true } => "rolled back for good".to_owned(),
        TransactionStatus::RolledBack { settled: false } => {
            "rolled back so far; a further attempt may still commit".to_owned()
        }
    };
    let object = json!({ "id": id.to_string(), "status": status_json(status) });
    print_verdict(global, output, status == TransactionStatus::Nothing, object, &text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_with_locks_on_several_pages_is_listed_once() {
        let txn = |id: u8, key: &'static str| PreparedTransaction {
            id: drover_client::TxnId([id; 16]),
            start_ts: drover_client::Timestamp::from_raw(9),
            primary: "p".into(),
            keys: vec![key.into()],
            status: Some(TransactionStatus::Nothing),
        };
        let mut found = Vec::new();
        join_pages(&mut found, vec![txn(1, "a"), txn(2, "b")]);
        join_pages(&mut found, vec![txn(1, "c")]);
        assert_eq!(found.iter().map(|txn| txn.keys.len()).collect::<Vec<_>>(), [2, 1]);
    }

    #[test]
    fn a_script_is_read_line_by_line() {
        let text =
            "# comment\n\n get a\nscan b\nscan - z 5\nput k\\x00 v\nput k\ndelete d\nexpect e 1\nexpect-absent f\n";
        let interval = |start: &'static str, end: Bound| Interval::new(start, end).unwrap();
        let expect = [
            Operation::Get("a".into()),
            Operation::Scan(interval("b", Bound::Unbounded), 0),
            Operation::Scan(interval("", Bound::Key("z".into())), 5),
            Operation::Put("k\0".into(), "v".into()),
            Operation::Put("k".into(), Bytes::new()),
            Operation::Delete("d".into()),
            Operation::Expect("e".into(), Expectation::Value("1".into())),
            Operation::Expect("f".into(), Expectation::Absent),
        ];
        assert_eq!(parse(text, Notation::Escaped).unwrap(), expect);
        assert_eq!(parse("get 61", Notation::Hex).unwrap(), [Operation::Get("a".into())]);
    }

    #[test]
    fn an_increment_takes_an_amount_and_a_ttl() {
        let minute = Some(Duration::from_secs(60));
        let table = [("", 1, None), ("-2", -2, None), ("--ttl 1m", 1, minute), ("3 --ttl 1m", 3, minute)];
        for (words, by, ttl) in table {
            let parsed = parse(&format!("increment k {words}"), Notation::Escaped).unwrap();
            assert_eq!(parsed, [Operation::Increment("k".into(), by, ttl)]);
        }
        for words in ["--ttl", "--ttl 60", "--ttl 0s", "1 1m"] {
            assert!(parse(&format!("increment k {words}"), Notation::Escaped).is_err(), "{words}");
        }
    }

    #[test]
    fn the_words_of_a_script_are_quoted_as_in_the_shell() {
        let put = |key: &'static str, value: &'static str| Operation::Put(key.into(), value.into());
        let table = [
            (r#"put k "hello world""#, put("k", "hello world")),
            (r#"put 'a key' 'it is "one"'"#, put("a key", "it is \"one\"")),
            (r#"put k "a\x00 b\n\\""#, put("k", "a\0 b\n\\")),
            (r#"put \"k\" it\'s\ one"#, put("\"k\"", "it's one")),
            (r#"put k '' "#, put("k", "")),
            (r##"put k "# no comment""##, put("k", "# no comment")),
            ("put k #", put("k", "#")),
        ];
        for (line, operation) in table {
            let script = format!("# it's a comment\n\n  # \" and another\n{line}\n");
            assert_eq!(parse(&script, Notation::Escaped).unwrap(), [operation], "{line}");
        }
        assert_eq!(parse(r#"put "61" '62'"#, Notation::Hex).unwrap(), [put("a", "b")]);
        let error = parse("get a\nput k don't", Notation::Escaped).unwrap_err().to_string();
        assert!(error.contains("line 2: a ' is not closed"), "{error}");
    }

    #[test]
    fn an_invalid_line_reports_its_number() {
        for (text, part) in [
            ("get a\nfrobnicate b", "line 2: \"frobnicate\""),
            ("put", "line 1: \"put\" is unknown or has the wrong"),
            ("get a b", "line 1: \"get\" is unknown or has the wrong"),
            ("scan z a", "line 1:"),
            ("BEGIN", "one transaction"),
            ("scan a z many", "\"many\" is not a number of rows"),
            ("get \\xZZ", "line 1:"),
        ] {
            let error = parse(text, Notation::Escaped).unwrap_err().to_string();
            assert!(error.contains(part), "{text:?}: {error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_scripts_never_panic(
            any: String,
            words in "((get|put|delete|scan|expect|expect-absent|#|-|\"|'|[a-z0-9]{0,3}|\\\\x[0-9a-f]{0,2})[ \n]){0,16}",
        ) {
            for notation in [Notation::Escaped, Notation::Hex] {
                let _ = parse(&any, notation);
                let _ = parse(&words, notation);
            }
        }
    }
}
