//! Spreads an empty target over groups, with the calls that an operator would make.
//!
//! Only the speed of a restore depends on this. It records nothing: a resume derives what is left from the routes.

use std::time::Duration;

use drover_catalog::{BalanceMode, PolicySetting};
use drover_client::{GroupId, GroupInfo, Interval, JobAction, JobFilter, JobId, MoveRequest, MoveWhat, Reason};
use futures::FutureExt;
use tokio::time::Instant;

use super::claim::Claim;
use super::source::Source;
use crate::cluster::{is_temporary, retry};
use crate::plan::locate::{bounded, route_key, route_keys};
use crate::plan::placement::{Placement, most_groups, moves};
use crate::plan::survey::Sample;
use crate::{Connection, Error, Id, Result, Runner};

const POLL: Duration = Duration::from_millis(100);
/// The placement ends if no group has become ready and no range has moved for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Far below the catalog's limit, which the planner and operators share.
const MOVES_AT_ONCE: usize = 8;
/// No client uses the ranges, so a move need not wait for a quiet moment.
const MAX_PAUSE: Duration = Duration::from_secs(10);

struct Placer<'a> {
    runner: &'a Runner,
    connection: &'a Connection,
    id: &'a Id,
    started: Vec<JobId>,
}

impl Runner {
    /// Returns a warning if the cluster did not allow all of the placement.
    pub(crate) async fn place(&self, id: &Id, sources: &[Source]) -> Result<Option<String>> {
        let Some(connection) = self.cluster.connection() else { return Ok(None) };
        let due = self.group_bytes_if_due(connection, sources).await;
        let placed = match due {
            Ok(Some(group_bytes)) => {
                let steps = |runner: Runner| async move { runner.spread(id, sources, group_bytes).await }.boxed();
                self.with_claim(id, Claim::Placement, steps).await
            }
            other => other.map(drop),
        };
        let error = match placed {
            Err(Error::Cluster(error)) => error,
            other => return other.map(|()| None),
        };
        let why = if error.is_permission_denied() { "that needs the operator role" } else { &error.message };
        Ok(Some(format!("all rows are restored, but the target could not first be spread over the nodes: {why}")))
    }

    /// The policy's `group_bytes`, if placement is automatic, and the target is large enough and still empty.
    async fn group_bytes_if_due(&self, connection: &Connection, sources: &[Source]) -> Result<Option<u64>> {
        let policy = retry!(connection.client.balance_policy())?;
        let is_automatic = policy.mode == BalanceMode::Full.to_string() && !policy.paused;
        let bytes = sources.iter().flat_map(|source| &source.samples).map(|sample| sample.bytes).sum();
        let limit = policy.settings.iter().find(|setting| setting.name == PolicySetting::GroupBytes.name());
        let Some(limit) = limit.filter(|limit| is_automatic && most_groups(bytes, limit.number) > 1) else {
            return Ok(None);
        };
        for Source { piece, .. } in sources {
            if self.first_row(piece.to_keyspace.as_deref(), &piece.target).await?.is_some() {
                return Ok(None);
            }
        }
        Ok(Some(limit.number))
    }

    /// Creates the groups and moves the ranges. Abandons its moves if the cluster refuses or fails a call.
    async fn spread(&self, id: &Id, sources: &[Source], group_bytes: u64) -> Result<()> {
        let connection = self.cluster.connection().expect("a claim keeps the connection");
        let mut placer = Placer { runner: self, connection, id, started: Vec::new() };
        let placed = placer.run(sources, group_bytes).await;
        if matches!(placed, Err(Error::Cluster(_))) {
            for job in placer.started {
                // A job that has handed its range over refuses. One that this misses is an ordinary move.
                let abandoned = connection.client.change_job(job, JobAction::Abandon, &connection.actor).await;
                if abandoned.is_err_and(|error| is_temporary(&error)) {
                    break;
                }
            }
        }
        placed
    }
}

