//! `drover etcd export`: copies one snapshot of Drover's etcd port into an empty etcd.
//!
//! A client of etcd cannot choose revisions, so the export keeps the two properties that programs depend on:
//!
//! - Revisions never fall. etcd must have compacted all of Drover's, so a watcher lists again and misses nothing.
//! - Keys keep their order of creation, which decides who holds a lock. Each is therefore put in its own revision.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use drover_etcdtypes::pb;
use futures::{StreamExt, TryStreamExt, future, stream};
use indicatif::ProgressBar;
use serde_json::json;
use tonic::Code;

use super::args::{ExportArgs, MemberArgs};
use super::member::{Member, NUL};
use super::mirror::Mismatch;
use super::snapshot::Snapshot;
use super::target::PARALLEL;
use super::{fail, refusal, show_key};
use crate::cli::backup::quoted;
use crate::cli::importing::{interruptible, port_address};
use crate::cli::progress::show_phase;
use crate::cli::{Exit, Global, Output, notice};

/// Drover's revision rises without writes. It takes nine days to gain this much at the default step.
const REVISION_MARGIN: i64 = 100_000_000_000;
/// What etcd stores for a key or a lease, besides the key and its value.
const ENTRY_OVERHEAD_BYTES: usize = 128;
/// Covers the pages that etcd has freed, but cannot reuse yet.
const QUOTA_MARGIN_BYTES: usize = 64 << 20;

pub async fn run(global: &Global, args: &ExportArgs, output: &mut Output) -> Result<Exit> {
    let address = port_address(global, "--from", args.from.as_deref(), 2379)?;
    let target = Member::connect(&args.target, global.timeout).await?;
    let source = Member::connect_drover(global, &address).await?;
    let bar = ProgressBar::new(0);
    let export = Export { source, target, flags: etcdctl_flags(&args.target), bar };
    let snapshot = export.prepare(global).await.context("the export did not start, and nothing was changed")?;
    let done = interruptible(Box::pin(async {
        tokio::select! {
            done = export.copy_and_verify(&snapshot, args.quiet_for) => done,
            Err(error) = export.keep_alive(&snapshot) => Err(error),
        }
    }));
    let done = match done.await {
        Ok(last) => Ok(last),
        Err(error) => Err(export.unfinished(error, &snapshot).await),
    };
    drop(export);
    let (keys, leases, revision) = match done {
        Ok(last) => (last.keys.len(), last.leases.len(), last.revision),
        Err(error) => return fail(global, output, error),
    };
    let text = format!("exported and verified {keys} keys and {leases} leases; point the clients at etcd");
    let object = json!({ "state": "exported", "keys": keys, "leases": leases, "revision": revision });
    global.print(output, &text, object)?;
    output.flush()?;
    Ok(Exit::Done)
}

/// The flags with which `etcdctl` reaches the target. Its default address may be Drover's own port.
fn etcdctl_flags(args: &MemberArgs) -> String {
    let files = [("cacert", &args.etcd_cacert), ("cert", &args.etcd_cert), ("key", &args.etcd_key)];
    let files = files.map(|(flag, file)| (flag, file.as_ref().map(|file| file.display().to_string())));
    let all = [("endpoints", Some(args.url.clone())), ("user", args.etcd_user.clone())].into_iter().chain(files);
    Vec::from_iter(all.filter_map(|(flag, value)| Some(format!("--{flag} {}", quoted(&value?))))).join(" ")
}

struct Export {
    source: Member,
    target: Member,
    /// The result of [`etcdctl_flags`].
    flags: String,
    bar: ProgressBar,
}

