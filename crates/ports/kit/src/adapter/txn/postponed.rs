//! The stored form of a postponed expiry (`docs/internals/design/0039-postponed-expiries.md`).
//!
//! A transaction conflicts if a row that it has read expires before its commit. A command whose keys keep expiring could
//! thus never take effect. Its batch therefore first [rewrites](crate::adapter::rewrite) such rows with a later, marked expiry,
//! from which every reader derives the original one. After that time the row is *overdue*, and reads as absent.
//!
//! | Row | Physical part of the stored expiry | Logical part |
//! |---|---|---|
//! | As a client wrote it | the original | 0, or `ffff` from a TTL |
//! | Postponed | ten minutes later | `de1a` |
//! | Restored | the original | 1 |

use bytes::Bytes;
use drover_types::{Reason, Timestamp};

use super::{Row, Snapshot};
use crate::adapter::Result;

/// How far an expiry is postponed: longer than the reads and the commit of a large transaction. This is part of the
/// stored format, because readers subtract it.
pub(crate) const DELAY_MS: u64 = 600_000;
const POSTPONED: u16 = 0xde1a;
const RESTORED: u16 = 1;

/// What the stored expiry of a row means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Expiry {
    /// When the row expires for clients.
    pub at: Timestamp,
    /// Whether the store keeps the row for [`DELAY_MS`] after that.
    pub is_postponed: bool,
}

impl Expiry {
    pub fn decode(stored: Timestamp) -> Self {
        match stored.logical() {
            POSTPONED => {
                Self { at: Timestamp::new(stored.physical().saturating_sub_ms(DELAY_MS), 0), is_postponed: true }
            }
            _ => Self { at: stored, is_postponed: false },
        }
    }

    pub fn encode_postponed(self) -> Timestamp {
        Timestamp::new(self.at.physical().saturating_add_ms(DELAY_MS), POSTPONED)
    }

    pub fn encode_restored(self) -> Timestamp {
        Timestamp::new(self.at.physical(), RESTORED)
    }
}

impl Row {
    /// Whether the row's expiry was postponed. [`Store::get`](crate::adapter::Store::get) may return such a row after its
    /// real expiry, so read it again in a job.
    pub fn is_postponed(&self) -> bool {
        self.is_postponed
    }

    pub(super) fn is_overdue(&self, now: Timestamp) -> bool {
        self.is_postponed && self.expire_at <= Some(now)
    }

    fn is_marked(&self) -> bool {
        self.is_postponed || self.expire_at.is_some_and(|at| at.logical() == RESTORED)
    }

    /// Whether the `next` version, which was written `at`, only postponed or restored this one, or deleted it when it
    /// was overdue. The mark alone does not prove that, because a restore from a backup copies it.
    fn is_rewritten_as(&self, next: Option<&Row>, at: Timestamp) -> bool {
        let expiry = |row: &Row| row.expire_at.map(Timestamp::physical);
        next.map_or(self.is_overdue(at), |next| {
            next.is_marked() && next.value == self.value && expiry(next) == expiry(self)
        })
    }
}

impl Snapshot {
    /// Whether a client wrote or deleted a row after `since`. `row` is what the snapshot has. Rewrites of its expiry do
    /// not count, unless the history no longer shows that they changed nothing.
    pub async fn is_written_after(&self, key: &Bytes, row: Option<&Row>, since: Timestamp) -> Result<bool> {
        let mut written = match row {
            Some(row) if !row.is_marked() => return Ok(row.commit_ts > Some(since)),
            Some(row) => row.commit_ts,
            None => self.latest_commit(key).await?,
        };
        while let Some(at) = written.filter(|at| *at > since) {
            let old = match self.stored(key, at.prev().expect("it is above `since`")).await {
                Err(error) if error.reason == Reason::SnapshotTooOld => None,
                old => old?.filter(|old| old.expire_at.is_some()),
            };
            match old {
                Some(old) if old.is_rewritten_as(self.stored(key, at).await?.as_ref(), at) => written = old.commit_ts,
                _ => return Ok(true),
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_postponed_expiry_has_an_original() {
        let all @ [plain, after_ttl, restored, postponed] =
            [0x7_0000, 0x7_ffff, 0x7_0001, 0x9_27c7_de1a].map(Timestamp::from_raw);
        let expiries = all.map(Expiry::decode);
        assert_eq!(expiries.map(Expiry::encode_postponed), [postponed; 4]);
        assert_eq!(expiries.map(Expiry::encode_restored), [restored; 4]);
        let decoded = expiries.map(|expiry| (expiry.at, expiry.is_postponed));
        assert_eq!(decoded, [(plain, false), (after_ttl, false), (restored, false), (plain, true)]);
    }
}
