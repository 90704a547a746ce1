//! Probes of transaction locks.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use drover_client::{MoveRequest, Reason, TransactionStatus, TxnId};
use drover_testkit::moves::route_of;
use drover_wire::proto::v1::TxnCommitRequest;
use drover_wire::proto::v1::txn_client::TxnClient;
use drover_wire::status_to_error;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::history::RESUME_TIME;
use super::moves::LONG_PAUSE;
use super::requests::puts;
use super::{Fixture, Held, POLL_INTERVAL, PREFIXES, ProbeResult, REQUEST_TIMEOUT, WAIT_TIMEOUT, drivers, required};
use crate::nemesis::Nemesis;

/// How long a rejected transaction may keep its locks. Rollback runs after the response.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for a stalled commit, in milliseconds.
const LONG_TIMEOUT_MS: u32 = 30_000;

impl Nemesis {
    /// The first attempt stalls before locking its second key. The second attempt locks both and is rolled back.
    pub(super) async fn late_lock(&self, rng: &mut StdRng) -> ProbeResult {
        let (late, other) = self.two_nodes(rng)?;
        let mut first = TxnClient::connect(self.url(late)).await?;
        let mut second = TxnClient::connect(self.url(other)).await?;
        let id = TxnId(rng.random());
        let name = rng.random::<u32>();
        let [from, read, to] = PREFIXES.map(|prefix| Bytes::from(format!("{prefix}{name:08x}")));
        let keys = [from, to];
        let now = self.now().await?;
        // Invalidate the transaction's read, so that it cannot commit.
        required(self.client.put(read.clone(), "1").await)?;
        let request = |attempt| TxnCommitRequest {
            read_keys: vec![read.clone()],
            // Use the server's default timeout.
            timeout_ms: 0,
            ..puts(id, attempt, now, &keys)
        };
        let unsent = Held::at(self, "txn.prepare_secondary.unsent", &[late])?;
        let rolled_back = async {
            unsent.reached().await?;
            let refused = second.commit(request(2)).await.err().map(|status| status_to_error(&status).reason);
            ensure!(refused == Some(Reason::TxnConflict), "expected a conflict, got {refused:?}");
            self.unlocked(id).await?;
            let prepared = Held::at(self, "txn.prepared", &[late])?;
            drop(unsent);
            tokio::time::sleep(RESUME_TIME * 2).await;
            let locked = self.locked_by(id).await;
            drop(prepared);
            locked
        };
        let (_, locked) = tokio::join!(first.commit(request(1)), rolled_back);
        let locked = locked?;
        Ok((!locked.is_empty()).then(|| format!("transaction {id} locked {locked:?} after its rollback")))
    }

    /// Waits until a transaction's locks are gone. The commit response does not wait for that.
    async fn unlocked(&self, id: TxnId) -> Result<()> {
        ensure!(
            self.wait_for_locks(id, 0, UNLOCK_TIMEOUT).await?,
            "transaction {id} kept its locks after the response"
        );
        Ok(())
    }

