//! Writes rows without reading them, and so without a job or a snapshot read.
//!
//! Rows of one group take one log entry, which cannot conflict. Rows of several groups take a two-phase commit, whose
//! prepares wait for the locks of other nodes. Within a node, it owns its rows in the queue as a batch does. A write that
//! finds one of them taken runs as a job instead, and shares a commit with the others that wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::{Session, pause};
use drover_txn::is_conflict;
use drover_types::{Mutation, Timestamp};
use tokio::time::Instant;

use crate::adapter::batch::OwnedKeys;
use crate::adapter::store::BLIND_SNAPSHOT_AGE;
use crate::adapter::{Result, Store};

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
    /// Writes `rows` in one commit. Returns false if it wrote none, and they should run as jobs instead.
    ///
    /// # Errors
    /// After a definite error, no row was written.
    pub async fn overwrite(self: &Arc<Self>, session: &Session, rows: &[Overwrite]) -> Result<bool> {
        let session = self.attachment().bind(session);
        let group = |key: &Bytes| self.attachment().group_of(key);
        let all = |now| mutations(rows, now);
        if rows.chunk_by(|a, b| group(&a.key) == group(&b.key)).nth(1).is_none() {
            let max_age = if rows.iter().any(|row| row.ttl_ms.is_some()) { Duration::ZERO } else { BLIND_SNAPSHOT_AGE };
            return self.write_blind(&session, &all, max_age).await.map(|()| true);
        }
        // A user must not be able to delay the writers of rows that it may not write.
        let keys = rows.iter().map(|row| &row.key).filter(|key| self.may_write(&session, key)).cloned().collect();
        let Some(_owned) = OwnedKeys::try_new(self, keys) else { return Ok(false) };
        let started = Instant::now();
        // The start timestamp is fresh, because the locks delay every read above it. A prepare conflicts only
        // with a reservation.
        match pause::retry(|| self.commit_blind(&session, &all, Duration::ZERO, None)).await {
            Err(error) if !error.is_unknown() && is_conflict(error.reason) => Ok(false),
            Err(error) if self.is_delayed_by_large(&error, started).await => Ok(false),
            result => result.map(|()| true),
        }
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
