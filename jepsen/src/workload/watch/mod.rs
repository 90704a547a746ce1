//! Watches the workloads' keys, and records the events and the stored data for [`crate::check::watch`].

mod etcd;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use drover_checkers::history::Recorder;
use drover_client::{ChangesQuery, Client, Error, Interval, ScanQuery, Timestamp, Versioned, WatchBatch, WatchQuery};
use drover_etcdtypes::row::{Envelope, user_key};
use drover_workloads::unexpected_value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::Clients;
use crate::check::watch::{Batch, Change, Mode, Version, Watched};
use crate::cluster::READY_TIMEOUT;

/// The watchers of each side: the start of their keys, and how they consume events.
const WATCHERS: [(&str, Mode); 4] =
    [("", Mode::Steady), ("bank/", Mode::Steady), ("", Mode::Resuming), ("", Mode::Late)];
/// How long a resuming watcher stays on a node, and how long it then falls behind.
const SESSION: Duration = Duration::from_secs(2);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Outlasts any run.
const HOLD_LEASE: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Longer values are recorded as a checksum.
const MAX_VALUE_BYTES: usize = 32;

/// The running watchers of a test.
#[derive(Debug)]
pub struct Watchers {
    client: Client,
    /// The timestamp that every watcher must reach, once the workloads have ended.
    end: Arc<OnceLock<Timestamp>>,
    give_up: CancellationToken,
    tasks: JoinSet<Watched>,
}

impl Watchers {
    /// Starts watchers through each of `sides`, and holds back garbage collection for them.
    ///
    /// # Errors
    /// If the hold is refused.
    pub async fn start(sides: &[Clients], recorder: &Arc<Recorder>) -> Result<Self> {
        let client = sides[0].own.with_deadline(READY_TIMEOUT);
        let start = hold_history(&client, "watchers").await?;
        let mut all = Self { client, end: Arc::default(), give_up: CancellationToken::new(), tasks: JoinSet::new() };
        for (turn, (clients, (keys, mode))) in sides.iter().flat_map(|side| WATCHERS.map(|one| (side, one))).enumerate()
        {
            let keyspace = clients.own.keyspace_name().to_owned();
            let keys = keys.to_owned();
            // On the old prefix, watching all of `default` also shows any event that leaks with its route key.
            let interval = if keys.is_empty() { Interval::all() } else { clients.below(&keys) };
            let mut watcher = Watcher {
                clients: clients.clone(),
                turn,
                interval,
                end: Arc::clone(&all.end),
                recorder: Arc::clone(recorder),
                seen: Watched { keyspace, keys, mode, start: start.raw(), ..Watched::default() },
            };
            let give_up = all.give_up.clone();
            all.tasks.spawn(async move {
                let ended = give_up.run_until_cancelled(watcher.run()).await;
                let ended = ended.context("it did not catch up after healing").and_then(|ended| Ok(ended?));
                Watched { error: ended.err().map(|error| error.to_string()), ..watcher.seen }
            });
        }
        Ok(all)
    }

    /// Lets the watchers reach the current timestamp, and returns what they saw.
    ///
    /// # Errors
    /// If the cluster issues no timestamp.
    pub async fn finish(self) -> Result<Vec<Watched>> {
        let now = self.client.now().await?;
        self.end.get_or_init(|| now);
        let mut all = std::pin::pin!(self.tasks.join_all());
        if let Ok(seen) = tokio::time::timeout(READY_TIMEOUT, &mut all).await {
            return Ok(seen);
        }
        self.give_up.cancel();
        Ok(all.await)
    }
}

/// Keeps all versions from now on, and returns the timestamp of the hold.
pub(super) async fn hold_history(client: &Client, name: &str) -> Result<Timestamp> {
    let hold = || client.set_hold(name, None, HOLD_LEASE, "jepsen");
    // A new cluster takes a moment to reach the version that holds need.
    Ok(drover_testkit::wait::wait_until("a hold", READY_TIMEOUT, hold).await?.at)
}

struct Watcher {
    clients: Clients,
    /// Selects the next node.
    turn: usize,
    interval: Interval,
    end: Arc<OnceLock<Timestamp>>,
    recorder: Arc<Recorder>,
    seen: Watched,
}

