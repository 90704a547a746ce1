//! Parses a line into an action with decoded keys and values.

use bytes::Bytes;
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use drover_client::{Expectation, Idempotency, Interval, Timestamp, TxnId, Update};

use super::external;
use super::grammar::{CasArgs, Command, Line, Txn, Watch};
use super::state::Needs;
use super::watch::Polling;
use crate::cli::exit::{escape_arguments, usage_error};
use crate::cli::failure::format_error;
use crate::cli::kv::{ScanOptions, ValueArgs, literally, ttl_ms};
use crate::cli::notation::RangeArgs;
use crate::cli::short::{Bounds, Quoting, Read, Selection};
use crate::cli::{Notation, UsageError, suggest, wildcard};

/// A parsed shell command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    Get {
        key: Bytes,
        at: Option<Timestamp>,
    },
    /// A put or a delete.
    Update {
        key: Bytes,
        update: Update,
    },
    Cas {
        key: Bytes,
        expect: Expectation,
        update: Update,
    },
    Scan(Interval, ScanOptions),
    Count {
        interval: Interval,
        at: Option<Timestamp>,
    },
    Settle {
        key: Bytes,
        idempotency: Idempotency,
    },
    Begin {
        read_only: bool,
        at: Option<Timestamp>,
    },
    Show,
    Commit,
    Abort,
    Status,
    WatchStatus(Polling),
    TxnList,
    TxnStatus {
        id: TxnId,
        primary: Option<Bytes>,
    },
    TxnResolve {
        id: TxnId,
        force: bool,
    },
    /// The arguments of a command that only the command line has.
    External(Vec<String>),
    /// Help text to print.
    Help(String),
    Quit,
}

impl Action {
    #[cfg(test)]
    pub fn parse(line: &str, notation: Notation) -> Result<Option<Action>, UsageError> {
        Self::from_words(&super::line::split(line)?.1, notation)
    }

    /// Parses the words of a line, and reads its `--file`. Returns `None` if there are no words.
    ///
    /// # Errors
    /// If they are not a valid command.
    pub fn from_words(words: &[String], notation: Notation) -> Result<Option<Action>, UsageError> {
        let words = with_lowercase_command(words)?;
        let words = external::without_prefix(&words);
        match words.first() {
            None => return Ok(None),
            // clap treats the first word as a program path, and would accept `any/get.thing` as `get`.
            Some(name) if name.contains(['/', '.']) => return Err(UsageError(format!("there is no command {name:?}"))),
            Some(_) => {}
        }
        let parsed = if external::is_external(words) {
            let matches = crate::command().no_binary_name(true).try_get_matches_from(words);
            matches.map(|matches| {
                external::check_input(&matches).map(|()| Action::External(external::with_escapes(words)))
            })
        } else if words.iter().take_while(|word| *word != "--").any(|word| word.split('=').next() == Some("--keyspace"))
        {
            return Err(UsageError("a shell stays in one keyspace; pass --keyspace to `drover shell`".to_owned()));
        } else {
            Line::try_parse_from(words).map(|line| Action::of(line.command, notation))
        };
        match parsed {
            Ok(action) => action.map(Some),
            Err(help) if help.kind() == ErrorKind::DisplayHelp => Ok(Some(Action::Help(help.to_string()))),
            Err(error) => {
                let root = if external::is_external(words) {
                    crate::command()
                } else {
                    Line::command().subcommands(external::COMMANDS.map(clap::Command::new))
                };
                Err(usage_error(&escape_arguments(suggest::add_to(error, &root, words))))
            }
        }
    }

