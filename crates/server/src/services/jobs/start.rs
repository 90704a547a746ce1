//! Checks a move, and then starts it or reports its plan.

use std::time::Instant;

use drover_catalog::job::SplitJob;
use drover_catalog::{CatalogCommand, CatalogCommandKind, RequestId};
use drover_front::Caller;
use drover_report::hidden::StandIn;
use drover_types::{Error, GroupId, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::start_split_migration_request::What;
use rand::RngExt;

use super::copy_time::likely_copy_ms;
use super::space::check_space;
use super::{Jobs, POLL_TIMEOUT, all_jobs, job_of};
use crate::services::command::{actor, deadline, request_id};
use crate::services::keyspaces::routes::translate_move;
use crate::services::mask::reveal;
use crate::services::ranges::describe;

impl Jobs {
    pub async fn start(
        &self,
        caller: &Caller,
        mut request: v1::StartSplitMigrationRequest,
    ) -> Result<v1::StartSplitMigrationResponse, Error> {
        let deadline = deadline(request.timeout_ms);
        translate_move(&self.front, &mut request, deadline).await?;
        self.reveal_bounds(caller, &mut request, deadline).await?;
        if request.dry_run {
            let plan = Some(self.plan(&request, deadline).await?);
            return Ok(v1::StartSplitMigrationResponse { job: None, plan });
        }
        let id = request_id(&request.request_id)?;
        let kind = CatalogCommandKind::StartJob(self.start_command(&request, deadline).await?);
        let command = CatalogCommand::new(id, actor(request.actor), kind);
        self.check_start(command.clone(), deadline).await?;
        Ok(v1::StartSplitMigrationResponse { job: Some(self.execute(command, deadline).await?), plan: None })
    }

    /// Checks that the caller may name the bounds, and replaces the stand-ins of hidden ones.
    async fn reveal_bounds(
        &self,
        caller: &Caller,
        request: &mut v1::StartSplitMigrationRequest,
        deadline: Instant,
    ) -> Result<(), Error> {
        let keys = match &mut request.what {
            Some(What::SplitKey(key)) => vec![key],
            Some(What::Range(range)) => [&mut range.start].into_iter().chain(&mut range.end).collect(),
            None => Vec::new(),
        };
        for key in keys {
            if StandIn::parse(key).is_some() || !caller.sees_all_keys() {
                reveal(caller, &self.front.coordinator().confirmed_routes(deadline).await?, key).await?;
            }
        }
        Ok(())
    }

    /// Checks a command that starts a job, and the space for its copy. A retry of an applied request passes.
    pub async fn check_start(&self, command: CatalogCommand, deadline: Instant) -> Result<(), Error> {
        if let Some(job) = self.evaluate_start(command, deadline).await? {
            let size = self.size(job.source, &job.interval, deadline).await?;
            check_space(job.target, size, &self.target_space(job.target, None, deadline).await?.0)?;
        }
        Ok(())
    }

    /// Like [`Self::changed_job`], for a start. Also probes the target's leader, because the catalog tracks live nodes
    /// but not stopped replicas.
    async fn evaluate_start(&self, command: CatalogCommand, deadline: Instant) -> Result<Option<Box<SplitJob>>, Error> {
        let evaluated = self.changed_job(command, deadline).await?;
        if let Some(job) = &evaluated {
            let now = Instant::now();
            // Allow half of the time for an election, and keep the rest for responding to the client.
            let timeout = deadline.saturating_duration_since(now) / 2;
            let led = describe(&self.front, job.target, Vec::new(), now + timeout).await;
            led.map_err(|error| leaderless(job.target, error))?;
        }
        Ok(evaluated)
    }

    /// Plans a move for a dry run.
    async fn plan(&self, request: &v1::StartSplitMigrationRequest, deadline: Instant) -> Result<v1::MovePlan, Error> {
        let mut plan = v1::MovePlan { target_group: request.target_group, ..v1::MovePlan::default() };
        match self.fill(&mut plan, request, deadline).await {
            Ok(()) => {}
            Err(error) if is_refusal(&error) => {
                let reason = error.reason.to_string();
                let message = error.message;
                plan.refusal = Some(v1::MoveRefusal { reason, message });
            }
            Err(error) => return Err(error),
        }
        Ok(plan)
    }

    /// Fills in as much of the plan as possible, and returns the error that the move would get.
    async fn fill(
        &self,
        plan: &mut v1::MovePlan,
        request: &v1::StartSplitMigrationRequest,
        deadline: Instant,
    ) -> Result<(), Error> {
        let start = self.start_command(request, deadline).await?;
        let interval = start.interval.clone();
        let target = start.target;
        let options = start.options;
        plan.start = interval.start().clone();
        plan.end = interval.end().as_key().cloned();
        let route = self.front.coordinator().routes().current().route(start.route).cloned();
        let kind = CatalogCommandKind::StartJob(start);
        let command = CatalogCommand::new(RequestId(rand::rng().random()), actor(request.actor.clone()), kind);
        let evaluated = self.evaluate_start(command, deadline).await;
        let Some(route) = route.filter(|route| route.interval.covers(&interval)) else {
            // Estimates need a range that lies within one route.
            return evaluated.map(drop);
        };
        plan.source_group = route.group.0;
        let soon = deadline.min(Instant::now() + POLL_TIMEOUT);
        let size = match &evaluated {
            Ok(_) => Some(self.size(route.group, &interval, deadline).await?),
            // The refusal may be due to an unavailable group, so wait only briefly.
            Err(_) => self.size(route.group, &interval, soon).await.ok(),
        };
        (plan.approximate_bytes, plan.row_bytes) = size.map(|size| (size.files, size.rows)).unzip();
        if let Some(size) = size {
            let rows = self.front.coordinator().catalog_rows(all_jobs(), u32::MAX, deadline).await?;
            let earlier =
                rows.iter().filter_map(job_of).filter_map(|job| Some((job.changed, job.options, job.copied?)));
            plan.copy_ms = options.copy_ms(size.rows);
            plan.likely_copy_ms = likely_copy_ms(size.rows, &options, earlier);
            // Known only if one scan page can count all live keys.
            plan.keys = self.front.coordinator().row_count(interval, soon).await.ok().flatten();
        }
        plan.rooms = self.target_space(target, None, deadline).await?.0;
        evaluated?;
        check_space(target, size.unwrap_or_default(), &plan.rooms)
    }
}

/// Turns a timeout of the leader probe on `target` into a definite refusal of the move.
fn leaderless(target: GroupId, error: Error) -> Error {
    if error.reason != Reason::Timeout {
        return error;
    }
    let message = format!(
        "the leader of group {target}, the move's target, does not respond ({}); nothing was changed. Check its \
         replicas with `drover status`",
        error.message
    );
    Error::definite(Reason::FailedPrecondition, message)
}

/// Whether the error refuses the request itself, so that a retry would fail too.
fn is_refusal(error: &Error) -> bool {
    let refused = matches!(
        error.reason,
        Reason::InvalidArgument
            | Reason::RangeReversed
            | Reason::KeyTooLarge
            | Reason::UnknownGroup
            | Reason::UnknownRoute
            | Reason::VersionMismatch
            | Reason::FailedPrecondition
    );
    refused && !error.is_unknown()
}
