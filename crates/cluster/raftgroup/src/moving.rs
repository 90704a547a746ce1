//! A replica's part in a range move. The leader proposes the steps and reports progress; any replica can export rows.

use std::sync::Arc;
use std::time::Instant;

use drover_fsm::moving::{ChunkRows, ExportRequest, ExportRows, Exported, ImportJob, MoveFacts, MoveStep};
use drover_fsm::{Command, MoveCommand, MoveCrash, ReadError};
use drover_guards::Moment;
use drover_mvcc::ExportBudget;
use drover_rafttypes::ControlReply;
use drover_seams::blocking;
use drover_types::{Error, Interval, JobId, Reason};
use futures::{Stream, stream};

use crate::chunk_order::Turn;
use crate::group::Group;
use crate::leadership::Leadership;
use crate::proposal::propose_control;
use crate::step::reached;

/// Cap on the row bytes in one chunk, regardless of the request. Each chunk becomes one log entry.
const MAX_CHUNK_BYTES: usize = 4 << 20;
/// Cap on the row bytes scanned for one chunk, regardless of the request.
const MAX_SCANNED_BYTES: usize = 64 << 20;

impl Group {
    /// Proposes a step of a move and waits until it is applied. Returns whether it changed anything.
    ///
    /// # Errors
    /// A definite [`Reason::FailedPrecondition`] if apply refused the step; the move driver then observes the job
    /// again. Otherwise as for [`Group::propose_control`].
    pub async fn propose_move_step(&self, command: MoveCommand, deadline: Instant) -> Result<bool, Error> {
        let leadership = self.require_leader()?;
        let crash = MoveCrash::of(&command.step);
        reached(crash.point(Moment::Unproposed)).await;
        // Hold the table file before proposing the entry that names it, so that cleanup cannot remove it in between.
        // Followers that lack the file fetch it from the leader.
        let _hold = self.hold_table(&command.step)?;
        // Before the first chunk, wait for any proposal of kept history that is in flight. Its list may predate the
        // move and lack a hold on this range, so it must not be applied after the activation.
        let is_chunk =
            matches!(command.step, MoveStep::ImportChunk(_) | MoveStep::ImportTable(_) | MoveStep::ImportLink(_));
        if is_chunk && self.fsm.state().moves.import(command.job).is_some_and(|import| import.armed_at == 0) {
            drop(leadership.wait_for(deadline, self.history_source.lock()).await?);
        }
        let turn = match &command.step {
            &MoveStep::ImportLink(link) => {
                return Self::changed(Box::pin(self.propose_link(&leadership, &command, link, deadline)).await?);
            }
            MoveStep::ImportChunk(chunk) => {
                let applied = || self.fsm.state().moves.import(command.job).cloned();
                let turn =
                    leadership.chunks.turn(command.job, &chunk.rows, applied, self.fsm.applied_log_id(), deadline);
                Some(leadership.wait_for(deadline, turn).await?)
            }
            MoveStep::Activate(_) => {
                self.record_arrival(&leadership, command.job);
                None
            }
            _ => None,
        };
        let changed = self.move_command(&leadership, &Command::Move(Box::new(command)), turn, deadline).await?;
        reached(crash.point(Moment::Applied)).await;
        Ok(changed)
    }

    /// Drops the group's state for all jobs below `below`, which must have finished in every group. Returns whether
    /// anything changed.
    ///
    /// # Errors
    /// As for [`Group::propose_control`].
    pub async fn forget_jobs_below(&self, below: JobId, deadline: Instant) -> Result<bool, Error> {
        let leadership = self.require_leader()?;
        // Each new leader of the default group repeats this request for all recent jobs.
        if below <= self.fsm.state().moves.horizon {
            return Ok(false);
        }
        self.move_command(&leadership, &Command::AdvanceJobHorizon(below), None, deadline).await
    }

    /// Joins the owned intervals that cover `interval`, and returns whether anything changed. The caller must have
    /// checked that the cluster version allows merges.
    ///
    /// # Errors
    /// As for [`Group::propose_move_step`].
    pub async fn join_owned(&self, interval: Interval, deadline: Instant) -> Result<bool, Error> {
        let leadership = self.require_leader()?;
        Self::changed(self.raise_safe_points(&leadership, &Command::JoinIntervals(interval), deadline).await?)
    }

    async fn move_command(
        &self,
        leadership: &Leadership,
        command: &Command,
        turn: Option<Turn<'_>>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let command = command.encode(leadership.term)?;
        let on_queued = || turn.iter().for_each(Turn::proposed);
        let (_, reply) = propose_control(self, leadership, command, deadline, on_queued).await?;
        Self::changed(reply)
    }

