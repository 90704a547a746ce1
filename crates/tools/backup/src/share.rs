//! Lets several processes, the *workers*, run one backup or restore.
//!
//! The workers agree on a job through a file that is created only if absent. From there on, each of them resumes that
//! job, and takes its own units of work before those of the others.
//!
//! # Invariants
//!
//! - No worker owns anything. Any two may do the same work at once, as any two runners may, so waiting for another
//!   worker only avoids duplicate work. No result depends on a clock.
//! - A worker succeeds only if the job is complete.

use std::collections::BTreeSet;
use std::time::Duration;

use object_store::path::Path;
use tokio::time::Instant;

use crate::error::refuse;
use crate::format::checksum;
use crate::format::shared::{DIRECTORY, SharedJob};
use crate::{Damage, Error, Id, Repository, Result, Runner};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// One of the processes that share a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Worker {
    name: Id,
    pub(crate) index: u32,
    count: u32,
}

impl Worker {
    /// Worker `index` of `count`, from zero. All workers of a job use one `name`, and each new job needs a new name.
    pub fn new(name: Id, index: u32, count: u32) -> Result<Self> {
        if index >= count {
            return Err(Error::Invalid(format!("--worker counts from 0, so it must be below --workers, {count}")));
        }
        Ok(Self { name, index, count })
    }

    /// The order in which it takes the units of a job: its own first. Each worker shuffles them differently, so that
    /// two that take over from a third seldom start the same unit.
    pub(crate) fn order(&self, units: usize) -> Vec<usize> {
        let mut order: Vec<_> = (0..units).collect();
        order.sort_by_cached_key(|unit| {
            let is_own = unit % self.count as usize == self.index as usize;
            (!is_own, checksum(format!("{} {unit}", self.index).as_bytes()))
        });
        order
    }
}

/// A worker's command.
#[derive(Debug, Clone)]
pub struct Share {
    pub worker: Worker,
    /// The cluster's lineage. The same name means another job in another cluster.
    pub source: String,
    /// See [`SharedJob::arguments`].
    pub arguments: String,
}

/// The jobs that one command can run.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    /// The incremental backup that closes the open chain.
    Closing,
    /// The full backup that starts a new chain where a broken one ends.
    NewChain,
    /// The backup that the command asked for.
    Backup,
    Restore,
}

impl Share {
    fn path(&self, stage: Stage) -> Path {
        let suffix = match stage {
            Stage::Closing => "closing",
            Stage::NewChain => "new-chain",
            Stage::Backup => "backup",
            Stage::Restore => "restore",
        };
        format!("{DIRECTORY}/{}-{}.{suffix}", self.source, self.worker.name).into()
    }

    pub fn name_in_use(&self, id: &Id) -> Error {
        Error::Refused(format!(
            "the name {} belongs to job {id}, which began with other arguments; nothing was changed; give all workers \
             the same arguments, or choose a new name for --share",
            self.worker.name
        ))
    }
}

/// A limited wait for another worker.
pub struct Wait(Instant);

impl Wait {
    pub fn new(timeout: Duration) -> Self {
        Self(Instant::now() + timeout)
    }

    /// Sleeps until the next poll, or returns false if the time is up.
    pub async fn tick(&self) -> bool {
        let is_waiting = Instant::now() < self.0;
        if is_waiting {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        is_waiting
    }
}

impl Runner {
    /// Whether this is a worker, and some worker has defined the job of `stage`.
    pub(crate) async fn has_begun(&self, stage: Stage) -> Result<bool> {
        let Some(share) = &self.share else { return Ok(false) };
        self.repository.exists(&share.path(stage)).await
    }

    /// Returns the job that all workers run for `stage`, after making sure that the catalog has it. If there is none
    /// yet, this awaits `proposal`, which must record nothing.
    pub(crate) async fn agree(
        &self,
        share: &Share,
        stage: Stage,
        proposal: impl Future<Output = Result<SharedJob>>,
    ) -> Result<SharedJob> {
        let path = share.path(stage);
        let job = match self.repository.shared_job(&path).await? {
            Some(job) => job,
            None => match proposal.await {
                Ok(own) => self.publish(&path, own).await?,
                // A faster worker may be the cause: it fills the target, or releases the parent's hold.
                Err(error) => self.repository.shared_job(&path).await?.ok_or(error)?,
            },
        };
        if job.arguments != share.arguments {
            return Err(share.name_in_use(&job.id));
        }
        if self.repository.catalog().await?.state(&job.id).is_none() {
            self.repository.note(job.note.as_slice()).await?;
            self.repository.record(std::slice::from_ref(&job.fact)).await?;
        }
        Ok(job)
    }

    /// Stores `own` unless another worker was first, and returns the stored job.
    async fn publish(&self, path: &Path, own: SharedJob) -> Result<SharedJob> {
        if self.repository.put_new(path, vec![own.encode().into()]).await? {
            return Ok(own);
        }
        // The file may still be this worker's, if the response to its first attempt was lost.
        let stored = self.repository.shared_job(path).await?;
        if let Some(hold) = own.hold().filter(|_| stored.as_ref().is_none_or(|stored| stored.id != own.id)) {
            // If this fails, the lease ends the hold.
            let _ = self.cluster.release_hold(&hold).await;
        }
        let Some(stored) = stored else { refuse!("the shared backup was abandoned or pruned; take a new backup") };
        Ok(stored)
    }
}

impl Repository {
    async fn shared_job(&self, path: &Path) -> Result<Option<SharedJob>> {
        let Some(file) = self.get_if_present(path, None).await? else { return Ok(None) };
        Ok(Some(SharedJob::decode(&file).map_err(|reason| Damage::new(path, reason))?))
    }

    /// Frees the names of deleted backups. The name of a restore stays, so that a late worker never starts it again.
    pub(crate) async fn delete_shared_jobs(&self, deleted: &BTreeSet<&Id>) -> Result<()> {
        let mut obsolete = Vec::new();
        for path in self.list(DIRECTORY).await?.into_keys() {
            match self.shared_job(&path).await {
                Ok(Some(job)) if deleted.contains(&job.id) => obsolete.push(path),
                // A file that cannot be decoded names no backup, and must not stop the prune.
                Ok(_) | Err(Error::Damaged(_)) => {}
                Err(error) => return Err(error),
            }
        }
        self.delete_files(DIRECTORY, obsolete).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_worker_takes_its_own_units_first_and_then_all_others() {
        for index in 0..3 {
            let mut order = Worker::new("job".parse().unwrap(), index, 3).unwrap().order(12);
            assert!(order[..4].iter().all(|unit| unit % 3 == index as usize), "{order:?}");
            order.sort_unstable();
            assert_eq!(order, Vec::from_iter(0..12));
        }
        assert!(Worker::new("job".parse().unwrap(), 3, 3).is_err());
    }
}
