//! Postpones the expiry of the rows that a large transaction reads.
//!
//! A transaction conflicts if a row that it has read expires before its commit. A script that checks a lock, and runs for
//! longer than the lock's TTL, could thus never take effect. Its batch therefore first rewrites such rows with a later,
//! marked expiry, from which every reader derives the original one.
//!
//! After that time the row is *overdue*, and reads as absent. A transaction that fetches it also deletes it, and so waits
//! for the large transaction's reservation or conflicts with it. No client therefore sees the row expire before a commit
//! that relies on it, and nothing must be undone if the node fails.

use std::sync::Arc;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_hlc::Timestamp;
use drover_kv::TxnId;

use super::{Row, Txn};
use crate::node::{Result, Store};

/// How far an expiry is postponed: longer than the reads and the commit of a large transaction. This is part of the
/// stored format, because readers subtract it.
const DELAY_MS: u64 = 600_000;
/// The logical counter that marks an expiry timestamp as postponed. Other expiries have 0, or `u16::MAX` if they come
/// from a TTL.
const MARK: u16 = 0xde1a;
/// Limits on the rows that are postponed. They are meant to cover a script's locks, which are few, small and read
/// first.
const MAX_ROWS: usize = 64;
const MAX_VALUE_BYTES: usize = 16 << 10;

fn postpone(expire_at: Timestamp) -> Option<Timestamp> {
    (expire_at.logical() == 0).then(|| Timestamp::new(expire_at.physical().saturating_add_ms(DELAY_MS), MARK))
}

/// What the stored expiry of a row means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Expiry {
    /// When the row expires for clients.
    pub at: Timestamp,
    /// Whether the store keeps the row for [`DELAY_MS`] after that.
    pub is_postponed: bool,
}

impl Expiry {
    /// Decodes a stored expiry, which may come from [`postpone`].
    pub fn decode(stored: Timestamp) -> Self {
        match stored.logical() {
            MARK => Self { at: Timestamp::new(stored.physical().saturating_sub_ms(DELAY_MS), 0), is_postponed: true },
            _ => Self { at: stored, is_postponed: false },
        }
    }
}

impl Row {
    /// Whether the row's expiry was postponed. [`Store::get`] may return such a row after its real expiry, so read it
    /// again in a job.
    pub fn is_postponed(&self) -> bool {
        self.is_postponed
    }

    pub(super) fn is_overdue(&self, now: Timestamp) -> bool {
        self.is_postponed && self.expire_at <= Some(now)
    }

    fn may_expire_in_a_large_run(&self, now: Timestamp) -> bool {
        self.expire_at.is_some_and(|at| at.physical() < now.physical().saturating_add_ms(DELAY_MS))
    }
}

impl Txn {
    /// Tracks the expiring rows that the running job reads from now on. If the job must run again as the large
    /// transaction, their expiry is postponed first. That rewrites them, so make any [`Txn::changed_since`] call before
    /// this one.
    pub fn postpone_expiries(&mut self) {
        self.expiring.get_or_insert_default();
    }

    /// Records `key` for postponing if it qualifies. Call it before `key` joins the read set.
    pub(super) fn note_expiry(&mut self, key: &Bytes, row: &Row) {
        if self.expiring.as_ref().is_some_and(|keys| keys.len() < MAX_ROWS)
            && row.may_expire_in_a_large_run(self.now)
            && row.value.len() <= MAX_VALUE_BYTES
            && !self.read_keys.contains_key(key)
            && self.may_write(key)
        {
            self.expiring.get_or_insert_default().push(key.clone());
        }
    }

    /// The rows to postpone before the last job runs as the large transaction.
    pub(crate) fn take_expiring(&mut self) -> Vec<Bytes> {
        self.expiring.take().unwrap_or_default()
    }

    /// Postpones those of the rows that are still live, in a transaction of its own.
    pub(crate) async fn postpone(store: &Arc<Store>, keys: &[Bytes]) -> Result<()> {
        let mut txn = Self::begin(store, TxnId(rand::random()), keys.iter().cloned().collect(), 1, None).await?;
        for key in keys {
            if let Some(row) = txn.get(key).await?.filter(|row| row.may_expire_in_a_large_run(txn.now))
                && let Some(later) = row.expire_at.and_then(postpone)
            {
                txn.put(key.clone(), row.value, Some(later))?;
            }
        }
        txn.commit().await
    }

    /// Adds deletions of the overdue rows that were fetched, just before the commit. They belong to no job, so they
    /// need no grant and no job's rollback undoes them.
    ///
    /// Returns whether the jobs must run again after the commit. That is the case if they only read: their read set may
    /// be too large to validate, so the deletions commit without it.
    pub(super) fn delete_overdue(&mut self) -> bool {
        let overdue = self.snapshot.as_mut().map(|snapshot| std::mem::take(snapshot.overdue.get_mut()));
        let Some(overdue) = overdue.filter(|keys| !keys.is_empty() && guards::on(Guard::OverdueRowDeleted)) else {
            return false;
        };
        let only_reads = !self.has_writes();
        if only_reads {
            (self.read_keys, self.read_ranges, self.not_after) = Default::default();
        }
        for key in overdue {
            self.read_keys.entry(key.clone()).or_insert(false);
            if !self.writes.rows().contains_key(&key) {
                self.writes.write(key, None);
            }
        }
        only_reads
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_postponed_expiry_has_an_original() {
        let [plain, after_ttl, stored] = [0x7_0000, 0x7_ffff, 0x9_27c7_de1a].map(Timestamp::from_raw);
        assert_eq!([plain, after_ttl, stored].map(postpone), [Some(stored), None, None]);
        let decoded = [plain, after_ttl, stored].map(Expiry::decode).map(|expiry| (expiry.at, expiry.is_postponed));
        assert_eq!(decoded, [(plain, false), (after_ttl, false), (plain, true)]);
    }
}
