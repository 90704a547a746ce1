//! Whether the rows of a backup fit the size limits and the quotas of a cluster.

use drover_client::{DEFAULT_KEYSPACE, Interval, Timestamp};
use drover_types::escape;
use parking_lot::Mutex;

use super::pieces::{Mode, Piece};
use super::survey::Extent;
use crate::error::refuse;
use crate::{RestoreJob, Result, Row};

/// About what a quota counts for each row, besides its key and value.
const ROW_BYTES: u64 = 22;
/// Upper bound on the bytes that a restore adds to a value to store its revisions.
const REVISION_BYTES: u64 = 64;
/// How much of a key an error shows.
const SHOWN_BYTES: usize = 100;

/// What the target of a restore accepts.
#[derive(Debug)]
pub struct Fit {
    pub key_bytes: u64,
    pub value_bytes: u64,
    pub batch_bytes: u64,
    pub quotas: Vec<Quota>,
    pub now: Timestamp,
}

/// A quota that stays in force during the restore.
#[derive(Debug)]
pub struct Quota {
    pub keyspace: String,
    /// The range of `default` that is forwarded to this keyspace, and so counts against its quota.
    pub forwarded: Option<Interval>,
    pub bytes: u64,
    /// Bytes used, including the rows that [`Fit::check`] has counted so far.
    pub used: Mutex<u64>,
}

impl Fit {
    /// Whether [`Fit::check`] might refuse a row of `piece`, based only on the sizes in the backup's indexes.
    pub fn may_refuse(&self, job: &RestoreJob, piece: &Piece, extent: Extent) -> bool {
        let key_growth = job.target.start().len() as u64;
        let value_growth = piece.served.as_ref().map_or(0, |_| REVISION_BYTES);
        let bytes = extent.bytes + extent.rows * (ROW_BYTES + key_growth + value_growth);
        let mut quotas = self.quotas_of(piece, |keys| keys.overlaps(&piece.target));
        self.exceeded(extent.key_bytes + key_growth, extent.value_bytes + value_growth).is_some()
            || quotas.any(|quota| *quota.used.lock() + bytes > quota.bytes)
    }

    /// Checks a row against the limits and adds it to the quotas' usage. The row's key must already be mapped to the
    /// target range.
    pub fn check(&self, piece: &Piece, row: &Row) -> Result<()> {
        let value = row.value.as_ref().filter(|_| row.is_live_at(self.now));
        // Skip deleted and expired rows. Only `Mode::Changes` sends their keys to the cluster, as deletions.
        if value.is_none() && piece.mode != Mode::Changes {
            return Ok(());
        }
        let key_bytes = row.key.len() as u64;
        let value_bytes = value.map_or(0, |value| value.len() as u64);
        if let Some((setting, needed, limit)) = self.exceeded(key_bytes, value_bytes) {
            let (key, cut) = row.key.split_at(row.key.len().min(SHOWN_BYTES));
            let may_be_forwarded = setting == "key_bytes" && piece.mode == Mode::Restore && piece.stored_in.is_none();
            refuse!(
                "the backup's key \"{}\"{} in keyspace {} needs limits.{setting} of at least {needed}, but the cluster has \
                 {limit}; nothing was changed; raise that setting on all nodes, and restart them{}",
                escape(key),
                if cut.is_empty() { "" } else { "..." },
                piece.to_keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE),
                if may_be_forwarded { ", or restore a forwarded key through its own --keyspace" } else { "" }
            );
        }
        for Quota { keyspace, bytes, used, .. } in self.quotas_of(piece, |keys| keys.contains(&row.key)) {
            let mut used = used.lock();
            *used += key_bytes + value_bytes + ROW_BYTES;
            if *used > *bytes {
                refuse!(
                    "the backup's rows exceed the quota of keyspace {keyspace}, {bytes} bytes; nothing was changed; run \
                     `drover keyspace quota {keyspace} --remove`, and set a quota again after the restore"
                );
            }
        }
        Ok(())
    }

    /// The first setting that a row exceeds, with the value that it needs and the limit.
    fn exceeded(&self, key_bytes: u64, value_bytes: u64) -> Option<(&'static str, u64, u64)> {
        let needs = [
            ("key_bytes", key_bytes, self.key_bytes),
            ("value_bytes", value_bytes, self.value_bytes),
            // The key counts three times: once in the write, and once for each end of the transaction's read range.
            ("batch_bytes", 3 * key_bytes + 1 + value_bytes, self.batch_bytes),
        ];
        needs.into_iter().find(|(_, needed, limit)| needed > limit)
    }

    fn quotas_of(&self, piece: &Piece, has_keys: impl Fn(&Interval) -> bool) -> impl Iterator<Item = &Quota> {
        self.quotas.iter().filter(move |quota| match &piece.to_keyspace {
            Some(name) => *name == quota.keyspace,
            None => quota.forwarded.as_ref().is_some_and(&has_keys),
        })
    }
}