impl Export {
    /// Checks both ends without changing them, and returns what to copy.
    async fn prepare(&self, global: &Global) -> Result<Snapshot> {
        let cluster = global.connect_cluster().await?.cluster_id().await?;
        if !self.source.is_in(cluster) || self.target.is_in(cluster) {
            return Err(refusal(
                "--from must be a port of the cluster at --endpoints, and the URL must not".to_owned(),
            ));
        }
        if let (keys @ 1.., _) = self.target.count().await? {
            return Err(refusal(format!("etcd is not empty: it has {keys} keys; export into a new one")));
        }
        self.check_compacted(self.source.revision().await?).await?;
        self.bar.set_message("reading");
        let snapshot = Snapshot::read(&self.source, &self.bar).await?;
        if let Some((key, entry)) = snapshot.keys.iter().max_by_key(|(_, entry)| entry.bytes) {
            // etcd checks the size and the permissions of a branch that does not run.
            let put = pb::PutRequest { lease: 0, ..self.read(key, snapshot.revision).await? };
            let failure = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }];
            let key = show_key(key);
            let bytes = entry.bytes;
            let why = format!("etcd refuses the key {key} of {bytes} bytes; check --max-request-bytes and the user");
            if let Err(error) = self.target.call(pb::TxnRequest { failure, ..Default::default() }).await {
                let error = anyhow::Error::from(error);
                let why = self.quota_advice(&error, &snapshot).await.unwrap_or(why);
                return Err(error.context(why));
            }
        }
        Ok(snapshot)
    }

    /// Adds the steps that let a repeated export succeed.
    async fn unfinished(&self, error: anyhow::Error, snapshot: &Snapshot) -> anyhow::Error {
        let first = self.quota_advice(&error, snapshot).await.map(|advice| advice + "; then ").unwrap_or_default();
        error.context(format!(
            "the export is unfinished, and Drover is unchanged; start no client on etcd; {first}empty it with `etcdctl \
             {} del '' --from-key`, and repeat the command",
            self.flags
        ))
    }

    /// Says how to raise etcd's quota, if `error` is that it was exceeded.
    async fn quota_advice(&self, error: &anyhow::Error, snapshot: &Snapshot) -> Option<String> {
        // Other refusals have the same code, and etcd's own client tells them apart by the text.
        if !error.root_cause().to_string().contains("database space exceeded") {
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
            self.flags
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
            notice(&format!("warning: etcd's deleted keys still count against its quota: {error}"));
        }
        Ok(())
    }

    /// Returns Drover's last state, which etcd then has too.
    async fn copy_and_verify(&self, snapshot: &Snapshot, quiet: Duration) -> Result<Snapshot> {
        let start = Instant::now();
        self.compact().await?;
        self.copy(snapshot).await?;
        show_phase(&self.bar, "checking that Drover has no writers");
        tokio::time::sleep(quiet.saturating_sub(start.elapsed())).await;
        self.bar.set_message("verifying");
        if let Some(what) = snapshot.difference(&Snapshot::read(&self.target, &self.bar).await?) {
            return Err(Mismatch::ExportDiffers(what).into());
        }
        let last = Snapshot::read(&self.source, &self.bar).await?;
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
        show_phase(&self.bar, "copying {bar:30} {pos}/{len} leases and keys eta {eta}");
        self.bar.set_length((snapshot.leases.len() + snapshot.keys.len()) as u64);
        // A lease exists already after a retry, or after an interrupted export.
        let grants = stream::iter(&snapshot.leases).map(|(id, ttl)| pb::LeaseGrantRequest { id: *id, ttl: *ttl });
        let granted = grants.map(|grant| self.target.call_allowing(grant, Code::FailedPrecondition));
        granted.buffer_unordered(PARALLEL).inspect(|_| self.bar.inc(1)).try_collect::<Vec<_>>().await?;
        let keys = stream::iter(snapshot.in_create_order());
        let mut puts = keys.map(|(key, _)| self.read(key, snapshot.revision)).buffered(PARALLEL);
        while let Some(put) = puts.try_next().await? {
            self.target
                .call(put.clone())
                .await
                .with_context(|| format!("cannot put the key {}", show_key(&put.key)))?;
            self.bar.inc(1);
        }
        Ok(())
    }

    /// Reads a key, as the request that copies it.
    async fn read(&self, key: &Bytes, revision: i64) -> Result<pb::PutRequest> {
        let mut found = self.source.call(pb::RangeRequest { key: key.clone(), revision, ..Default::default() }).await?;
        let pb::KeyValue { key, value, lease, .. } = found.kvs.pop().context("a key is missing from its snapshot")?;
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
