//! Records process exits, so that the next restart cannot hide a crash.

use std::process::ExitStatus;
use std::sync::PoisonError;

use drover_guards::CRASH_MESSAGE;
use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::analysis::{PANIC, warnings};

/// Bytes at the end of a log to search for the exit reason. This allows for a panic's backtrace.
const TAIL: u64 = 1 << 18;

/// A process exit that the harness did not cause with a kill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The node number.
    pub node: u64,
    /// The exit status or signal.
    pub status: String,
    /// The logged reason, or else the last log line.
    pub message: String,
}

impl Cluster {
    /// Records the exit of a process whose output starts at log offset `since`.
    pub(super) fn record_exit(&self, node: u64, since: u64, status: ExitStatus) {
        let message = reason(&self.log_since(node, since.max(self.log_len(node).saturating_sub(TAIL))));
        let exit = Exit { node, status: status.to_string(), message };
        self.exits.lock().unwrap_or_else(PoisonError::into_inner).push(exit);
    }

    /// Discards the node's exits whose reason contains `words`, because an injected fault caused them.
    pub fn excuse_exit(&self, node: u64, words: &str) {
        let mut exits = self.exits.lock().unwrap_or_else(PoisonError::into_inner);
        exits.retain(|exit| exit.node != node || !exit.message.contains(words));
    }

    /// Returns the recorded exits.
    pub fn exits(&self) -> Vec<Exit> {
        self.exits.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Extracts the exit reason from the end of a log.
fn reason(log: &str) -> String {
    let is_reason = |line: &&str| [CRASH_MESSAGE, PANIC, "drover server: "].iter().any(|words| line.contains(words));
    let line = log.lines().rev().find(is_reason).or(log.lines().last()).unwrap_or_default();
    warnings(line).pop().unwrap_or_else(|| line.chars().take(400).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_reason_is_the_last_relevant_line() {
        let info = r#"{"timestamp":"2026","level":"INFO","message":"the replica leads","target":"drover"}"#;
        let panic = r#"{"timestamp":"2026","level":"ERROR","message":"panic: the process is aborted","panic":"fdatasync","backtrace":"0: a","target":"drover"}"#;
        let table = [
            (
                vec![info, "fault injection: aborting at txn.prepared", info],
                "fault injection: aborting at txn.prepared",
            ),
            (vec![info, panic, info], "ERROR drover panic: the process is aborted panic=fdatasync"),
            (vec![info, "drover server: the store is damaged"], "drover server: the store is damaged"),
            (vec![info, "free(): invalid pointer"], "free(): invalid pointer"),
            (vec![], ""),
        ];
        for (lines, expect) in table {
            assert_eq!(reason(&lines.join("\n")), expect);
        }
    }
}
