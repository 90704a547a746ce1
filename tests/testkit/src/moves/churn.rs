//! Splits, moves and merges the ranges of one keyspace.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use drover_client::{Client, End, GroupId, Interval, MergeOptions, MergeProgress, MoveRequest, MoveWhat, RouteId};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{Pace, route_of, running_jobs};
use crate::cluster::TIMEOUT;
use crate::wait::wait_until;

const ACTOR: &str = "churn";

/// Changes the routes of its client's keyspace. Each step retries until the routes show its result, so nodes may fail
/// meanwhile.
pub struct Churn {
    /// The client that requests the changes.
    pub client: Client,
    /// At least two data groups.
    pub groups: Vec<GroupId>,
}

/// A [`Churn`] that runs in the background until it is finished or dropped.
pub struct Churning {
    moves: watch::Receiver<usize>,
    task: JoinHandle<Option<Result<()>>>,
    _cancel: DropGuard,
}

impl Churning {
    /// The number of moves that have completed, without those that merges need.
    pub fn moves(&self) -> usize {
        *self.moves.borrow()
    }

    /// Waits until `count` more moves have completed.
    ///
    /// # Panics
    /// If a step times out.
    pub async fn wait_moves(&self, count: usize) {
        let goal = self.moves() + count;
        self.moves.clone().wait_for(|moves| *moves >= goal).await.expect("the ranges keep moving");
    }

    /// Completes the current round, so there has been a split, a move and a merge at every key.
    ///
    /// # Panics
    /// If a step has timed out.
    pub async fn finish(self) {
        drop(self.moves);
        self.task.await.expect("the task does not panic").transpose().expect("the ranges keep moving");
    }
}

impl Churn {
    /// Splits at each of `keys` and moves the upper part to another group, and then merges the parts again.
    /// Repeats that round in the background.
    pub fn start(self, keys: &[impl AsRef<[u8]>]) -> Churning {
        self.start_paced(keys, Duration::ZERO)
    }

    /// Like [`Self::start`], but leaves the processor to the workload for `rest` after each move and merge.
    pub fn start_paced(self, keys: &[impl AsRef<[u8]>], rest: Duration) -> Churning {
        assert!(!keys.is_empty(), "a round needs a key");
        let keys: Vec<Bytes> = keys.iter().map(|key| Bytes::copy_from_slice(key.as_ref())).collect();
        let (counter, moves) = watch::channel(0);
        let cancel = CancellationToken::new();
        let _cancel = cancel.clone().drop_guard();
        // The compiler cannot prove that the futures of async closures are `Send`, so they get their own thread.
        let task = tokio::task::spawn_blocking(move || {
            tokio::runtime::Handle::current().block_on(cancel.run_until_cancelled(async {
                loop {
                    self.round(&keys, rest, &counter).await.inspect_err(|error| eprintln!("{error:#}"))?;
                    if counter.is_closed() {
                        return Ok(());
                    }
                }
            }))
        });
        Churning { moves, task, _cancel }
    }

    async fn round(&self, keys: &[Bytes], rest: Duration, moves: &watch::Sender<usize>) -> Result<()> {
        for key in keys {
            let source = self.split(key).await?;
            let position = self.groups.iter().position(|group| *group == source).unwrap_or_default();
            let target = self.groups.iter().chain(&self.groups).skip(position).find(|group| **group != source);
            self.place(key, *target.context("a move needs a second data group")?).await?;
            moves.send_modify(|moves| *moves += 1);
            tokio::time::sleep(rest).await;
        }
        for key in keys {
            self.merge(key).await?;
            tokio::time::sleep(rest).await;
        }
        Ok(())
    }

    /// Makes `key` the first key of a route, and returns that route's group.
    ///
    /// # Errors
    /// If that times out.
    pub async fn split(&self, key: &[u8]) -> Result<GroupId> {
        self.until("a split", key, async || {
            let map = self.client.routes().await?;
            let route = route_of(&map, key)?;
            if route.start != key {
                self.client.split_route(map.version, RouteId(route.route_id), key.to_vec(), ACTOR).await?;
            }
            Ok(GroupId(route.group_id))
        })
        .await
    }

    /// Moves the keys from `key` to the end of its route to `target`.
    ///
    /// # Errors
    /// If that times out.
    pub async fn place(&self, key: &[u8], target: GroupId) -> Result<()> {
        self.until("a move", key, async || {
            let map = self.client.routes().await?;
            let route = route_of(&map, key)?;
            if route.group_id == target.0 {
                return Ok(());
            }
            let request = MoveRequest {
                expected: map.version,
                route: RouteId(route.route_id),
                what: MoveWhat::Range(Interval::new(key.to_vec(), route.end.clone().map_or(End::Unbounded, End::Key))?),
                target,
                max_pause: Pace::RELAXED.max_pause,
                max_bytes_per_second: None,
            };
            bail!("started {:?}", self.client.start_move(&request, ACTOR).await?)
        })
        .await
    }

    /// Merges the route that starts at `key`, if there is one, into the route before it.
    ///
    /// # Errors
    /// If that times out.
    pub async fn merge(&self, key: &[u8]) -> Result<()> {
        let mut options = MergeOptions::default();
        options.max_pause = Pace::RELAXED.max_pause;
        self.until("a merge", key, async || {
            let routes = self.client.routes().await?.routes;
            let Some([left, right]) = routes.windows(2).find(|pair| pair[1].start == key) else { return Ok(()) };
            let plan = self.client.plan_merge(RouteId(left.route_id), RouteId(right.route_id), options).await?;
            match self.client.advance_merge(&plan, options, ACTOR).await? {
                MergeProgress::Merged(..) => Ok(()),
                progress => bail!("{progress:?}"),
            }
        })
        .await
    }

    /// Repeats `step` whenever no job is running, until it succeeds.
    async fn until<T>(&self, what: &str, key: &[u8], step: impl AsyncFn() -> Result<T>) -> Result<T> {
        let poll = async || {
            let jobs = running_jobs(&self.client).await?;
            ensure!(jobs.is_empty(), "running: {jobs:?}");
            step().await
        };
        Ok(wait_until(&format!("{what} at {}", key.escape_ascii()), 3 * TIMEOUT, poll).await?)
    }
}
