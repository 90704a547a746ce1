//! Describes a standby, proposes its follower's steps, and stops the writes of the cluster that it replaces.

use std::time::Instant;

use drover_catalog::standby::{Fence, Phase, Progress, Standby, StandbyCommand, StandbyStep};
use drover_catalog::{CatalogCommandKind, RequestId};
use drover_front::FOLLOWER;
use drover_types::{Error, PhysicalMs, Reason, Timestamp};
use drover_wire::WireError;
use drover_wire::proto::v1;
use drover_wire::proto::v1::change_standby_request::Step;
use drover_wire::proto::v1::standby::State;

use super::{KeyspacesService, after_change};
use crate::services::command::{actor, request_id};
use crate::services::lineage;

impl KeyspacesService {
    /// Proposes a follower's step, and returns the standby's new state. The result is empty for a `Report`, and if the
    /// cluster is not a standby.
    pub(super) async fn step(
        &self,
        request: v1::ChangeStandbyRequest,
        deadline: Instant,
    ) -> Result<v1::Standby, Error> {
        let named = request.actor.clone();
        let command = command(request)?;
        let epoch = command.epoch;
        let is_report = matches!(command.step, StandbyStep::Report(_));
        let is_last = command.step == StandbyStep::Finish;
        self.0.run_catalog(RequestId::default(), actor(named), CatalogCommandKind::Standby(command), deadline).await?;
        if is_report {
            return Ok(v1::Standby::default());
        }
        if is_last {
            lineage::await_breaks(&self.0, deadline).await.map_err(after_change)?;
        }
        self.enforced(epoch, deadline).await.map_err(after_change)?.ok_or_else(|| {
            let message = "another process has taken over the standby since this step";
            Error::unknown(Reason::FailedPrecondition, message)
        })
    }

    /// Stops or resumes writes. A stop succeeds only once every group enforces it.
    pub(super) async fn stop_writes(
        &self,
        request: v1::SetWritesRequest,
        deadline: Instant,
    ) -> Result<v1::KeyspacesStatus, Error> {
        let id = request_id(&request.request_id)?;
        let stopped = request.stopped;
        self.0.run_catalog(id, actor(request.actor), CatalogCommandKind::StopWrites(stopped), deadline).await?;
        let fence = self.fence(|fence| stopped && fence.is_stop, deadline).await.map_err(|error| {
            let message = format!("{}; the change is recorded, but may not be in force; repeat it", error.message);
            Error::unknown(Reason::TimeoutIndefinite, message).caused_by(&error)
        })?;
        if fence.is_some_and(|fence| fence.is_stop) != stopped {
            let message = "another command has undone this one; see `drover audit`, and repeat it if you need it";
            return Err(Error::unknown(Reason::FailedPrecondition, message));
        }
        self.all(false, deadline).await.map_err(after_change)
    }

    /// Returns the current fence. If `awaits` returns true for it, first waits until every group enforces it.
    async fn fence(&self, awaits: impl Fn(Fence) -> bool, deadline: Instant) -> Result<Option<Fence>, Error> {
        let coordinator = self.0.coordinator();
        let mut routes = coordinator.confirmed_routes(deadline).await?;
        while routes.keyspaces().standby().is_some_and(|fence| fence.is_pending && awaits(fence)) {
            if !coordinator.routes().newer_than(routes.version(), deadline).await {
                return Err(Error::definite(Reason::Timeout, "a group has not fenced the earlier writers"));
            }
            routes = coordinator.routes().current();
        }
        Ok(routes.keyspaces().standby())
    }

    /// Waits until the fence of `epoch` is in force. Returns `None` if another epoch has replaced it.
    async fn enforced(&self, epoch: u64, deadline: Instant) -> Result<Option<v1::Standby>, Error> {
        let coordinator = self.0.coordinator();
        self.fence(|fence| fence.epoch == epoch, deadline).await?;
        let Some(standby) = coordinator.read_keyspaces(deadline).await?.0.standby else {
            return Ok(Some(v1::Standby::default()));
        };
        let mut described = describe(&standby, coordinator.next_timestamp(deadline).await?.physical());
        described.progress.get_or_insert_default().position = standby.progress.position;
        Ok([epoch, 0].contains(&standby.fence.epoch).then_some(described))
    }
}

pub(crate) fn command(request: v1::ChangeStandbyRequest) -> Result<StandbyCommand, Error> {
    let step = match request.step() {
        Step::Unspecified => return Err(WireError::Missing("step").into()),
        Step::Follow => StandbyStep::Claim { promotes: false },
        Step::Promote => StandbyStep::Claim { promotes: true },
        Step::Record => {
            let v1::StandbyProgress { source, backup, backup_at, consistent_at, position, period_ms } =
                request.progress.ok_or(WireError::Missing("progress"))?;
            let backup = backup.map(|id| (id, Timestamp::from_raw(backup_at)));
            StandbyStep::Record(Progress {
                source,
                backup,
                consistent_at: consistent_at.map(Timestamp::from_raw),
                position,
                period_ms,
            })
        }
        Step::Resume => StandbyStep::Resume,
        Step::Cancel => StandbyStep::Cancel,
        Step::Finish => StandbyStep::Finish,
        Step::Report => StandbyStep::Report(request.failure),
    };
    Ok(StandbyCommand { epoch: request.epoch, version: request.version, step })
}

/// Converts a standby's state to its wire form. Omits the epoch, which lets its holder write, and the position, which
/// contains user names.
pub(super) fn describe(standby: &Standby, now: PhysicalMs) -> v1::Standby {
    let Progress { source, backup, consistent_at, period_ms, .. } = standby.progress.clone();
    let state = match standby.phase {
        Phase::Following if backup.is_none() => State::Restoring,
        Phase::Following => State::Following,
        Phase::Promoting => State::Promoting,
        Phase::Promoted => State::Promoted,
    };
    let (backup, backup_at) = backup.map_or((None, 0), |(id, at)| (Some(id), at.raw()));
    let consistent_at = consistent_at.filter(|_| standby.is_active()).map(Timestamp::raw);
    v1::Standby {
        state: state.into(),
        version: standby.version,
        untouched: standby.is_untouched,
        progress: Some(v1::StandbyProgress {
            source,
            backup,
            backup_at,
            consistent_at,
            period_ms,
            ..Default::default()
        }),
        failure: standby.failure.clone(),
        lag_ms: if standby.is_active() { standby.lag_ms(now) } else { 0 },
        lag_limit_ms: standby.lag_limit_ms(),
        is_replaced: FOLLOWER.try_get().is_ok_and(|epoch| ![epoch, 0].contains(&standby.fence.epoch)),
    }
}
