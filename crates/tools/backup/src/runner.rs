//! The state of a backup or restore: the repository, the cluster, the limits and the progress.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::format::fact::Fact;
use crate::format::part::Sizes;
use crate::format::shared::SliceId;
use crate::plan::file::FileSizes;
use crate::plan::fit::Fit;
use crate::share::Share;
use crate::{Cluster, Existing, Id, Progress, Recipients, Repository, Result};

/// Runs one backup or restore. After an error, [`Runner::progress`] names the job to resume, if there is one.
#[derive(Clone)]
pub struct Runner {
    pub(crate) repository: Repository,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) progress: Progress,
    pub(crate) parallel: Option<usize>,
    /// Whether the caller has asked for one transaction at a time, which rules out table files.
    pub(crate) is_serial: bool,
    pub(crate) sizes: Sizes,
    pub(crate) file_sizes: FileSizes,
    /// The size to aim for in a span of a backup and in a slice of a shared restore.
    pub(crate) span_bytes: usize,
    /// Whether blocks record their longest key and value.
    pub(crate) records_longest: bool,
    pub(crate) merge_bytes: usize,
    pub(crate) batch_rows: usize,
    pub(crate) recipients: Recipients,
    pub(crate) existing: Option<Existing>,
    pub(crate) is_dry_run: bool,
    /// What a dry run checks each row against.
    pub(crate) fit: Option<Arc<Fit>>,
    pub(crate) with_tokens: bool,
    pub(crate) every: Option<Duration>,
    pub(crate) precedes_stop: bool,
    /// Set if it is one of several workers.
    pub(crate) share: Option<Share>,
    /// The slice of a shared restore that it writes.
    pub(crate) slice: Option<SliceId>,
    /// How long a worker waits for another one before it does that one's work.
    pub(crate) takeover_delay: Duration,
    pub(crate) bytes_per_second: u64,
    /// When the rate limit allows more bytes.
    paced_until: Arc<Mutex<Instant>>,
}

impl Runner {
    pub fn new(repository: Repository, cluster: Arc<dyn Cluster>) -> Self {
        Self {
            repository,
            cluster,
            progress: Progress::default(),
            parallel: None,
            is_serial: false,
            sizes: Sizes { block_bytes: 512 << 10, part_bytes: 16 << 20 },
            file_sizes: FileSizes::default(),
            span_bytes: 16 << 20,
            records_longest: false,
            merge_bytes: 96 << 20,
            batch_rows: 1_024,
            recipients: Recipients::default(),
            existing: None,
            is_dry_run: false,
            fit: None,
            with_tokens: false,
            every: None,
            precedes_stop: false,
            share: None,
            slice: None,
            takeover_delay: Duration::from_secs(20),
            bytes_per_second: 0,
            paced_until: Arc::new(Mutex::new(Instant::now())),
        }
    }

    /// Sets how many spans a backup copies, or at most how many transactions a restore runs in all groups, at once.
    /// The same limit applies to a restore's table files, and with 1 it sends none.
    #[must_use]
    pub fn parallel(self, parallel: Option<usize>) -> Self {
        let parallel = parallel.map(|parallel| parallel.max(1));
        Self { parallel, is_serial: parallel == Some(1), ..self }
    }

    /// Limits the rate of uncompressed keys and values. Zero means no limit.
    #[must_use]
    pub fn max_rate(self, bytes_per_second: u64) -> Self {
        Self { bytes_per_second, ..self }
    }

    /// Encrypts backups to these recipients.
    #[must_use]
    pub fn encrypt_to(self, recipients: Recipients) -> Self {
        Self { recipients, ..self }
    }

    /// Includes the hashes of the tokens in a backup, or restores them with the other settings.
    #[must_use]
    pub fn with_tokens(self, with_tokens: bool) -> Self {
        Self { with_tokens, ..self }
    }

    /// Records the period of a schedule in its backups, so that a standby knows when they are overdue.
    #[must_use]
    pub fn every(self, period: Duration) -> Self {
        Self { every: Some(period), ..self }
    }

    /// Marks its backups as taken just before a stop of writes. A promotion refuses such a backup.
    #[must_use]
    pub fn preceding_stop(self) -> Self {
        Self { precedes_stop: true, ..self }
    }

    /// Lets a restore write into a range that is in use. With `None`, the target must be empty.
    #[must_use]
    pub fn existing(self, existing: Option<Existing>) -> Self {
        Self { existing, ..self }
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// This runner in a named keyspace, or else in `default`. It shares the rate and the progress.
    pub(crate) async fn in_keyspace(&self, name: Option<&str>) -> Result<Self> {
        let Some(name) = name else { return Ok(self.clone()) };
        Ok(Self { cluster: self.cluster.keyspace(name).await?, ..self.clone() })
    }

    /// Waits until the rate allows `bytes` more.
    pub(crate) async fn pace(&self, bytes: usize) {
        if self.bytes_per_second == 0 {
            return;
        }
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let until = {
            let mut until = self.paced_until.lock();
            *until = (*until + cost).max(Instant::now());
            *until
        };
        tokio::time::sleep_until(until).await;
    }

    pub(crate) fn set_resumable(&self, job: Option<&Id>) {
        self.progress.update(|status| status.job = job.filter(|_| !self.is_dry_run).cloned());
    }

    /// Retires a job that cannot succeed, so that a prune may delete the files that it would have needed.
    pub(crate) async fn give_up(&self, id: &Id) -> Result<()> {
        self.set_resumable(None);
        self.repository.record(&[Fact::Retired(id.clone())]).await
    }
}