impl Watcher {
    async fn run(&mut self) -> Result<(), Error> {
        while self.seen.mode == Mode::Late && self.end.get().is_none() {
            sleep(POLL_INTERVAL).await;
        }
        self.follow().await?;
        while !self.has_ended() {
            // Faults may prevent this scan, but not the last one.
            let _ = self.scan(self.clients.own.clone()).await;
            sleep(SESSION).await;
            self.follow().await?;
        }
        let client = self.clients.own.with_deadline(READY_TIMEOUT);
        let start = Timestamp::from_raw(self.seen.start);
        let mut pages = client.changes(ChangesQuery::new(self.interval.clone(), start, self.resolved()));
        while let Some(page) = pages.next_page().await? {
            for change in page.changes {
                let stored = match (&self.clients.etcd, change.value) {
                    (Some(_), _) if user_key(&change.key).is_none() => continue,
                    (Some(etcd), Some(value)) => {
                        let envelope = Envelope::decode(value.clone()).map_err(|_| unexpected_value(&value))?;
                        self.key_value(
                            etcd,
                            &envelope.into_key_value(change.key, etcd.revision(change.commit_ts.raw())),
                        )?
                    }
                    (_, value) => self.version(&change.key, change.commit_ts, value.as_ref(), change.expire_at)?,
                };
                self.seen.stored.push(stored);
            }
        }
        self.scan(client).await
    }

    /// Runs one watch from the last resolved timestamp.
    async fn follow(&mut self) -> Result<(), Error> {
        if let Some(etcd) = self.clients.etcd.clone() {
            return self.follow_etcd(&etcd).await;
        }
        let query =
            WatchQuery::new(self.interval.clone()).after(self.resolved()).previous().progress(PROGRESS_INTERVAL);
        let resumes = self.seen.mode == Mode::Resuming && self.end.get().is_none();
        self.turn += 1;
        let mut watch = match resumes {
            true => match self.clients.gateways[self.turn % self.clients.gateways.len()].watch(query).await {
                Ok(watch) => watch,
                // The node may be down. A lasting refusal fails the last watch.
                Err(_) => return Ok(()),
            },
            false => self.clients.own.with_deadline(READY_TIMEOUT).watch(query).await?,
        };
        let until = Instant::now() + SESSION;
        while !self.has_ended() {
            tokio::select! {
                batch = watch.next() => self.record(&batch?)?,
                () = tokio::time::sleep_until(until), if resumes => break,
            }
        }
        Ok(())
    }

    fn record(&mut self, batch: &WatchBatch) -> Result<(), Error> {
        let mut changes = Vec::new();
        for event in &batch.events {
            let (value, expire_at) = event.version.as_ref().map(|put| (&put.value, put.expire_at)).unzip();
            let version = self.version(&event.key, event.timestamp, value, expire_at.flatten())?;
            let previous = event.previous.as_ref().map(|previous| self.live(&event.key, previous)).transpose()?;
            changes.push(Change { version, previous });
        }
        let time = self.recorder.now();
        let resolved = batch.resolved_ts.raw();
        self.seen.batches.push(Batch { time, resolved, changes, scan: None });
        Ok(())
    }

    /// Records a scan at the resolved timestamp.
    async fn scan(&mut self, client: Client) -> Result<(), Error> {
        let rows = match &self.clients.etcd {
            Some(etcd) => self.list_etcd(etcd).await?,
            None => self.list(client).await?,
        };
        let time = self.recorder.now();
        let resolved = self.resolved().raw();
        self.seen.batches.push(Batch { time, resolved, changes: Vec::new(), scan: Some(rows) });
        Ok(())
    }

    /// Scans in small pages and in alternating directions.
    async fn list(&self, client: Client) -> Result<Vec<Version>, Error> {
        let query = ScanQuery::new(self.interval.clone()).at(self.resolved()).page(40, 0);
        let reverse = self.turn.is_multiple_of(2);
        let mut pages = client.scan(if reverse { query.reverse() } else { query });
        let mut rows = Vec::new();
        while let Some(page) = pages.next_page().await? {
            for entry in page.entries {
                rows.push(self.live(&entry.key, &entry.version)?);
            }
        }
        if reverse {
            rows.reverse();
        }
        Ok(rows)
    }

    fn resolved(&self) -> Timestamp {
        Timestamp::from_raw(self.seen.batches.last().map_or(self.seen.start, |batch| batch.resolved))
    }

    fn has_ended(&self) -> bool {
        self.end.get().is_some_and(|end| self.resolved() >= *end)
    }

    fn live(&self, key: &[u8], version: &Versioned) -> Result<Version, Error> {
        self.version(key, version.commit_ts, Some(&version.value), version.expire_at)
    }

    fn version(
        &self,
        key: &[u8],
        ts: Timestamp,
        value: Option<&Bytes>,
        expire_at: Option<Timestamp>,
    ) -> Result<Version, Error> {
        let value = value.map(|value| match value.len() > MAX_VALUE_BYTES {
            true => format!("checksum {:08x}", crc_fast::crc32_iscsi(value)),
            false => value.escape_ascii().to_string(),
        });
        let expire_at = expire_at.map(Timestamp::raw);
        Ok(Version { ts: ts.raw(), key: self.clients.name(key)?, value, expire_at, etcd: None })
    }
}
