//! Attempts that involve both the primary and the fallback of an adopted prefix.
//!
//! The fallback is immutable, and each key is copied newest version first. Any version that the primary has at or below
//! a snapshot is therefore the one that the snapshot sees.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{
    Change, End, Entry, Idempotency, Interval, KeyMapping, KeyspaceStep, ScanLimits, ScanPage, ScanRequest, Timestamp,
    Versioned, WriteKind,
};

use super::{Location, Target, merge, within_one_route};
use crate::dispatch::CallError;
use crate::op::{self, Got};
use crate::routing::Reader;

/// How much one batch of a range delete copies ahead of the background copy.
const BACKFILL: ScanLimits = ScanLimits { rows: 1_000, bytes: 1 << 20 };

impl Reader<'_> {
    /// Reads one key, given its route keys on both sides.
    pub(crate) async fn dual_get(
        &mut self,
        primary: &Bytes,
        fallback: &Bytes,
        requested: Option<Timestamp>,
    ) -> Result<Got, CallError> {
        let mut read_ts = requested;
        loop {
            match (self.primary_version(primary, read_ts).await?, read_ts) {
                (Some(version), None) if version.expire_at.is_some() => return self.get(primary, requested).await,
                (Some(version), _) => {
                    let is_live = read_ts.is_none_or(|at| merge::is_live(&version, at));
                    return Ok(Got { version: is_live.then_some(version), read_ts });
                }
                (None, _) => {
                    let got = self.get(fallback, read_ts).await?;
                    if got.read_ts == read_ts {
                        return Ok(got);
                    }
                    // The fallback chose a snapshot because its value has expired. The primary may have been written
                    // between its read and the expiry, so read both at that snapshot.
                    read_ts = got.read_ts;
                }
            }
        }
    }

    /// The commit timestamp of a key's newest version on either side.
    pub(crate) async fn dual_latest_commit_ts(
        &mut self,
        primary: &Bytes,
        fallback: &Bytes,
    ) -> Result<Option<Timestamp>, CallError> {
        match self.latest_commit_ts(primary).await? {
            Some(latest) => Ok(Some(latest)),
            None => self.latest_commit_ts(fallback).await,
        }
    }

    /// The primary's version at a snapshot, or its latest, even if it is a tombstone or has expired.
    async fn primary_version(
        &mut self,
        key: &Bytes,
        read_ts: Option<Timestamp>,
    ) -> Result<Option<Versioned>, CallError> {
        let op = op::read::primary_get(vec![key.clone()], read_ts.unwrap_or(Timestamp::MAX));
        Ok(self.read(key, op).await?.pop().flatten())
    }

    /// Scans user keys that lie in one route on each side. The page may hold twice the limits.
    pub(crate) async fn dual_scan(
        &mut self,
        primary: &KeyMapping,
        fallback: &KeyMapping,
        request: &ScanRequest,
    ) -> Result<ScanPage, CallError> {
        let newer = self.scan(primary, request, op::read::primary_scan).await?;
        let older = self.scan(fallback, request, op::read::scan).await?;
        Ok(merge::scans(newer, older, request.read_ts, request.reverse))
    }

    /// Prepares a write to a key that has switched. Redirects a retry to its record in the fallback or in a dropped
    /// keyspace. Otherwise copies the values on which the write depends, and shortens a range delete to them.
    pub(crate) async fn prepare_write(
        &mut self,
        location: &Location<'_>,
        target: &mut Target,
        kind: &WriteKind,
        idempotency: Option<&Idempotency>,
    ) -> Result<(), CallError> {
        if let Some(idempotency) = idempotency {
            for earlier in &target.earlier {
                if self.has_outcome(&earlier.route_key(&target.key), idempotency).await? {
                    target.mapping = earlier.clone();
                    return Ok(());
                }
            }
        }
        let Some((fallback, switch_ts)) = location.fallback().zip(location.switch_ts()) else { return Ok(()) };
        match kind {
            WriteKind::CompareAndSet { key, .. } | WriteKind::Atomic { key, .. } => {
                self.copy_value(location, key).await?;
            }
            WriteKind::DeleteRange { .. } => {
                target.end = self.backfill(&target.mapping, &fallback, &target.keys(), switch_ts).await?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Copies the value of a key from the fallback unless the primary has a version, so that apply can read it there.
    pub(crate) async fn copy_value(&mut self, location: &Location<'_>, key: &Bytes) -> Result<(), CallError> {
        let Some((fallback, switch_ts)) = location.fallback().zip(location.switch_ts()) else { return Ok(()) };
        if guards::on(Guard::WriteReadsBothSides) && !self.has_version(&location.mapping.route_key(key)).await? {
            self.backfill(&location.mapping, &fallback, &Interval::point(key.clone()), switch_ts).await?;
        }
        Ok(())
    }

    /// Copies the first values of `keys` that were live at the switch. Returns the end of the keys that it covered.
    async fn backfill(
        &mut self,
        primary: &KeyMapping,
        fallback: &KeyMapping,
        keys: &Interval,
        switch_ts: Timestamp,
    ) -> Result<End, CallError> {
        let interval = within_one_route(self.routes, primary, keys, false);
        let interval = within_one_route(self.routes, fallback, &interval, false);
        let reverse = false;
        let keys_only = false;
        let count_only = false;
        let request = ScanRequest {
            prefixes_only: false,
            interval,
            read_ts: switch_ts,
            reverse,
            keys_only,
            count_only,
            limits: BACKFILL,
        };
        let page = self.scan(fallback, &request, op::read::scan).await?;
        if !page.entries.is_empty() {
            let copy = |Entry { key, version }| {
                Change::new(primary.route_key(&key), version.commit_ts, Some(version.value), version.expire_at)
            };
            let step = KeyspaceStep::Backfill(page.entries.into_iter().map(copy).collect());
            let op = op::group::keyspace_step(step, self.routes.version());
            self.call(&primary.route_key(keys.start()), op).await?;
        }
        Ok(page.cursor.map_or_else(|| request.interval.end().clone(), |next| End::Key(next.0)))
    }

    async fn has_version(&mut self, key: &Bytes) -> Result<bool, CallError> {
        Ok(self.latest_commit_ts(key).await?.is_some())
    }

    pub(super) async fn has_outcome(&mut self, key: &Bytes, idempotency: &Idempotency) -> Result<bool, CallError> {
        self.read(key, op::read::has_outcome(key.clone(), idempotency.clone())).await
    }
}
