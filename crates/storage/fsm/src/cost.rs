//! Estimates the work of applying entries. The estimate chooses batches and threads, and never affects a result.

use drover_types::{KeyspaceStep, WriteKind};

use crate::apply::{Body, DecodedEntry};
use crate::codec::entry::Command;
use crate::moving::MoveStep;

/// Work of up to this many blind writes takes a few milliseconds at most, and stays on the runtime's worker.
const SHORT_WRITES: usize = 1_024;
/// The same limit in bytes.
pub const SHORT_BYTES: usize = 512 << 10;
/// A key that must be looked up costs about this many blind writes.
const LOOKUP: usize = 8;
/// An entry does not show how many rows a scan will visit, so every scan counts as long.
const SCAN: usize = SHORT_WRITES + 1;

/// The estimated work of a batch.
#[derive(Debug, Default)]
pub struct Cost {
    /// The size of the commands, and of the primary keys and values that apply copies for them.
    pub bytes: usize,
    /// The time, in blind writes.
    writes: usize,
}

impl Cost {
    /// Adds an entry whose command has `encoded_bytes`.
    pub fn add(&mut self, entry: &DecodedEntry, encoded_bytes: usize) {
        self.bytes += encoded_bytes;
        let Body::Command { command, .. } = &entry.body else { return };
        self.writes += match command {
            Command::Write(writes) => {
                let kinds = writes.iter().map(|write| &write.op.kind);
                self.bytes +=
                    kinds.clone().map(|kind| kind.lock_overhead_bytes() + kind.reserved_bytes()).sum::<usize>();
                kinds.map(in_writes).sum()
            }
            Command::RemoveRecords(names) => names.len() * LOOKUP,
            Command::RemoveTxnRecords(names) => names.len() * LOOKUP,
            Command::Move(command) if matches!(command.step, MoveStep::ImportChunk(_) | MoveStep::ImportTable(_)) => {
                SCAN
            }
            Command::Move(command) if matches!(command.step, MoveStep::ImportLink(_)) => SCAN,
            Command::Ingest(_) => SCAN,
            Command::Keyspace(KeyspaceStep::Backfill(changes), _) => changes.len() * LOOKUP,
            _ => LOOKUP,
        };
    }

    /// Whether the batch would delay the other tasks of a worker.
    pub fn is_long(&self) -> bool {
        self.writes > SHORT_WRITES || self.bytes > SHORT_BYTES
    }
}

fn in_writes(kind: &WriteKind) -> usize {
    match kind {
        WriteKind::Put { .. } | WriteKind::Delete { .. } => 1,
        WriteKind::CompareAndSet { .. } | WriteKind::Atomic { .. } | WriteKind::Settle { .. } => LOOKUP,
        WriteKind::DeleteRange { .. } => SCAN,
        WriteKind::Txn(step) => match step.reads() {
            Some(reads) if !reads.intervals.is_empty() => SCAN,
            reads => (step.keys().count() + reads.map_or(0, |reads| reads.keys.len())) * LOOKUP,
        },
    }
}
