//! A cluster that follows the backups of another (`docs/internals/design/0052-standby.md`).
//!
//! Only one process at a time, the *follower*, may change a standby's keys and keyspaces. It identifies itself with a
//! random *epoch*, a fencing token that the route map carries. This is not a Raft follower.
//!
//! ```text
//! none ⇄ Following ⇄ Promoting ─▶ Promoted
//! ```
//!
//! # Invariants
//!
//! - A follower writes nothing until the groups reject requests that use the route map of an earlier epoch.
//! - Each change carries the version that it expects, so a delayed change has no effect.
//! - A promotion is final. Otherwise a follower that is restarted would overwrite the cluster's new data.

use bytes::Bytes;
use drover_types::{PhysicalMs, Timestamp};

use crate::access::check_name;
use crate::{Catalog, CatalogRefusal};

/// The maximum size of [`Progress::position`].
pub const MAX_POSITION_BYTES: usize = 512 << 10;
/// The maximum size of [`Standby::failure`].
pub const MAX_FAILURE_BYTES: usize = 1 << 10;

/// A standby's stage on the way to promotion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// Any follower may take over.
    #[default]
    Following,
    /// Only another promotion may take over.
    Promoting,
    /// It is an ordinary cluster, for good.
    Promoted,
}

/// The state of a standby.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standby {
    /// Whether it is following, being promoted or promoted.
    pub phase: Phase,
    /// Counts the followers' changes.
    pub version: u64,
    /// Who may write.
    pub fence: Fence,
    /// Whether no follower has written yet, so that the cluster may stop being a standby.
    pub is_untouched: bool,
    /// What the follower last reported.
    pub progress: Progress,
    /// When the cluster became a standby.
    pub since: PhysicalMs,
    /// The time between the last two applied backups, or zero. Used when [`Progress::period_ms`] is zero.
    pub period_ms: u64,
    /// Why the follower has stopped or keeps failing, or empty.
    pub failure: String,
}

/// The write fence in the route map of a [`Standby`], or of a cluster whose writes are stopped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Fence {
    /// The epoch of the only writer, or zero after a promotion has failed.
    pub epoch: u64,
    /// Whether an earlier writer may still commit.
    pub is_pending: bool,
    /// Whether an operator has stopped writes. The cluster is then no standby, and nobody may write.
    pub is_stop: bool,
}

/// What a follower has applied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The id of the cluster that it follows.
    pub source: String,
    /// The id and the snapshot of the last backup that it has applied whole.
    pub backup: Option<(String, Timestamp)>,
    /// A snapshot of this cluster that equals that backup. Garbage collection does not pass it.
    pub consistent_at: Option<Timestamp>,
    /// What the next follower needs to continue. Nodes do not read it.
    pub position: Bytes,
    /// The usual time between backups. Zero if a follower of release 0.7 recorded the progress.
    pub period_ms: u64,
}

/// Changes a standby whose [`Standby::version`] is `version`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandbyCommand {
    /// The sender's epoch.
    pub epoch: u64,
    /// Zero for a cluster that is not a standby.
    pub version: u64,
    /// The change.
    pub step: StandbyStep,
}

/// The change of a [`StandbyCommand`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StandbyStep {
    /// Makes the sender the only writer. A cluster that is not a standby becomes one.
    Claim { promotes: bool },
    /// From the keyspace driver: no earlier writer can commit any more. It leaves the version as it is.
    Enforced,
    /// Replaces the progress.
    Record(Progress),
    /// Lets followers take over again, after a promotion has failed.
    Resume,
    /// Makes an untouched standby an ordinary cluster again.
    Cancel,
    /// Ends the promotion.
    Finish,
    /// Replaces the failure message. A failing follower may hold no claim, so this ignores the epoch and does not
    /// change the version.
    Report(String),
}

impl StandbyCommand {
    pub(crate) fn check(&self) -> Result<(), CatalogRefusal> {
        let checked = match &self.step {
            _ if self.epoch == 0 => Err("the epoch of a follower must not be zero".to_owned()),
            StandbyStep::Record(progress) if progress.position.len() > MAX_POSITION_BYTES => {
                Err(format!("the position of a follower has more than {MAX_POSITION_BYTES} bytes"))
            }
            StandbyStep::Report(failure) if failure.len() > MAX_FAILURE_BYTES => {
                Err(format!("the failure of a follower has more than {MAX_FAILURE_BYTES} bytes"))
            }
            StandbyStep::Record(Progress { source, backup, .. }) => {
                check_name("cluster", source).and(backup.as_ref().map_or(Ok(()), |(id, _)| check_name("backup", id)))
            }
            _ => Ok(()),
        };
        checked.map_err(|why| CatalogRefusal::BadCommand { why })
    }
}

impl Standby {
    /// Whether the cluster still refuses its clients' writes.
    pub fn is_active(&self) -> bool {
        self.phase != Phase::Promoted
    }

    /// The age of the last applied backup: the window of writes that a promotion at `now` would lose without a newer
    /// backup. Until the first backup is applied, it is the age of the standby.
    pub fn lag_ms(&self, now: PhysicalMs) -> u64 {
        let from = self.progress.backup.as_ref().map_or(self.since, |(_, at)| at.physical());
        now.unix_ms().saturating_sub(from.unix_ms())
    }

    /// The lag above which the backups or the follower have probably stopped: three periods and a minute, or an hour
    /// while the period is unknown.
    pub fn lag_limit_ms(&self) -> u64 {
        let period_ms = [self.progress.period_ms, self.period_ms].into_iter().find(|ms| *ms > 0);
        period_ms.map_or(3_600_000, |ms| ms.saturating_mul(3).saturating_add(60_000))
    }
}

impl Catalog {
    /// The state of the standby. `None` if the cluster is not a standby or was promoted.
    pub fn standby(&self) -> Option<&Standby> {
        self.contents.as_ref()?.keyspaces.standby()
    }

    /// What keeps clients from writing: the claim of a standby, or a stop of writes.
    pub fn fence(&self) -> Option<Fence> {
        self.contents.as_ref()?.keyspaces.fence()
    }
}
