//! Whole backups, restores and prunes in memory, with tiny parts.

mod aws;
mod by_hand;
mod claims;
mod create;
mod damage;
mod encryption;
mod files;
mod in_place;
mod keyspaces;
mod lanes;
mod lineage;
mod model;
mod prune;
mod redis;
mod repair;
mod restore;
mod revert;
mod served;
mod shared;
mod spans;
mod steps;

use std::sync::Arc;
use std::time::Duration;

use drover_client::{Ancestor, ClusterHistory, Descent, End, HistoryId, Interval, Timestamp};
use drover_journal::{Options, Store};
use futures::future::{LocalBoxFuture, MaybeDone, maybe_done};
use model::{CLUSTER, Model, ts};
use object_store::memory::InMemory;
use steps::{SteppedStore, Steps};

use crate::format::part::Sizes;
use crate::*;

const HOUR: Duration = Duration::from_secs(3_600);
/// The time at which a target starts, after everything that a source does.
const LATER_MS: u64 = 1_000_000;

/// A source cluster and a repository.
#[derive(Default)]
struct World {
    source: Model,
    store: Arc<InMemory>,
}

fn full() -> CreateOptions {
    CreateOptions::default()
}

fn incremental() -> CreateOptions {
    CreateOptions { incremental: true, ..full() }
}

fn of(backup: &BackupJob) -> RestoreOptions {
    RestoreOptions { id: Some(backup.id.clone()), ..RestoreOptions::default() }
}

fn only(keyspace: &str) -> RestoreOptions {
    RestoreOptions { keyspace: Some(keyspace.to_owned()), ..RestoreOptions::default() }
}

fn range(start: &'static str, end: &'static str) -> Interval {
    Interval::new(start, End::Key(end.into())).unwrap()
}

/// A history of cluster version 0.8, with the id that every model has by default.
fn founded(number: u8) -> ClusterHistory {
    ClusterHistory { id: Some(HistoryId([number; 16])), ..ClusterHistory::unknown(CLUSTER) }
}

fn upgraded(number: u8) -> ClusterHistory {
    let before = Ancestor { cluster: CLUSTER, id: None, descent: Descent::Upgrade, until: Timestamp::ZERO };
    ClusterHistory { ancestors: vec![before], ..founded(number) }
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T>, expected: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

/// The live rows as `key=value`.
fn listed(cluster: &Model) -> String {
    let pairs = cluster.rows().into_iter().map(|row| [row.key, row.value.unwrap()].join(&b'='));
    String::from_utf8(pairs.collect::<Vec<_>>().join(&b' ')).unwrap()
}

impl World {
    /// A full backup, and changes after it.
    async fn changed() -> (Self, BackupJob) {
        let world = Self::default();
        for key in ["a", "b", "c", "d", "e", "x"] {
            world.source.write(key, Some("old"), None);
        }
        let first = world.backup(full()).await;
        // The versions of one key span two parts.
        for value in ["1", "2", "3", "4", "5"] {
            world.source.write("b", Some(value), None);
        }
        world.source.write("c", None, None);
        world.source.write("y", Some("new"), Some(2 * LATER_MS));
        (world, first)
    }

    /// A process of its own. A block has two rows, a part four, and a batch three.
    async fn process(&self, cluster: &Model, access: Access) -> (Runner, Arc<Steps>) {
        let steps = Arc::new(Steps::default());
        let store = Store::new(Arc::new(SteppedStore(Arc::clone(&self.store), Arc::clone(&steps))));
        let options = Options::default().sync_interval(HOUR).write_attempts(1);
        let repository = Repository::on(store, "memory".to_owned(), access, options).await.unwrap();
        let mut runner = Runner::new(repository, Arc::new(cluster.through(&steps)));
        runner.sizes = Sizes { block_bytes: 28, part_bytes: 56 };
        runner.batch_rows = 3;
        (runner, steps)
    }

    async fn runner(&self, cluster: &Model) -> Runner {
        self.process(cluster, Access::Create).await.0
    }

    async fn repository(&self) -> Repository {
        self.runner(&self.source).await.repository
    }

    async fn catalog(&self) -> Catalog {
        self.repository().await.catalog().await.unwrap()
    }

    async fn backup(&self, options: CreateOptions) -> BackupJob {
        self.runner(&self.source).await.create(&options).await.unwrap().backup.job
    }

    async fn prune(&self, retention: Retention) -> Pruned {
        self.repository().await.prune(&retention, None).await.unwrap()
    }

    /// Restores into a new cluster, and returns its rows.
    async fn restored(&self, options: RestoreOptions) -> Result<Vec<Row>> {
        let target = Model::starting_at(LATER_MS);
        self.process(&target, Access::Read).await.0.restore(&options).await.map(|_| target.rows())
    }

    async fn assert_restorable(&self, backup: &BackupJob) {
        assert_eq!(self.restored(of(backup)).await.unwrap(), self.source.rows_at(backup.at));
    }

    /// Runs `work` in a new process, which stops after `step` calls unless it ends first.
    async fn until<'a, T>(
        &self,
        step: usize,
        cluster: &Model,
        work: impl AsyncFnOnce(Runner) -> T + 'a,
    ) -> Stopped<'a, T> {
        let (runner, steps) = self.process(cluster, Access::Create).await;
        *steps.left.lock() = Some(step);
        let mut work = maybe_done(Box::pin(async move { work(runner).await }) as LocalBoxFuture<'a, T>);
        let has_ended = steps.stopped.run_until_cancelled(&mut work).await.is_some();
        Stopped { steps, work, has_ended }
    }
}

/// A stopped process. To all others it is dead until it wakes.
struct Stopped<'a, T> {
    steps: Arc<Steps>,
    work: MaybeDone<LocalBoxFuture<'a, T>>,
    has_ended: bool,
}

impl<T> Stopped<'_, T> {
    async fn wake(&mut self) -> T {
        self.steps.woken.cancel();
        (&mut self.work).await;
        std::pin::Pin::new(&mut self.work).take_output().unwrap()
    }
}
