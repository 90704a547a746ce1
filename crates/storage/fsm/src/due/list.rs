//! The names of records by the second in which they are due, within a memory budget.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use drover_mvcc::{RecordKind, RecordPosition};
use drover_types::Timestamp;

use crate::read::MAX_LISTED_KEY_BYTES;

/// A scan finds the records that did not fit, this long after the first is due. It is the default lifetime of a
/// transaction's record, so under steady writes half of what the scan reads is due.
const SCAN_DELAY_MS: u64 = 300_000;

/// A record's kind, and the lengths of its route key and its name.
type Header = (RecordKind, u32, u32);

#[derive(Debug)]
pub(super) struct List {
    /// The headers of each second, and its keys and names back to back.
    seconds: BTreeMap<u64, (Vec<Header>, Vec<u8>)>,
    /// The horizon at which the store must be scanned for records that are not listed.
    pub scan_at: Timestamp,
    bytes: usize,
    free_bytes: &'static AtomicUsize,
}

impl List {
    pub fn new(free_bytes: &'static AtomicUsize) -> Self {
        Self { seconds: BTreeMap::new(), scan_at: Timestamp::MAX, bytes: 0, free_bytes }
    }

    pub fn push(&mut self, due: Timestamp, at: &RecordPosition) {
        if self.free_bytes.try_update(Relaxed, Relaxed, |free| free.checked_sub(size(at))).is_err() {
            self.scan_at = self.scan_at.min(Timestamp::new(due.physical().saturating_add_ms(SCAN_DELAY_MS), 0));
            return;
        }
        self.bytes += size(at);
        let (headers, bytes) = self.seconds.entry(second(due)).or_default();
        headers.push((at.kind, at.route_key.len() as u32, at.name.len() as u32));
        bytes.extend_from_slice(&at.route_key);
        bytes.extend_from_slice(&at.name);
    }

    pub fn has_due(&self, horizon: Timestamp) -> bool {
        self.seconds.first_key_value().is_some_and(|(first, _)| *first < second(horizon))
    }

    pub fn count_due(&self, horizon: Timestamp) -> usize {
        self.seconds.range(..second(horizon)).map(|(_, (headers, _))| headers.len()).sum()
    }

    /// Removes up to `limit` due names, and returns them in the order of the store.
    pub fn take_due(&mut self, horizon: Timestamp, limit: usize) -> Vec<RecordPosition> {
        let mut page = Vec::new();
        let mut freed = 0;
        while self.has_due(horizon) && page.len() < limit && freed < MAX_LISTED_KEY_BYTES {
            let mut first = self.seconds.first_entry().expect("a second is due");
            let (headers, bytes) = first.get_mut();
            let (kind, key_bytes, name_bytes) = headers.pop().expect("an empty second is removed");
            let name = bytes.split_off(bytes.len() - name_bytes as usize).into();
            let at = RecordPosition { route_key: bytes.split_off(bytes.len() - key_bytes as usize).into(), kind, name };
            if headers.is_empty() {
                first.remove();
            }
            freed += size(&at);
            page.push(at);
        }
        self.bytes -= freed;
        self.free_bytes.fetch_add(freed, Relaxed);
        page.sort_unstable();
        page.dedup();
        page
    }
}

impl Drop for List {
    fn drop(&mut self) {
        self.free_bytes.fetch_add(self.bytes, Relaxed);
    }
}

fn second(at: Timestamp) -> u64 {
    at.physical().unix_ms() / 1_000
}

fn size(at: &RecordPosition) -> usize {
    size_of::<Header>() + at.route_key.len() + at.name.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_does_not_fit_schedules_a_scan_and_all_memory_is_returned() {
        static FREE: AtomicUsize = AtomicUsize::new(40);
        let ms = |ms: u64| Timestamp::from_raw(ms << 16);
        let at = RecordPosition { route_key: "key".into(), kind: RecordKind::TxnMarker, name: "n".into() };
        let mut list = List::new(&FREE);
        for due in [2_500, 1_500, 3_000] {
            list.push(ms(due), &at);
        }
        assert_eq!((list.has_due(ms(1_499)), list.scan_at), (false, ms(3_000 + SCAN_DELAY_MS)));
        assert_eq!(list.take_due(ms(2_000), 10), [at]);
        drop(list);
        assert_eq!(FREE.load(Relaxed), 40);
    }
}
