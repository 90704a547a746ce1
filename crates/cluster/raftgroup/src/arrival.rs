//! Holds requests for a range that has been copied to this group but is not active yet.
//!
//! After the catalog routes a range to this group, no group owns the range until the activation entry is applied here.
//! The gap lasts a commit or two. The leader holds requests until it closes, because their coordinators could only
//! retry in a loop.

use std::time::Instant;

use drover_fsm::GroupState;
use drover_fsm::moving::ImportPhase;
use drover_types::{CatalogVersion, Error, Interval, ReadOp, ReadSet, Reason, WriteKind};

use crate::group::Group;

/// Returns true if part of `touched` is not owned here and every such part is in a complete copy that awaits
/// activation. If this group released the range earlier, the request must have been routed by a catalog version later
/// than the release.
fn awaits_activation(state: &GroupState, touched: &[Interval], observed: Option<CatalogVersion>) -> bool {
    let Some(observed) = observed else { return false };
    let moves = &state.moves;
    let mut arriving = touched.iter().filter(|interval| state.owner_of(interval).is_none()).peekable();
    arriving.peek().is_some()
        && arriving.all(|interval| {
            let routed_after_release = moves.last_release(interval).is_none_or(|gone| observed > gone.version);
            let complete = |phase: ImportPhase| phase == ImportPhase::Closed;
            let mut imports = moves.arriving(interval);
            routed_after_release && imports.any(|import| complete(import.phase) && import.interval.covers(interval))
        })
}

/// Returns the intervals that a write touches.
pub(crate) fn written(kind: &WriteKind) -> Vec<Interval> {
    match kind {
        WriteKind::Txn(step) => {
            let keys = step.keys().map(|key| Interval::point(key.clone()));
            keys.chain(step.reads().into_iter().flat_map(intervals)).collect()
        }
        kind => vec![kind.footprint()],
    }
}

/// Returns the intervals that a read touches.
pub(crate) fn read(op: &ReadOp) -> Vec<Interval> {
    match op {
        // One span must not hold up the others of its batch.
        ReadOp::Watch(_) | ReadOp::WatchAhead { .. } => Vec::new(),
        ReadOp::Get { key, .. }
        | ReadOp::LatestCommitTs { key }
        | ReadOp::HasOutcome { key, .. }
        | ReadOp::TxnStatus { primary: key, .. } => vec![Interval::point(key.clone())],
        ReadOp::BatchGet { keys, .. } | ReadOp::PrimaryGet { keys, .. } => {
            keys.iter().map(|key| Interval::point(key.clone())).collect()
        }
        ReadOp::Scan(request) | ReadOp::PrimaryScan(request) => vec![request.interval.clone()],
        ReadOp::Changes(query) | ReadOp::Export(query) => vec![query.interval.clone()],
        ReadOp::Refresh { request, .. } => intervals(&request.reads).collect(),
        ReadOp::Summarize { query, .. } => vec![query.interval.clone()],
        ReadOp::Locks { interval, .. } => vec![interval.clone()],
    }
}

fn intervals(reads: &ReadSet) -> impl Iterator<Item = Interval> {
    reads.keys.iter().map(|key| Interval::point(key.clone())).chain(reads.intervals.iter().cloned())
}

impl Group {
    /// Whether this group holds a complete copy that awaits activation.
    pub(crate) fn has_pending_activation(&self) -> bool {
        self.fsm.state().moves.imports.iter().any(|import| import.phase == ImportPhase::Closed)
    }

