//! Elects one reaper among the nodes that serve the keyspace, and carries out its decisions.
//!
//! The reaper is the last writer of the clock row. Another node takes over once the row stops changing, so expiry depends
//! on no group's leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_etcdtypes::row::{CLOCK_KEY, lease_range, renewal_range};
use drover_front::metrics::Metrics;
use drover_front::{WatchRequest, WatchUpdates};
use drover_types::{Expectation, Timestamp, Versioned, escape};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::clock::Clock;
use super::gauges::Gauges;
use super::keep_alive::try_renew;
use super::pace::HEARTBEAT_MS;
use super::reaper::{Reaper, Task};
use super::repair::repair;
use super::revoke::expire;
use super::{finish_revocation, swap};
use crate::{Call, Error, Result, Store};

/// The time between a standby's reads of the clock row.
const POLL_INTERVAL: Duration = Duration::from_millis(HEARTBEAT_MS);
/// A standby takes over after this many reads without a new heartbeat. A read waits for a heartbeat that is in flight,
/// so a slow write alone causes no takeover.
const TAKEOVER_POLLS: u32 = 3;
/// Replaces [`TAKEOVER_POLLS`] until the standby has seen the current reaper advance the clock. Without the longer
/// wait, nodes whose watches lag would keep deposing each other and expire nothing.
const NEW_REAPER_POLLS: u32 = 12;
const CONCURRENT_TASKS: usize = 64;
/// The timeout for reading all leases, and for revoking one. Either can be far larger than a request.
const BULK_TIMEOUT: Duration = Duration::from_secs(120);

/// Repairs the leases after a recovery, and expires them whenever no other node does. Never returns.
pub(crate) async fn reap(store: Arc<Store>, metrics: &Metrics) {
    tokio::join!(repair(&store), take_turns(Arc::clone(&store), metrics));
}

async fn take_turns(store: Arc<Store>, metrics: &Metrics) {
    let id = rand::random_range(1..=u64::MAX);
    loop {
        if let Err(error) = async { run(&store, id, stand_by(&store, id).await?, metrics).await }.await {
            tracing::debug!(%error, "this node cannot expire etcd leases now");
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// A version of the clock row, and when this node first read it.
#[derive(Clone, Copy)]
struct ObservedClock {
    version: Option<Timestamp>,
    at: Instant,
}

impl ObservedClock {
    fn now(version: Option<Timestamp>) -> Self {
        Self { version, at: Instant::now() }
    }

    fn elapsed_ms(self) -> u64 {
        u64::try_from(self.at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

/// Waits until this node may become the reaper: the clock row is absent, has stopped changing, or already names this
/// node.
async fn stand_by(store: &Arc<Store>, id: u64) -> Result<ObservedClock> {
    let mut seen = ObservedClock::now(None);
    let mut polls = 0;
    let mut first = None;
    while let Some(row) = Call::background(store).reader().get(CLOCK_KEY.into()).await? {
        let version = Some(row.commit_ts);
        (seen, polls) = if seen.version == version { (seen, polls + 1) } else { (ObservedClock::now(version), 0) };
        let Clock { reaper, now_ms, .. } = Clock::of(&row);
        first = first.filter(|(earlier, _)| *earlier == reaper).or(Some((reaper, now_ms)));
        let max_polls = if first == Some((reaper, now_ms)) { NEW_REAPER_POLLS } else { TAKEOVER_POLLS };
        if polls >= max_polls || reaper == id {
            return Ok(seen);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(ObservedClock::now(None))
}

/// Runs a reaper until it is deposed, unless the clock row has changed since it was `seen`.
async fn run(store: &Arc<Store>, id: u64, seen: ObservedClock, metrics: &Metrics) -> Result<()> {
    let Some((mut reaper, mut updates)) = load(&bulk_call(store), id, seen).await? else { return Ok(()) };
    let mut ticks = interval(Duration::from_millis(HEARTBEAT_MS));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut heartbeats = FuturesUnordered::new();
    let mut tasks = FuturesUnordered::new();
    let mut gauges = Gauges::new(metrics);
    while !reaper.is_deposed() {
        while tasks.len() < CONCURRENT_TASKS
            && let Some((lease, task)) = reaper.take_due()
        {
            gauges.task_started(lease, task);
            tasks.push(async move { (lease, task, perform(&bulk_call(store), lease, task).await) });
        }
        tokio::select! {
            update = updates.next() => {
                let (update, _charge) = update.ok_or(Error::STOPPED)??;
                let now_ms = seen.elapsed_ms();
                for event in update.events {
                    observe(&mut reaper, &event.position.key, event.version, now_ms);
                }
            }
            _ = ticks.tick(), if heartbeats.is_empty() => {
                gauges.update(&reaper);
                heartbeats.extend(reaper.heartbeat().map(|(expect, value)| send_heartbeat(store, expect, value)));
            }
            Some(written) = heartbeats.next() => match written {
                Ok(Some(at)) => reaper.wrote(at),
                // Another write to the clock row came first. The watch will deliver it.
                Ok(None) => {}
                Err(error) => tracing::debug!(%error, "the clock of the etcd leases has stopped"),
            },
            Some((lease, task, result)) = tasks.next() => if let Err(error) = result {
                tracing::debug!(%error, lease, "an etcd lease was not revoked; retrying");
                reaper.retry(lease, task, error == Error::NO_SPACE);
            }
        }
    }
    Ok(())
}

/// Reads all leases at one snapshot, and watches their changes from there.
async fn load(call: &Call, id: u64, seen: ObservedClock) -> Result<Option<(Reaper, WatchUpdates)>> {
    let view = call.now().await?;
    let clock = view.get(CLOCK_KEY.into()).await?;
    if clock.as_ref().map(|row| row.commit_ts) != seen.version {
        return Ok(None);
    }
    let mut reaper = Reaper::new(id, clock.as_ref());
    let keys = lease_range().hull(&renewal_range());
    debug_assert!(keys.contains(CLOCK_KEY));
    view.scan(&keys, 0, |rows| {
        rows.into_iter().for_each(|row| observe(&mut reaper, &row.key, Some(row.version), seen.elapsed_ms()));
        Ok(())
    })
    .await?;
    let mut request = WatchRequest::range(keys);
    request.keyspace = call.store.attachment.id();
    request.after = Some(view.at);
    Ok(Some((reaper, call.session.open_watch(request, call.timeout()).await?)))
}

fn observe(reaper: &mut Reaper, key: &[u8], row: Option<Versioned>, now_ms: u64) {
    if let Err(error) = reaper.observe(key, row, now_ms) {
        tracing::warn!(%error, key = %escape(key), "an etcd lease cannot expire; detach the keyspace and delete the row");
    }
}

async fn send_heartbeat(store: &Arc<Store>, expect: Expectation, value: Option<Bytes>) -> Result<Option<Timestamp>> {
    swap(&Call::background(store), CLOCK_KEY.into(), expect, value).await
}

async fn perform(call: &Call, lease: i64, task: Task) -> Result<()> {
    match task {
        Task::Expire(renewal) => expire(call, lease, renewal.at).await,
        Task::Renew => try_renew(call, lease).await.map(drop),
        Task::Finish => finish_revocation(call, lease).await,
    }
}

fn bulk_call(store: &Arc<Store>) -> Call {
    let mut call = Call::background(store);
    call.deadline = call.deadline.max(Instant::now() + BULK_TIMEOUT);
    call
}
