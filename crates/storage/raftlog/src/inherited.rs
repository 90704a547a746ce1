//! Measures the entries that a group's log had when the node started.
//!
//! The engine knows the size of an entry only by reading it. A node therefore does this in the background, and only for a
//! log that has outgrown its usual size. Each restart would otherwise let that log grow by its limit again.

use std::ops::Range;
use std::time::Instant;

use crate::error::LogError;
use crate::group_state::GroupCell;
use crate::node_log::Shared;
use crate::record::weight;
use crate::sizes::Sizes;

/// Adds the entries in `inherited` to the group's sizes. Blocks, and returns early if the store closes.
pub fn measure(shared: &Shared, cell: &GroupCell, inherited: Range<u64>) -> Result<(), LogError> {
    let mut sizes = Sizes::default();
    let mut next = inherited.start;
    while !shared.is_closed() {
        let mut state = cell.state.lock();
        let generation = state.generation;
        let present = state.range();
        let rest = next.max(present.start)..inherited.end.min(present.end);
        if rest.is_empty() || state.removed {
            state.sizes.prepend(sizes, &present);
            break;
        }
        drop(state);
        let began = Instant::now();
        match shared.with_engine(|engine| engine.read(cell.id, rest, shared.options.read_bytes)) {
            Ok(entries) => entries.iter().for_each(|entry| {
                sizes.push(entry.log_id.index, weight(entry));
                next = entry.log_id.index + 1;
            }),
            Err(LogError::Closed) => break,
            // The entries were removed meanwhile.
            Err(_) if cell.state.lock().generation != generation => {}
            Err(error) => return Err(error),
        }
        // Leave half the disk's time to the writer.
        std::thread::sleep(began.elapsed());
    }
    Ok(())
}