    /// Runs `attempt` once no part of `touched` awaits activation, and retries if the attempt still finds a pending
    /// activation. Each attempt starts over, with a new proof of leadership. Waits at most
    /// [`crate::GroupOptions::hold_arriving`], because a request with a stale route could be waiting for an activation
    /// that does not concern it.
    ///
    /// # Errors
    /// The errors of `attempt`, or a definite [`Reason::NotLeader`] or [`Reason::Timeout`] if the wait is cut short.
    pub(crate) async fn after_activation<T, F: Future<Output = Result<T, Error>>>(
        &self,
        touched: &[Interval],
        observed: Option<CatalogVersion>,
        deadline: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error> {
        let until = deadline.min(Instant::now() + self.options.hold_arriving);
        loop {
            let may_wait = match awaits_activation(&self.fsm.state(), touched, observed) {
                true => self.activated(touched, observed, until, deadline).await?,
                false => true,
            };
            match attempt().await {
                Err(error)
                    if error.reason == Reason::CutoverPending
                        && !error.is_unknown()
                        && may_wait
                        && awaits_activation(&self.fsm.state(), touched, observed) => {}
                result => return result,
            }
        }
    }

    /// Waits until no part of `touched` awaits activation. Returns false if too many requests are already held or
    /// `until` passes first.
    async fn activated(
        &self,
        touched: &[Interval],
        observed: Option<CatalogVersion>,
        until: Instant,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let Ok(_permit) = self.held_requests.try_acquire() else { return Ok(false) };
        let leadership = self.require_leader()?;
        self.stats.request_held();
        let mut applied = self.fsm.applied_log_id();
        let activated = async {
            loop {
                applied.borrow_and_update();
                if !awaits_activation(&self.fsm.state(), touched, observed) || applied.changed().await.is_err() {
                    return;
                }
            }
        };
        match leadership.wait_for(until, activated).await {
            Ok(()) => Ok(true),
            Err(error) if error.reason == Reason::Timeout && until < deadline => Ok(false),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_fsm::OwnedInterval;
    use drover_fsm::moving::{ImportJob, Moves, Released};
    use drover_types::{End, GroupId, JobEpoch, JobId, RouteId, ShardId, Timestamp};

    use super::*;

    fn interval(start: &'static str, end: &'static str) -> Interval {
        let end = if end.is_empty() { End::Unbounded } else { End::Key(end.into()) };
        Interval::new(start, end).unwrap()
    }

    fn owned(start: &'static str, end: &'static str) -> OwnedInterval {
        OwnedInterval {
            interval: interval(start, end),
            route: RouteId(1),
            shard: ShardId(1),
            acquired_version: CatalogVersion(1),
            floor_ts: Timestamp::ZERO,
            history_start: Timestamp::ZERO,
            safe_point: Timestamp::ZERO,
            txn_horizon: Timestamp::ZERO,
        }
    }

    fn import(phase: ImportPhase) -> ImportJob {
        let begun = ImportJob::begun(JobId(1), JobEpoch(1), interval("m", "x"), ShardId(2), GroupId(9));
        ImportJob { phase, closed_in: JobEpoch(1), ..begun }
    }

    #[test]
    fn a_request_waits_only_for_a_complete_copy() {
        use ImportPhase::{Closed, Differs, Open};
        let gone =
            |version| Released { interval: interval("m", "x"), group: GroupId(9), version: CatalogVersion(version) };
        // Name, import phase, version of an earlier release, observed version, touched intervals, expected wait.
        type Case = (&'static str, ImportPhase, Option<u64>, Option<u64>, Vec<Interval>, bool);
        let table: [Case; 13] = [
            ("one key of the range", Closed, None, Some(5), vec![interval("n", "o")], true),
            ("the whole range", Closed, None, Some(5), vec![interval("m", "x")], true),
            ("past its end", Closed, None, Some(5), vec![interval("m", "y")], false),
            ("across its start", Closed, None, Some(5), vec![interval("l", "n")], false),
            ("outside the range", Closed, None, Some(5), vec![interval("y", "z")], false),
            ("owned", Closed, None, Some(5), vec![interval("a", "b")], false),
            ("owned and arriving", Closed, None, Some(5), vec![interval("a", "b"), interval("n", "o")], true),
            ("owned, arriving and foreign", Closed, None, Some(5), vec![interval("n", "o"), interval("y", "z")], false),
            ("copy in progress", Open, None, Some(5), vec![interval("n", "o")], false),
            ("checksum mismatch", Differs, None, Some(5), vec![interval("n", "o")], false),
            ("no catalog version", Closed, None, None, vec![interval("n", "o")], false),
            ("routed before the release", Closed, Some(5), Some(5), vec![interval("n", "o")], false),
            ("released earlier", Closed, Some(4), Some(5), vec![interval("n", "o")], true),
        ];
        for (case, phase, released, observed, touched, expect) in table {
            let moves = Moves {
                imports: vec![import(phase)],
                released: released.map(gone).into_iter().collect(),
                ..Moves::default()
            };
            let state = GroupState { bootstrapped: true, owned: vec![owned("a", "m")], moves, ..GroupState::default() };
            assert_eq!(awaits_activation(&state, &touched, observed.map(CatalogVersion)), expect, "{case}");
        }
    }
}