    fn of(command: Command, notation: Notation) -> Result<Action, UsageError> {
        Ok(match command {
            Command::Get(args) => match args.read(Quoting::Notation) {
                Read::Key(key, at) => Action::Get { key: notation.parse_key(&key)?, at },
                Read::Count(range, at) => Action::Count { interval: range.interval(notation)?, at },
                Read::Scan(range, options) => Action::Scan(range.interval(notation)?, options),
            },
            Command::Del { keys, dry_run } => match keys.select_to_delete(Quoting::Notation)? {
                Selection::Key(key) => delete(&key, dry_run, notation)?,
                Selection::Range(range) => delete_range(range, dry_run),
            },
            Command::Put { key, value, file, raw, ttl } => {
                let value = ValueArgs { value, file, needs_input: false };
                let (key, value) = if raw { literally(&key, value, notation)? } else { (key, value) };
                let update = Update::Put { value: read(&value, notation)?, ttl_ms: ttl_ms(ttl) };
                Action::Update { key: notation.parse_key(&key)?, update }
            }
            Command::Delete { key, dry_run } => delete(&key, dry_run, notation)?,
            Command::Cas(args) => cas(args, notation)?,
            Command::Scan { range, options } => Action::Scan(interval(range, notation)?, options),
            Command::Count { range, at } => Action::Count { interval: interval(range, notation)?, at },
            Command::Settle(args) => {
                Action::Settle { key: notation.parse_key(&args.key)?, idempotency: args.idempotency() }
            }
            Command::Begin { read_only, at } => Action::Begin { read_only, at },
            Command::Show => Action::Show,
            Command::Commit => Action::Commit,
            Command::Abort => Action::Abort,
            Command::Status => Action::Status,
            Command::Watch(Watch::Status(polling)) => Action::WatchStatus(polling),
            Command::Txn(Txn::List) => Action::TxnList,
            Command::Txn(Txn::Status { id, primary }) => {
                Action::TxnStatus { id, primary: primary.as_deref().map(|key| notation.parse_key(key)).transpose()? }
            }
            Command::Txn(Txn::Resolve { id, force }) => Action::TxnResolve { id, force },
            Command::Help { command } => Action::Help(explain(&command)?),
            Command::Quit => Action::Quit,
        })
    }

    /// The states in which the action may run.
    pub fn needs(&self) -> Needs {
        match self {
            Action::Update { .. } | Action::Cas { .. } => Needs::Writes,
            Action::Show | Action::Commit | Action::Abort => Needs::Transaction,
            // An external command would run outside the open transaction.
            Action::Begin { .. } | Action::External(_) => Needs::NoTransaction,
            Action::Get { .. }
            | Action::Scan(..)
            | Action::Count { .. }
            | Action::Settle { .. }
            | Action::Status
            | Action::WatchStatus(_)
            | Action::TxnList
            | Action::TxnStatus { .. }
            | Action::TxnResolve { .. }
            | Action::Help(_)
            | Action::Quit => Needs::Nothing,
        }
    }

    /// The `--at` timestamp of a read.
    pub fn reads_at(&self) -> Option<Timestamp> {
        match self {
            Action::Get { at, .. } | Action::Count { at, .. } | Action::Scan(_, ScanOptions { at, .. }) => *at,
            _ => None,
        }
    }
}

/// Accepts a command in any case, except where Redis gives it a less destructive meaning.
fn with_lowercase_command(words: &[String]) -> Result<Vec<String>, UsageError> {
    let Some((typed, rest)) = words.split_first() else { return Ok(Vec::new()) };
    let name = typed.to_ascii_lowercase();
    if name == "del" && *typed != name && rest.iter().filter(|word| !word.starts_with("--")).count() > 1 {
        let why = "nothing was deleted; use `delete KEY` for each key, or `del START END` for the range between two";
        return Err(UsageError(format!("{typed} takes one key; {why}")));
    }
    Ok([&[name], rest].concat())
}

fn read(value: &ValueArgs, notation: Notation) -> Result<Bytes, UsageError> {
    value.read(notation).map_err(|error| UsageError(format_error(&error)))
}

