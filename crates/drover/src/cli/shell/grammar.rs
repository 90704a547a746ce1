//! The shell's commands as clap definitions, used for parsing, help and completion.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand};
use drover_client::{Timestamp, TxnId};

use super::watch::Polling;
use crate::cli::kv::{ScanOptions, SettleArgs};
use crate::cli::notation::{parse_duration, parse_time};
use crate::cli::short::{Bounds, GetArgs, Keys};

/// Shown at the end of `help`.
const NOTES: &str = "\
Keys and values are written as for `drover kv`: \\xNN, \\\\, \\n, \\r, \\t and \\0 are escapes. Use \" or ' to \
quote words that contain spaces; \\\" and \\' are literal quotes. Lines that begin with # are skipped. In scan and \
count, - means no bound. A JSON object or array needs no quotes, and is kept exactly.
Other `drover` commands work too, such as `health`, `kv delete-range` and `route list --json`.
get, scan, count, put, delete, del, increment and cas run in the open transaction, if any. See `help COMMAND` for details.";

/// Read and write keys, run transactions and inspect the cluster
#[derive(Debug, Parser)]
#[command(name = "", multicall = true, disable_help_subcommand = true, after_help = NOTES)]
pub struct Line {
    #[command(subcommand)]
    pub command: Command,
}

/// The commands. Those with a `drover kv` equivalent share its name.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print the value of a key, or the rows of a range
    Get(GetArgs),
    /// Write a key
    #[command(allow_negative_numbers = true, override_usage = "put [OPTIONS] <KEY> <VALUE>")]
    Put {
        key: String,
        #[arg(required_unless_present = "file")]
        value: Option<String>,
        /// Read the value from a file, as raw bytes
        #[arg(long, conflicts_with = "value", value_name = "PATH")]
        file: Option<PathBuf>,
        /// Take the key and the value literally, without escapes
        #[arg(long)]
        raw: bool,
        /// Expire the value after this long: 500ms, 10s, 2m, 1h
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        ttl: Option<Duration>,
    },
    /// Delete a key; succeeds even if the key is absent
    Delete {
        key: String,
        /// Count the keys, and delete nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete a key or a range
    Del {
        #[command(flatten)]
        keys: Keys,
        /// Count the keys, and delete nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Write or delete a key if its value is as expected
    Cas(CasArgs),
    /// Print the keys and values in a range, one row per line
    Scan {
        #[command(flatten)]
        range: Bounds,
        #[command(flatten)]
        options: ScanOptions,
    },
    /// Count the keys in a range
    Count {
        #[command(flatten)]
        range: Bounds,
        /// Read as of this timestamp or RFC 3339 time; not allowed in a transaction
        #[arg(long, value_name = "TIMESTAMP", value_parser = parse_time)]
        at: Option<Timestamp>,
    },
    /// Settle a write with an unknown outcome: report its result, or ensure that it never applies
    Settle(SettleArgs),
    /// Begin a transaction
    Begin {
        /// Disallow writes
        #[arg(long)]
        read_only: bool,
        /// Read at this snapshot [default: the time of the first read]
        #[arg(long, value_name = "TIMESTAMP", value_parser = parse_time)]
        at: Option<Timestamp>,
    },
    /// Show the open transaction's writes, reads and age
    Show,
    /// Commit the open transaction
    Commit,
    /// Abort the open transaction and discard its writes
    #[command(visible_alias = "rollback")]
    Abort,
    /// Show the cluster's health, problems, nodes and replicas
    Status,
    /// Repeat a command at intervals
    #[command(subcommand)]
    Watch(Watch),
    /// Inspect and resolve transactions
    #[command(subcommand)]
    Txn(Txn),
    /// Explain a command, or list all commands
    Help { command: Vec<String> },
    /// Exit the shell and abort any open transaction
    #[command(visible_alias = "exit")]
    Quit,
}

#[derive(Debug, Args)]
pub struct CasArgs {
    pub key: String,
    /// The expected value; omit with an --expect-... flag
    #[arg(value_name = "EXPECTED")]
    pub first: Option<String>,
    /// The value to write; omit with --delete
    #[arg(value_name = "NEW")]
    pub second: Option<String>,
    /// Read NEW from a file, as raw bytes
    #[arg(long, conflicts_with_all = ["second", "delete"], value_name = "PATH")]
    pub file: Option<PathBuf>,
    /// The key must have exactly this value
    #[arg(long, group = "expect", value_name = "VALUE")]
    pub expect_value: Option<String>,
    /// The key must have no value
    #[arg(long, group = "expect")]
    pub expect_absent: bool,
    /// The key must exist, with any value
    #[arg(long, group = "expect")]
    pub expect_present: bool,
    /// The key's value must have been committed at this timestamp
    #[arg(long, group = "expect", value_name = "TIMESTAMP")]
    pub expect_version: Option<Timestamp>,
    /// Delete the key instead of writing it
    #[arg(long, conflicts_with = "ttl")]
    pub delete: bool,
    /// Expire the value after this long: 500ms, 10s, 2m, 1h
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub ttl: Option<Duration>,
}

/// Subcommands of `watch`.
#[derive(Debug, Subcommand)]
pub enum Watch {
    /// Show nodes, groups and leaders until Enter or Ctrl-C
    Status(Polling),
}

/// Subcommands of `txn`.
#[derive(Debug, Subcommand)]
pub enum Txn {
    /// List the transactions that hold locks, and what they are waiting for
    List,
    /// Show the status of a transaction
    Status {
        /// Transaction id: 32 hexadecimal digits
        id: TxnId,
        /// Key of the transaction's first write; optional if this session committed or listed the transaction
        primary: Option<String>,
    },
    /// Resolve the locks of a decided transaction, or roll back an expired one
    Resolve {
        /// Transaction id: 32 hexadecimal digits
        id: TxnId,
        /// Roll back the transaction even if it may still be running
        #[arg(long)]
        force: bool,
    },
}

/// The command tree, for looking up names and flags.
pub fn tree() -> clap::Command {
    let mut tree = Line::command();
    tree.build();
    tree
}

/// The commands that completion offers. It leaves out `del`, whose needs depend on its arguments.
pub fn commands() -> Vec<String> {
    tree().get_subcommands().map(|command| command.get_name().to_owned()).filter(|name| name != "del").collect()
}
