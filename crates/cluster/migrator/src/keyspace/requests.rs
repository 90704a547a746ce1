//! The keyspace driver's requests to the catalog and the groups.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::keyspace::{KeyspaceCommand, Keyspaces};
use drover_catalog::standby::Fence;
use drover_catalog::{CatalogCommandKind, RequestId};
use drover_coordinator::op::read::Locks;
use drover_coordinator::op::{self, Op};
use drover_coordinator::{Repeat, is_misrouted};
use drover_types::{
    CatalogVersion, Change, ChangesCursor, ChangesPage, ChangesQuery, Error, GroupId, Interval, KeyspaceStep, LockInfo,
    ReadOp, Reason, Summary, Timestamp,
};
use drover_wire::{GroupCall, GroupOp, decode_group_response, encode_group_request};
use futures::FutureExt;

use super::Driver;

const TIMEOUT_MS: u32 = 10_000;
const TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS as u64);
/// The interval between polls for locks, and between retries during a cutover.
const POLL: Duration = Duration::from_millis(5);
const LOCKS_PER_READ: u32 = 256;

/// What a step was chosen for.
pub(super) enum Subject {
    Marker(Bytes),
    Standby(Fence),
    Breaks,
    Keyspace { id: u32, version: CatalogVersion },
}

impl Subject {
    fn is_unchanged(&self, keyspaces: &Keyspaces) -> bool {
        match self {
            Subject::Marker(marker) => keyspaces.marker() == Some(marker),
            Subject::Standby(fence) => keyspaces.standby() == Some(*fence),
            Subject::Breaks => true,
            Subject::Keyspace { id, version } => keyspaces.get(*id).is_some_and(|now| now.version == *version),
        }
    }
}

/// Sends the requests of one step. They follow moves, but never carry a map in which the subject has changed.
pub(super) struct Requests<'a> {
    pub(super) driver: &'a Driver<'a>,
    pub(super) subject: Subject,
}

#[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
impl Driver<'_> {
    pub(super) async fn command(&self, command: KeyspaceCommand) -> Result<(), Error> {
        self.propose(CatalogCommandKind::Keyspace(command)).await
    }

    pub(super) async fn propose(&self, kind: CatalogCommandKind) -> Result<(), Error> {
        self.cluster.propose(RequestId::default(), kind, Instant::now() + TIMEOUT).await
    }

    pub(super) async fn fresh_timestamp(&self) -> Result<Timestamp, Error> {
        self.cluster.fresh_timestamp(Instant::now() + TIMEOUT).await
    }

    async fn call<R>(&self, group: GroupId, op: Op<GroupOp, R>, deadline: Instant) -> Result<R, Error> {
        let parts = &self.cluster.parts;
        let is_local = self.cluster.directory().running(group).is_some_and(|replica| replica.is_leader());
        if is_local && matches!(op.untyped(), GroupOp::Keyspace { .. }) {
            // Unlike the dispatcher, the node's service refuses a backfill when the disk is full.
            let (op, expected) = op.split();
            let request = encode_group_request(&GroupCall { group, timeout_ms: TIMEOUT_MS, pass_on: false, op });
            return expected.check(decode_group_response(parts.here.group_call(request).await)?);
        }
        self.cluster.call(group, op, Repeat::Read, deadline).await
    }
}

