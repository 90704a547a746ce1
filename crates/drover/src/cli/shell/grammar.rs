//! The shell's commands as clap definitions, used for parsing, help and completion.

use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand};
use drover_client::{Timestamp, TxnId};

use super::super::kv::SettleArgs;
use super::super::notation::parse_duration;

/// Shown at the end of `help`.
const NOTES: &str = "\
Keys and values are written as on the command line: \\xNN, \\\\, \\n, \\r, \\t and \\0 are escapes. Use \" or ' to \
quote words that contain spaces; \\\" and \\' are literal quotes. Lines that begin with # are skipped.
get, scan, count, put, delete and cas run in the open transaction, if any. See `help COMMAND` for details.";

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
    /// Print the value of a key
    Get {
        key: String,
        /// Read as of this timestamp; not allowed in a transaction
        #[arg(long, value_name = "TIMESTAMP")]
        at: Option<Timestamp>,
    },
    /// Write a key
    Put {
        key: String,
        value: String,
        /// Expire the value after this long: 500ms, 10s, 2m, 1h
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        ttl: Option<Duration>,
    },
    /// Delete a key; succeeds even if the key is absent
    Delete { key: String },
    /// Write or delete a key if its value is as expected
    Cas(CasArgs),
    /// Print the keys and values in a range, one row per line
    Scan(ScanArgs),
    /// Count the keys in a range
    Count {
        #[command(flatten)]
        range: RangeArgs,
        /// Read as of this timestamp; not allowed in a transaction
        #[arg(long, value_name = "TIMESTAMP")]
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
        #[arg(long, value_name = "TIMESTAMP")]
        at: Option<Timestamp>,
    },
    /// Show the open transaction's writes, reads and age
    Show,
    /// Commit the open transaction
    Commit,
    /// Abort the open transaction and discard its writes
    Abort,
    /// Show nodes, groups and leaders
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

/// The key range of a command.
#[derive(Debug, Args)]
pub struct RangeArgs {
    /// Start of the range, inclusive; - for no bound
    pub from: Option<String>,
    /// End of the range, exclusive; - for no bound
    pub to: Option<String>,
    /// All keys with this prefix
    #[arg(long, value_name = "KEY", conflicts_with_all = ["from", "to"])]
    pub prefix: Option<String>,
}

#[derive(Debug, Args)]
pub struct ScanArgs {
    #[command(flatten)]
    pub range: RangeArgs,
    /// Scan in descending key order
    #[arg(long)]
    pub reverse: bool,
    /// Maximum number of rows; 0 for no limit
    #[arg(long, default_value_t = 0, value_name = "ROWS")]
    pub limit: u64,
    /// Omit the values
    #[arg(long)]
    pub keys_only: bool,
    /// Read as of this timestamp; not allowed in a transaction
    #[arg(long, value_name = "TIMESTAMP")]
    pub at: Option<Timestamp>,
}

/// Subcommands of `watch`.
#[derive(Debug, Subcommand)]
pub enum Watch {
    /// Show nodes, groups and leaders until Enter or Ctrl-C
    Status {
        /// Interval between polls
        #[arg(long, default_value = "2s", value_parser = parse_duration, value_name = "DURATION")]
        every: Duration,
        /// Stop after this many polls
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..), value_name = "N")]
        times: Option<u64>,
    },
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clap_definitions_are_consistent() {
        Line::command().debug_assert();
    }
}
