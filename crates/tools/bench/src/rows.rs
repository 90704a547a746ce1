use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::Store;
use crate::lanes::run_lanes;

/// Concurrent reads in [`verify`].
const VERIFY_CONCURRENCY: u64 = 64;
/// Maximum number of anomalies to describe. The rest are only counted.
const MAX_DESCRIPTIONS: usize = 5;

/// The write progress of one key. The initial value has sequence number 0.
#[derive(Debug, Default)]
struct WriteProgress {
    /// Sequence number of the last write sent.
    sent: AtomicU32,
    /// Sequence number of the last acknowledged write.
    acknowledged: AtomicU32,
}

/// Generates numbered keys and their values, and tracks the writes to each key.
pub struct Rows {
    key: Box<dyn Fn(u64) -> Bytes + Send + Sync>,
    value_bytes: usize,
    writes: Vec<WriteProgress>,
}

/// A read result that a correct store cannot return.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Anomaly {
    /// The key has no value, although one was written.
    #[error("has no value")]
    Missing,
    /// The value predates a write acknowledged before the read began, or belongs to a write that was never sent.
    #[error("has the value of write {found}; last acknowledged write: {least}, last sent: {most}")]
    WrongWrite {
        /// Sequence number of the value found.
        found: u32,
        /// Sequence number of the last acknowledged write.
        least: u32,
        /// Sequence number of the last write sent.
        most: u32,
    },
    /// The value was never written to this key.
    #[error("has a value that was never written to it")]
    Foreign,
}

/// Anomaly counts and examples.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Anomalies {
    /// Reads that missed an acknowledged write.
    pub missing: u64,
    /// Reads that returned a value never written to the key.
    pub wrong: u64,
    /// Human-readable descriptions of the first few anomalies.
    pub described: Vec<String>,
}

impl Anomalies {
    /// Returns whether no anomaly was found.
    pub fn is_empty(&self) -> bool {
        self.missing + self.wrong == 0
    }

    fn count(&mut self, key: &Bytes, anomaly: &Anomaly) {
        match anomaly {
            Anomaly::Missing => self.missing += 1,
            Anomaly::WrongWrite { found, least, .. } if found < least => self.missing += 1,
            Anomaly::WrongWrite { .. } | Anomaly::Foreign => self.wrong += 1,
        }
        if self.described.len() < MAX_DESCRIPTIONS {
            self.described.push(format!("{} {anomaly}", String::from_utf8_lossy(key)));
        }
    }

    /// Merges in the anomalies from `other`.
    pub fn add(&mut self, other: &Anomalies) {
        self.missing += other.missing;
        self.wrong += other.wrong;
        let remaining = MAX_DESCRIPTIONS.saturating_sub(self.described.len());
        self.described.extend(other.described.iter().take(remaining).cloned());
    }
}

impl Rows {
    /// Minimum value size: enough for the key number and the write's sequence number.
    pub const MIN_VALUE_BYTES: usize = 12;

    /// Creates `count` rows with values of `value_bytes` each. `key` maps a row number to its key.
    ///
    /// # Panics
    /// If `value_bytes` is less than [`Rows::MIN_VALUE_BYTES`].
    pub fn new(count: u64, value_bytes: usize, key: impl Fn(u64) -> Bytes + Send + Sync + 'static) -> Arc<Rows> {
        assert!(value_bytes >= Self::MIN_VALUE_BYTES, "values must fit a row number and a sequence number");
        let writes = (0..count).map(|_| WriteProgress::default()).collect();
        Arc::new(Rows { key: Box::new(key), value_bytes, writes })
    }

    /// Returns the number of rows.
    pub fn count(&self) -> u64 {
        self.writes.len() as u64
    }

    /// Returns the total size of all values, in bytes.
    pub fn bytes(&self) -> u64 {
        self.count() * self.value_bytes as u64
    }

    /// Returns the size of each value, in bytes.
    pub fn value_bytes(&self) -> usize {
        self.value_bytes
    }

    /// Returns the key of row `n`.
    pub fn key(&self, n: u64) -> Bytes {
        (self.key)(n)
    }

    /// Returns the value for a write to row `n`: the row number, the sequence number and incompressible padding.
    pub fn value(&self, n: u64, write: u32) -> Bytes {
        let mut value = BytesMut::with_capacity(self.value_bytes);
        value.put_u64(n);
        value.put_u32(write);
        value.resize(self.value_bytes, 0);
        let mut random = StdRng::seed_from_u64(n.rotate_left(32) ^ u64::from(write));
        random.fill_bytes(&mut value[Self::MIN_VALUE_BYTES..]);
        value.freeze()
    }

    /// Allocates a key's next sequence number, or returns `None` if its last write is unacknowledged. The key's only
    /// writer must call this before sending the write.
    pub(crate) fn send(&self, n: u64) -> Option<u32> {
        let progress = &self.writes[n as usize];
        let last = progress.sent.load(Ordering::SeqCst);
        if progress.acknowledged.load(Ordering::SeqCst) != last {
            return None;
        }
        progress.sent.store(last + 1, Ordering::SeqCst);
        Some(last + 1)
    }

    pub(crate) fn acknowledge(&self, n: u64, write: u32) {
        self.writes[n as usize].acknowledged.store(write, Ordering::SeqCst);
    }