fn delete(key: &str, dry_run: bool, notation: Notation) -> Result<Action, UsageError> {
    if dry_run {
        return Ok(Action::External(["kv", "delete", "--dry-run", "--", key].map(String::from).into()));
    }
    wildcard::check_key(key);
    Ok(Action::Update { key: notation.parse_key(key)?, update: Update::Delete })
}

fn delete_range(RangeArgs { start, end, prefix }: RangeArgs, dry_run: bool) -> Action {
    let bounds = [("start", start), ("end", end), ("prefix", prefix)];
    let flags = bounds.into_iter().filter_map(|(name, key)| Some(format!("--{name}={}", key?)));
    let flags = flags.chain(dry_run.then(|| "--dry-run".to_owned()));
    Action::External(["kv", "delete-range"].map(String::from).into_iter().chain(flags).collect())
}

fn cas(args: CasArgs, notation: Notation) -> Result<Action, UsageError> {
    let flag = match (args.expect_version, args.expect_absent, args.expect_present) {
        (Some(version), _, _) => Some(Expectation::Version(version)),
        (None, true, _) => Some(Expectation::Absent),
        (None, false, true) => Some(Expectation::Present),
        (None, false, false) => {
            args.expect_value.map(|text| notation.parse(&text)).transpose()?.map(Expectation::Value)
        }
    };
    let texts = args.first.iter().chain(&args.second).map(|text| notation.parse(text));
    let file = args.file.map(|file| read(&ValueArgs { value: None, file: Some(file), needs_input: false }, notation));
    let mut values = texts.chain(file);
    let ttl_ms = ttl_ms(args.ttl);
    let (expect, update) = match (flag, args.delete, values.next(), values.next()) {
        (None, false, Some(expected), Some(new)) => {
            (Expectation::Value(expected?), Update::Put { value: new?, ttl_ms })
        }
        (None, true, Some(expected), None) => (Expectation::Value(expected?), Update::Delete),
        (Some(expect), false, Some(new), None) => (expect, Update::Put { value: new?, ttl_ms }),
        (Some(expect), true, None, None) => (expect, Update::Delete),
        _ => {
            let forms = "cas KEY EXPECTED NEW, cas KEY EXPECTED --delete, cas KEY NEW --expect-absent (or another \
                         --expect-...), cas KEY --delete --expect-present";
            return Err(UsageError(format!("the forms are: {forms}")));
        }
    };
    Ok(Action::Cas { key: notation.parse_key(&args.key)?, expect, update })
}

fn interval(mut bounds: Bounds, notation: Notation) -> Result<Interval, UsageError> {
    bounds.from.take_if(|key| key == "-");
    bounds.to.take_if(|key| key == "-");
    bounds.range(Quoting::Notation)?.interval(notation)
}

