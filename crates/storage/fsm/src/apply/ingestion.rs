//! Applies an ingestion: decides whether its interval may take the table file, and announces the file to the batch.
//!
//! The entry's timestamps are older than those of the entries around it, so it is exempt from the read floor. Its
//! leader has instead kept every reader of the interval from passing it (`docs/internals/design/0060-ingestion.md`).

use std::ops::ControlFlow;

use drover_guards::{self as guards, Guard};
use drover_types::{OpResult, Outcome, Refusal};

use super::Prepared;
use super::write::Stop;
use crate::ApplyError;
use crate::codec::ingestion::Ingestion;
use crate::codec::lock::Lock;
use crate::gate::{conditions, floor, ingestion as gate};

/// An ingestion that has passed the gates, and whose file the driver must add to the store.
pub(crate) struct AcceptedIngestion {
    pub ingestion: Ingestion,
    /// Whether the store has the rows already, because the entry is replayed.
    pub is_repeated: bool,
}

impl Prepared<'_> {
    pub(super) fn ingest(&mut self, ingestion: &Ingestion) -> Result<OpResult, ApplyError> {
        let is_repeated = match self.check_ingestion(ingestion) {
            Ok(is_repeated) => is_repeated,
            Err(Stop::Reply(result)) => return Ok(result),
            Err(Stop::Fatal(error)) => return Err(error),
        };
        let commit_ts = ingestion.last_ts;
        floor::note_written(&mut self.state, commit_ts);
        // The entry has read its interval, so no later one may write below it.
        self.state.read_floor = self.state.read_floor.max(commit_ts);
        self.batch.add_table(&ingestion.rows, &ingestion.interval, commit_ts);
        self.ingestion = Some(AcceptedIngestion { ingestion: ingestion.clone(), is_repeated });
        Ok(Ok(Outcome::Written { commit_ts }))
    }

    /// Runs the gates, and returns whether the store has the file's rows already.
    fn check_ingestion(&self, ingestion: &Ingestion) -> Result<bool, Stop> {
        let owned = gate::check(&self.state, &ingestion.interval, ingestion.snapshot, ingestion.observed_version)?;
        if owned[0].shard != ingestion.rows.shard {
            return Err(Refusal::RouteMoved { hint: None }.into());
        }
        if let Some(part) = owned.iter().find(|part| part.floor_ts >= ingestion.first_ts) {
            return Err(Refusal::TimestampTooLow { floor: part.floor_ts }.into());
        }
        self.check_unlocked(ingestion)?;
        self.check_vacant(ingestion)
    }

    /// A lock may still commit below the file's timestamps.
    fn check_unlocked(&self, ingestion: &Ingestion) -> Result<(), Stop> {
        let mut found = None;
        if self.state.locks > 0 && guards::on(Guard::IngestionFindsNoRows) {
            self.batch.scan_locks(ingestion.rows.shard, &ingestion.interval, &mut |key, lock| {
                found = Some((key, lock));
                ControlFlow::Break(())
            })?;
        }
        let Some((key, lock)) = found else { return Ok(()) };
        Ok(conditions::unlocked(Some(Lock::decode(lock)?.info(key)))?)
    }

    /// A file is durable before its entry counts as applied, so a replay may meet the file's own rows. They are in the
    /// store only if the whole interval has passed this check.
    fn check_vacant(&self, ingestion: &Ingestion) -> Result<bool, Stop> {
        let own = ingestion.first_ts..=ingestion.last_ts;
        let snapshot = ingestion.snapshot;
        let mut result = Ok(false);
        self.batch.scan_live(ingestion.rows.shard, &ingestion.interval, snapshot, &mut |key, commit_ts, version| {
            result = match own.contains(&commit_ts) && guards::on(Guard::IngestionKnowsOwnRows) {
                true => Ok(true),
                false => gate::check_vacant(key, commit_ts, &version, snapshot).map(|()| false),
            };
            if matches!(result, Ok(false)) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(result?)
    }
}
