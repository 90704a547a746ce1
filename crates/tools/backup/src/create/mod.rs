//! Takes a backup: hold the history, record the job, copy the spans, write the manifest, record the end.
//!
//! The job fixes the snapshot and divides the keys into *spans*, by routes and size. Spans are copied in parallel, each
//! into a sequence of parts. The stored parts are the only record of progress, so a new backup and a resumed one run
//! the same code.
//!
//! # Invariants
//!
//! - The hold exists before the job is recorded, and the manifest before the job is recorded as complete.
//! - A stored part stays. If another runner stores it first, the copy continues from the end of that part.

mod by_hand;
mod divide;
mod shared;
mod span;

use std::num::NonZero;
use std::sync::Arc;
use std::time::Duration;

use drover_client::{Interval, Reason, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};

use self::divide::Clusters;
use crate::chain::part_files;
use crate::error::refuse;
use crate::format::bounds::BoundsKey;
use crate::format::fact::Fact;
use crate::format::manifest::Manifest;
use crate::plan::create as plan;
use crate::{Backup, BackupJob, Catalog, Damage, Error, Id, Read, Result, Runner, Settings, State, Status, Summary};

/// The longest lease that a cluster grants.
pub const MAX_HOLD: Duration = Duration::from_secs(366 * 86_400);
/// The shortest lease of a running backup.
const MIN_LEASE: Duration = Duration::from_secs(300);
/// By default, a backup copies one span for each core at once, within these limits. Each takes about 40 MiB.
const MIN_PARALLEL: usize = 4;
const MAX_PARALLEL: usize = 16;

/// What to back up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateOptions {
    /// The default is every keyspace, or `default` if the range is bounded.
    pub keyspace: Option<String>,
    pub range: Interval,
    /// Copy only the versions since the newest complete backup of this series.
    pub incremental: bool,
    /// The snapshot. The default is now.
    pub at: Option<Timestamp>,
    /// How long the cluster keeps history afterwards, for a resume or the next incremental backup.
    pub hold: Duration,
}

impl Default for CreateOptions {
    fn default() -> Self {
        Self { keyspace: None, range: Interval::all(), incremental: false, at: None, hold: Duration::from_secs(3_600) }
    }
}

/// A complete backup.
#[derive(Debug)]
pub struct Created {
    pub backup: Backup,
    /// Why the holds could not be updated afterwards.
    pub hold_error: Option<Error>,
    /// The incremental backup that closed the previous chain first.
    pub closing: Option<Id>,
}

impl Runner {
    /// Takes a new backup. An incremental one includes the tokens if its parent does.
    pub async fn create(&self, options: &CreateOptions) -> Result<Created> {
        self.progress.update(|status| *status = Status::default());
        let job = self.define_backup(options).await?;
        let recorded = self.repository.record(&[Fact::Begun(job.stored())]).await;
        self.release_hold_on_error(&job.id, recorded).await?;
        self.set_resumable(Some(&job.id));
        self.resume(&job.id, options.hold).await
    }

    /// Chooses the snapshot, the parent and the spans of a new backup, and takes its hold. Records nothing.
    async fn define_backup(&self, options: &CreateOptions) -> Result<BackupJob> {
        let is_stopped = self.check_not_standby().await?;
        self.check_token_backup(options).await?;
        // Read the holds first. A backup that completes between the two reads has released the hold of its parent, which
        // an older catalog would still choose.
        let holds = self.cluster.holds().await?;
        let catalog = self.repository.catalog().await?;
        let now = self.cluster.now().await?;
        let at = options.at.unwrap_or(now);
        if at > now {
            refuse!("{at} is in the future: the cluster's time is {now}; nothing was changed; omit --at");
        }
        let mut job = self.draft(&catalog, options, now).await?;
        let parent = options.incremental.then(|| plan::parent(catalog.newest(&job), &holds, at)).transpose()?;
        plan::check_recipients(&catalog, &job, parent)?;
        if job.recipients.is_empty() {
            plan::check_plaintext(self.repository.unlisted().await?.iter(), &job.cluster)?;
        }
        if let Some(parent) = parent
            && let Some(damage) = self.repository.find_gap(&catalog, &parent.id).await?
        {
            return Err(Error::BrokenChain(damage));
        }
        // Include tokens if the parent does, or a standby would keep the old ones. A forged parent gains nothing by
        // this, because only the caller's recipients can decrypt them.
        job.tokens |= parent.is_some_and(|parent| parent.tokens);
        // A cluster whose writes are stopped issues no snapshots, so the hold needs an explicit timestamp there.
        let from = parent.map(|parent| parent.at).or(options.at).or(is_stopped.then_some(now));
        let held = self.set_hold(&job, from).await?;
        job.at = if parent.is_some() { at } else { held };
        job.parent = parent.map(|parent| parent.id.clone());
        let added = self.add_spans(&mut job, parent).await;
        self.release_hold_on_error(&job.id, added).await?;
        Ok(job)
    }

