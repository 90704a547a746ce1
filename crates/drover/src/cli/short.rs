//! The top-level key commands, which follow etcdctl. Each translates into a `drover kv` command.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use drover_client::Timestamp;

use super::notation::{RangeArgs, parse_duration, parse_period};
use super::{Global, UsageError, delete_range, history, kv, update, watch};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write a key
    #[command(allow_negative_numbers = true)]
    Put {
        /// The key, taken literally
        key: OsString,
        /// The value, taken literally [default: raw bytes from standard input]
        value: Option<OsString>,
        /// Read the value from a file, as raw bytes
        #[arg(long, conflicts_with = "value", value_name = "PATH")]
        file: Option<PathBuf>,
        /// Expire the value after this long: 500ms, 10s, 2m, 1h
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        ttl: Option<Duration>,
    },
    /// Print the value of a key, or the rows of a range
    Get(GetArgs),
    /// Delete a key or a range
    ///
    /// Two keys are the bounds of a range. A range is deleted in batches, and only each batch is atomic. The command
    /// prints how to restore it.
    Del {
        #[command(flatten)]
        keys: Keys,
        /// Count the keys, and delete nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Add to a counter and print the sum
    ///
    /// A counter is a decimal 64-bit integer, and an absent key counts as 0. The key keeps its expiry.
    Increment {
        /// The key, taken literally
        key: OsString,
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
        /// The key, taken literally
        key: OsString,
        #[command(flatten)]
        args: update::TouchArgs,
    },
    /// Print the keys and values in a range, one row per line
    Scan {
        #[command(flatten)]
        bounds: Bounds,
        #[command(flatten)]
        options: kv::ScanOptions,
    },
    /// List the retained versions of a key, newest first
    History {
        /// The key, taken literally
        key: OsString,
        #[command(flatten)]
        args: history::Args,
    },
    /// Print the changes to a key or a range as they commit
    Watch {
        #[command(flatten)]
        keys: Keys,
        #[command(flatten)]
        options: watch::Options,
        /// Refused, because etcdctl's command would otherwise become the end of a range
        #[arg(last = true, hide = true, value_parser = refuse_command)]
        command: Vec<String>,
    },
}

fn refuse_command(_: &str) -> Result<String, &'static str> {
    Err("watch runs no command; pipe it into `while read`. For a key that starts with -, use `drover kv watch`")
}

/// How keys and values are written in the arguments.
#[derive(Debug, Clone, Copy)]
pub enum Quoting {
    /// As their bytes.
    Literal,
    /// As for `drover kv`: with escapes, or in hexadecimal.
    Notation,
}

impl Quoting {
    /// The quoting on the command line.
    pub fn of(global: &Global) -> Self {
        if global.hex { Quoting::Notation } else { Quoting::Literal }
    }

    /// The argument as `drover kv` takes it.
    pub fn text(self, argument: OsString) -> String {
        match self {
            Quoting::Literal => drover_types::escape(argument.as_bytes()),
            Quoting::Notation => argument.to_string_lossy().into_owned(),
        }
    }
}

/// A key, or a range that starts at it.
#[derive(Debug, Args)]
pub struct Keys {
    /// The key, or the start of the range
    #[arg(allow_negative_numbers = true)]
    key: OsString,
    /// End of the range, exclusive
    #[arg(group = "range")]
    range_end: Option<OsString>,
    /// All keys that start with KEY
    #[arg(long, group = "range")]
    prefix: bool,
    /// KEY and all keys after it
    #[arg(long, group = "range")]
    from_key: bool,
}

/// What [`Keys`] selects, as `drover kv` takes it.
pub enum Selection {
    Key(String),
    Range(RangeArgs),
}

impl Keys {
    pub fn select(self, quoting: Quoting) -> Selection {
        let key = quoting.text(self.key);
        let end = self.range_end.map(|end| quoting.text(end));
        if self.prefix {
            Selection::Range(RangeArgs { prefix: Some(key), ..RangeArgs::default() })
        } else if self.from_key || end.is_some() {
            Selection::Range(RangeArgs { start: Some(key), end, prefix: None })
        } else {
            Selection::Key(key)
        }
    }

    /// Refuses an empty key, which may come from an unset variable in a script.
    pub fn select_to_delete(self, quoting: Quoting) -> Result<Selection, UsageError> {
        if self.key.is_empty() {
            let why = "the key is empty; nothing was deleted; `drover kv delete-range --all` deletes everything";
            return Err(UsageError(why.to_owned()));
        }
        Ok(self.select(quoting))
    }
}

#[derive(Debug, Args)]
#[command(mut_arg("keys_only", |flag| flag.requires("range")))]
pub struct GetArgs {
    #[command(flatten)]
    keys: Keys,
    #[command(flatten)]
    options: kv::ScanOptions,
    /// Print the number of keys in the range
    #[arg(long, requires = "range", conflicts_with_all = ["limit", "keys_only", "print_value_only"])]
    count_only: bool,
}

