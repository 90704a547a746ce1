//! The leader's two steps of an ingestion: it grants a [claim](crate::claims), and later logs the entry.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_fsm::{Command, Ingestion};
use drover_guards::Place;
use drover_rafttypes::ApplyReply;
use drover_seams::blocking;
use drover_types::ingestion::{Claim, ClaimRequest};
use drover_types::{Error, Issued, Reason, Timestamp};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::claims::{ClaimId, Opened};
use crate::fair::Tenant;
use crate::group::Group;
use crate::leadership::Leadership;
use crate::proposal::{mismatch, propose_command, unknown};
use crate::stamps;
use crate::step::reached;

/// How long a claim lasts if no read waits for it.
const MAX_CLAIM_AGE: Duration = Duration::from_secs(120);
/// Stands for no deadline. Only the end of the leadership may leave an entry's outcome unknown.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 3_600);

impl Group {
    /// Checks that an interval may take a table file, makes it pending, and then requests the file's timestamps.
    ///
    /// # Errors
    /// All definite: a gate's refusal, [`Reason::TxnConflict`] for a reserved interval, [`Reason::BatchTooLarge`] for
    /// one with too many dead keys, or [`Reason::TxnAborted`] if a write has cancelled the claim already.
    pub fn claim_interval(&self, request: ClaimRequest, deadline: Instant) -> BoxFuture<'_, Result<Claim, Error>> {
        async move {
            let leadership = self.require_leader()?;
            if request.timestamps == 0 {
                return Err(Error::definite(Reason::InvalidArgument, "the claim has no rows; nothing was changed"));
            }
            if leadership.reservations.overlaps(&request.interval) {
                let message = "a transaction has reserved keys of the interval; nothing was changed";
                return Err(Error::definite(Reason::TxnConflict, message));
            }
            // Apply checks again. A check of stale state would only waste a file, or decline one.
            leadership.wake();
            self.confirm_leadership(&leadership, deadline).await?;
            let turn = self.validation_turn(Tenant::Background, true, deadline).await?;
            let shard = blocking::here(|| self.fsm.check_ingestion(&request, self.options.validation.max_keys));
            let shard = shard.map_err(|error| self.read_error(error))?;
            drop(turn);

            let Opened { id, awaited, unlisted, ahead } = leadership.open_claim(&request.interval)?;
            let expiry = expire(Arc::clone(&leadership), id, self.options.claim_grace, awaited);
            tokio::spawn(unlisted.run_until_cancelled_owned(expiry));
            let stamped = async {
                ahead.queued().await;
                let issued = self.ingestion_timestamps(&request, deadline).await?;
                leadership.stamp_claim(id, issued.first)?;
                Ok::<_, Error>(Claim { first_ts: issued.first, step: issued.step, shard })
            };
            leadership.wait_for(deadline, stamped).await.flatten().inspect_err(|_| leadership.cancel_claim(id))
        }
        .boxed()
    }

    async fn ingestion_timestamps(&self, request: &ClaimRequest, deadline: Instant) -> Result<Issued, Error> {
        let step = self.timestamps.routes().and_then(|routes| routes.keyspaces().step_within(&request.interval));
        if step == Some(1) {
            return self.timestamps.timestamps(request.timestamps, deadline).await.map(Issued::consecutive);
        }
        let issued = self.timestamps.issue(request.timestamps, deadline).await?;
        stamps::check_all(issued, step).map(|()| issued)
    }

    /// Ends the claim with this lowest timestamp, unless its entry is being proposed.
    ///
    /// # Errors
    /// If this replica does not lead. It then has no claims.
    pub fn release_claim(&self, first_ts: Timestamp) -> Result<(), Error> {
        self.require_leader().map(|leadership| leadership.release_claim(first_ts))
    }

    /// Logs an ingestion whose interval this leadership has claimed, and waits until it is applied. A claim leads to at
    /// most one entry.
    ///
    /// # Errors
    /// A gate's refusal, or [`Reason::TxnAborted`] if the claim has ended or the file is missing. The error is unknown
    /// if the entry may still apply.
    pub fn ingest(self: Arc<Self>, ingestion: Ingestion, deadline: Instant) -> BoxFuture<'static, Result<(), Error>> {
        async move {
            let leadership = self.require_leader()?;
            // The interval must stop being pending even if the caller goes away.
            let proposal = tokio::spawn(async move { self.propose_ingestion(&leadership, ingestion).await });
            match tokio::time::timeout_at(deadline.into(), proposal).await {
                Ok(Ok(result)) => result,
                Ok(Err(_)) => Err(unknown("the replica stopped while an ingestion was being replicated")),
                Err(_) => Err(unknown("the deadline passed while an ingestion was being replicated")),
            }
        }
        .boxed()
    }

    async fn propose_ingestion(&self, leadership: &Leadership, ingestion: Ingestion) -> Result<(), Error> {
        let Some(_hold) = self.fsm.tables().hold(ingestion.rows.file) else {
            leadership.release_claim(ingestion.first_ts);
            let message = format!("the leader lacks table file {}; nothing was changed", ingestion.rows.file);
            return Err(Error::definite(Reason::TxnAborted, message));
        };
        let command = Command::Ingest(Box::new(ingestion.clone())).encode(leadership.term)?;
        let (ticket, proposing) = leadership.take_claim(ingestion.first_ts, &ingestion.interval)?;
        reached(Place::IngestionUnproposed).await;
        let proposed = propose_command(self, leadership, command, Instant::now() + FOREVER, || drop(proposing)).await;
        // Releasing the interval of an entry that may still commit would let a read miss its rows.
        if !proposed.as_ref().is_err_and(Error::is_unknown) {
            leadership.pending.remove(ticket);
        }
        let (_, reply) = proposed?;
        reached(Place::IngestionApplied).await;
        match &reply {
            ApplyReply::Writes(results) if results.len() == 1 => {
                results[0].as_ref().map(drop).map_err(drover_wire::refusal_to_error)
            }
            other => Err(mismatch(other)),
        }
    }
}

/// Cancels a claim that is older than `grace` once a read waits for it. A coordinator that has died thus delays reads
/// by seconds, and one that is only slow loses its file only if it is in a client's way.
async fn expire(leadership: Arc<Leadership>, id: ClaimId, grace: Duration, awaited: CancellationToken) {
    let expired = async {
        tokio::time::sleep(grace).await;
        let _ = tokio::time::timeout(MAX_CLAIM_AGE.saturating_sub(grace), awaited.cancelled()).await;
    };
    leadership.over.run_until_cancelled(expired).await;
    leadership.cancel_claim(id);
}