    async fn release_hold_on_error(&self, id: &Id, result: Result<()>) -> Result<()> {
        if result.is_err() {
            // If this fails too, the short lease ends the hold.
            let _ = self.cluster.release_hold(&id.hold()).await;
        }
        result
    }

    /// The full backup that this runner would take at `now`, without its spans.
    pub(crate) async fn draft(&self, catalog: &Catalog, options: &CreateOptions, now: Timestamp) -> Result<BackupJob> {
        let mut job = plan::draft(catalog, Id::new(now, rand::random()), self.cluster.history().await?, now, options);
        job.recipients = self.recipients.names();
        job.tokens = self.with_tokens;
        job.every_ms = self.every.filter(|_| job.history.is_some()).map(|period| period.as_millis() as u64);
        job.precedes_stop = self.precedes_stop && job.history.is_some();
        if job.range != Interval::all() && hides_keys(&job) {
            job.range_digest = Some(self.bounds_key().await?.digest(&job.range));
        }
        Ok(job)
    }

    /// Holds the keys of `job` from a snapshot on, and returns that. If they lie in a forwarded prefix and the snapshot
    /// is too old for `default`, it holds the prefix's keyspace, whose history another hold may have kept.
    async fn set_hold(&self, job: &BackupJob, from: Option<Timestamp>) -> Result<Timestamp> {
        let name = job.id.hold();
        let is_part_of_default = job.has_default() && job.range != Interval::all();
        let error = match self.cluster.set_hold(job.keyspace.as_deref().as_slice(), &name, from, MIN_LEASE).await {
            Err(error) if error.reason == Reason::SnapshotTooOld && is_part_of_default => error,
            result => return Ok(result?),
        };
        let mut forwarded = self.cluster.keyspaces().await?.named.into_iter().filter(|one| one.is_forwarded());
        let keyspace = forwarded.find(|one| Interval::prefix(one.prefix.clone()).covers(&job.range));
        let keyspace = keyspace.ok_or(Error::Cluster(error))?;
        Ok(self.cluster.set_hold(&[&keyspace.name], &name, from, MIN_LEASE).await?)
    }

    async fn bounds_key(&self) -> Result<BoundsKey> {
        Ok(BoundsKey::new(&self.cluster.backup_secret().await?))
    }

    /// Adds the keyspaces and spans to a job. The job has its snapshot already, so a keyspace that is
    /// too new for this listing was empty then.
    async fn add_spans(&self, job: &mut BackupJob, parent: Option<&BackupJob>) -> Result<()> {
        let found = self.cluster.keyspaces().await?;
        let keyspaces = plan::keyspaces(job, &found)?;
        if let Some(why) = parent.and_then(|parent| plan::discontinuity(parent, &found)) {
            return Err(Error::KeyspacesChanged(why));
        }
        if job.has_default() {
            // A refused prefix or a missing grant must not leave an unfinished job and its hold.
            self.cluster.probe(&job.range).await?;
            job.splits = self.readable_splits(&job.range).await?;
            job.legacy_changes = found.legacy_changes;
        }
        let is_served = keyspaces.iter().any(|one| one.served.is_some());
        let version = if is_served { self.cluster.version().await? } else { None };
        let mut clusters = Clusters::from([(None, Arc::clone(&self.cluster))]);
        for mut keyspace in keyspaces {
            if !job.stores_in_default(&keyspace) {
                let cluster = self.cluster.keyspace(&keyspace.name).await?;
                cluster.probe(&job.range).await?;
                keyspace.splits = plan::splits(&job.range, cluster.route_starts().await?);
                clusters.insert(Some(keyspace.id), cluster);
            }
            if let Some(served) = &mut keyspace.served {
                served.cluster_version = version;
                if served.revisions.is_none() {
                    served.restored_at = self.restore_mark(&keyspace.name).await?.map(|mark| mark.commit_ts);
                }
            }
            job.keyspaces.push(keyspace);
        }
        // These splits are prefixes of real keys, which an encrypted backup must not store in plaintext.
        if job.recipients.is_empty() || hides_keys(job) {
            self.split_by_size(job, parent.map(|parent| parent.at), &clusters).await?;
        }
        if hides_keys(job) {
            job.encrypt_bounds(&self.bounds_key().await?.identity().recipients().and(&self.recipients));
        }
        Ok(())
    }