    /// Waits up to `within` for a transaction to hold exactly `locks` locks. Returns whether it did.
    async fn wait_for_locks(&self, id: TxnId, locks: usize, within: Duration) -> Result<bool> {
        let until = Instant::now() + within;
        while self.locked_by(id).await?.len() != locks {
            if Instant::now() > until {
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
        Ok(true)
    }

    /// The keys that a transaction has locked.
    async fn locked_by(&self, id: TxnId) -> Result<Vec<Bytes>> {
        let mut locked = Vec::new();
        let mut cursor = None;
        loop {
            let page = required(self.client.prepared_transactions(cursor).await)?;
            let next = page.cursor.clone();
            locked.extend(required(page.whole())?.into_iter().filter(|txn| txn.id == id).flat_map(|txn| txn.keys));
            if next.is_none() {
                return Ok(locked);
            }
            cursor = next;
        }
    }

    /// The coordinator stalls, and a blocked reader stalls just before rolling it back. A heartbeat then renews the
    /// lock.
    pub(super) async fn kept_alive(&self, rng: &mut StdRng) -> ProbeResult {
        let (late, other) = self.two_nodes(rng)?;
        let mut txns = TxnClient::connect(self.url(late)).await?;
        let gateway = self.cluster.plain_client(other, WAIT_TIMEOUT).await?;
        let id = TxnId(rng.random());
        let name = rng.random::<u32>();
        let [primary, _, second] = PREFIXES.map(|prefix| Bytes::from(format!("{prefix}{name:08x}")));
        let now = self.now().await?;
        let request = TxnCommitRequest { timeout_ms: 0, ..puts(id, 1, now, &[primary.clone(), second]) };
        let heartbeat = Held::at(self, "txn.heartbeat.unsent", &[late])?;
        let prepared = Held::at(self, "txn.prepared", &[late])?;
        let alive = self.cluster.plain_client(other, REQUEST_TIMEOUT).await?;
        let rollback = Held::at(self, "txn.rollback.unsent", &self.cluster.nodes())?;
        let is_kept = async {
            prepared.reached().await?;
            let mut readers = JoinSet::new();
            let key = primary.clone();
            // The reader resolves the lock after its TTL. Resolution continues only while the reader waits.
            readers.spawn(async move { gateway.get(key).await.is_ok() });
            rollback.reached().await?;
            let mut status = required(alive.keep_transaction_alive(id, primary.clone()).await)?;
            drop(rollback);
            let until = Instant::now() + RESUME_TIME * 2;
            while Instant::now() < until && matches!(status, TransactionStatus::Prepared { .. }) {
                tokio::time::sleep(POLL_INTERVAL).await;
                status = required(alive.keep_transaction_alive(id, primary.clone()).await)?;
            }
            drop((prepared, heartbeat));
            anyhow::Ok(status)
        };
        let (_, status) = tokio::join!(txns.commit(request), is_kept);
        let status = status?;
        let lives = matches!(status, TransactionStatus::Prepared { .. });
        Ok((!lives).then(|| format!("transaction {id} was kept alive, but is {status:?}")))
    }

    pub(super) async fn reused(&self, rng: &mut StdRng) -> ProbeResult {
        let (node, _) = self.two_nodes(rng)?;
        let mut txns = TxnClient::connect(self.url(node)).await?;
        let id = TxnId(rng.random());
        let name = rng.random::<u32>();
        let [first, second, third] = PREFIXES.map(|prefix| Bytes::from(format!("{prefix}{name:08x}")));
        // Otherwise the first transaction leaves no trace at the second one's primary.
        let map = required(self.client.routes().await)?;
        let group = |key: &Bytes| anyhow::Ok(route_of(&map, key)?.group_id);
        let one = group(&first)?;
        let other = group(&second)?;
        let last = group(&third)?;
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

    /// Returns an unused key outside the fixture's source group.
    async fn elsewhere(&self, fixture: &Fixture, rng: &mut StdRng) -> Result<Bytes> {
        let map = required(self.client.routes().await)?;
        let name = rng.random::<u32>();
        let mut keys = PREFIXES.into_iter().map(|prefix| Bytes::from(format!("{prefix}{name:08x}")));
        let is_elsewhere = |key: &Bytes| route_of(&map, key).is_ok_and(|route| route.group_id != fixture.source.0);
        keys.find(is_elsewhere).context("one group has all of the keys")
    }

    /// A transaction locks its first key and finds the second fenced. It must unlock, since another move could be
    /// waiting.
    pub(super) async fn lock_at_fence(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let (node, _) = self.two_nodes(rng)?;
        let mut txns = TxnClient::connect(self.url(node)).await?;
        let id = TxnId(rng.random());
        let keys = [self.elsewhere(&fixture, rng).await?, fixture.moves.clone().into()];
        let now = self.now().await?;
        let request = TxnCommitRequest { timeout_ms: LONG_TIMEOUT_MS, ..puts(id, 1, now, &keys) };
        let second = Held::at(self, "txn.prepare_secondary.unsent", &[node])?;
        let meets_fence = async {
            ensure!(
                self.wait_for_locks(id, 1, REQUEST_TIMEOUT).await?,
                "transaction {id} has not locked its first key"
            );
            // Locks are listed only as long as reads are served.
            let fenced = Held::at(self, "move.fence_reads.unsent", &drivers(&self.cluster))?;
            let job = self.begin_move(&fixture.move_request).await?;
            fenced.reached().await?;
            drop(second);
            let unlocks = self.wait_for_locks(id, 0, REQUEST_TIMEOUT).await?;
            drop(fenced);
            self.wait_for_job(job, stop).await.map(|()| unlocks)
        };
        let (_, unlocks) = tokio::join!(txns.commit(request), meets_fence);
        match unlocks? {
            true => Ok(None),
            false if self.is_alone() => Ok(Some(format!("transaction {id} holds a lock while waiting for a fence"))),
            false => bail!("transaction {id} keeps its lock, but other faults are active"),
        }
    }

    /// One transaction's lock delays the seal, and a second transaction arrives after it drains. Their coordinator uses
    /// a stale map that shows no fence.
    pub(super) async fn lock_at_seal(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let (node, _) = self.two_nodes(rng)?;
        let keys = [self.elsewhere(&fixture, rng).await?, fixture.moves.clone().into()];
        let mut txns = TxnClient::connect(self.url(node)).await?;
        let mut commit = async |id| {
            let request = TxnCommitRequest { timeout_ms: LONG_TIMEOUT_MS, ..puts(id, 1, self.now().await?, &keys) };
            anyhow::Ok(txns.commit(request).await?)
        };
        let first = TxnId(rng.random());
        let second = TxnId(rng.random());
        let drivers = drivers(&self.cluster);
        let stale = Held::at(self, "routes.heard", &[node])?;
        let fence = Held::at(self, "move.fence_writes.unsent", &drivers)?;
        let seal = Held::at(self, "move.seal.unsent", &drivers)?;
        let job = self.begin_move(&MoveRequest { max_pause: Some(LONG_PAUSE), ..fixture.move_request.clone() }).await?;
        fence.reached().await?;
        let prepared = Held::at(self, "txn.prepared", &[node])?;
        let drains = async {
            prepared.reached().await?;
            let fenced = Held::at(self, "move.fence_writes.answered", &drivers)?;
            drop(fence);
            fenced.reached().await?;
            drop((prepared, fenced));
            seal.reached().await
        };
        let (committed, drained) = tokio::join!(commit(first), drains);
        committed.and(drained)?;
        let prepared = Held::at(self, "txn.prepared", &[node])?;
        let is_sealed = async {
            // The transaction gets this lock only if the fence fails to block it.
            let is_locked = self.wait_for_locks(second, keys.len(), RESUME_TIME).await;
            drop((seal, stale));
            self.follow(job, Instant::now() + REQUEST_TIMEOUT, stop, || false).await;
            let job = required(self.client.job(job).await)?.job.context("job not found")?;
            drop(prepared);
            anyhow::Ok(is_locked? && job.handed_over_version != 0)
        };
        let (_, is_left_behind) = tokio::join!(commit(second), is_sealed);
        if is_left_behind? {
            return Ok(Some(format!("job {job} cut over while transaction {second} held a lock in its range")));
        }
        self.wait_for_job(job, stop).await.map(|()| None)
    }

    /// A transaction reads one key, locks a neighbour, and stalls during garbage collection.
    pub(super) async fn long_lock(&self, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let (node, _) = self.two_nodes(rng)?;
        let mut txns = TxnClient::connect(self.url(node)).await?;
        let id = TxnId(rng.random());
        let keys = [self.elsewhere(&fixture, rng).await?, fixture.stays.clone().into()];
        let now = self.now().await?;
        let read_keys = vec![fixture.moves.clone().into()];
        let request = TxnCommitRequest { read_keys, timeout_ms: LONG_TIMEOUT_MS, ..puts(id, 1, now, &keys) };
        let prepared = Held::at(self, "txn.prepared", &[node])?;
        let stall = async {
            ensure!(
                self.wait_for_locks(id, keys.len(), REQUEST_TIMEOUT).await?,
                "transaction {id} has not locked its keys"
            );
            let collected = self.collect(fixture.source).await;
            drop(prepared);
            collected
        };
        let (committed, collected) = tokio::join!(txns.commit(request), stall);
        collected?;
        match committed.map_err(|status| status_to_error(&status)) {
            Ok(_) => Ok(None),
            Err(error) if matches!(error.reason, Reason::TxnTooOld | Reason::SnapshotTooOld) => {
                Ok(Some(format!("transaction {id} lost its snapshot while holding a lock: {error}")))
            }
            Err(error) => bail!("{error}"),
        }
    }
}