    fn changed(reply: ControlReply) -> Result<bool, Error> {
        match reply {
            ControlReply::Done => Ok(true),
            ControlReply::AlreadyDone => Ok(false),
            ControlReply::Refused(why) => Err(Error::definite(Reason::FailedPrecondition, why)),
            ControlReply::Gated(refusal) => Err(drover_wire::refusal_to_error(&refusal)),
        }
    }

    /// Proposes a step that imports rows, and returns the import's progress after it.
    ///
    /// # Errors
    /// As for [`Group::propose_move_step`].
    pub async fn import_chunk(&self, command: MoveCommand, deadline: Instant) -> Result<ImportJob, Error> {
        let job = command.job;
        self.propose_move_step(command, deadline).await?;
        // The response came from this replica, so it has applied the step.
        self.fsm.state().moves.import(job).cloned().ok_or_else(|| {
            let message = format!("rows of job {job} were imported, but the copy has since been dropped");
            Error::unknown(Reason::FailedPrecondition, message)
        })
    }

    /// Returns this group's current state for a job.
    ///
    /// # Errors
    /// As for [`Group::confirm_leadership`].
    pub async fn move_facts(&self, job: JobId, deadline: Instant) -> Result<MoveFacts, Error> {
        let leadership = self.require_leader()?;
        // The driver chooses its next step from these facts. A deposed leader could report a fence that has since been
        // lifted, or miss one that is in place.
        self.confirm_leadership(&leadership, deadline).await?;
        let facts = self.with_move_view(move |view| view.facts(job)).await?;
        Ok(MoveFacts { store_is_busy: facts.store_is_busy || self.log.is_reclaiming(), ..facts })
    }

    /// Streams an outgoing range in chunks, from any replica that has applied the requested state. The stream ends
    /// after the last chunk or the first error.
    pub fn export_chunks(
        self: Arc<Self>,
        request: ExportRequest,
    ) -> impl Stream<Item = Result<Exported, Error>> + Send {
        let budget = ExportBudget {
            bytes: request.budget.bytes.clamp(1, MAX_CHUNK_BYTES),
            scanned_bytes: request.budget.scanned_bytes.clamp(1, MAX_SCANNED_BYTES),
        };
        let first = Some((self, ExportRequest { budget, ..request }));
        stream::unfold(first, |state| async {
            let (group, request) = state?;
            let current = request.clone();
            // Check before every chunk, so that a replica that is found damaged during the export stops sending rows to
            // the target.
            let damage = group.fsm.failure().borrow().clone();
            let exported = match damage {
                Some(why) => Err(Error::definite(Reason::ReplicaStopped, format!("the replica is damaged: {why}"))),
                None => group.with_move_view(move |view| view.exported(&current)).await,
            };
            let unfinished = exported.as_ref().ok().filter(|exported| !exported.done);
            let rest = unfinished.map(|exported| (group, next_request(&request, exported)));
            Some((exported, rest))
        })
    }

    pub(crate) async fn with_move_view<T: Send + 'static>(
        &self,
        read: impl FnOnce(drover_fsm::MoveView) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        let fsm = self.fsm.clone();
        self.read_blocking(move || fsm.move_view().and_then(read)).await
    }

    pub(crate) async fn read_blocking<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, Error> {
        // Further reads would keep the store open while the replica is being removed.
        if self.closed.is_cancelled() {
            return Err(Error::definite(
                Reason::ReplicaStopped,
                "the replica was stopped; read the range from another replica",
            ));
        }
        let failed = |error| Error::definite(Reason::Internal, format!("failed to read a moving range: {error}"));
        blocking::aside(read).await.map_err(failed)?.map_err(|error| self.read_error(error))
    }
}

/// Returns the request for the chunk that follows `exported`.
fn next_request(request: &ExportRequest, exported: &Exported) -> ExportRequest {
    let (sealed_at, marks) = match &request.rows {
        ExportRows::Tracked { sealed_at, marks, .. } => (*sealed_at, Arc::clone(marks)),
        ExportRows::Copied { .. } => Default::default(),
    };
    let rows = match &exported.chunk.rows {
        ChunkRows::Copied { kind, to, .. } => ExportRows::Copied { kind: *kind, after: to.clone() },
        ChunkRows::Tracked { to, .. } => ExportRows::Tracked { from: *to, sealed_at, marks },
    };
    ExportRequest { rows, ..request.clone() }
}