    /// Finishes a backup, which another process may still be running or may have completed.
    pub async fn resume(&self, id: &Id, hold: Duration) -> Result<Created> {
        let mut catalog = self.repository.catalog().await?;
        if catalog.tombstones.contains(id) {
            return self.end_retired(id).await;
        }
        let Backup { mut job, state, .. } = catalog.backup(id)?.clone();
        let own = plan::draft(&catalog, id.clone(), self.cluster.history().await?, Timestamp::MAX, &Default::default());
        if !job.same_lineage(&own) {
            refuse!(
                "backup {id} is of another cluster, or of an earlier one with the id {}; nothing was changed; check \
                 --endpoints, or take a new backup",
                job.cluster
            );
        }
        if job.hides_bounds() {
            job.open_bounds(&self.bounds_key().await?.identity());
        }
        if state == State::Unfinished {
            if job.recipients != self.recipients.names() {
                refuse!("{}; nothing was changed; resume it with the same --recipient", plan::encryption(&job));
            }
            self.set_resumable(Some(id));
            match self.copy_under_hold(&catalog, &job, hold.max(MIN_LEASE)).await {
                Ok(summary) => self.repository.record(&[Fact::Complete { id: id.clone(), summary }]).await?,
                Err(error) => self.fail_permanently(id, self.permanent_cause(&job, error).await?).await?,
            }
            catalog = self.repository.catalog().await?;
        }
        let Ok(&Backup { state, summary, .. }) = catalog.usable(Some(id)) else { return self.end_retired(id).await };
        let backup = Backup { job, state, summary };
        self.set_resumable(None);
        Ok(Created { hold_error: self.replace_holds(&catalog, &backup, hold).await.err(), backup, closing: None })
    }

    async fn end_retired(&self, id: &Id) -> Result<Created> {
        self.set_resumable(None);
        self.cluster.release_hold(&id.hold()).await?;
        refuse!("backup {id} was abandoned or pruned; take a new backup")
    }

    /// Returns the cause of `error` if no resume of `job` can succeed. Fails with `error` if a resume may help.
    async fn permanent_cause(&self, job: &BackupJob, error: Error) -> Result<Error> {
        match &error {
            Error::Refused(_) | Error::Damaged(_) => Ok(error),
            Error::Cluster(cause) if matches!(cause.reason, Reason::SnapshotTooOld | Reason::KeyTooLarge) => Ok(error),
            Error::Cluster(_) if error.is_refusal() => match self.check_keyspaces(job).await {
                Err(changed @ Error::Refused(_)) => Ok(changed),
                _ => Err(error),
            },
            _ => Err(error),
        }
    }

    /// Releases the hold and reports an error that every resume would meet. Ignores the error if another process has
    /// already ended the job.
    async fn fail_permanently(&self, id: &Id, error: Error) -> Result<()> {
        if self.repository.catalog().await?.state(id) != Some(State::Unfinished) {
            return Ok(());
        }
        // Without its hold, the job stalls neither garbage collection nor a schedule. Retiring it here could undo the
        // success that a second runner is about to report.
        self.set_resumable(None);
        self.cluster.release_hold(&id.hold()).await?;
        self.progress.update(|status| status.is_lost = true);
        let explain = |why: &str| {
            format!(
                "backup {id} cannot be completed: {why}; take a new backup, and remove this one with \
                 `drover backup prune REPO --abandon {id}`"
            )
        };
        Err(match error {
            Error::Cluster(cause) => cause.reworded(explain).with_certainty(drover_client::Certainty::Definite).into(),
            error => Error::Refused(explain(&error.to_string())),
        })
    }

    async fn copy_under_hold(&self, catalog: &Catalog, job: &BackupJob, lease: Duration) -> Result<Summary> {
        // `catalog` was read after the job was recorded, so a prune either shows here or sees the job.
        if let Some(parent) = job.parent.as_ref().filter(|id| catalog.state(id) == Some(State::Retired)) {
            refuse!("its parent {parent} was pruned");
        }
        let parent = job.parent.as_ref().map(|id| catalog.backup(id)).transpose()?;
        let hold = job.id.hold();
        self.check_hold(job, lease).await?;
        self.check_keyspaces(job).await?;
        let settings = if job.is_whole() { Some(self.read_settings(job).await?) } else { None };
        tokio::select! {
            copied = self.copy(job, parent.map(|parent| parent.job.at), settings) => copied,
            () = self.cluster.keep_hold(&hold, lease) => Err(lost_hold()),
        }
    }

