//! What a schedule does next. It has no state besides the catalog, the holds and the keyspaces.

use std::time::Duration;

use drover_client::{Interval, Timestamp};

use super::create::{can_extend, check_recipients, lost_snapshot};
use crate::{Backup, BackupJob, Catalog, CreateOptions, Holds, Id, Keyspaces, MAX_HOLD, Result, State};

/// Each resume renews the hold, so a backup that keeps failing would otherwise stop garbage collection for ever.
const RESUME_FOR: Duration = Duration::from_secs(86_400);

/// How often to back up a range.
#[derive(Debug, Clone)]
pub struct Schedule {
    keyspace: Option<String>,
    range: Interval,
    every: Duration,
    full_every: Duration,
}

/// The next step of a schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Due {
    Wait(Duration),
    Resume(Id),
    Create(CreateOptions),
}

impl Schedule {
    pub fn new(range: Interval, every: Duration, full_every: Duration) -> Self {
        Self { keyspace: None, range, every, full_every }
    }

    /// See [`CreateOptions::keyspace`].
    #[must_use]
    pub fn keyspace(self, keyspace: Option<String>) -> Self {
        Self { keyspace, ..self }
    }

    /// How long each backup's hold lasts: the chain survives two missed backups. Without chains, the hold only
    /// has to allow a resume.
    pub fn hold(&self) -> Duration {
        let limit = if self.every < self.full_every { MAX_HOLD } else { CreateOptions::default().hold };
        self.every.saturating_mul(3).min(limit)
    }

    /// A full backup of the present.
    pub(crate) fn full(&self) -> CreateOptions {
        let keyspace = self.keyspace.clone();
        let range = self.range.clone();
        CreateOptions { keyspace, range, incremental: false, at: None, hold: self.hold() }
    }

    /// `draft` is the full backup that it would take now.
    pub(crate) fn due(&self, catalog: &Catalog, draft: &BackupJob, holds: &Holds, found: &Keyspaces) -> Result<Due> {
        check_recipients(catalog, draft, None)?;
        let create = |incremental, at| Due::Create(CreateOptions { incremental, at, ..self.full() });
        let counts = |backup: &&Backup| match backup.state {
            State::Unfinished => {
                holds.at.contains_key(&backup.job.id.hold())
                    && backup.job.recipients == draft.recipients
                    && elapsed(backup.job.at, holds.now) < RESUME_FOR.max(self.hold())
            }
            state => state == State::Complete,
        };
        let newest = match catalog.backups().filter(|backup| backup.job.same_series(draft)).rfind(counts) {
            None => return Ok(create(false, None)),
            Some(backup) if backup.state == State::Unfinished => return Ok(Due::Resume(backup.job.id.clone())),
            Some(backup) => &backup.job,
        };
        let incremental = self.every < self.full_every && can_extend(newest, holds);
        // A new chain starts where the old one ends, so that every moment stays restorable.
        if incremental && elapsed(catalog.chain(&newest.id)?[0].job.at, newest.at) >= self.full_every {
            return Ok(create(false, lost_snapshot(newest, found).is_none().then_some(newest.at)));
        }
        // A full backup of the same snapshot need not sort after another, so new recipients start at the present.
        if newest.recipients != draft.recipients {
            return Ok(create(false, None));
        }
        Ok(match self.every.saturating_sub(elapsed(newest.at, holds.now)) {
            Duration::ZERO => create(incremental, None),
            left => Due::Wait(left),
        })
    }
}

fn elapsed(from: Timestamp, to: Timestamp) -> Duration {
    Duration::from_millis(to.physical().unix_ms().saturating_sub(from.physical().unix_ms()))
}