fn explain(names: &[String]) -> Result<String, UsageError> {
    if let Some(flag) = names.iter().find(|name| name.starts_with('-')) {
        return Err(UsageError(format!("there is no command {flag:?}")));
    }
    if names.is_empty() {
        return Ok(Line::command().render_help().to_string());
    }
    match Action::from_words(&[names, &["--help".to_owned()]].concat(), Notation::Escaped) {
        Ok(Some(Action::Help(text))) => Ok(text),
        Ok(_) | Err(_) => Err(UsageError(format!("there is no command {:?}", names.join(" ")))),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drover_client::End;

    use super::*;

    fn parsed(line: &str) -> Result<Option<Action>, String> {
        Action::parse(line, Notation::Escaped).map_err(|error| error.to_string())
    }

    fn put(value: &'static str) -> Update {
        Update::Put { value: value.into(), ttl_ms: None }
    }

    #[test]
    fn lines_parse_into_actions() {
        let ts = Timestamp::from_raw(65_537);
        let id = TxnId([0x1a; 16]);
        let hex = "1a".repeat(16);
        let cas = |expect, update| Action::Cas { key: "k".into(), expect, update };
        let key = |key: &'static str| End::Key(key.into());
        let scan = |start: &'static str, end, options| Action::Scan(Interval::new(start, end).unwrap(), options);
        let plain = ScanOptions::default;
        let watch = |ms, times| Action::WatchStatus(Polling { every: Duration::from_millis(ms), times });
        let idempotency = Idempotency { key: Bytes::from_static(&[1, 2]), not_after: ts };
        let table: Vec<(String, Action)> = vec![
            ("get a".into(), Action::Get { key: "a".into(), at: None }),
            (r#"get "a b\x00" --at 1.1"#.into(), Action::Get { key: "a b\0".into(), at: Some(ts) }),
            ("put k v".into(), Action::Update { key: "k".into(), update: put("v") }),
            ("put k ''".into(), Action::Update { key: "k".into(), update: put("") }),
            ("put k -- -5".into(), Action::Update { key: "k".into(), update: put("-5") }),
            (
                "put k v --ttl 2s".into(),
                Action::Update { key: "k".into(), update: Update::Put { value: "v".into(), ttl_ms: Some(2_000) } },
            ),
            ("delete k".into(), Action::Update { key: "k".into(), update: Update::Delete }),
            ("cas k 1 2".into(), cas(Expectation::Value("1".into()), put("2"))),
            ("cas k 1 --delete".into(), cas(Expectation::Value("1".into()), Update::Delete)),
            ("cas k 2 --expect-absent".into(), cas(Expectation::Absent, put("2"))),
            ("cas k --delete --expect-present".into(), cas(Expectation::Present, Update::Delete)),
            ("cas k 2 --expect-version 1.1".into(), cas(Expectation::Version(ts), put("2"))),
            ("scan".into(), scan("", End::Unbounded, plain())),
            ("scan a".into(), scan("a", End::Unbounded, plain())),
            ("scan - z".into(), scan("", key("z"), plain())),
            ("scan \\x2d -".into(), scan("-", End::Unbounded, plain())),
            (
                "scan a b --reverse --limit 3".into(),
                scan("a", key("b"), ScanOptions { reverse: true, limit: 3, ..plain() }),
            ),
            ("scan --prefix a --keys-only".into(), scan("a", key("b"), ScanOptions { keys_only: true, ..plain() })),
            ("count a b".into(), Action::Count { interval: Interval::new("a", key("b")).unwrap(), at: None }),
            ("settle k --idempotency-key 0102 --not-after 1.1".into(), Action::Settle { key: "k".into(), idempotency }),
            ("begin".into(), Action::Begin { read_only: false, at: None }),
            ("begin --read-only --at 1.1".into(), Action::Begin { read_only: true, at: Some(ts) }),
            ("show".into(), Action::Show),
            ("commit".into(), Action::Commit),
            ("abort".into(), Action::Abort),
            ("status".into(), Action::Status),
            ("watch status".into(), watch(2_000, None)),
            ("watch status --every 500ms --times 3".into(), watch(500, Some(3))),
            ("txn list".into(), Action::TxnList),
            (format!("txn status {hex}"), Action::TxnStatus { id, primary: None }),
            (format!("txn status {hex} k"), Action::TxnStatus { id, primary: Some("k".into()) }),
            (format!("txn resolve {hex} --force"), Action::TxnResolve { id, force: true }),
            ("quit".into(), Action::Quit),
            ("exit".into(), Action::Quit),
        ];
        for (line, action) in table {
            assert_eq!(parsed(&line), Ok(Some(action)), "{line}");
        }
        for nothing in ["", "   ", "# get a", "  #"] {
            assert_eq!(parsed(nothing), Ok(None), "{nothing:?}");
        }
        let hex = Action::parse("get 6100", Notation::Hex).unwrap();
        assert_eq!(hex, Some(Action::Get { key: "a\0".into(), at: None }));
    }

    #[test]
    fn the_command_lines_names_and_flags_mean_the_same() {
        for (line, same) in [
            ("drover --json kv get a --timeout 1s", "get a"),
            ("del a", "delete a"),
            ("GET A", "get A"),
            ("DEL a", "delete a"),
            ("Rollback", "abort"),
            (r"increment a\x00", r"kv increment a\x00"),
            ("del a --prefix", "kv delete-range --prefix=a"),
            ("get a --prefix", "scan a b"),
            ("get a c --count-only", "count a c"),
            ("kv scan --start a --end c", "scan a c"),
            ("scan a --prefix", "scan --prefix a"),
            ("kv cas k 2 --expect-value 1", "cas k 1 2"),
            ("cas k 1 --file /dev/null", "cas k 1 ''"),
            ("put k --file /dev/null", "put k ''"),
            (r#"put --raw k '\"\n\'"#, r"put k \\\x22\\n\\"),
            ("put k -- --json", r"put k \x2d-json"),
            ("help route list", "route list --help"),
        ] {
            assert_eq!(parsed(line).unwrap(), parsed(same).unwrap(), "{line}");
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_lines_never_panic(line in r#"((kv|put|del|scan|help|--|--raw|--prefix|--actor|=|\\|'|"|.) ?){0,8}"#) {
            let _ = parsed(&line);
        }
    }

    #[test]
    fn invalid_commands_report_the_reason_and_usage() {
        let table = [
            ("frobnicate", "unrecognized subcommand 'frobnicate'"),
            ("gett a", "'get'"),
            ("SET a b", "use 'put'"),
            ("incr a", "use 'increment'"),
            ("node ls", "use 'list'"),
            ("DEL a b", "nothing was deleted"),
            ("bin/get a", "no command \"bin/get\""),
            ("get.exe a", "no command"),
            ("get", "<KEY>"),
            ("delete a b", "unexpected argument 'b'"),
            ("del '' --prefix", "nothing was deleted"),
            ("kv commit", "unrecognized subcommand"),
            ("server --data d", "unrecognized subcommand"),
            ("route frobnicate", "unrecognized subcommand"),
            ("txn run", "name a file"),
            ("load -", "name a file"),
            ("put k --file /nowhere", "cannot read /nowhere"),
            ("get a --endpoints=n:1", "one cluster"),
            ("get a --timeout", "a value is required"),
            ("put k", "Usage: put [OPTIONS] <KEY> <VALUE>"),
            ("put k v --ttl soon", "soon"),
            ("put k \\q", "unknown escape"),
            ("put k \"v", "is not closed"),
            ("cas k", "the forms are"),
            ("cas k 1", "the forms are"),
            ("cas k 1 2 --delete", "the forms are"),
            ("cas k 1 2 --expect-absent", "the forms are"),
            ("cas k 1 --expect-absent --expect-present", "cannot be used with"),
            ("scan b a", "start"),
            ("scan a --prefix b", "cannot be used with"),
            ("watch status --times 0", "0"),
            ("watch", "status"),
            ("txn status short", "32 hexadecimal digits"),
            ("txn", "list"),
            ("help nonsense", "no command \"nonsense\""),
        ];
        for (line, part) in table {
            let why = parsed(line).unwrap_err();
            assert!(why.contains(part), "{line}: {why}");
            assert!(!why.starts_with("error:") && !why.contains("--help'"), "{line}: {why}");
        }
    }

    #[test]
    fn every_command_has_help() {
        let text = |line: &str| match parsed(line) {
            Ok(Some(Action::Help(text))) => text,
            other => panic!("{line}: {other:?}"),
        };
        let all = text("help");
        for command in super::super::grammar::tree().get_subcommands() {
            let name = command.get_name();
            assert!(all.contains(&format!("\n  {name}")), "{name}: {all}");
            assert!(text(&format!("help {name}")).contains(&format!("Usage: {name}")), "{name}");
            assert_eq!(text(&format!("{name} --help")), text(&format!("help {name}")));
        }
        assert!(text("help txn status").contains("Usage: txn status <ID> [PRIMARY]"));
        assert!(all.contains("quote words that contain spaces"), "{all}");
    }
}
