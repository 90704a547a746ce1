//! `drover kv`: single keys and ranges.

use std::io::{IsTerminal, Read};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use clap::{Args, Subcommand};
use drover_client::{
    Atomic, Client, CompareAndSet, Entry, Error, Expectation, Idempotency, Interval, ScanQuery, Settled, Timestamp,
    Update, Versioned, WriteAnswer, WriteKind, WriteOptions,
};
use indicatif::ProgressBar;
use serde_json::{Value, json};

use super::key_names::KeyNames;
use super::notation::{RangeArgs, parse_duration, parse_hex, parse_period, parse_time};
use super::settle::print_verdict;
use super::{
    Exit, Global, Notation, Output, Settle, UsageError, change, delete_range, history, notice, update, watch, wildcard,
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print the value of a key; exit code 1 if it has none
    Get {
        key: String,
        /// Read as of this timestamp or RFC 3339 time
        #[arg(long, value_name = "TIMESTAMP", value_parser = parse_time)]
        at: Option<Timestamp>,
    },
    /// Write a key
    Put {
        key: String,
        #[command(flatten)]
        value: ValueArgs,
        /// Expire the value after this long: 500ms, 10s, 2m, 1h
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        ttl: Option<Duration>,
        /// Take the key and the value literally, without escapes
        #[arg(long)]
        raw: bool,
    },
    /// Delete a key; succeeds even if the key is absent
    Delete {
        key: String,
        /// Count the keys, and delete nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Write or delete a key if its value is as expected
    ///
    /// The exit code is 1 if it is not.
    Cas(CasArgs),
    /// Add to a counter and print the sum
    ///
    /// A counter is a decimal 64-bit integer, and an absent key counts as 0. The key keeps its expiry.
    Increment {
        key: String,
        #[command(flatten)]
        args: update::IncrementArgs,
    },
    /// Add to the end of a value and print its length
    ///
    /// An absent key counts as empty. The key keeps its expiry, so --ttl applies only if this creates it.
    Append(WriteArgs),
    /// Write a key and print the value that it replaced
    Swap(WriteArgs),
    /// Replace the TTL of a key; exit code 1 if it has no value
    Touch {
        key: String,
        #[command(flatten)]
        args: update::TouchArgs,
    },
    /// Print the keys and values in a range, one row per line
    Scan {
        #[command(flatten)]
        range: RangeArgs,
        #[command(flatten)]
        options: ScanOptions,
    },
    /// Count the keys in a range
    Count {
        #[command(flatten)]
        range: RangeArgs,
        /// Read as of this timestamp or RFC 3339 time
        #[arg(long, value_name = "TIMESTAMP", value_parser = parse_time)]
        at: Option<Timestamp>,
    },
    /// Delete the keys in a range
    ///
    /// Keys are deleted in batches, and only each batch is atomic. The command prints how to restore them.
    DeleteRange(delete_range::Args),
    /// List the retained versions of a key, newest first
    History {
        key: String,
        #[command(flatten)]
        args: history::Args,
    },
    /// Print the changes to a key or a range as they commit
    Watch(watch::Args),
    /// Settle a write with an unknown outcome
    ///
    /// Reports its result, or ensures that it never applies.
    Settle(SettleArgs),
}

#[derive(Debug, Args)]
#[command(allow_negative_numbers = true)]
pub struct WriteArgs {
    pub key: String,
    #[command(flatten)]
    pub value: ValueArgs,
    /// Expire the value after this long: 500ms, 10s, 2m, 1h
    #[arg(long, value_parser = parse_period, value_name = "DURATION")]
    pub ttl: Option<Duration>,
}

#[derive(Debug, Args)]
pub struct SettleArgs {
    pub key: String,
    /// The idempotency key printed with the unknown outcome
    #[arg(long, value_name = "HEX", value_parser = parse_hex)]
    idempotency_key: Bytes,
    /// The expiry timestamp printed with the unknown outcome
    #[arg(long, value_name = "TIMESTAMP")]
    not_after: Timestamp,
}

impl SettleArgs {
    /// The idempotency key and expiry that identify the write.
    pub fn idempotency(&self) -> Idempotency {
        Idempotency { key: self.idempotency_key.clone(), not_after: self.not_after }
    }
}

/// A value: an argument, a file, or else standard input.
#[derive(Debug, Args)]
pub struct ValueArgs {
    /// The value [default: raw bytes from standard input]
    pub value: Option<String>,
    /// Read the value from a file, as raw bytes
    #[arg(long, conflicts_with = "value", value_name = "PATH")]
    pub file: Option<PathBuf>,
    /// Whether empty standard input is a mistake, such as an unset variable in place of the value.
    #[arg(skip)]
    pub needs_input: bool,
}

impl ValueArgs {
    pub fn read(&self, notation: Notation) -> anyhow::Result<Bytes> {
        match (&self.value, &self.file) {
            (Some(value), _) => Ok(notation.parse(value)?),
            (None, Some(path)) => {
                let raw = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
                Ok(raw.into())
            }
            (None, None) => {
                if std::io::stdin().is_terminal() {
                    notice("reading the value from standard input; end it with Ctrl-D");
                }
                let mut raw = Vec::new();
                std::io::stdin().read_to_end(&mut raw).context("cannot read standard input")?;
                if raw.is_empty() && self.needs_input {
                    let why = "no value was given, and standard input is empty; nothing was changed; pass '' for an empty value";
                    return Err(UsageError(why.to_owned()).into());
                }
                Ok(raw.into())
            }
        }
    }
}

#[derive(Debug, Args)]
pub struct CasArgs {
    key: String,
    #[command(flatten)]
    value: ValueArgs,
    /// Delete the key instead of writing it
    #[arg(long, conflicts_with_all = ["value", "file", "ttl"])]
    delete: bool,
    /// Expire the value after this long: 500ms, 10s, 2m, 1h
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    ttl: Option<Duration>,
    #[command(flatten)]
    expect: ExpectArgs,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct ExpectArgs {
    /// The key must have no value
    #[arg(long)]
    expect_absent: bool,
    /// The key must exist, with any value
    #[arg(long)]
    expect_present: bool,
    /// The key must have exactly this value
    #[arg(long, value_name = "VALUE")]
    expect_value: Option<String>,
    /// The key's value must have been committed at this timestamp
    #[arg(long, value_name = "TIMESTAMP")]
    expect_version: Option<Timestamp>,
}

impl ExpectArgs {
    fn expectation(&self, notation: Notation) -> Result<Expectation, UsageError> {
        match (&self.expect_value, self.expect_version) {
            (Some(value), _) => Ok(Expectation::Value(notation.parse(value)?)),
            (None, Some(version)) => Ok(Expectation::Version(version)),
            (None, None) if self.expect_absent => Ok(Expectation::Absent),
            (None, None) => Ok(Expectation::Present),
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub struct ScanOptions {
    /// Scan in descending key order
    #[arg(long)]
    pub reverse: bool,
    /// Maximum number of rows; 0 for no limit
    #[arg(long, default_value_t = 0, value_name = "ROWS")]
    pub limit: u64,
    /// Omit the values
    #[arg(long)]
    pub keys_only: bool,
    /// Omit the keys, and print each value as `get` does; JSON keeps them
    #[arg(long, conflicts_with = "keys_only")]
    pub print_value_only: bool,
    /// Read as of this timestamp or RFC 3339 time
    #[arg(long, value_name = "TIMESTAMP", value_parser = parse_time)]
    pub at: Option<Timestamp>,
}

impl ScanOptions {
    pub fn query(&self, interval: Interval) -> ScanQuery {
        let Self { reverse, limit, keys_only, at, .. } = *self;
        ScanQuery { at, reverse, keys_only, limit, ..ScanQuery::new(interval) }
    }

    /// The selected parts of a row, as text.
    pub fn line(&self, notation: Notation, key: &[u8], value: &[u8]) -> String {
        match (self.print_value_only, self.keys_only) {
            (true, _) => notation.format(value),
            (false, true) => notation.format(key),
            (false, false) => row_line(notation, key, value),
        }
    }
}

/// Escapes the arguments of `put --raw`, so that they parse to their own bytes.
pub fn literally(key: &str, value: ValueArgs, notation: Notation) -> Result<(String, ValueArgs), UsageError> {
    if notation == Notation::Hex {
        return Err(UsageError("--raw cannot be used with --hex; nothing was written".to_owned()));
    }
    let escaped = |text: &str| notation.format(text.as_bytes());
    Ok((escaped(key), ValueArgs { value: value.value.as_deref().map(escaped), ..value }))
}

/// Converts a TTL to the milliseconds that requests carry.
pub fn ttl_ms(ttl: Option<Duration>) -> Option<u64> {
    ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let notation = global.notation();
    match command {
        Command::Get { key: text, at } => {
            let key = notation.parse_key(&text)?;
            let client = global.connect().await?;
            let found = get(&client, key.clone(), at).await?;
            if found.is_none() {
                wildcard::check_key(&text);
                KeyNames::hint(&client).await;
            }
            print_found(global, output, &key, found)
        }
        Command::Put { key, value, ttl, raw } => {
            let (key, value) = if raw { literally(&key, value, notation)? } else { (key, value) };
            let kind =
                WriteKind::Put { key: notation.parse_key(&key)?, value: value.read(notation)?, ttl_ms: ttl_ms(ttl) };
            write(global, kind, output).await
        }
        Command::Delete { key: text, dry_run } => {
            wildcard::check_key(&text);
            let key = notation.parse_key(&text)?;
            match dry_run {
                true => delete_range::dry_run(global, Interval::point(key), &format!("at {text}"), output).await,
                false => write(global, WriteKind::Delete { key }, output).await,
            }
        }
        Command::Cas(args) => {
            let expect = args.expect.expectation(notation)?;
            let update = match args.delete {
                true => Update::Delete,
                false => Update::Put { value: args.value.read(notation)?, ttl_ms: ttl_ms(args.ttl) },
            };
            let key = notation.parse_key(&args.key)?;
            write(global, WriteKind::CompareAndSet { key, expect, update }, output).await
        }
        Command::Increment { key, args } => update::increment(global, notation.parse_key(&key)?, args, output).await,
        Command::Append(args) => update::write(global, args, |value, ttl| Atomic::Append { value, ttl }, output).await,
        Command::Swap(args) => update::write(global, args, |value, ttl| Atomic::Swap { value, ttl }, output).await,
        Command::Touch { key, args } => update::touch(global, notation.parse_key(&key)?, args, output).await,
        Command::Scan { range, options } => scan(global, &range, &options, output).await,
        Command::Count { range, at } => {
            let interval = range.interval(notation)?;
            let spinner = ProgressBar::new_spinner().with_message("counting");
            spinner.enable_steady_tick(Duration::from_millis(200));
            let rows = global.connect().await?.count(interval, at).await?;
            spinner.finish_and_clear();
            print_count(global, output, rows)
        }
        Command::DeleteRange(args) => delete_range::run(global, args, output).await,
        Command::History { key, args } => history::run(global, notation.parse(&key)?, args, output).await,
        Command::Watch(args) => watch::run(global, args, output).await,
        Command::Settle(args) => {
            let key = notation.parse_key(&args.key)?;
            let client = global.connect().await?;
            let idempotency = args.idempotency();
            let settled = change(Settle::Again, client.settle(key, &idempotency)).await?;
            print_settled(global, output, settled)
        }
    }
}

/// Reads a key now, or as of `at`.
pub async fn get(client: &Client, key: Bytes, at: Option<Timestamp>) -> Result<Option<Versioned>, Error> {
    if let Some(at) = at { client.get_at(key, at).await } else { client.get(key).await }
}

/// One row as text.
pub fn row_line(notation: Notation, key: &[u8], value: &[u8]) -> String {
    format!("{}\t{}", notation.format(key), notation.format(value))
}

/// One row as JSON.
pub fn row_json(notation: Notation, key: &[u8], version: &Versioned, keys_only: bool) -> Value {
    let mut object = notation.entry_json(key, (!keys_only).then_some(&version.value));
    object.insert("commit_ts".to_owned(), version.commit_ts.to_string().into());
    if let Some(expire_at) = version.expire_at {
        object.insert("expire_at".to_owned(), expire_at.to_string().into());
    }
    Value::Object(object)
}

/// An absent key as JSON.
pub fn no_value_json(notation: Notation, key: &[u8]) -> Value {
    let mut object = notation.entry_json(key, None);
    object.insert("value".to_owned(), Value::Null);
    Value::Object(object)
}

/// Prints the result of a single-key read.
pub fn print_found(global: &Global, output: &mut Output, key: &[u8], found: Option<Versioned>) -> anyhow::Result<Exit> {
    let notation = global.notation();
    let Some(version) = found else {
        if global.json {
            output.json(&no_value_json(notation, key))?;
        }
        notice(&format!("{} has no value", notation.format(key)));
        return Ok(Exit::No);
    };
    match (global.json, global.hex) {
        (true, _) => output.json(&row_json(notation, key, &version, false))?,
        (false, true) => output.line(&hex::encode(&version.value))?,
        (false, false) => output.value(&version.value)?,
    }
    Ok(Exit::Done)
}

/// Fetches the cluster's time, which sets the expiry of idempotency keys. Falls back to the local clock if the cluster
/// does not respond within a second.
pub async fn learn_time(client: &Client) -> Option<Timestamp> {
    client.with_deadline(client.deadline().min(Duration::from_secs(1))).now().await.ok()
}

/// Sends one write with a fresh idempotency key, so that a later command can settle an unknown outcome.
async fn write(global: &Global, kind: WriteKind, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    learn_time(&client).await;
    let idempotency = client.new_idempotency();
    let key = kind.record_key().clone();
    let options = WriteOptions { idempotency: Some(idempotency.clone()), ..WriteOptions::default() };
    let response = change(Settle::Write { key: key.clone(), idempotency }, client.write(kind, options)).await?;
    print_written(global, output, &key, response)
}

/// Prints the result of a count.
pub fn print_count(global: &Global, output: &mut Output, rows: u64) -> anyhow::Result<Exit> {
    global.print(output, &rows.to_string(), json!({ "count": rows }))?;
    Ok(Exit::Done)
}

/// Prints the result of a single-key write.
pub fn print_written(global: &Global, output: &mut Output, key: &[u8], response: WriteAnswer) -> anyhow::Result<Exit> {
    match response {
        WriteAnswer::Written { commit_ts } | WriteAnswer::Compared(CompareAndSet::Written { commit_ts }) => {
            global.print(output, &format!("done at {commit_ts}"), json!({ "commit_ts": commit_ts.to_string() }))?;
            Ok(Exit::Done)
        }
        WriteAnswer::Compared(CompareAndSet::Failed { current }) => {
            let notation = global.notation();
            match (global.json, current) {
                (true, current) => {
                    let current = current.map(|version| row_json(notation, key, &version, false));
                    output.json(&json!({ "succeeded": false, "current": current }))?;
                }
                (false, Some(version)) => notice(&format!(
                    "not as expected: the value is {}, committed at {}",
                    notation.format(&version.value),
                    version.commit_ts
                )),
                (false, None) => notice("not as expected: the key has no value"),
            }
            Ok(Exit::No)
        }
        WriteAnswer::RangeDeleted { .. } | WriteAnswer::Settled(_) => {
            anyhow::bail!("unexpected response to a single-key write: {response:?}")
        }
    }
}

async fn scan(global: &Global, range: &RangeArgs, args: &ScanOptions, output: &mut Output) -> anyhow::Result<Exit> {
    let notation = global.notation();
    let query = args.query(range.interval(notation)?);
    let client = global.connect().await?;
    let mut scan = client.scan(query);
    // On a terminal, the rows themselves show progress.
    let spinner = if std::io::stdout().is_terminal() { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
    let mut rows = 0;
    while let Some(page) = scan.next_page().await? {
        rows += page.entries.len();
        spinner.set_message(format!("{rows} rows"));
        spinner.tick();
        for Entry { key, version } in &page.entries {
            match global.json {
                true => output.json(&row_json(notation, key, version, args.keys_only))?,
                false if args.print_value_only && !global.hex => output.value_line(&version.value)?,
                false => output.line(&args.line(notation, key, &version.value))?,
            }
        }
        output.flush()?;
    }
    spinner.finish_and_clear();
    if std::io::stdout().is_terminal() {
        KeyNames::hint(&client).await;
    }
    Ok(Exit::Done)
}

/// Prints the outcome of a settled write.
pub fn print_settled(global: &Global, output: &mut Output, settled: Settled) -> anyhow::Result<Exit> {
    let (verdict, commit_ts, text) = match settled {
        Settled::Applied { commit_ts } => ("applied", Some(commit_ts), format!("it happened, at {commit_ts}")),
        Settled::CompareFailed => ("comparison failed", None, "its comparison failed; nothing was written".to_owned()),
        Settled::Never => ("never", None, "it did not happen and never will".to_owned()),
    };
    let object = json!({ "verdict": verdict, "commit_ts": commit_ts.map(|at| at.to_string()) });
    print_verdict(global, output, settled == Settled::Never, object, &text)?;
    Ok(if commit_ts.is_some() { Exit::Done } else { Exit::No })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::output::tests::printed;
    use crate::tests::parsed;

    fn version(value: &'static [u8]) -> Versioned {
        Versioned { value: value.into(), commit_ts: Timestamp::from_raw(65_537), expire_at: None }
    }

    #[test]
    fn rows_are_lossless_in_json() {
        let text = row_json(Notation::Escaped, b"k\\1", &version("grüße".as_bytes()), false);
        assert_eq!(text, json!({ "key": "k\\1", "value": "grüße", "commit_ts": "1.1" }));
        let binary = row_json(Notation::Escaped, b"k", &version(b"\xff\x00"), false);
        assert_eq!(binary, json!({ "key": "k", "value_hex": "ff00", "commit_ts": "1.1" }));
        let hex = row_json(Notation::Hex, b"k", &version(b"v"), true);
        assert_eq!(hex, json!({ "key_hex": "6b", "commit_ts": "1.1" }));
    }

    #[test]
    fn not_after_accepts_exactly_the_valid_timestamps() {
        let idempotency = |not_after: &str| {
            parsed::<SettleArgs>(&format!("k --idempotency-key 0102 --not-after {not_after}"))
                .map(|args| args.idempotency())
        };
        let table = [
            ("0", 0),
            ("9223372036854775807", (1 << 63) - 1),
            ("9223372036854775808", 1 << 63),
            ("140737488355328.0", 1 << 63),
            ("18446744073709551615", u64::MAX),
            ("281474976710655.65535", u64::MAX),
        ];
        for (text, raw) in table {
            let idempotency = idempotency(text).unwrap();
            assert_eq!((idempotency.not_after.raw(), &idempotency.key[..]), (raw, &[1, 2][..]), "{text}");
            assert_eq!(idempotency.not_after.to_string().parse(), Ok(idempotency.not_after), "{text}");
        }
        for (text, why) in [
            ("18446744073709551616", "write MILLISECONDS.LOGICAL or one 64-bit number"),
            ("281474976710656.0", "281474976710656 ms does not fit into 48 bits"),
            ("1.65536", "write MILLISECONDS.LOGICAL"),
            ("-1", "--not-after"),
        ] {
            let refused = idempotency(text).unwrap_err();
            assert_eq!(refused.exit_code(), 2, "{text}");
            assert!(refused.to_string().contains(why), "{text}: {refused}");
        }
    }

    #[test]
    fn settle_succeeds_only_if_the_write_applied() {
        let global = parsed::<Global>("").unwrap();
        let table = [
            (Settled::Applied { commit_ts: Timestamp::from_raw(65_537) }, Exit::Done, "it happened, at 1.1\n"),
            (Settled::CompareFailed, Exit::No, "its comparison failed; nothing was written\n"),
            (Settled::Never, Exit::No, "it did not happen and never will\n"),
        ];
        for (settled, end, text) in table {
            let print = |output: &mut Output| print_settled(&global, output, settled).map(|exit| assert_eq!(exit, end));
            assert_eq!(printed(print), text);
        }
    }
}
