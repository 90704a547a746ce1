//! Processes that end by themselves: a crash that nobody looks at would be mended by the next start.

use std::process::ExitStatus;
use std::sync::PoisonError;

use drover_guards::CRASH_MESSAGE;
use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::judge::{PANIC, loud};

/// How much of the end of a log is looked at for the reason. A panic comes with its backtrace.
const TAIL: u64 = 1 << 18;

/// A process that ended without being killed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    /// Its node.
    pub node: u64,
    /// Its exit status, or the signal.
    pub status: String,
    /// What it said of that, or the last that it said.
    pub said: String,
}

impl Cluster {
    /// Takes down that a process has ended, which began when its node had said so many bytes.
    pub(super) fn has_ended(&self, node: u64, since: u64, status: ExitStatus) {
        let said = reason(&self.said_since(node, since.max(self.has_said(node).saturating_sub(TAIL))));
        let ending = Ending { node, status: status.to_string(), said };
        self.endings.lock().unwrap_or_else(PoisonError::into_inner).push(ending);
    }

    /// A node had to end for what was done to it, and says so in these words: that is no ending by itself.
    pub fn had_to_end(&self, node: u64, words: &str) {
        let mut endings = self.endings.lock().unwrap_or_else(PoisonError::into_inner);
        endings.retain(|ending| ending.node != node || !ending.said.contains(words));
    }

    /// The processes that have ended by themselves.
    pub fn endings(&self) -> Vec<Ending> {
        self.endings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Why a process ended, by the end of its log.
fn reason(log: &str) -> String {
    let tells = |line: &&str| [CRASH_MESSAGE, PANIC, "drover server: "].iter().any(|words| line.contains(words));
    let line = log.lines().rev().find(tells).or(log.lines().last()).unwrap_or_default();
    loud(line).pop().unwrap_or_else(|| line.chars().take(400).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_what_the_process_said_last_of_it() {
        let info = r#"{"timestamp":"2026","level":"INFO","message":"the replica leads","target":"drover"}"#;
        let panic = r#"{"timestamp":"2026","level":"ERROR","message":"panic: the process is aborted","panic":"fdatasync","backtrace":"0: a","target":"drover"}"#;
        let table = [
            (
                vec![info, "the process ends here as a test has asked: txn.prepared", info],
                "the process ends here as a test has asked: txn.prepared",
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
