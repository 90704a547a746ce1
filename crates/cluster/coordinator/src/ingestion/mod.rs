//! Writes a client's sorted rows as table files (`docs/internals/design/0060-ingestion.md`).
//!
//! The rows are cut into parts that each lie in one route. For each part in turn, an attempt claims its
//! interval from the leader, builds the file at the claim's timestamps, sends it to the replicas, and has the
//! leader log it.
//!
//! # Invariants
//!
//! - One map translates a part, checks its sender, and gives the version that the claim and the entry carry.
//! - A claim leads to at most one entry. If its response is lost, a read of the file's first row finds the outcome.
//! - A part is reported as declined only if nothing was changed.

mod attempt;
mod build;
mod cut;

use std::time::Instant;

use drover_types::ingestion::{Declined, IngestOutcome, IngestPart, SortedRows};
use drover_types::{Error, KeyspaceId, Reason, Timestamp};
use futures::FutureExt;
use futures::future::BoxFuture;

use self::cut::Cut;
use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError};
use crate::keyspace::{Sender, with_user_keys};
use crate::routing::Backoff;

/// A part is declined after this many attempts have been interrupted.
const MAX_INTERRUPTIONS: u32 = 3;

/// Where rows are ingested, and by whom.
#[derive(Debug, Clone, Copy)]
pub struct IngestTarget {
    /// Who writes.
    pub sender: Sender,
    /// The keyspace of the rows' keys.
    pub keyspace: KeyspaceId,
    /// A part is declined if a key in its interval is live at this timestamp, or was written after it.
    pub snapshot: Timestamp,
}

impl Coordinator {
    /// Ingests `rows`, and returns what became of each. The caller has checked the cluster version.
    pub fn ingest(
        &self,
        target: IngestTarget,
        mut rows: SortedRows,
        deadline: Instant,
    ) -> BoxFuture<'_, Vec<IngestPart>> {
        async move {
            let mut parts = Vec::new();
            if let Err(error) = self.ingest_all(target, &mut rows, &mut parts, deadline).await {
                parts.push(IngestPart { rows, outcome: IngestOutcome::Failed(error) });
            }
            for part in &mut parts {
                if let IngestOutcome::Failed(error) = &mut part.outcome {
                    *error = with_user_keys(&self.routes().peek(), target.keyspace, error.clone());
                }
            }
            parts
        }
        .boxed()
    }

    /// Moves rows from `rest` to `parts`. An error is definite, and applies to the rows that remain.
    async fn ingest_all(
        &self,
        target: IngestTarget,
        rest: &mut SortedRows,
        parts: &mut Vec<IngestPart>,
        deadline: Instant,
    ) -> Result<(), Error> {
        if rest.is_empty() {
            return Ok(());
        }
        self.check_rows(rest)?;
        self.admit(Some(target.snapshot), deadline).await?;
        while !rest.is_empty() {
            let (cut, outcome) = self.ingest_first_part(target, rest, deadline).await?;
            *rest = cut.rest;
            parts.push(IngestPart { rows: cut.rows, outcome });
        }
        Ok(())
    }

    fn check_rows(&self, rows: &SortedRows) -> Result<(), Error> {
        let limits = self.limits();
        rows.iter().try_for_each(|row| limits.check_key(row.key).and_then(|()| limits.check_value(row.value)))
    }

    /// Cuts the first part off `rows`, and does so again under each newer map until the part has an outcome.
    async fn ingest_first_part(
        &self,
        target: IngestTarget,
        rows: &SortedRows,
        deadline: Instant,
    ) -> Result<(Cut, IngestOutcome), Error> {
        let mut attempts = Attempts::default();
        let mut backoff = Backoff::default();
        let mut interruptions = 0;
        let mut is_confirmed = false;
        loop {
            let routes = self.routes().current();
            let version = routes.version();
            let cut = match Cut::first(&routes, target, rows) {
                Ok(cut) => cut,
                // No group sees this refusal, so only the catalog can tell whether the map is stale.
                Err(_) if !is_confirmed => {
                    is_confirmed = true;
                    Box::pin(self.confirmed_routes(deadline)).await?;
                    continue;
                }
                Err(error) => {
                    self.before_retry(error.into(), version, &mut backoff, &mut attempts, deadline).await?;
                    continue;
                }
            };
            let result = match cut.declined {
                Some(why) => Ok(IngestOutcome::Declined(why)),
                None => Box::pin(self.attempt_ingestion(target, &cut, deadline)).await,
            };
            let outcome = match result {
                Ok(outcome) => outcome,
                Err(error @ CallError::Misrouted(_)) => {
                    self.before_retry(error, version, &mut backoff, &mut attempts, deadline).await?;
                    continue;
                }
                Err(error) => outcome_of(error.into_error())?,
            };
            if outcome == IngestOutcome::Declined(Declined::Interrupted) {
                interruptions += 1;
                if interruptions < MAX_INTERRUPTIONS {
                    self.back_off(&mut backoff, &attempts, deadline).await?;
                    continue;
                }
            }
            return Ok((cut, outcome));
        }
    }
}

/// The outcome that an attempt's error stands for. Passes on a definite error that transactions would get too.
fn outcome_of(error: Error) -> Result<IngestOutcome, Error> {
    let why = match error.reason {
        _ if error.is_unknown() => return Ok(IngestOutcome::Failed(error)),
        Reason::TxnConflict | Reason::Locked | Reason::BatchTooLarge => Declined::Occupied,
        Reason::RouteFenced => Declined::Moving,
        Reason::TxnAborted => Declined::Interrupted,
        _ => return Err(error),
    };
    Ok(IngestOutcome::Declined(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_definite_error_declines_rows() {
        let conflict = Error::definite(Reason::TxnConflict, "changed");
        assert_eq!(outcome_of(conflict), Ok(IngestOutcome::Declined(Declined::Occupied)));
        let unknown = Error::unknown(Reason::TxnAborted, "an earlier attempt may have happened");
        assert_eq!(outcome_of(unknown.clone()), Ok(IngestOutcome::Failed(unknown)));
        let full = Error::definite(Reason::DiskFull, "full");
        assert_eq!(outcome_of(full.clone()), Err(full));
    }
}
