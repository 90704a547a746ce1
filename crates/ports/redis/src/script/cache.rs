//! A node's cache of script sources.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

const GENERATION_BYTES: usize = 8 << 20;
const ENTRY_BYTES: usize = 192;
/// How long a script that was read from its row stays cached. A `SCRIPT FLUSH` on another node takes effect here within
/// this time.
const STORED_LIFETIME: Duration = Duration::from_secs(1);

/// Sources by name. A use moves an entry to the young generation, and when that is full the old one is dropped.
#[derive(Default)]
pub(crate) struct Scripts(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    young: HashMap<Vec<u8>, Entry>,
    young_bytes: usize,
    old: HashMap<Vec<u8>, Entry>,
}

struct Entry {
    source: Bytes,
    /// When its row was read. `None` if it came with `EVAL`.
    read_at: Option<Instant>,
}

impl Scripts {
    pub fn get(&self, name: &[u8], now: Instant) -> Option<Bytes> {
        let mut generations = self.0.lock();
        if let Some(entry) = generations.old.remove(name) {
            generations.insert(name, entry);
        }
        let entry = generations.young.get(name)?;
        entry.read_at.is_none_or(|read_at| now < read_at + STORED_LIFETIME).then(|| entry.source.clone())
    }

    /// Copies `source`, which may be a part of a large buffer.
    pub fn insert(&self, name: &[u8], source: &[u8], read_at: Option<Instant>) {
        self.0.lock().insert(name, Entry { source: Bytes::copy_from_slice(source), read_at });
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = Generations::default();
    }
}

impl Generations {
    fn insert(&mut self, name: &[u8], entry: Entry) {
        if self.young_bytes >= GENERATION_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.old.remove(name);
        let bytes = ENTRY_BYTES + entry.source.len();
        if self.young.insert(name.to_vec(), entry).is_none() {
            self.young_bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unused_scripts_are_evicted_and_only_stored_ones_expire() {
        let scripts = Scripts::default();
        let now = Instant::now();
        scripts.insert(b"stored", b"", Some(now));
        assert!(scripts.get(b"stored", now).is_some() && scripts.get(b"stored", now + STORED_LIFETIME).is_none());
        for name in 0..12 {
            scripts.insert(&[name], &vec![0; GENERATION_BYTES / 4], None);
            assert!(scripts.get(&[0], now + STORED_LIFETIME).is_some());
        }
        assert_eq!(scripts.get(&[1], now), None);
    }
}
