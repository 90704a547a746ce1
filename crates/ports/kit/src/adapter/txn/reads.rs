//! Reads of single rows.

use std::slice;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{Interval, Reason, Timestamp};
use futures::future::BoxFuture;

use super::{ROW_BYTES, Row, Txn, check_count};
use crate::adapter::Result;

/// Neighbouring rows are prefetched only for reads of at most this many keys. A larger read already saves round trips.
const FEW_KEYS: usize = 8;

impl Txn {
    /// Reads a row. The transaction runs again if the row changes or expires before the commit.
    pub async fn get(&mut self, key: &Bytes) -> Result<Option<Row>> {
        Ok(self.get_many(slice::from_ref(key)).await?.pop().flatten())
    }

    /// Like [`Txn::get`], with few requests for many rows.
    pub async fn get_many(&mut self, keys: &[Bytes]) -> Result<Vec<Option<Row>>> {
        let rows = self.peek_many(keys).await?;
        for (key, row) in keys.iter().zip(&rows) {
            if let Some(expire_at) = row.as_ref().and_then(|row| row.expire_at) {
                self.note_expiry(key, expire_at);
            }
            self.validate(key)?;
        }
        Ok(rows)
    }

    /// Reads a row without adding it to the read set. That is safe if every change to it also rewrites a row that is in
    /// the read set.
    pub async fn peek(&mut self, key: &Bytes) -> Result<Option<Row>> {
        Ok(self.peek_many(slice::from_ref(key)).await?.pop().flatten())
    }

    /// Like [`Txn::peek`], with few requests for many rows. A key that is too long to store is absent.
    pub fn peek_many<'a>(&'a mut self, keys: &'a [Bytes]) -> BoxFuture<'a, Result<Vec<Option<Row>>>> {
        Box::pin(async move {
            tokio::task::consume_budget().await;
            let unchecked: Vec<_> =
                keys.iter().filter(|key| !self.may_write(key)).cloned().map(Interval::point).collect();
            if !unchecked.is_empty() {
                self.check(&unchecked, &[]).await?;
            }
            if self.is_large() && keys.len() <= FEW_KEYS {
                for key in keys {
                    self.fetch_neighbours(key).await;
                }
            }
            let mut rows = Vec::with_capacity(keys.len());
            let mut places = Vec::new();
            let mut missing = Vec::new();
            for (place, key) in keys.iter().enumerate() {
                let known = self.known(key);
                if known.is_none() && key.len() <= self.limits.key_bytes {
                    places.push(place);
                    missing.push(key.clone());
                }
                rows.push(known.flatten().cloned());
            }
            self.hold(keys.len() * ROW_BYTES + value_bytes(&rows))?;
            let mut done = 0;
            while let Some(snapshot) = self.snapshot.as_ref().filter(|_| done < missing.len()) {
                let fetched = snapshot.get(&missing[done..], self.now).await?;
                self.cache.insert(missing[done..].iter().cloned().zip(fetched.iter().cloned()), None);
                self.hold(value_bytes(&fetched))?;
                for row in fetched {
                    rows[places[done]] = row;
                    done += 1;
                }
            }
            Ok(rows)
        })
    }

    /// Whether a row was written, deleted or expired after `since`, by this batch or another. Also true if the history
    /// no longer reaches back that far. The row counts as read.
    pub async fn changed_since(&mut self, key: &Bytes, since: Timestamp) -> Result<bool> {
        let row = self.get(key).await?;
        if self.is_written_after(key, row.as_ref(), since).await? {
            return Ok(true);
        }
        let Some(snapshot) = self.snapshot.as_ref().filter(|_| row.is_none() && key.len() <= self.limits.key_bytes)
        else {
            return Ok(false);
        };
        // The row may have expired, so check whether it existed at `since`. This read must come second: its success
        // proves that garbage collection had not removed a tombstone that the check above needed.
        match snapshot.get(slice::from_ref(key), since).await {
            Err(error) if error.reason == Reason::SnapshotTooOld => Ok(true),
            then => Ok(then?.iter().any(Option::is_some)),
        }
    }

    fn validate(&mut self, key: &Bytes) -> Result<()> {
        if key.len() <= self.limits.key_bytes
            && !self.read_keys.contains_key(key)
            && guards::on(Guard::GuardingRowValidated)
        {
            self.count_read(key.len())?;
            self.read_keys.insert(key.clone(), self.may_write(key));
        }
        Ok(())
    }

    /// Makes sure that the read set can take one more entry.
    pub(super) fn count_read(&mut self, bytes: usize) -> Result<()> {
        check_count(
            "reads",
            self.read_keys.len() + self.read_ranges.len() + 1,
            self.limits.txn_reads,
            "txn.max_reads",
        )?;
        self.read_bytes += bytes;
        Ok(())
    }
}

fn value_bytes(rows: &[Option<Row>]) -> usize {
    rows.iter().flatten().map(|row| row.value.len()).sum()
}