#[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
impl Requests<'_> {
    /// Sends an operation for the part of `interval` in its first route. Returns the reply and the rest.
    async fn send<R: Send + 'static>(
        &self,
        interval: &Interval,
        operation: &(dyn Fn(Interval, CatalogVersion) -> Op<GroupOp, R> + Sync),
    ) -> Result<(R, Option<Interval>), Error> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let catalog = self.driver.catalog();
            let map = catalog.routes().filter(|map| self.subject.is_unchanged(map.keyspaces())).ok_or_else(|| {
                Error::definite(Reason::VersionMismatch, "the keyspace has changed since the step began")
            })?;
            let route = map.route_of(interval.start());
            let part = route.interval.intersection(interval).expect("the route contains the start");
            let rest = part.end().as_key().and_then(|end| from(end, interval));
            let is_cutover = |error: &Error| is_misrouted(error.reason) || error.reason == Reason::RouteFenced;
            match self.driver.call(route.group, operation(part, map.version()), deadline).boxed().await {
                Ok(reply) => return Ok((reply, rest)),
                Err(error) if is_cutover(&error) && Instant::now() + TIMEOUT / 2 < deadline => {
                    tokio::time::sleep(POLL).await
                }
                Err(error) => return Err(error.reworded(|message| format!("group {}: {message}", route.group))),
            }
        }
    }

    /// Logs a step for each route of `interval`, in key order.
    pub(super) async fn log(&self, interval: &Interval, step: fn(Interval) -> KeyspaceStep) -> Result<(), Error> {
        let operation = |part, observed_version| op::group::keyspace_step(step(part), observed_version);
        let mut rest = Some(interval.clone());
        while let Some(interval) = rest {
            (_, rest) = self.send(&interval, &operation).await?;
        }
        Ok(())
    }

    /// Writes versions, which are in key order.
    pub(super) async fn backfill(&self, mut changes: &[Change]) -> Result<(), Error> {
        while let (Some(first), Some(last)) = (changes.first(), changes.last()) {
            let interval = Interval::point(first.key.clone()).hull(&Interval::point(last.key.clone()));
            let operation = |part: Interval, observed_version| {
                let within = &changes[..changes.partition_point(|change| part.contains(&change.key))];
                op::group::keyspace_step(KeyspaceStep::Backfill(within.to_vec()), observed_version)
            };
            let Some(rest) = self.send(&interval, &operation).await?.1 else { break };
            changes = &changes[changes.partition_point(|change| change.key < rest.start())..];
        }
        Ok(())
    }

    /// Reads one page, and returns it with the start of the next route.
    async fn page<R: Send + 'static>(
        &self,
        query: &ChangesQuery,
        read: &(dyn Fn(ChangesQuery) -> Op<ReadOp, R> + Sync),
    ) -> Result<(R, Option<ChangesCursor>), Error> {
        let rest = from(query.next_key(), &query.interval).ok_or_else(|| unexpected("cursor"))?;
        let operation = |part, version| {
            let mut query = query.clone();
            query.interval = part;
            read(query).routed_by(version)
        };
        let (reply, rest) = self.send(&rest, &operation).await?;
        Ok((reply, rest.map(|rest| ChangesCursor::new(rest.start().clone(), Timestamp::MAX))))
    }

    pub(super) async fn export(&self, query: &ChangesQuery) -> Result<ChangesPage, Error> {
        let (mut page, next_route) = self.page(query, &op::read::export).await?;
        page.cursor = page.cursor.or(next_route);
        Ok(page)
    }

    pub(super) async fn summarize(
        &self,
        query: &ChangesQuery,
        summary: Summary,
    ) -> Result<(u64, Option<ChangesCursor>), Error> {
        let ((value, cursor), next_route) = self.page(query, &|query| op::read::summarize(query, summary)).await?;
        Ok((value, cursor.or(next_route)))
    }

    /// Whether there is certainly nothing to export. Reads one page of each route at most.
    pub(super) async fn is_empty(&self, query: ChangesQuery) -> Result<bool, Error> {
        let mut query = query.page(1, 0);
        loop {
            match self.page(&query, &op::read::export).await? {
                (page, _) if page != ChangesPage::default() => return Ok(false),
                (_, None) => return Ok(true),
                (_, next_route) => query.cursor = next_route,
            }
        }
    }

    /// Whether every owner of `interval` serves reads at `at`.
    pub(super) async fn has_history(&self, interval: &Interval, at: Timestamp) -> Result<bool, Error> {
        let mut query = ChangesQuery::new(interval.clone(), at, at).page(1, 0);
        loop {
            match self.page(&query, &op::read::export).await {
                Ok((_, None)) => return Ok(true),
                Ok((_, next_route)) => query.cursor = next_route,
                Err(error) if error.reason == Reason::SnapshotTooOld => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until no transaction that started up to `started_by` has a lock in `interval`.
    pub(super) async fn drain(&self, interval: &Interval, started_by: Timestamp) -> Result<(), Error> {
        let deadline = Instant::now() + TIMEOUT;
        let mut poll = POLL;
        while let Some(lock) = self.find_lock(interval, started_by).await? {
            if Instant::now() >= deadline {
                return Err(Error::definite(Reason::Locked, format!("transaction {} holds a lock", lock.txn.id)));
            }
            if self.driver.cluster.resolve_locks(interval, Instant::now() + TIMEOUT).await? > 0 {
                tokio::time::sleep(poll).await;
                poll += Duration::from_millis(1);
            }
        }
        Ok(())
    }

    async fn find_lock(&self, interval: &Interval, started_by: Timestamp) -> Result<Option<LockInfo>, Error> {
        let operation = |interval, version| op::read::locks(interval, LOCKS_PER_READ).routed_by(version);
        let mut rest = Some(interval.clone());
        while let Some(interval) = rest {
            let (Locks { locks, resume }, next_route) = self.send(&interval, &operation).await?;
            if let Some(lock) = locks.into_iter().find(|lock| lock.start_ts <= started_by) {
                return Ok(Some(lock));
            }
            rest = resume.and_then(|key| from(&key, &interval)).or(next_route);
        }
        Ok(None)
    }
}

/// The keys of `interval` from `start` on.
fn from(start: &Bytes, interval: &Interval) -> Option<Interval> {
    Interval::new(start.clone(), interval.end().clone()).ok()
}

pub(super) fn unexpected(what: &str) -> Error {
    Error::definite(Reason::Internal, format!("unexpected {what} in a keyspace step"))
}
