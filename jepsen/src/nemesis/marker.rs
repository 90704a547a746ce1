//! Markers that the harness writes to node logs around disk faults. Disk errors are expected only on the affected node,
//! and only until it is healed.

use anyhow::Result;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Fault, Nemesis};

/// The message of a fault marker. Saved runs contain both messages, and `check` parses them.
const MESSAGE: &str = "the harness harms the files of this node";
/// The message of a heal marker.
const HEALED: &str = "the harness has healed this node";
/// Acceptable exit reasons under a disk fault: an I/O error, or no space at startup. A panic on a full disk is not
/// acceptable.
const EXIT_REASONS: [&str; 2] = ["Input/output error", "/LOCK: No space left"];

/// Marks a disk fault on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultMarker {
    /// The injected fault.
    pub fault: Fault,
    /// The affected file, or `None` for any file.
    pub file: Option<String>,
}

impl FaultMarker {
    /// Formats the marker as a log line.
    pub fn line(&self) -> String {
        json!({"level": "INFO", "message": MESSAGE, "fault": self.fault, "file": self.file}).to_string()
    }

    /// Parses a log line if it is a fault marker.
    pub fn parse(line: &str) -> Option<FaultMarker> {
        line.contains(MESSAGE).then(|| serde_json::from_str(line).ok()).flatten()
    }
}

/// Marks the end of a disk fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealMarker {
    /// The healed fault, or `None` for all faults that a restart heals.
    pub fault: Option<Fault>,
}

impl HealMarker {
    /// Formats the marker as a log line.
    pub fn line(self) -> String {
        json!({"level": "INFO", "message": HEALED, "fault": self.fault}).to_string()
    }

    /// Parses a log line if it is a heal marker.
    pub fn parse(line: &str) -> Option<HealMarker> {
        line.contains(HEALED).then(|| serde_json::from_str(line).ok()).flatten()
    }

    /// Whether this marker ends the fault in `marker`. Corruption lasts until its nemesis says so.
    pub fn ends(self, marker: &FaultMarker) -> bool {
        self.fault.map_or(!matches!(marker.fault, Fault::Damage | Fault::BadDisk), |fault| fault == marker.fault)
    }
}

impl Nemesis {
    /// Writes a fault marker to a node's log.
    pub(super) fn mark_disk_fault(&self, node: u64, fault: Fault, file: Option<&str>) -> Result<()> {
        self.cluster.note(node, &FaultMarker { fault, file: file.map(str::to_owned) }.line())
    }

    /// Discards these nodes' exits that a disk fault explains. Call it after the processes are gone.
    pub(super) fn excuse_exits(&self, nodes: &[u64]) {
        nodes.iter().for_each(|node| EXIT_REASONS.iter().for_each(|words| self.cluster.excuse_exit(*node, words)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_round_trip_and_other_lines_are_ignored() {
        for file in [None, Some("000012.sst".to_owned())] {
            let marker = FaultMarker { fault: Fault::Damage, file };
            assert_eq!(FaultMarker::parse(&marker.line()), Some(marker));
        }
        for fault in [None, Some(Fault::Damage)] {
            let healed = HealMarker { fault };
            assert_eq!((HealMarker::parse(&healed.line()), FaultMarker::parse(&healed.line())), (Some(healed), None));
        }
        for other in ["", "000012.sst", r#"{"level":"INFO","message":"the replica leads"}"#, MESSAGE, HEALED] {
            assert_eq!((FaultMarker::parse(other), HealMarker::parse(other)), (None, None), "{other}");
        }
    }
}
