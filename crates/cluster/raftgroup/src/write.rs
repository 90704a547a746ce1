//! The leader's checks of a write before it enters the pipeline of `proposer.rs`.

use std::time::Instant;

use drover_seams::blocking;
use drover_types::{Error, Outcome, Reason, TxnWrite, WriteKind, WriteOp};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::cold::ReadSize;
use crate::load::Request;
use crate::read::scans_before_proposal;
use crate::{Group, Tenant, arrival, stamps};

impl Group {
    /// Proposes one write on this leader and waits until it is applied.
    ///
    /// # Errors
    /// The error is definite if the write was not and will not be proposed, and unknown otherwise.
    pub fn serve_write(&self, op: WriteOp, deadline: Instant) -> BoxFuture<'_, Result<Outcome, Error>> {
        async move {
            if self.may_contend(&op) {
                return Box::pin(self.write_in_turn(op, deadline)).await;
            }
            self.write_when_active(op, deadline).await
        }
        .boxed()
    }

    /// Holds the write while this leader is about to acquire its range.
    pub(crate) async fn write_when_active(&self, op: WriteOp, deadline: Instant) -> Result<Outcome, Error> {
        if !self.has_pending_activation() {
            return self.write_now(op, deadline).await;
        }
        let touched = arrival::written(&op.kind);
        let attempt = || self.write_now(op.clone(), deadline);
        Box::pin(self.after_activation(&touched, op.observed_version, deadline, attempt)).await
    }

    async fn write_now(&self, mut op: WriteOp, deadline: Instant) -> Result<Outcome, Error> {
        let leadership = self.require_leader()?;
        if let WriteKind::Txn(step) = &op.kind
            && let TxnWrite::Decide(decide) = step.as_ref()
            && let Some(routes) = self.timestamps.routes()
        {
            stamps::check_decision(decide, routes.keyspaces())?;
        }
        self.check_horizon(&op, deadline).await?;
        self.enforce_max_age(&leadership, &op.kind, deadline).await?;
        // Wait for the throttle and for reservations before the proposer registers the keys as pending. A write that
        // waited afterwards would block every read of its keys.
        self.throttle_write(&leadership, &op.kind, deadline).await;
        let _in_flight = self.pass_reservations(&leadership, &op, deadline).await?;
        if let WriteKind::DeleteRange { interval, .. } = &op.kind {
            // The batch boundary is computed from applied state, which must be current. A table file that applied
            // afterwards would add all its rows to the batch.
            Box::pin(leadership.wait_for(deadline, leadership.end_ingestions(interval))).await?;
            Box::pin(self.confirm_leadership(&leadership, deadline)).await?;
        }
        let tenant = Tenant::of_write(&op.kind, self.timestamps.routes().as_deref());
        let turn = self.validation_turn(tenant, scans_before_proposal(&op.kind), deadline).await?;
        self.fail_fast(&op, deadline).await?;
        if let WriteKind::DeleteRange { interval, resume } = &op.kind {
            // The keys that are dead by now do not count, so they cannot multiply the batches.
            let now = self.timestamps.timestamps(1, deadline).await?;
            // Bound the delete on the leader, because apply has no row limit. Then check fences and locks on the
            // bounded part only, so that those further along the range do not block this batch.
            let bounded = blocking::here(|| {
                self.fsm.bound_delete_range(interval, now, self.options.delete_range, op.observed_version)
            })
            .map_err(|error| self.read_error(error))?;
            let part = WriteKind::DeleteRange { interval: bounded.interval.clone(), resume: None };
            self.fsm.check_unfenced(&part).map_err(|error| self.read_error(error))?;
            let unlocked = || self.fsm.interval_unlocked(&bounded.interval, op.observed_version);
            blocking::here(unlocked).map_err(|error| self.read_error(error))?;
            let resume = bounded.resume.or_else(|| resume.clone());
            op.kind = WriteKind::DeleteRange { interval: bounded.interval, resume };
        }
        // The scans are done. Release the turn before replication, so that a slow quorum does not hold up the
        // validations of the node's other groups.
        drop(turn);
        self.record_load(&Request::write(&op.kind));
        // A sleeping leader has let its lease expire, and Raft accepts no entry without one.
        leadership.wake();
        self.renew_lease(&leadership, deadline).await?;
        let known = self.known_leader();
        let compared = matches!(op.kind, WriteKind::CompareAndSet { .. }).then(|| op.kind.record_key().clone());
        let is_recorded = op.idempotency.is_some();
        let outcome = self.proposer.write(op, tenant, deadline).await.map_err(|error| match error.leader_hint {
            None if error.reason == Reason::NotLeader => error.leader_hint(known.filter(|leader| *leader != self.node)),
            _ => error,
        })?;
        match compared {
            Some(key) => self.with_compared_value(outcome, &key, is_recorded),
            None => Ok(outcome),
        }
    }

    /// Rejects a write that apply would currently refuse (a fenced range or a locked key) or that would occupy apply
    /// for too long (a transaction that read too many rows). A write blocked by a lock thus gets no timestamp and does
    /// not block other requests. Safety does not depend on this check: apply validates the write again.
    async fn fail_fast(&self, op: &WriteOp, deadline: Instant) -> Result<(), Error> {
        let state = self.fsm.state();
        if state.locks == 0 && state.moves.sources.is_empty() && !matches!(op.kind, WriteKind::Txn(_)) {
            return Ok(());
        }
        let observed = op.observed_version;
        if !matches!(op.kind, WriteKind::DeleteRange { .. }) {
            self.fsm.check_unfenced(&op.kind).map_err(|error| self.read_error(error))?;
        }
        match &op.kind {
            WriteKind::Put { key, .. }
            | WriteKind::Delete { key }
            | WriteKind::CompareAndSet { key, .. }
            | WriteKind::Atomic { key, .. } => {
                self.read_keys(key, deadline, move |fsm, key| fsm.key_unlocked(key, observed)).await
            }
            WriteKind::Txn(step) => match step.as_ref() {
                TxnWrite::Commit(commit) if commit.reads.intervals.is_empty() && state.locks == 0 => Ok(()),
                TxnWrite::Commit(commit) => {
                    let size = ReadSize { keys: commit.mutations.len(), intervals: commit.reads.intervals.len() };
                    let limits = self.options.validation;
                    self.read_sized(size, commit, deadline, move |fsm, commit| {
                        fsm.check_commit_unlocked(commit, observed)?;
                        fsm.check_reads_bounded(commit, limits, observed)
                    })
                    .await
                }
                _ => Ok(()),
            },
            WriteKind::DeleteRange { .. } | WriteKind::Settle { .. } => Ok(()),
        }
    }
}
