//! Writes rows without reading them, and so without a job, a queue or a snapshot read.
//!
//! Rows of one group take one log entry, which cannot conflict. Rows of several groups take a two-phase commit, which
//! conflicts with any concurrent write of one of them. They are then *split*: consecutive rows of one group commit
//! together, after all earlier rows have. That takes more round trips, but no locks. Either way, a reader that sees one
//! of the writes also sees those before it.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use drover_front::{Session, pause};
use drover_txn::is_conflict;
use drover_types::{Mutation, Timestamp};
use tokio::time::Instant;

use crate::adapter::store::BLIND_SNAPSHOT_AGE;
use crate::adapter::{Result, Store};

/// The most rows that may be split. For more, a batch's retry with a reservation takes fewer round trips.
const MAX_SPLIT_ROWS: usize = 32;
/// After a conflict, this many further calls split their rows without trying a two-phase commit.
const SPLITS_PER_CONFLICT: u32 = 32;

/// A new value for a row, whatever it holds.
pub struct Overwrite {
    key: Bytes,
    value: Bytes,
    ttl_ms: Option<u64>,
}

impl Overwrite {
    /// `ttl_ms` counts from a timestamp just before the commit, as a job's would from its snapshot.
    pub fn new(key: Bytes, value: Bytes, ttl_ms: Option<u64>) -> Self {
        Self { key, value, ttl_ms }
    }
}

impl Store {
    /// Writes `rows` in order, and returns how many it wrote; the caller sends the others again. Returns 0 if they
    /// should run as jobs instead.
    ///
    /// # Errors
    /// After a definite error, no row was written.
    pub async fn overwrite(&self, session: &Session, rows: &[Overwrite]) -> Result<usize> {
        let (session, group) = (self.attachment().bind(session), |key: &Bytes| self.attachment().group_of(key));
        let parts: Vec<_> = rows.chunk_by(|a, b| group(&a.key) == group(&b.key)).collect();
        if parts.len() > 1 && rows.len() > MAX_SPLIT_ROWS {
            return Ok(0);
        }
        if parts.len() > 1 && self.splits_left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_err() {
            // A prepare refuses any version after the start timestamp, so that must be fresh.
            let (all, started) = (|now| mutations(rows, now), Instant::now());
            match pause::retry(|| self.commit_blind(&session, &all, Duration::ZERO, None)).await {
                Err(error) if !error.is_unknown() && is_conflict(error.reason) => {}
                Err(error) if self.is_delayed_by_large(&error, started).await => {}
                result => return result.map(|()| rows.len()),
            }
            self.splits_left.store(SPLITS_PER_CONFLICT, Relaxed);
        }
        let mut written = 0;
        for part in parts {
            let max_age = if part.iter().any(|row| row.ttl_ms.is_some()) { Duration::ZERO } else { BLIND_SNAPSHOT_AGE };
            match self.write_blind(&session, &|now| mutations(part, now), max_age).await {
                Ok(()) => written += part.len(),
                Err(error) if written == 0 || error.is_unknown() => return Err(error),
                Err(_) => break,
            }
        }
        Ok(written)
    }
}

/// The last write of each key.
fn mutations(rows: &[Overwrite], now: Timestamp) -> Result<Vec<Mutation>> {
    let mut updates = BTreeMap::new();
    for Overwrite { key, value, ttl_ms } in rows {
        let expire_at = ttl_ms.map(|ttl_ms| Timestamp::new(now.physical().saturating_add_ms(ttl_ms), 0));
        updates.insert(key, drover_wire::checked_put(value.clone(), None, expire_at)?);
    }
    Ok(updates.into_iter().map(|(key, update)| Mutation { key: key.clone(), update }).collect())
}
