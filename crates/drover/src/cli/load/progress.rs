//! Accounts for every row that was sent, and says how far a load got if it stops. Does no I/O.

use std::time::Duration;

use drover_client::{Client, Error, Timestamp};
use drover_records::Put;

use crate::cli::Settle;
use crate::cli::interrupt::{InterruptedBetweenWrites, interrupted_error};

/// How long a delayed commit can still apply: the default of `txn.max_age_ms`.
const TXN_MAX_AGE: Duration = Duration::from_secs(300);

/// Counts rows of the file.
#[derive(Default)]
pub struct Progress {
    pub written: u64,
    /// The written rows that travelled in table files.
    pub ingested: u64,
    /// The written rows whose expiry had passed.
    pub expired: u64,
    /// Skipped, because their keys hold locks.
    pub locked: u64,
    pub first_locked_line: Option<u64>,
    /// Sent, with no definite response so far.
    pub unknown: u64,
    /// All rows before this line are written.
    pub complete_before_line: Option<u64>,
    /// In key order, all keys up to this one are written. It is formatted for the report.
    pub complete_up_to_key: Option<String>,
    /// The failed requests, with the first line of each.
    pub failures: Vec<(u64, Error)>,
}

impl Progress {
    /// Counts a row that was committed at `commit_ts`, or else skipped for a lock.
    pub fn add(&mut self, put: &Put, commit_ts: Option<Timestamp>) {
        match commit_ts {
            Some(commit_ts) => {
                self.expired += u64::from(put.expire_at.is_some_and(|at| at <= commit_ts));
                self.written += put.rows;
            }
            None => {
                self.first_locked_line = Some(self.first_locked_line.map_or(put.line, |line| line.min(put.line)));
                self.locked += put.rows;
            }
        }
    }

    pub fn report(&self) -> String {
        let mut details = Vec::new();
        if let Some(line) = self.complete_before_line.filter(|&line| line > 1 && self.written > 0) {
            details.push(format!("the load is complete before line {line}"));
        }
        if let Some(key) = &self.complete_up_to_key {
            details.push(format!("the keys up to {key} are complete"));
        }
        if self.unknown > 0 {
            details.push(format!("{} more rows may have been written", self.unknown));
        }
        let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join("; ")) };
        let is_denied = self.failures.iter().any(|(_, error)| error.is_denial());
        let advice = if is_denied {
            "; correct the input or the user's access, and run it again"
        } else if self.unknown == 0 && !self.failures.is_empty() {
            "; run it again"
        } else {
            // An interruption or an unknown outcome has its own line of advice.
            ""
        };
        format!("{} rows were written before the load stopped{advice}{details}", self.written)
    }

    /// Says how the rows were written, which explains the speed of a large load.
    pub fn method(&self) -> String {
        match self.ingested {
            0 => "used transactions".to_owned(),
            rows if rows == self.written => "used table files".to_owned(),
            rows => format!("used table files for {rows} rows, and transactions for the rest"),
        }
    }

    /// Why the load stopped. A refusal never hides an unknown outcome.
    pub fn into_error(self, client: &Client) -> anyhow::Error {
        let settle = Settle::for_bulk(&client.with_deadline(client.deadline() + TXN_MAX_AGE));
        let failures = self.failures.into_iter().filter(|(_, error)| error.is_unknown() || self.unknown == 0);
        match failures.min_by_key(|(line, _)| *line) {
            Some((line, error)) => settle.add_to(error).context(format!("line {line}")),
            None if self.unknown > 0 => settle.add_to(interrupted_error()),
            None => InterruptedBetweenWrites::default().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_method_names_table_files_transactions_or_both() {
        let method = |ingested| Progress { written: 5, ingested, ..Progress::default() }.method();
        let both = "used table files for 3 rows, and transactions for the rest";
        assert_eq!([0, 5, 3].map(method), ["used transactions", "used table files", both]);
    }
}