    async fn check_hold(&self, job: &BackupJob, lease: Duration) -> Result<()> {
        if self.cluster.renew_hold(&job.id.hold(), lease).await? { Ok(()) } else { Err(lost_hold()) }
    }

    async fn check_keyspaces(&self, job: &BackupJob) -> Result<()> {
        let found = self.cluster.keyspaces().await?;
        plan::lost_snapshot(job, &found).map(Error::Refused).map_or(Ok(()), Err)
    }

    async fn copy(&self, job: &BackupJob, since: Option<Timestamp>, settings: Option<Settings>) -> Result<Summary> {
        let Some(spans) = job.spans() else { refuse!("its spans in the catalog are malformed") };
        self.progress.update(|status| status.total = spans.len() as u64);
        let stored = &self.repository.files(&job.id).await?;
        let order = match &self.share {
            Some(share) => share.worker.order(spans.len()),
            None => (0..spans.len()).collect(),
        };
        let mut queue = Vec::new();
        for span in order {
            let (keyspace, keys) = &spans[span];
            queue.push((span as u32, keyspace.map(|one| one.name.clone()), keys.clone()));
        }
        let copies = stream::iter(queue).map(|(span, name, interval)| async move {
            let mut runner = self.in_keyspace(name.as_deref()).await?;
            runner.records_longest = job.history.is_some();
            runner.copy_span(&job.id, span, Read::new(interval, job.at, since), stored).await
        });
        let mut parts = copies.buffer_unordered(self.parallel.unwrap_or_else(default_parallel)).try_concat().await?;
        parts.sort_by_key(|part| (part.span, part.number));
        // Check both again. A read returns no rows, rather than an error, if the cluster was rebuilt under the same id,
        // a prefix became refused, or a keyspace was dropped and created again.
        self.check_hold(job, MIN_LEASE).await?;
        self.check_keyspaces(job).await?;
        self.write_manifest(&Manifest::new(job.clone(), parts, settings, &self.recipients)).await
    }

    async fn write_manifest(&self, manifest: &Manifest) -> Result<Summary> {
        let id = &manifest.job.id;
        self.repository.check_present(id, &part_files(manifest).collect::<Vec<_>>()).await?;
        let path = Manifest::path(id);
        let mut file = manifest.encode();
        if !self.repository.put_new(&path, vec![file.clone()]).await? {
            // Another run wrote it, perhaps with other settings.
            file = self.repository.get(&path, None).await?;
            let stored = Manifest::decode(&file).map_err(|reason| Damage::new(&path, reason))?;
            if stored.job != manifest.job || stored.parts != manifest.parts {
                return Err(Damage::new(&path, "it disagrees with the parts").into());
            }
        }
        Ok(manifest.summary(&file))
    }

    /// Raises the backup's hold to its snapshot, for the next incremental backup, and releases those of earlier backups.
    async fn replace_holds(&self, catalog: &Catalog, backup: &Backup, lease: Duration) -> Result<()> {
        let is_held = self.cluster.raise_hold(&backup.job.id.hold(), backup.job.at, lease).await?;
        // A late worker finds no hold if a newer backup has replaced it.
        if !is_held && catalog.newest(&backup.job).is_none_or(|newest| newest.job.id == backup.job.id) {
            return Err(lost_hold());
        }
        for name in plan::obsolete_holds(catalog, backup, &self.cluster.holds().await?) {
            self.cluster.release_hold(&name).await?;
        }
        Ok(())
    }
}

/// Whether the job's bounds are encrypted. The secret for that belongs to the cluster's lineage.
fn hides_keys(job: &BackupJob) -> bool {
    job.history.is_some() && !job.recipients.is_empty()
}

fn default_parallel() -> usize {
    std::thread::available_parallelism().map_or(1, NonZero::get).clamp(MIN_PARALLEL, MAX_PARALLEL)
}

/// Whether a read with wider bounds may succeed.
fn refuses_bounds(error: &drover_client::Error) -> bool {
    matches!(error.reason, Reason::KeyTooLarge | Reason::FailedPrecondition) && !error.is_denial()
}

fn lost_hold() -> Error {
    Error::Refused("its hold expired or was released, or the cluster was rebuilt".to_owned())
}
