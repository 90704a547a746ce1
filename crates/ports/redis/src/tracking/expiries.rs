//! When the tracked keys of a database expire. An expiry writes nothing, so no watch reports it.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_types::Timestamp;

use super::ENTRY_BYTES;

/// A row may have several times, because a read or a scan may report an outdated one.
#[derive(Default)]
pub(super) struct Expiries {
    by_time: BTreeSet<(Timestamp, Bytes)>,
    by_row: BTreeSet<(Bytes, Timestamp)>,
    pub bytes: usize,
}

impl Expiries {
    pub fn add(&mut self, row: &Bytes, at: Timestamp) {
        if self.by_row.insert((row.clone(), at)) {
            self.by_time.insert((at, row.clone()));
            self.bytes += ENTRY_BYTES + row.len();
        }
    }

    pub fn cancel(&mut self, row: &Bytes) {
        let entries = (row.clone(), Timestamp::ZERO)..=(row.clone(), Timestamp::MAX);
        while let Some((row, at)) = self.by_row.range(entries.clone()).next().cloned() {
            self.remove((at, row));
        }
    }

    pub fn pop_due(&mut self, now: Timestamp) -> Option<(Timestamp, Bytes)> {
        self.by_time.first().filter(|(at, _)| *at <= now).cloned().map(|entry| self.remove(entry))
    }

    pub fn pop_latest(&mut self) -> Option<Timestamp> {
        self.by_time.last().cloned().map(|entry| self.remove(entry).0)
    }

    fn remove(&mut self, entry: (Timestamp, Bytes)) -> (Timestamp, Bytes) {
        self.by_time.remove(&entry);
        self.by_row.remove(&(entry.1.clone(), entry.0));
        self.bytes -= ENTRY_BYTES + entry.1.len();
        entry
    }
}
