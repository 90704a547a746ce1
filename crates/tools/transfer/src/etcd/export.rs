//! An export, which copies one snapshot of Drover's etcd port into an empty etcd.
//!
//! A client of etcd cannot choose revisions, so the export keeps the two properties that programs depend on:
//!
//! - Revisions never fall. etcd must have compacted all of Drover's, so a watcher lists again and misses nothing.
//! - Keys keep their order of creation, which decides who holds a lock. Each is therefore put in its own revision.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_client::ClusterId;
use drover_etcdtypes::pb;
use futures::{StreamExt, TryStreamExt, future, stream};
use tonic::Code;

use super::member::{Member, NUL};
use super::mirror::Totals;
use super::snapshot::Snapshot;
use super::target::PARALLEL;
use crate::error::{Context, Error, Mismatch, Result, input, refusal};
use crate::{Monitor, Phase, show_key};

/// Drover's revision rises without writes. It takes nine days to gain this much at the default step.
const REVISION_MARGIN: i64 = 100_000_000_000;
/// What etcd stores for a key or a lease, besides the key and its value.
const ENTRY_OVERHEAD_BYTES: usize = 128;
/// Covers the pages that etcd has freed, but cannot reuse yet.
const QUOTA_MARGIN_BYTES: usize = 64 << 20;

/// An export that has checked both sides and read the keys to copy.
pub struct Export<'a> {
    sides: Sides<'a>,
    snapshot: Snapshot,
}

impl<'a> Export<'a> {
    /// Checks both sides without changing them. `source` must be a port of `cluster`.
    ///
    /// Errors suggest `etcdctl` commands. `etcdctl_flags` are the flags with which those reach `target`, quoted for a shell.
    pub async fn prepare(
        cluster: ClusterId,
        source: Member,
        target: Member,
        etcdctl_flags: String,
        monitor: &'a dyn Monitor,
    ) -> Result<Self> {
        let sides = Sides { source, target, etcdctl_flags, monitor };
        let snapshot = sides.prepare(cluster).await?;
        Ok(Self { sides, snapshot })
    }

    /// Copies and verifies the keys and leases, and checks for at least `quiet_for` that no client writes to Drover.
    ///
    /// # Errors
    /// [`Error::Mismatch`] if either side has a writer. Pass any error to [`Export::unfinished`].
    pub async fn run(&self, quiet_for: Duration) -> Result<Totals> {
        let last = tokio::select! {
            done = self.sides.copy_and_verify(&self.snapshot, quiet_for) => done?,
            Err(error) = self.sides.keep_alive(&self.snapshot) => return Err(error),
        };
        Ok(Totals { keys: last.keys.len() as u64, leases: last.leases.len() as u64, revision: last.revision })
    }

    /// Adds the steps that let a repeated export succeed to the error that stopped or cancelled [`Export::run`].
    pub async fn unfinished(&self, error: Error) -> Error {
        let quota_advice = self.sides.quota_advice(&error, &self.snapshot).await;
        let first = quota_advice.map(|advice| advice + "; then ").unwrap_or_default();
        error.context(format!(
            "the export is unfinished, and Drover is unchanged; start no client on etcd; {first}empty it with `etcdctl \
             {} del '' --from-key`, and repeat the command",
            self.sides.etcdctl_flags
        ))
    }
}

struct Sides<'a> {
    source: Member,
    target: Member,
    etcdctl_flags: String,
    monitor: &'a dyn Monitor,
}

