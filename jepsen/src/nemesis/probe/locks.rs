//! Questions about the locks of transactions.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use drover_client::{MoveRequest, Reason, TransactionStatus, TxnId};
use drover_testkit::moves::route_of;
use drover_wire::proto::v1::TxnCommitRequest;
use drover_wire::proto::v1::txn_client::TxnClient;
use drover_wire::status_to_error;
use rand::Rng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::history::GOES_ON;
use super::moves::LONG_PAUSE;
use super::requests::puts;
use super::{BANDS, COMES, Ground, Held, LOOK, SOON, Told, drivers, told};
use crate::nemesis::Nemesis;

/// How long a refused transaction may keep its locks: they are rolled back behind its answer.
const UNLOCKED: Duration = Duration::from_secs(15);
/// How long a commit may take that stands still for a while, in milliseconds.
const PATIENT_MS: u32 = 30_000;

impl Nemesis {
    /// The first time it stands still before it locks the second key. The other time it locks both, and is rolled back.
    pub(super) async fn late_lock(&self, rng: &mut StdRng) -> Told {
        let (late, other) = self.two_nodes(rng)?;
        let (mut first, mut second) =
            (TxnClient::connect(self.url(late)).await?, TxnClient::connect(self.url(other)).await?);
        let (id, name) = (TxnId(rng.random()), rng.random::<u32>());
        let [from, read, to] = BANDS.map(|band| Bytes::from(format!("{band}{name:08x}")));
        let keys = [from, to];
        let now = self.now().await?;
        // What it has read has changed: it cannot be committed.
        told(self.client.put(read.clone(), "1").await)?;
        let request = |attempt| TxnCommitRequest {
            read_keys: vec![read.clone()],
            // As long as the server allows by itself.
            timeout_ms: 0,
            ..puts(id, attempt, now, &keys)
        };
        let unsent = Held::at(self, "txn.prepare_secondary.unsent", &[late])?;
        let rolled_back = async {
            unsent.comes().await?;
            let refused = second.commit(request(2)).await.err().map(|status| status_to_error(&status).reason);
            ensure!(refused == Some(Reason::TxnConflict), "it was not refused for what has changed: {refused:?}");
            self.unlocked(id).await?;
            let prepared = Held::at(self, "txn.prepared", &[late])?;
            drop(unsent);
            tokio::time::sleep(GOES_ON * 2).await;
            let locked = self.locked_by(id).await;
            drop(prepared);
            locked
        };
        let (_, locked) = tokio::join!(first.commit(request(1)), rolled_back);
        let locked = locked?;
        Ok((!locked.is_empty()).then(|| format!("transaction {id} was rolled back, and has locked {locked:?} since")))
    }

    /// Waits until the locks of a transaction are gone. Its answer does not.
    async fn unlocked(&self, id: TxnId) -> Result<()> {
        ensure!(self.comes_to(id, 0, UNLOCKED).await?, "the locks of transaction {id} stay after it was answered");
        Ok(())
    }

    /// Whether a transaction is seen with so many locks `within` some time.
    async fn comes_to(&self, id: TxnId, locks: usize, within: Duration) -> Result<bool> {
        let until = Instant::now() + within;
        while self.locked_by(id).await?.len() != locks {
            if Instant::now() > until {
                return Ok(false);
            }
            tokio::time::sleep(LOOK * 5).await;
        }
        Ok(true)
    }

    /// The keys that a transaction has locked.
    async fn locked_by(&self, id: TxnId) -> Result<Vec<Bytes>> {
        let (mut locked, mut cursor) = (Vec::new(), None);
        loop {
            let page = told(self.client.prepared_transactions(cursor).await)?;
            let next = page.cursor.clone();
            locked.extend(told(page.whole())?.into_iter().filter(|txn| txn.id == id).flat_map(|txn| txn.keys));
            if next.is_none() {
                return Ok(locked);
            }
            cursor = next;
        }
    }

