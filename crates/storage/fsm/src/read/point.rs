//! Point reads.

use bytes::Bytes;
use drover_mvcc::Stored;
use drover_types::{CatalogVersion, Interval, Limits, LogicalKey, Timestamp, Versioned};

use super::{Admitted, Visibility};
use crate::cell::View;
use crate::error::ReadError;
use crate::gate::conditions::live;
use crate::handle::FsmHandle;

/// The minimum size charged for each version in a batch get response. It approximates the per-value overhead.
pub const VERSION_BYTES: usize = 64;

/// The point in time at which to read a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum At {
    /// The newest committed version.
    Latest,
    /// The snapshot at this timestamp, which the oracle has issued.
    Ts(Timestamp),
}

/// The result of reading one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadOutcome {
    /// The visible version, if there is one.
    Version(Option<Versioned>),
    /// The newest version has an expiry, and only the oracle knows the current time. Retry with [`At::Ts`].
    NeedTimestamp,
}

impl FsmHandle {
    /// Reads one key.
    ///
    /// # Errors
    /// [`ReadError`] if the owner or composed gate refuses, the key is locked, or the snapshot is too old.
    pub fn get(&self, key: &Bytes, at: At, observed: Option<CatalogVersion>) -> Result<ReadOutcome, ReadError> {
        self.get_in(&self.view(), key, at, observed)
    }

    /// Reads a key's newest value, which may have expired.
    ///
    /// # Errors
    /// See [`FsmHandle::get`].
    pub fn newest(&self, key: &Bytes, observed: Option<CatalogVersion>) -> Result<Option<Versioned>, ReadError> {
        newest(&self.view(), key, observed)
    }

    pub(super) fn get_in(
        &self,
        view: &View,
        key: &Bytes,
        at: At,
        observed: Option<CatalogVersion>,
    ) -> Result<ReadOutcome, ReadError> {
        match at {
            At::Latest => Ok(match newest(view, key, observed)? {
                Some(Versioned { expire_at: Some(_), .. }) => ReadOutcome::NeedTimestamp,
                version => ReadOutcome::Version(version),
            }),
            At::Ts(at) => {
                let interval = Interval::point(key.clone());
                let logical = LogicalKey::plain(key.clone());
                let admitted = Admitted::check(view, &interval, observed, Some(at))?;
                // A lock may belong to a transaction that has already committed at or below `at` in its primary's
                // group. The stored versions would not show that write yet.
                admitted.key_unlocked(&logical, Some(at))?;
                let version = view.snapshot.visible(admitted.owned[0].shard, &logical, at)?;
                // Recheck after the read, not before: compaction may have dropped the version while it was being read.
                self.recheck_snapshot(&interval, at)?;
                Ok(ReadOutcome::Version(live(version, at)))
            }
        }
    }

    /// Reads several keys at one timestamp from one view, and returns the results in the order of `keys`. Fails as soon
    /// as the response exceeds `limits`, counting at least [`VERSION_BYTES`] per version.
    ///
    /// # Errors
    /// See [`FsmHandle::get`]; one refused key fails the whole batch. [`drover_types::Reason::BatchTooLarge`] if the
    /// response is too large.
    pub fn batch_get(
        &self,
        keys: &[Bytes],
        at: Timestamp,
        observed: Option<CatalogVersion>,
        limits: &Limits,
    ) -> Result<Vec<Option<Versioned>>, ReadError> {
        self.batch_get_with(&self.view(), keys, at, observed, limits, live)
    }

    pub(super) fn batch_get_with(
        &self,
        view: &View,
        keys: &[Bytes],
        at: Timestamp,
        observed: Option<CatalogVersion>,
        limits: &Limits,
        visibility: Visibility,
    ) -> Result<Vec<Option<Versioned>>, ReadError> {
        let intervals: Vec<Interval> = keys.iter().map(|key| Interval::point(key.clone())).collect();
        let mut versions = Vec::with_capacity(keys.len());
        let mut bytes = 0;
        for (key, interval) in keys.iter().zip(&intervals) {
            let admitted = Admitted::check(view, interval, observed, Some(at))?;
            let logical = LogicalKey::plain(key.clone());
            admitted.key_unlocked(&logical, Some(at))?;
            let version = visibility(view.snapshot.visible(admitted.owned[0].shard, &logical, at)?, at);
            bytes += version.as_ref().map_or(0, |version| version.value.len().max(VERSION_BYTES));
            limits.check_response(bytes).map_err(ReadError::Failed)?;
            versions.push(version);
        }
        for interval in &intervals {
            self.recheck_snapshot(interval, at)?;
        }
        Ok(versions)
    }

    /// Returns the commit timestamp of a key's newest version, including a tombstone. Returns `None` if there is no
    /// version, or if the key was deleted or expired at or below its oldest snapshot, because some replicas may have
    /// collected it.
    ///
    /// # Errors
    /// See [`FsmHandle::get`].
    pub fn latest_commit_ts(
        &self,
        key: &Bytes,
        observed: Option<CatalogVersion>,
    ) -> Result<Option<Timestamp>, ReadError> {
        let view = self.view();
        let interval = Interval::point(key.clone());
        let admitted = Admitted::check(&view, &interval, observed, None)?;
        let logical = LogicalKey::plain(key.clone());
        admitted.key_unlocked(&logical, None)?;
        let shard = admitted.owned[0].shard;
        // Callers take a readable snapshot as proof that no later deletion is hidden.
        let (_, oldest) = view.snapshot.kept().pieces(&interval, admitted.owned[0].safe_point)[0];
        let is_kept = |(commit_ts, stored): &(Timestamp, Stored)| *commit_ts > oldest || !stored.is_absent_at(oldest);
        Ok(view.snapshot.newest(shard, &logical)?.filter(is_kept).map(|(commit_ts, _)| commit_ts))
    }
}

fn newest(view: &View, key: &Bytes, observed: Option<CatalogVersion>) -> Result<Option<Versioned>, ReadError> {
    let interval = Interval::point(key.clone());
    let logical = LogicalKey::plain(key.clone());
    let admitted = Admitted::check(view, &interval, observed, None)?;
    admitted.key_unlocked(&logical, None)?;
    Ok(match view.snapshot.newest(admitted.owned[0].shard, &logical)? {
        None | Some((_, Stored::Tombstone)) => None,
        Some((commit_ts, Stored::Put { value, expire_at })) => Some(Versioned { value, commit_ts, expire_at }),
    })
}
