//! Commands that create and update move jobs, and the resulting route changes.

use std::sync::Arc;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{CatalogVersion, End, GroupId, Interval, JobEpoch, JobId, RouteId, ShardId};

use super::{AuditNote, Decision, Evaluator, PendingReply, Plan, audited_key, format_key};
use crate::job::{
    JOB_HISTORY, JOB_HISTORY_MS, JobContext, JobEvent, JobOptions, JobPhase, JobRefusal, MAX_LIVE_JOBS, NewJob,
    SplitJob,
};
use crate::row::CatalogRow;
use crate::{CatalogChange, CatalogRefusal, CatalogReply, Route, RouteDelta, RouteState, RowKey, StartJob};

impl Evaluator<'_> {
    /// Starts a move into the shard of `neighbour`, or else into a new shard.
    pub(super) fn start_job(&self, start: &StartJob, neighbour: Option<&Route>) -> Result<Decision, CatalogRefusal> {
        let StartJob { expected_version, route: id, interval, target, options } = start;
        let meta = &self.contents.meta;
        self.check_map_version(*expected_version)?;
        options.check().map_err(|why| CatalogRefusal::BadJobOptions { why })?;
        let limit = self.max_route_key_bytes();
        let bounds = [Some(interval.start()), interval.end().as_key()];
        if let Some(key) = bounds.into_iter().flatten().find(|key| key.len() > limit as usize) {
            return Err(CatalogRefusal::KeyTooLarge { bytes: key.len(), limit });
        }
        let route = self.contents.routes.route(*id).ok_or(CatalogRefusal::UnknownRoute { route: *id })?;
        if !route.interval.covers(interval) {
            let keys = format_interval(&route.interval, format_key);
            let wanted = format_interval(interval, format_key);
            return Err(CatalogRefusal::IntervalOutside { route: *id, keys, wanted });
        }
        self.check_move_target(*target)?;
        if *target == route.group {
            return Err(CatalogRefusal::SameGroup { group: *target });
        }
        if let Some(job) = self.contents.overlapping_job(interval).filter(|_| guards::on(Guard::JobsDisjoint)) {
            return Err(CatalogRefusal::RangeInMove { interval: format_interval(interval, format_key), job: job.id });
        }
        let count = |is: fn(&SplitJob) -> bool| self.contents.jobs.values().filter(|job| is(job)).count();
        let live = count(SplitJob::holds_range);
        let freed = count(|job| job.range_is_free && !job.phase.has_ended());
        if (live >= MAX_LIVE_JOBS || freed >= JOB_HISTORY) && guards::on(Guard::LiveJobsBounded) {
            return Err(CatalogRefusal::TooManyJobs { live: live + freed });
        }
        for group in [route.group, *target, GroupId::DEFAULT] {
            self.check_live_quorum(group)?;
        }
        let job = SplitJob::new(NewJob {
            id: meta.next_job,
            interval: interval.clone(),
            from_route: *id,
            source: route.group,
            target: *target,
            shard: neighbour.map_or(meta.next_shard, |neighbour| neighbour.shard),
            options: *options,
            actor: self.actor.to_owned(),
            now: self.now,
        });
        let mut details = format!(
            "{} of route {id} from group {} to group {target}",
            format_interval(interval, audited_key),
            route.group
        );
        if let Some(neighbour) = neighbour {
            details += &format!(", into the shard of route {}", neighbour.id);
        }
        let note = AuditNote { action: "start-job", subject: format!("job {}", job.id), details };
        let mut plan = self.plan(PendingReply::Ready(CatalogReply::Job(Box::new(job.clone()))), Some(note));
        plan.meta.next_job = JobId(job.id.0 + 1);
        plan.meta.next_shard = meta.next_shard.max(ShardId(job.shard.0 + 1));
        self.note_boundaries(&mut plan, interval);
        let pruned = if guards::on(Guard::JobHistoryBounded) { self.jobs_to_prune() } else { Vec::new() };
        plan.rows.extend(pruned.into_iter().map(|id| CatalogChange::Delete(RowKey::Job(id))));
        plan.put(CatalogRow::Job(Arc::new(job))).decided()
    }

    pub(super) fn job_event(
        &self,
        id: JobId,
        epoch: Option<JobEpoch>,
        event: &JobEvent,
    ) -> Result<Decision, CatalogRefusal> {
        let meta = &self.contents.meta;
        let job = self.contents.jobs.get(&id).ok_or(JobRefusal::Unknown { job: id })?;
        if let JobEvent::Adjust(to) = event {
            job.options.adjusted(to).check().map_err(|why| CatalogRefusal::BadJobOptions { why })?;
        }
        let route = self.contents.routes.route_of(job.interval.start());
        let is_whole = *event == JobEvent::Carve && route.interval == job.interval;
        let own_route = if is_whole { route.id } else { meta.next_route };
        let next_version = CatalogVersion(meta.version.0 + 1);
        let route_shard = route.shard;
        let context = JobContext { now: self.now, next_version, own_route, route_shard, next_shard: meta.next_shard };
        let Some(next) = job.after(epoch, event, &context)? else {
            return Ok(Decision::Nothing(CatalogReply::Job(Box::new(SplitJob::clone(job)))));
        };
        let mut details = format!("{}: {}, epoch {}", event.name(), next.phase, next.epoch);
        if next.options != job.options {
            let JobOptions { max_pause_ms, max_bytes_per_second } = next.options;
            details += &format!(", a pause of {max_pause_ms} ms, {max_bytes_per_second} bytes a second");
        }
        let note = AuditNote { action: "job", subject: format!("job {id}"), details };
        let mut plan = self.plan(PendingReply::Ready(CatalogReply::Job(Box::new(next.clone()))), Some(note));
        if next.shard == meta.next_shard {
            plan.meta.next_shard = ShardId(next.shard.0 + 1);
        }
        let changed = match event {
            JobEvent::Carve => self.carve(&next, &mut plan),
            _ => self.job_route(job, &next).into_iter().collect(),
        };
        if !changed.is_empty() {
            self.change_routes(&mut plan, Vec::new(), changed);
        }
        plan.put(CatalogRow::Job(Arc::new(next))).decided()
    }

    /// Splits the enclosing route so that the moving interval has its own. Returns nothing if it already does.
    fn carve(&self, job: &SplitJob, plan: &mut Plan) -> Vec<Route> {
        let whole = self.contents.routes.route_of(job.interval.start());
        if whole.interval == job.interval {
            return Vec::new();
        }
        let part = |start: &Bytes, end: &End| Interval::new(start.clone(), end.clone()).ok();
        let before = part(whole.interval.start(), &End::Key(job.interval.start().clone()));
        let after = job.interval.end().as_key().and_then(|end| part(end, whole.interval.end()));
        let own = job.own_route.expect("the job was given a route of its own");
        let mut routes = vec![Route { id: own, interval: job.interval.clone(), ..whole.clone() }];
        let mut next_route = RouteId(own.0 + 1);
        // The first remaining part keeps the original route id.
        for (n, interval) in before.into_iter().chain(after).enumerate() {
            let id = if n == 0 { whole.id } else { next_route };
            next_route = if n == 0 { next_route } else { RouteId(next_route.0 + 1) };
            routes.push(Route { id, interval, ..whole.clone() });
        }
        plan.meta.next_route = next_route;
        routes
    }

    /// Returns the job's updated route, if the transition changes it.
    fn job_route(&self, before: &SplitJob, after: &SplitJob) -> Option<Route> {
        // A job that has freed its range must not touch the route: another job may be moving it now.
        let own = after.own_route.filter(|_| before.holds_range())?;
        let route = self.contents.routes.route_of(after.interval.start());
        debug_assert_eq!((route.id, &route.interval), (own, &after.interval));
        let fenced = matches!(after.phase, JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover)
            && after.handover.is_none();
        let state = if fenced { RouteState::WriteFenced { job: after.id } } else { RouteState::Active };
        let handed_over = before.handover.is_none() && after.handover.is_some();
        let (group, shard) = if handed_over { (after.target, after.shard) } else { (route.group, route.shard) };
        let next = Route { state, group, shard, ..route.clone() };
        (next != *route && !after.phase.has_ended()).then_some(next)
    }

    pub(super) fn change_routes(&self, plan: &mut Plan, removed: Vec<RouteId>, upserted: Vec<Route>) {
        let version = CatalogVersion(self.contents.meta.version.0 + 1);
        let delta = RouteDelta { version, removed, upserted: upserted.clone() };
        plan.routes = Some(self.contents.routes.apply(&delta).expect("the new routes cover the old ones"));
        plan.meta.version = version;
        plan.rows.extend(upserted.into_iter().map(|route| CatalogChange::Put(CatalogRow::Route(route))));
        plan.rows.push(CatalogChange::Put(CatalogRow::Delta(Arc::new(delta))));
    }

    /// Refuses unless a majority of a group's voters are on live nodes.
    fn check_live_quorum(&self, id: GroupId) -> Result<(), CatalogRefusal> {
        let voters = self.group(id)?.active();
        let live = self.contents.live(self.now).filter(|(node, _)| voters.contains(&node.id)).count();
        match 2 * live > voters.len() {
            true => Ok(()),
            false => Err(CatalogRefusal::NoQuorum { group: id, live, voters: voters.len() }),
        }
    }

    /// The ended jobs to prune when a new job starts, because they exceed the history's size or age limit.
    fn jobs_to_prune(&self) -> Vec<JobId> {
        let ended: Vec<&Arc<SplitJob>> = self.contents.jobs.values().filter(|job| job.phase.has_ended()).collect();
        let surplus = (ended.len() + 1).saturating_sub(JOB_HISTORY);
        let old = |job: &SplitJob| job.changed.saturating_add_ms(JOB_HISTORY_MS) < self.now;
        let pruned = ended.iter().enumerate().filter(|(n, job)| *n < surplus || old(job));
        pruned.map(|(_, job)| job.id).collect()
    }
}

/// Formats an interval for messages and audit events.
pub(super) fn format_interval(interval: &Interval, format: fn(&[u8]) -> String) -> String {
    let end = interval.end().as_key().map_or("the end".to_owned(), |end| format(end));
    format!("{} to {end}", format(interval.start()))
}