    /// Returns the last acknowledged sequence number. A read that starts now must see this write or a later one.
    pub(crate) fn acknowledged(&self, n: u64) -> u32 {
        self.writes[n as usize].acknowledged.load(Ordering::SeqCst)
    }

    /// Validates a read of row `n` that just completed. `least` is the last write acknowledged before the read began.
    ///
    /// # Errors
    /// Returns the anomaly if the result is invalid.
    fn validate(&self, n: u64, least: u32, found: Option<&Bytes>) -> Result<(), Anomaly> {
        let Some(value) = found else { return Err(Anomaly::Missing) };
        if value.len() != self.value_bytes {
            return Err(Anomaly::Foreign);
        }
        let mut head = &value[..];
        let number = head.get_u64();
        let write = head.get_u32();
        if number != n || *value != self.value(n, write) {
            return Err(Anomaly::Foreign);
        }
        let most = self.writes[n as usize].sent.load(Ordering::SeqCst);
        if !(least..=most).contains(&write) {
            return Err(Anomaly::WrongWrite { found: write, least, most });
        }
        Ok(())
    }

    pub(crate) fn check(&self, n: u64, least: u32, found: Option<&Bytes>, anomalies: &mut Anomalies) {
        if let Err(anomaly) = self.validate(n, least, found) {
            anomalies.count(&self.key(n), &anomaly);
        }
    }
}

/// Reads back every row and compares it with the acknowledged writes. The writers must have stopped. Calls `on_row`
/// after each row.
///
/// # Errors
/// Returns the first failed read's error.
pub async fn verify<S: Store>(
    store: &S,
    rows: &Arc<Rows>,
    on_row: impl Fn() + Clone + Send + 'static,
) -> anyhow::Result<Anomalies> {
    let lanes = run_lanes(VERIFY_CONCURRENCY.min(rows.count()), |lane| {
        let store = store.clone();
        let rows = Arc::clone(rows);
        let on_row = on_row.clone();
        async move {
            let mut anomalies = Anomalies::default();
            for n in (lane..rows.count()).step_by(VERIFY_CONCURRENCY as usize) {
                let least = rows.acknowledged(n);
                let found = store.get(vec![rows.key(n)]).await?;
                rows.check(n, least, found[0].as_ref(), &mut anomalies);
                on_row();
            }
            Ok(anomalies)
        }
    });
    let mut all = Anomalies::default();
    lanes.await?.iter().for_each(|anomalies| all.add(anomalies));
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows() -> Arc<Rows> {
        Rows::new(2, 40, |n| Bytes::from(format!("k{n}")))
    }

    #[test]
    fn a_read_must_return_the_last_acknowledged_or_an_in_flight_write() {
        let rows = rows();
        assert_eq!(rows.validate(0, 0, Some(&rows.value(0, 0))), Ok(()));
        let first = rows.send(0).unwrap();
        // A write may be applied before it is acknowledged.
        assert_eq!(rows.validate(0, 0, Some(&rows.value(0, first))), Ok(()));
        assert_eq!(rows.validate(0, 0, Some(&rows.value(0, 0))), Ok(()));
        rows.acknowledge(0, first);
        let older = Anomaly::WrongWrite { found: 0, least: 1, most: 1 };
        assert_eq!(rows.validate(0, rows.acknowledged(0), Some(&rows.value(0, 0))), Err(older));
        // A read that began before the acknowledgement may return the old value.
        assert_eq!(rows.validate(0, 0, Some(&rows.value(0, 0))), Ok(()));
        let never = Anomaly::WrongWrite { found: 2, least: 1, most: 1 };
        assert_eq!(rows.validate(0, 1, Some(&rows.value(0, 2))), Err(never));
    }

    #[test]
    fn missing_misplaced_and_corrupt_values_are_detected() {
        let rows = rows();
        let mut damaged = rows.value(0, 0).to_vec();
        damaged[30] ^= 1;
        let table = [
            (None, Anomaly::Missing),
            (Some(rows.value(1, 0)), Anomaly::Foreign),
            (Some(damaged.into()), Anomaly::Foreign),
            (Some(Bytes::from_static(b"short")), Anomaly::Foreign),
        ];
        for (found, anomaly) in table {
            assert_eq!(rows.validate(0, 0, found.as_ref()), Err(anomaly));
        }
    }

    #[test]
    fn stale_values_count_as_missing_and_unwritten_values_as_wrong() {
        let mut anomalies = Anomalies::default();
        for anomaly in [Anomaly::Missing, Anomaly::WrongWrite { found: 1, least: 2, most: 2 }, Anomaly::Foreign] {
            anomalies.count(&Bytes::from_static(b"k"), &anomaly);
        }
        anomalies.count(&Bytes::from_static(b"k"), &Anomaly::WrongWrite { found: 3, least: 2, most: 2 });
        assert_eq!((anomalies.missing, anomalies.wrong, anomalies.is_empty()), (2, 2, false));
        assert_eq!(anomalies.described[0], "k has no value");
    }

    #[test]
    fn a_key_with_an_unacknowledged_write_is_skipped() {
        let rows = rows();
        assert_eq!((rows.send(1), rows.send(1)), (Some(1), None));
        rows.acknowledge(1, 1);
        assert_eq!(rows.send(1), Some(2));
    }
}
