//! One attempt to ingest a part: claim, build, send, and log.

use std::time::{Duration, Instant};

use drover_fsm::Ingestion;
use drover_guards::Place;
use drover_raftgroup::reached;
use drover_seams::blocking;
use drover_types::ingestion::{Claim, ClaimRequest, Declined, IngestOutcome};
use drover_types::{Error, Reason, Timestamp};
use futures::FutureExt;

use super::IngestTarget;
use super::build::{self, Table};
use super::cut::Cut;
use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError};
use crate::op;
use crate::retry::Repeat;

/// How long to try to release a claim. The leader ends it by itself if it delays a read.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);

impl Coordinator {
    /// The error is definite unless the entry may have been logged, and no read could tell whether it applied.
    pub(super) async fn attempt_ingestion(
        &self,
        target: IngestTarget,
        cut: &Cut,
        deadline: Instant,
    ) -> Result<IngestOutcome, CallError> {
        let timestamps = build::timestamps(&cut.rows);
        let interval = cut.interval.clone();
        let request = ClaimRequest { interval, snapshot: target.snapshot, observed_version: cut.version, timestamps };
        // A claim is safe to repeat, because it replaces the last one.
        let op = op::group::claim(request);
        let claim =
            self.dispatcher().send_routed(cut.group, op, Repeat::Read, &mut Attempts::default(), deadline).await?;
        reached(Place::IngestionClaimed).await;
        let last_ts = claim.timestamp(timestamps - 1);
        let table = match self.deliver_table(cut, claim, deadline).await {
            Ok(Some(table)) => table,
            undelivered => {
                self.release_claim(cut, claim.first_ts).await;
                return undelivered.map(|_| IngestOutcome::Declined(Declined::TooFew)).map_err(CallError::Failed);
            }
        };
        reached(Place::IngestionSent).await;
        let ingestion = Ingestion {
            rows: table.rows,
            interval: cut.interval.clone(),
            observed_version: cut.version,
            snapshot: target.snapshot,
            first_ts: claim.first_ts,
            last_ts,
        };
        if let Err(error) = self.log_ingestion(cut, &ingestion, deadline).await {
            self.release_claim(cut, claim.first_ts).await;
            match error {
                CallError::Failed(error) if error.is_unknown() => {
                    self.settle_ingestion(target, &table, error, deadline).await.map_err(CallError::Failed)?;
                }
                definite => return Err(definite),
            }
        }
        self.note_issued(last_ts);
        Ok(IngestOutcome::Ingested { commit_ts: last_ts })
    }

    /// Builds the file, and makes it durable on the leader and a majority. Returns `None` if all rows have expired.
    async fn deliver_table(&self, cut: &Cut, claim: Claim, deadline: Instant) -> Result<Option<Table>, Error> {
        let rows = cut.rows.clone();
        let mapping = cut.mapping.clone();
        let built = blocking::aside(move || build::table(&rows, &mapping, claim)).await;
        let Some(table) = built.map_err(not_built)?.map_err(not_built)? else { return Ok(None) };
        let dispatcher = self.dispatcher();
        let file = table.rows.file;
        let content = &table.content;
        let sent =
            dispatcher.send_table(cut.group, |node| dispatcher.send_table_to(node, cut.group, file, content).boxed());
        let sent = tokio::time::timeout_at(deadline.into(), sent).await;
        match sent {
            Ok(Ok(())) => Ok(Some(table)),
            Ok(Err(error)) if error.reason == Reason::DiskFull => Err(error),
            Ok(Err(error)) => Err(interrupted(&error)),
            Err(_) => {
                let message = "the deadline passed while a table file was being sent; nothing was changed";
                Err(Error::definite(Reason::Timeout, message))
            }
        }
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: divides the remaining time")]
    async fn log_ingestion(&self, cut: &Cut, ingestion: &Ingestion, deadline: Instant) -> Result<bool, CallError> {
        // Leave time to find the outcome if no response comes.
        let now = Instant::now();
        let until = now + deadline.saturating_duration_since(now) / 2;
        let op = op::group::ingest(ingestion.to_bytes());
        self.dispatcher().send_routed(cut.group, op, Repeat::Never, &mut Attempts::default(), until).await
    }

    /// Succeeds if an ingestion whose response was lost has applied. The error is definite if it never will.
    ///
    /// A read at the first row's timestamp waits while the interval is pending, and a later leader applies all earlier
    /// entries before it reads. If the row is missing then, it never appears.
    async fn settle_ingestion(
        &self,
        target: IngestTarget,
        table: &Table,
        lost: Error,
        deadline: Instant,
    ) -> Result<(), Error> {
        match self.get(target.keyspace, &table.first_key, Some(table.first_row_ts), deadline).await {
            Ok(got) if got.version.as_ref().is_some_and(|found| found.commit_ts == table.first_row_ts) => Ok(()),
            Ok(_) => Err(interrupted(&lost)),
            Err(error) => {
                let message = format!(
                    "the rows may have been ingested, and reading one has failed ({error}); write them in transactions"
                );
                Err(Error::unknown(Reason::TimeoutIndefinite, message))
            }
        }
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets a request's deadline")]
    async fn release_claim(&self, cut: &Cut, first_ts: Timestamp) {
        let op = op::group::release_claim(first_ts);
        if let Err(error) = self.dispatcher().send(cut.group, op, Repeat::Read, Instant::now() + RELEASE_TIMEOUT).await
        {
            tracing::debug!(group = %cut.group, %error, "failed to release a claim; it will expire");
        }
    }
}

/// The error of an attempt that has changed nothing, and that is worth repeating.
fn interrupted(cause: &Error) -> Error {
    tracing::debug!(%cause, "an ingestion was interrupted");
    Error::definite(Reason::TxnAborted, "the ingestion was interrupted; nothing was changed")
}

fn not_built(why: impl std::fmt::Display) -> Error {
    Error::definite(Reason::Internal, format!("cannot build a table file: {why}; nothing was changed"))
}
