//! Tracks which imports may ingest a table file without a flush.
//!
//! A file is durable at once, so after a crash, earlier entries replay on top of its rows. Since the start of the import,
//! only a digest can have read them. A flush after each of those two is therefore enough.

use drover_types::{JobId, ShardId};

use crate::error::ApplyError;
use crate::handle::Shared;

/// The imports that have been flushed since their start and since the last digest.
#[derive(Default)]
pub(crate) struct DurableImports {
    imports: Vec<(JobId, ShardId)>,
    digests: u64,
}

impl DurableImports {
    /// Records that a digest was applied.
    pub fn clear(&mut self) {
        self.imports.clear();
        self.digests += 1;
    }
}

impl Shared {
    /// Flushes the store, unless all imports are durable. Apply may continue meanwhile.
    pub(crate) fn flush_imports(&self) -> Result<(), ApplyError> {
        let imports: Vec<_> = self.cell.state().moves.imports.iter().map(|import| (import.job, import.shard)).collect();
        let digests = {
            let durable = self.durable_imports.lock();
            if imports.iter().all(|import| durable.imports.contains(import)) {
                return Ok(());
            }
            durable.digests
        };
        self.flush()?;
        let mut durable = self.durable_imports.lock();
        // The flush may have missed a digest that was applied during it.
        if durable.digests == digests {
            durable.imports = imports;
        }
        Ok(())
    }
}
