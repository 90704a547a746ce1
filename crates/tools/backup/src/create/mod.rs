//! Takes a backup: hold the history, record the job, copy the spans, write the manifest, record the end.
//!
//! The job fixes the snapshot and divides the keys into *spans* at route boundaries. Spans are copied in parallel, each
//! into a sequence of parts. The stored parts are the only record of progress, so a new backup and a resumed one run
//! the same code.
//!
//! # Invariants
//!
//! - The hold exists before the job is recorded, and the manifest before the job is recorded as complete.
//! - A stored part stays. If another runner stores it first, the copy continues from the end of that part.

mod by_hand;
mod span;

use std::time::Duration;

use bytes::Bytes;
use drover_client::{End, Interval, Reason, Timestamp};
use futures::{StreamExt, TryStreamExt, stream};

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
const DEFAULT_PARALLEL: usize = 4;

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
        let is_stopped = self.check_not_standby().await?;
        self.check_token_backup(options).await?;
        // In this order, a backup that completes meanwhile does not seem to have left no hold.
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
        // A standby would otherwise keep the old tokens. The repository may ask for them, because only the caller's
        // recipients can read them.
        job.tokens |= parent.is_some_and(|parent| parent.tokens);
        // A cluster whose writes are stopped chooses no snapshot, not even for a hold.
        let id = job.id.clone();
        let from = parent.map(|parent| parent.at).or(options.at).or(is_stopped.then_some(now));
        let held = self.set_hold(&job, from).await?;
        job.at = if parent.is_some() { at } else { held };
        job.parent = parent.map(|parent| parent.id.clone());
        if let Err(error) = self.begin(job, parent).await {
            // If this fails too, the short lease ends the hold.
            let _ = self.cluster.release_hold(&id.hold()).await;
            return Err(error);
        }
        self.set_resumable(Some(&id));
        self.resume(&id, options.hold).await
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

    /// Adds the keyspaces and spans to a job, and records it. The job has its snapshot already, so a keyspace that is
    /// too new for this listing was empty then.
    async fn begin(&self, mut job: BackupJob, parent: Option<&BackupJob>) -> Result<()> {
        let found = self.cluster.keyspaces().await?;
        let keyspaces = plan::keyspaces(&job, &found)?;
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
        for mut keyspace in keyspaces {
            if !job.stores_in_default(&keyspace) {
                let cluster = self.cluster.keyspace(&keyspace.name).await?;
                cluster.probe(&job.range).await?;
                keyspace.splits = plan::splits(&job.range, cluster.route_starts().await?);
            }
            if let Some(served) = &mut keyspace.served {
                served.cluster_version = version;
                if served.revisions.is_none() {
                    served.restored_at = self.restore_mark(&keyspace.name).await?.map(|mark| mark.commit_ts);
                }
            }
            job.keyspaces.push(keyspace);
        }
        if hides_keys(&job) {
            job.encrypt_bounds(&self.bounds_key().await?.identity().recipients().and(&self.recipients));
        }
        self.repository.record(&[Fact::Begun(job.stored())]).await
    }

    /// Divides a range of `default`. A forwarded route may start at a key that is too long for a bound there, and a
    /// span must not lie within a refused prefix. Such a span is joined with the next.
    async fn readable_splits(&self, range: &Interval) -> Result<Vec<Bytes>> {
        let mut splits: Vec<Bytes> = Vec::new();
        for split in plan::splits(range, self.cluster.route_starts().await?) {
            let start = splits.last().unwrap_or(range.start()).clone();
            let span = Interval::new(start, End::Key(split.clone())).expect("the splits ascend within the range");
            match self.cluster.probe(&span).await {
                Ok(()) => splits.push(split),
                Err(error) if refuses_bounds(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(splits)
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
                Err(error) => self.stop_for_good(id, self.final_cause(&job, error).await?).await?,
            }
            catalog = self.repository.catalog().await?;
        }
        let Ok(&Backup { state, summary, .. }) = catalog.usable(Some(id)) else { return self.end_retired(id).await };
        let backup = Backup { job, state, summary };
        self.set_resumable(None);
        Ok(Created { hold_error: self.pass_hold(&catalog, &backup, hold).await.err(), backup, closing: None })
    }

    async fn end_retired(&self, id: &Id) -> Result<Created> {
        self.set_resumable(None);
        self.cluster.release_hold(&id.hold()).await?;
        refuse!("backup {id} was abandoned or pruned; take a new backup")
    }

    /// Returns why no resume of `job` can succeed, or else fails with `error`.
    async fn final_cause(&self, job: &BackupJob, error: Error) -> Result<Error> {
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

    /// Handles an error that a resume would meet again. It is moot if another process has ended the job.
    async fn stop_for_good(&self, id: &Id, error: Error) -> Result<()> {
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
        let spans: Vec<_> = spans.into_iter().map(|(of, keys)| (of.map(|of| of.name.clone()), keys)).collect();
        let copies = stream::iter((0..).zip(spans)).map(|(span, (name, interval))| async move {
            let mut runner = self.in_keyspace(name.as_deref()).await?;
            runner.records_longest = job.history.is_some();
            runner.copy_span(&job.id, span, Read::new(interval, job.at, since), stored).await
        });
        let mut parts = copies.buffer_unordered(self.parallel.unwrap_or(DEFAULT_PARALLEL)).try_concat().await?;
        parts.sort_by_key(|part| (part.span, part.number));
        // A cluster that was rebuilt under the same id meanwhile would have answered with no rows.
        self.check_hold(job, MIN_LEASE).await?;
        // So would a prefix that is refused now, or a new keyspace with an old name.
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

    /// Leaves the one hold that the next incremental backup needs.
    async fn pass_hold(&self, catalog: &Catalog, backup: &Backup, lease: Duration) -> Result<()> {
        if !self.cluster.raise_hold(&backup.job.id.hold(), backup.job.at, lease).await? {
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

/// Whether a read with wider bounds may succeed.
fn refuses_bounds(error: &drover_client::Error) -> bool {
    matches!(error.reason, Reason::KeyTooLarge | Reason::FailedPrecondition) && !error.is_denial()
}

fn lost_hold() -> Error {
    Error::Refused("its hold expired or was released, or the cluster was rebuilt".to_owned())
}