impl Placer<'_> {
    async fn run(&mut self, sources: &[Source], group_bytes: u64) -> Result<()> {
        let Connection { client, actor } = self.connection;
        let keyspaces = retry!(client.keyspaces(false))?.keyspaces;
        let mut target = Vec::new();
        let mut samples = Vec::new();
        for source in sources {
            let name = source.piece.to_keyspace.as_deref();
            let locate = |one: &Sample| Some(Sample { key: route_key(&keyspaces, name, &one.key)?, ..*one });
            target.extend(route_keys(&keyspaces, name, &source.piece.target));
            samples.extend(source.samples.iter().filter_map(locate));
        }
        let mut nodes = retry!(client.nodes())?;
        nodes.retain(|node| node.live && !node.draining && !node.decommissioning);
        let groups = retry!(client.groups())?;
        let routes = retry!(client.list_routes(true))?.routes;
        let placement = Placement::new(target, samples, &routes, &groups);
        let Some(wanted) = placement.wanted_groups(nodes.len(), group_bytes) else { return Ok(()) };
        let mut groups = placement.usable_groups(&groups, wanted, group_bytes);
        let mut created = Ok(());
        self.wait_created(&groups).await?;
        while groups.len() < wanted && created.is_ok() {
            self.runner.check_open(self.id).await?;
            // A second call after an unknown outcome could create a second group.
            created = client.create_group(&[], actor).await.map(|group| groups.push(group));
            // The planner chooses the next group's nodes by the replicas and leaders that exist.
            self.wait_created(&groups).await?;
        }
        // A cluster that can take no more groups still uses those that it has.
        if groups.len() > 1 {
            self.move_ranges(&placement.assign(groups)).await?;
        }
        Ok(created?)
    }

    async fn wait_created(&self, groups: &[GroupId]) -> Result<()> {
        let began = Instant::now();
        let is_pending = |group: &GroupInfo| group.creating && groups.contains(&GroupId(group.group_id));
        while retry!(self.connection.client.groups())?.iter().any(is_pending) {
            if began.elapsed() > STALL_TIMEOUT {
                return Err(stalled("a new group did not start; see `drover balance plan`"));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    async fn move_ranges(&mut self, ranges: &[(Interval, GroupId)]) -> Result<()> {
        let mut fewest = usize::MAX;
        let mut progressed = Instant::now();
        loop {
            let (left, refusal) = self.start_moves(ranges).await?;
            if left == 0 {
                return Ok(());
            } else if left < fewest {
                fewest = left;
                progressed = Instant::now();
            } else if progressed.elapsed() > STALL_TIMEOUT {
                return Err(
                    refusal.map_or_else(|| stalled("a move did not finish; see `drover job list`"), Error::from)
                );
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns the number of moves that are left, and the last refusal that waiting may end.
    async fn start_moves(&mut self, ranges: &[(Interval, GroupId)]) -> Result<(usize, Option<drover_client::Error>)> {
        let Connection { client, actor } = self.connection;
        let live = JobFilter { ended: Some(false), ..JobFilter::default() };
        let jobs = retry!(client.jobs(&live))?.into_iter().filter_map(|status| status.job);
        let moving: Vec<_> = jobs.filter_map(|job| bounded(&job.start, job.end.as_ref())).collect();
        let map = retry!(client.routes())?;
        let (running, mut due): (Vec<_>, Vec<_>) = moves(ranges, &map.routes)
            .into_iter()
            .partition(|(_, keys, _)| moving.iter().any(|job| job.overlaps(keys)));
        let left = running.len() + due.len();
        let mut refusal = None;
        due.truncate(MOVES_AT_ONCE.saturating_sub(running.len()));
        for (route, keys, target) in due {
            self.runner.check_open(self.id).await?;
            let expected = map.version;
            let what = MoveWhat::Range(keys);
            let max_pause = Some(MAX_PAUSE);
            let request = MoveRequest { expected, route, what, target, max_pause, max_bytes_per_second: None };
            match client.start_move(&request, actor).await {
                Ok(job) => self.started.push(JobId(job.job_id)),
                Err(error) if matches!(error.reason, Reason::VersionMismatch | Reason::UnknownRoute) => {
                    // Usually the routes have changed. If the claim has ended instead, a stall must report that, so
                    // that the runner takes another.
                    refusal = Some(error);
                    break;
                }
                Err(error) if error.reason == Reason::FailedPrecondition || is_temporary(&error) => {
                    refusal = Some(error)
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok((left, refusal))
    }
}

fn stalled(message: &str) -> Error {
    drover_client::Error::definite(Reason::Timeout, message).into()
}