    /// Its coordinator stands still, and so does whoever has met its lock, before he rolls it back.
    pub(super) async fn kept_alive(&self, rng: &mut StdRng) -> Told {
        let (late, other) = self.two_nodes(rng)?;
        let (mut txns, door) =
            (TxnClient::connect(self.url(late)).await?, self.cluster.plain_client(other, COMES).await?);
        let (id, name) = (TxnId(rng.random()), rng.random::<u32>());
        let [primary, _, second] = BANDS.map(|band| Bytes::from(format!("{band}{name:08x}")));
        let now = self.now().await?;
        let request = TxnCommitRequest { timeout_ms: 0, ..puts(id, 1, now, &[primary.clone(), second]) };
        let heartbeat = Held::at(self, "txn.heartbeat.unsent", &[late])?;
        let prepared = Held::at(self, "txn.prepared", &[late])?;
        let alive = self.cluster.plain_client(other, SOON).await?;
        let rollback = Held::at(self, "txn.rollback.unsent", &self.cluster.nodes())?;
        let is_kept = async {
            prepared.comes().await?;
            let (mut readers, key) = (JoinSet::new(), primary.clone());
            // It waits for the lock, and looks after it when its time is over. Whoever does that goes on with it only as long as it waits.
            readers.spawn(async move { door.get(key).await.is_ok() });
            rollback.comes().await?;
            let mut status = told(alive.keep_transaction_alive(id, primary.clone()).await)?;
            drop(rollback);
            let until = Instant::now() + GOES_ON * 2;
            while Instant::now() < until && matches!(status, TransactionStatus::Prepared { .. }) {
                tokio::time::sleep(LOOK).await;
                status = told(alive.keep_transaction_alive(id, primary.clone()).await)?;
            }
            drop((prepared, heartbeat));
            anyhow::Ok(status)
        };
        let (_, status) = tokio::join!(txns.commit(request), is_kept);
        let status = status?;
        let lives = matches!(status, TransactionStatus::Prepared { .. });
        Ok((!lives).then(|| format!("transaction {id} was kept alive, and is {status:?}")))
    }

    pub(super) async fn reused(&self, rng: &mut StdRng) -> Told {
        let (node, _) = self.two_nodes(rng)?;
        let mut txns = TxnClient::connect(self.url(node)).await?;
        let (id, name) = (TxnId(rng.random()), rng.random::<u32>());
        let [first, second, third] = BANDS.map(|band| Bytes::from(format!("{band}{name:08x}")));
        // Otherwise nothing is left of the first one where the other one begins.
        let map = told(self.client.routes().await)?;
        let group = |key: &Bytes| anyhow::Ok(route_of(&map, key)?.group_id);
        let [one, other, last] = [group(&first)?, group(&second)?, group(&third)?];
        ensure!(one != other && other != last, "one group has two of the keys");
        let now = self.now().await?;
        txns.commit(puts(id, 1, now, &[first, second.clone()])).await?;
        self.unlocked(id).await?;
        let now = self.now().await?;
        match txns.commit(puts(id, 2, now, &[second, third])).await.map_err(|status| status_to_error(&status)) {
            Ok(_) => Ok(Some(format!("two transactions were committed as {id}"))),
            Err(error) if error.reason == Reason::TxnReused => Ok(None),
            Err(error) => bail!("{error}"),
        }
    }

    /// A key of its own that another group serves than the source of `ground`.
    async fn elsewhere(&self, ground: &Ground, rng: &mut StdRng) -> Result<Bytes> {
        let (map, name) = (told(self.client.routes().await)?, rng.random::<u32>());
        let mut keys = BANDS.into_iter().map(|band| Bytes::from(format!("{band}{name:08x}")));
        let is_elsewhere = |key: &Bytes| route_of(&map, key).is_ok_and(|route| route.group_id != ground.source.0);
        keys.find(is_elsewhere).context("one group has all of the keys")
    }

    /// The range of its second key is fenced when it has locked the first one. Another move might wait for that lock.
    pub(super) async fn lock_at_fence(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let (node, _) = self.two_nodes(rng)?;
        let mut txns = TxnClient::connect(self.url(node)).await?;
        let (id, keys) = (TxnId(rng.random()), [self.elsewhere(&ground, rng).await?, ground.moves.clone().into()]);
        let now = self.now().await?;
        let request = TxnCommitRequest { timeout_ms: PATIENT_MS, ..puts(id, 1, now, &keys) };
        let second = Held::at(self, "txn.prepare_secondary.unsent", &[node])?;
        let meets_fence = async {
            ensure!(self.comes_to(id, 1, SOON).await?, "transaction {id} has not locked its first key");
            // Locks are listed only as long as reads are served.
            let fenced = Held::at(self, "move.fence_reads.unsent", &drivers(&self.cluster))?;
            let job = self.begin_move(&ground.asked).await?;
            fenced.comes().await?;
            drop(second);
            let lets_go = self.comes_to(id, 0, SOON).await?;
            drop(fenced);
            self.over(job, stop).await.map(|()| lets_go)
        };
        let (_, lets_go) = tokio::join!(txns.commit(request), meets_fence);
        match lets_go? {
            true => Ok(None),
            false if self.is_alone => Ok(Some(format!("transaction {id} waits for a fence, and keeps its lock"))),
            false => bail!("transaction {id} keeps its lock, and other things break"),
        }
    }