impl Sides<'_> {
    /// Checks both sides without changing them, and returns what to copy.
    async fn prepare(&self, cluster: ClusterId) -> Result<Snapshot> {
        if !self.source.is_in(cluster) || self.target.is_in(cluster) {
            return Err(refusal(
                "--from must be a port of the cluster at --endpoints, and the URL must not".to_owned(),
            ));
        }
        if let (keys @ 1.., _) = self.target.count().await? {
            return Err(refusal(format!("etcd is not empty: it has {keys} keys; export into a new one")));
        }
        self.check_compacted(self.source.revision().await?).await?;
        let snapshot = Snapshot::read(&self.source, Phase::ReadingKeys, self.monitor).await?;
        if let Some((key, entry)) = snapshot.keys.iter().max_by_key(|(_, entry)| entry.bytes) {
            // etcd checks the size and the permissions of a branch that does not run.
            let put = pb::PutRequest { lease: 0, ..self.read(key, snapshot.revision).await? };
            let failure = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }];
            let key = show_key(key);
            let bytes = entry.bytes;
            let why = format!("etcd refuses the key {key} of {bytes} bytes; check --max-request-bytes and the user");
            if let Err(error) = self.target.call(pb::TxnRequest { failure, ..Default::default() }).await {
                let error = Error::from(error);
                let why = self.quota_advice(&error, &snapshot).await.unwrap_or(why);
                return Err(error.context(why));
            }
        }
        Ok(snapshot)
    }

    /// Says how to raise etcd's quota, if `error` is that it was exceeded.
    async fn quota_advice(&self, error: &Error, snapshot: &Snapshot) -> Option<String> {
        // Other refusals have the same code, and etcd's own client tells them apart by the text.
        if !error.root().to_string().contains("database space exceeded") {
            return None;
        }
        // The quota applies to the size of the file, which deletions do not shrink. Its pages may be half empty.
        let file = self.target.call(pb::StatusRequest {}).await.map_or(0, |status| status.db_size as usize);
        let entries = snapshot.keys.len() + snapshot.leases.len();
        let data = snapshot.keys.values().map(|entry| entry.bytes).sum::<usize>() + entries * ENTRY_OVERHEAD_BYTES;
        Some(format!(
            "etcd's quota is too small, so restart each member with `etcd --quota-backend-bytes {}` and its other \
             flags, and run `etcdctl {} alarm disarm`",
            file + 2 * data + QUOTA_MARGIN_BYTES,
            self.etcdctl_flags
        ))
    }

    async fn is_compacted(&self, revision: i64) -> Result<bool> {
        let read = pb::RangeRequest { key: NUL, revision, ..Default::default() };
        // A future revision has the same code, and etcd's own client tells them apart by the text.
        Ok(self.target.call_allowing(read, Code::OutOfRange).await?.is_some_and(|why| why.ends_with("compacted")))
    }

    async fn check_compacted(&self, revision: i64) -> Result<()> {
        if self.is_compacted(revision).await? {
            return Ok(());
        }
        Err(refusal(format!(
            "etcd has not compacted Drover's revision {revision}, so watchers would miss changes; restore a snapshot of \
             the empty etcd with `etcdutl snapshot restore --mark-compacted --bump-revision {}`",
            revision.saturating_add(REVISION_MARGIN)
        )))
    }

    /// Frees the space of the keys that were deleted after an earlier export. Until then, they count against the quota.
    async fn compact(&self) -> Result<()> {
        let revision = self.target.revision().await?;
        let compact = pb::CompactionRequest { revision, physical: true };
        if !self.is_compacted(revision - 1).await?
            && let Err(error) = self.target.call_allowing(compact, Code::OutOfRange).await
        {
            self.monitor.warn(&format!("etcd's deleted keys still count against its quota: {error}"));
        }
        Ok(())
    }

    /// Returns Drover's last state, which etcd then has too.
    async fn copy_and_verify(&self, snapshot: &Snapshot, quiet: Duration) -> Result<Snapshot> {
        let start = Instant::now();
        self.compact().await?;
        self.copy(snapshot).await?;
        self.monitor.begin(Phase::WatchingDrover, 0);
        tokio::time::sleep(quiet.saturating_sub(start.elapsed())).await;
        if let Some(what) =
            snapshot.difference(&Snapshot::read(&self.target, Phase::VerifyingKeys, self.monitor).await?)
        {
            return Err(Mismatch::ExportDiffers(what).into());
        }
        let last = Snapshot::read(&self.source, Phase::VerifyingKeys, self.monitor).await?;
        if let Some(what) = snapshot.change(&last) {
            return Err(Mismatch::DroverWritten(what).into());
        }
        self.check_compacted(last.revision).await?;
        let ended = stream::iter(snapshot.leases.keys().filter(|id| !last.leases.contains_key(*id)));
        let revoked = ended.map(|id| self.target.call_allowing(pb::LeaseRevokeRequest { id: *id }, Code::NotFound));
        revoked.buffer_unordered(PARALLEL).try_collect::<Vec<_>>().await?;
        // This gives the clients a whole TTL to return, and proves that no lease has expired since the comparison.
        let ttls = self.target.renew(&Vec::from_iter(last.leases.keys().copied())).await?;
        if let Some(((id, _), _)) = last.leases.iter().zip(&ttls).find(|((_, granted), ttl)| ttl < granted) {
            return Err(Mismatch::ExportDiffers(format!("the lease {id:x}")).into());
        }
        Ok(last)
    }

    async fn copy(&self, snapshot: &Snapshot) -> Result<()> {
        self.monitor.begin(Phase::CopyingLeasesAndKeys, (snapshot.leases.len() + snapshot.keys.len()) as u64);
        // A lease exists already after a retry, or after an interrupted export.
        let grants = stream::iter(&snapshot.leases).map(|(id, ttl)| pb::LeaseGrantRequest { id: *id, ttl: *ttl });
        let granted = grants.map(|grant| self.target.call_allowing(grant, Code::FailedPrecondition));
        granted.buffer_unordered(PARALLEL).inspect(|_| self.monitor.advance(1)).try_collect::<Vec<_>>().await?;
        let keys = stream::iter(snapshot.in_create_order());
        let mut puts = keys.map(|(key, _)| self.read(key, snapshot.revision)).buffered(PARALLEL);
        while let Some(put) = puts.try_next().await? {
            self.target
                .call(put.clone())
                .await
                .with_context(|| format!("cannot put the key {}", show_key(&put.key)))?;
            self.monitor.advance(1);
        }
        Ok(())
    }

    /// Reads a key, as the request that copies it.
    async fn read(&self, key: &Bytes, revision: i64) -> Result<pb::PutRequest> {
        let mut found = self.source.call(pb::RangeRequest { key: key.clone(), revision, ..Default::default() }).await?;
        let pb::KeyValue { key, value, lease, .. } =
            found.kvs.pop().ok_or_else(|| input("a key is missing from its snapshot"))?;
        Ok(pb::PutRequest { key, value, lease, ..Default::default() })
    }

    /// Renews etcd's leases for as long as the export runs. Those of a similar TTL share a stream, so that many long
    /// leases cannot delay a short one.
    async fn keep_alive(&self, snapshot: &Snapshot) -> Result<()> {
        let mut classes = BTreeMap::<Duration, Vec<i64>>::new();
        for (id, ttl) in &snapshot.leases {
            classes.entry(Duration::from_secs(1 << ttl.ilog2()) / 4).or_default().push(*id);
        }
        let renewals = classes.iter().map(|(interval, ids)| self.renew_every(*interval, ids));
        future::try_join_all(renewals).await.map(drop)
    }

    async fn renew_every(&self, interval: Duration, ids: &[i64]) -> Result<()> {
        loop {
            self.target.renew(ids).await?;
            tokio::time::sleep(interval).await;
        }
    }
}
