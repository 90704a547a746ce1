//! Starts linked splits, and times the faults so that they interrupt those and the ingestions.
//!
//! A link needs every node, so at random times nearly all splits would fall back to a copy. Each therefore waits until
//! the current kill and partition have ended, and holds back the next ones until it is in flight.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use drover_client::{End, GroupId, Interval, JobFilter, MoveRequest, MoveWhat, RouteId};
use drover_testkit::moves::route_of;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::{Notify, RwLock, RwLockReadGuard};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::jobs::EXTENDED_PAUSE;
use super::{Attempt, Fault, Nemesis};
use crate::cluster::{RANGES, READY_TIMEOUT};

/// The number of initially empty groups. Each of the workloads' ranges occupies at most one, so one is left as a target.
pub const SPARE_GROUPS: u64 = RANGES.len() as u64 + 1;
/// Minimum and maximum time for the nodes to reconnect before a split. The next faults become due meanwhile.
const RECONNECT_MS: (u64, u64) = (1_000, 2_000);
/// The longest delay from the start of an ingestion to its fault.
const MAX_FAULT_DELAY_MS: u64 = 150;
/// Every second split holds back the faults until it has linked, for at most this long.
const LINK_TIMEOUT: Duration = Duration::from_secs(5);
/// The others do so for a random time up to this, so that faults also hit the link itself.
const MAX_HEAD_START_MS: u64 = 300;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Orders the kills and partitions of a run with its splits and ingestions.
#[derive(Debug, Default)]
pub struct BulkSchedule {
    /// A fault shares this lock while it lasts, and a split takes it alone. The lock is fair.
    faults: RwLock<()>,
    announced: Notify,
}

impl BulkSchedule {
    /// Waits until a fault is about to begin.
    pub async fn fault_announced(&self) {
        self.announced.notified().await;
    }

    /// Waits for a split that is starting, and gives an ingestion a head start. Keep the guard while the fault lasts.
    pub(super) async fn before_fault(&self, rng: &mut StdRng) -> RwLockReadGuard<'_, ()> {
        let guard = self.faults.read().await;
        self.announced.notify_one();
        sleep(Duration::from_millis(rng.random_range(0..MAX_FAULT_DELAY_MS))).await;
        guard
    }
}

impl Nemesis {
    /// Moves one of the workloads' ranges into an empty group, until the move ends or `stop` fires.
    pub(super) async fn linked_split(
        &self,
        schedule: &BulkSchedule,
        rng: &mut StdRng,
        stop: &CancellationToken,
    ) -> Result<Attempt> {
        let without_faults = schedule.faults.write().await;
        self.cluster.wait_ready(READY_TIMEOUT).await?;
        if !self.rest(RECONNECT_MS, rng, stop).await {
            return Ok(Attempt::skipped("the run ended first"));
        }
        let Some(request) = self.draw_linked_split(rng).await? else {
            // Other faults have left routes in every group. An ordinary move may empty one.
            drop(without_faults);
            return self.moves(Fault::Move, rng, stop).await;
        };
        let head_start = match self.turns.fetch_add(1, Ordering::Relaxed) % 2 {
            0 => LINK_TIMEOUT,
            _ => Duration::from_millis(rng.random_range(0..MAX_HEAD_START_MS)),
        };
        let target = request.target;
        let mut moving = pin!(self.one_move(Fault::Move, request, rng, stop));
        tokio::select! {
            attempt = &mut moving => return attempt,
            _ = timeout(head_start, self.wait_linked(target)) => {}
        }
        drop(without_faults);
        moving.await
    }

    /// Returns `None` if no group is empty.
    async fn draw_linked_split(&self, rng: &mut StdRng) -> Result<Option<MoveRequest>> {
        let groups = self.client.groups().await?;
        let map = self.client.routes().await?;
        let is_empty = |group: &GroupId| map.routes.iter().all(|route| route.group_id != group.0);
        let data_groups = groups.iter().map(|group| GroupId(group.group_id));
        let Some(target) = data_groups.filter(|group| *group != GroupId::DEFAULT).find(is_empty) else {
            return Ok(None);
        };
        let range = RANGES[rng.random_range(0..RANGES.len())];
        let start = self.route_keys(&[format!("{range}/")]).remove(0);
        let route = route_of(&map, &start)?;
        let interval = Interval::new(start, route.end.clone().map_or(End::Unbounded, End::Key))?;
        Ok(Some(MoveRequest {
            expected: map.version,
            route: RouteId(route.route_id),
            what: MoveWhat::Range(interval),
            target,
            max_pause: Some(EXTENDED_PAUSE),
            max_bytes_per_second: None,
        }))
    }

    /// Waits until a move has linked its files into `target`.
    async fn wait_linked(&self, target: GroupId) {
        let filter = JobFilter { ended: Some(false), target: Some(target), ..JobFilter::default() };
        loop {
            let jobs = self.client.jobs(&filter).await.unwrap_or_default();
            if jobs.into_iter().filter_map(|status| status.job).any(|job| job.linked) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