    /// The lock of one transaction keeps the fence from sealing the range at once, and another one comes when that is gone. Their
    /// coordinator goes by an old map, in which nothing is fenced.
    pub(super) async fn lock_at_seal(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let (node, _) = self.two_nodes(rng)?;
        let keys = [self.elsewhere(&ground, rng).await?, ground.moves.clone().into()];
        let mut txns = TxnClient::connect(self.url(node)).await?;
        let mut commit = async |id| {
            let request = TxnCommitRequest { timeout_ms: PATIENT_MS, ..puts(id, 1, self.now().await?, &keys) };
            anyhow::Ok(txns.commit(request).await?)
        };
        let (first, second, drivers) = (TxnId(rng.random()), TxnId(rng.random()), drivers(&self.cluster));
        let stale = Held::at(self, "routes.heard", &[node])?;
        let fence = Held::at(self, "move.fence_writes.unsent", &drivers)?;
        let seal = Held::at(self, "move.seal.unsent", &drivers)?;
        let job = self.begin_move(&MoveRequest { max_pause: Some(LONG_PAUSE), ..ground.asked.clone() }).await?;
        fence.comes().await?;
        let prepared = Held::at(self, "txn.prepared", &[node])?;
        let drains = async {
            prepared.comes().await?;
            let fenced = Held::at(self, "move.fence_writes.answered", &drivers)?;
            drop(fence);
            fenced.comes().await?;
            drop((prepared, fenced));
            seal.comes().await
        };
        let (committed, drained) = tokio::join!(commit(first), drains);
        committed.and(drained)?;
        let prepared = Held::at(self, "txn.prepared", &[node])?;
        let is_sealed = async {
            // It gets no such lock, unless the fence is no obstacle.
            let is_locked = self.comes_to(second, keys.len(), GOES_ON).await;
            drop((seal, stale));
            self.follow(job, Instant::now() + SOON, stop, || false).await;
            let job = told(self.client.job(job).await)?.job.context("the job is not known")?;
            drop(prepared);
            anyhow::Ok(is_locked? && job.handed_over_version != 0)
        };
        let (_, is_left_behind) = tokio::join!(commit(second), is_sealed);
        if is_left_behind? {
            return Ok(Some(format!(
                "job {job} has handed its range over, in which transaction {second} holds a lock"
            )));
        }
        self.over(job, stop).await.map(|()| None)
    }

    /// It has read a key beside one that it has locked, and stands still while old versions are collected.
    pub(super) async fn long_lock(&self, rng: &mut StdRng) -> Told {
        let ground = self.ground(rng).await?;
        let (node, _) = self.two_nodes(rng)?;
        let mut txns = TxnClient::connect(self.url(node)).await?;
        let (id, keys) = (TxnId(rng.random()), [self.elsewhere(&ground, rng).await?, ground.stays.clone().into()]);
        let now = self.now().await?;
        let read_keys = vec![ground.moves.clone().into()];
        let request = TxnCommitRequest { read_keys, timeout_ms: PATIENT_MS, ..puts(id, 1, now, &keys) };
        let prepared = Held::at(self, "txn.prepared", &[node])?;
        let stands_still = async {
            ensure!(self.comes_to(id, keys.len(), SOON).await?, "transaction {id} has not locked its keys");
            let collected = self.collect(ground.source).await;
            drop(prepared);
            collected
        };
        let (committed, collected) = tokio::join!(txns.commit(request), stands_still);
        collected?;
        match committed.map_err(|status| status_to_error(&status)) {
            Ok(_) => Ok(None),
            Err(error) if matches!(error.reason, Reason::TxnTooOld | Reason::SnapshotTooOld) => {
                Ok(Some(format!("transaction {id} has lost its snapshot while it held a lock: {error}")))
            }
            Err(error) => bail!("{error}"),
        }
    }
}