/// The reads that `get` stands for.
pub enum Read {
    Key(String, Option<Timestamp>),
    Count(RangeArgs, Option<Timestamp>),
    Scan(RangeArgs, kv::ScanOptions),
}

impl GetArgs {
    pub fn read(self, quoting: Quoting) -> Read {
        match self.keys.select(quoting) {
            Selection::Key(key) => Read::Key(key, self.options.at),
            Selection::Range(range) if self.count_only => Read::Count(range, self.options.at),
            Selection::Range(range) => Read::Scan(range, self.options),
        }
    }
}

/// A range, by position or by the flags of `drover kv`.
#[derive(Debug, Args)]
pub struct Bounds {
    /// Start of the range, inclusive
    pub from: Option<OsString>,
    /// End of the range, exclusive
    pub to: Option<OsString>,
    /// All keys that start with KEY, or with FROM
    #[arg(long, value_name = "KEY", conflicts_with_all = ["to", "start", "end"])]
    prefix: Option<Option<OsString>>,
    /// The same as FROM
    #[arg(long, value_name = "KEY", conflicts_with = "from")]
    start: Option<OsString>,
    /// The same as TO
    #[arg(long, value_name = "KEY", conflicts_with = "to")]
    end: Option<OsString>,
}

impl Bounds {
    pub fn range(self, quoting: Quoting) -> Result<RangeArgs, UsageError> {
        let text = |key: Option<OsString>| key.map(|key| quoting.text(key));
        let Some(prefix) = self.prefix else {
            return Ok(RangeArgs {
                start: text(self.from.or(self.start)),
                end: text(self.to.or(self.end)),
                prefix: None,
            });
        };
        match text(prefix.xor(self.from)) {
            None => Err(UsageError("--prefix takes one key, and cannot be used with a range".to_owned())),
            prefix => Ok(RangeArgs { prefix, ..RangeArgs::default() }),
        }
    }
}

#[derive(Debug, clap::Args)]
#[command(allow_negative_numbers = true)]
pub struct WriteArgs {
    /// The key, taken literally
    key: OsString,
    /// The value, taken literally [default: raw bytes from standard input]
    value: Option<OsString>,
    /// Read the value from a file, as raw bytes
    #[arg(long, conflicts_with = "value", value_name = "PATH")]
    file: Option<PathBuf>,
    /// Expire the value after this long: 500ms, 10s, 2m, 1h
    #[arg(long, value_parser = parse_period, value_name = "DURATION")]
    ttl: Option<Duration>,
}

impl WriteArgs {
    fn into_kv(self, quoting: Quoting) -> kv::WriteArgs {
        let Self { key, value, file, ttl } = self;
        let value = kv::ValueArgs { value: value.map(|value| quoting.text(value)), file, needs_input: true };
        kv::WriteArgs { key: quoting.text(key), value, ttl }
    }
}

impl Command {
    /// The equivalent `drover kv` command.
    pub fn into_kv(self, quoting: Quoting) -> Result<kv::Command, UsageError> {
        Ok(match self {
            Command::Put { key, value, file, ttl } => {
                let value = kv::ValueArgs { value: value.map(|value| quoting.text(value)), file, needs_input: true };
                kv::Command::Put { key: quoting.text(key), value, ttl, raw: false }
            }
            Command::Get(args) => match args.read(quoting) {
                Read::Key(key, at) => kv::Command::Get { key, at },
                Read::Count(range, at) => kv::Command::Count { range, at },
                Read::Scan(range, options) => kv::Command::Scan { range, options },
            },
            Command::Del { keys, dry_run } => match keys.select_to_delete(quoting)? {
                Selection::Key(key) => kv::Command::Delete { key, dry_run },
                Selection::Range(range) => kv::Command::DeleteRange(delete_range::Args { range, all: false, dry_run }),
            },
            Command::Increment { key, args } => kv::Command::Increment { key: quoting.text(key), args },
            Command::Append(args) => kv::Command::Append(args.into_kv(quoting)),
            Command::Swap(args) => kv::Command::Swap(args.into_kv(quoting)),
            Command::History { key, args } => kv::Command::History { key: quoting.text(key), args },
            Command::Touch { key, args } => kv::Command::Touch { key: quoting.text(key), args },
            Command::Scan { bounds, options } => kv::Command::Scan { range: bounds.range(quoting)?, options },
            Command::Watch { keys, options, command: _ } => kv::Command::Watch(match keys.select(quoting) {
                Selection::Key(key) => watch::Args { key: Some(key), range: RangeArgs::default(), options },
                Selection::Range(range) => watch::Args { key: None, range, options },
            }),
        })
    }
}
