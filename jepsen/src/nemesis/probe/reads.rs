//! Probes that stall a read while the cluster changes.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use drover_client::GroupId;
use drover_wire::proto::v1::GetRequest;
use drover_wire::proto::v1::kv_client::KvClient;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::floors::LONG_TIMEOUT;
use super::history::{DELIVERY_TIME, RESUME_TIME};
use super::replicas::{OWNER, stamp};
use super::{Held, POLL_INTERVAL, Probe, ProbeResult, REQUEST_TIMEOUT, drivers, required};
use crate::nemesis::Nemesis;
use crate::net::halves;

/// The metric that counts reads that waited for a write.
const WAITED: &str = "drover_replica_waited_reads_total";

impl Nemesis {
    /// Returns a group's leader, after making sure that it does not also lead the default group.
    pub(super) async fn separate_leader(&self, group: GroupId) -> Result<u64> {
        let leader = self.leader_of(group).await?;
        if leader == self.leader_of(GroupId::DEFAULT).await? {
            self.change_leader(GroupId::DEFAULT, &[]).await?;
        }
        Ok(leader)
    }

    /// A latest read waits for an in-flight put. Needs a workload that rarely reads.
    pub(super) async fn waited(&self, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let leader = self.leader_of(fixture.source).await?;
        let mut kv = KvClient::connect(self.url(leader)).await?;
        let late = self.late_with_timestamp(&fixture).await?;
        let before = self.metric(leader, WAITED, fixture.source).await?;
        let began = Instant::now();
        let resume = async {
            while self.metric(leader, WAITED, fixture.source).await? == before {
                ensure!(began.elapsed() < REQUEST_TIMEOUT, "the read did not wait");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            late.resume().await
        };
        let (got, put) = tokio::join!(kv.get(GetRequest { key: fixture.moves.clone().into(), options: None }), resume);
        let got = got?.into_inner();
        let put = put?;
        ensure!(began.elapsed() < REQUEST_TIMEOUT / 3, "the read may have been retried after the put completed");
        let says_when = got.read_ts >= put.raw();
        Ok((!says_when).then(|| {
            format!("a read of {} waited for a put at {put}, but has no timestamp from then on", fixture.moves)
        }))
    }

    /// A leader is deposed between committing and applying a put. A stalled read holds an earlier leadership proof.
    pub(super) async fn unknown_put(&self, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let leader = self.separate_leader(fixture.source).await?;
        let gateway = self.cluster.plain_client(leader, LONG_TIMEOUT).await?;
        let late = self.late_with_timestamp(&fixture).await?;
        let then = late.then;
        let proven = Held::at(self, "read.proven", &[leader])?;
        let replaced = async {
            proven.reached().await?;
            tokio::time::sleep(DELIVERY_TIME).await;
            let unapplied = Held::at(self, "apply.begun", &[leader])?;
            let stall = async {
                tokio::time::sleep(RESUME_TIME).await;
                self.cluster.pause(leader)?;
                tokio::time::sleep(REQUEST_TIMEOUT / 2).await;
                self.cluster.resume(leader)
            };
            let (put, stalled) = tokio::join!(late.resume(), stall);
            stalled?;
            ensure!(put.is_err(), "the put was acknowledged");
            drop(proven);
            tokio::time::sleep(RESUME_TIME).await;
            drop(unapplied);
            Ok(())
        };
        let (first, replaced) = tokio::join!(gateway.get_at(fixture.moves.clone(), then), replaced);
        replaced?;
        let second = required(self.client.get_at(fixture.moves.clone(), then).await)?;
        let has_changed = first.is_ok_and(|first| first != second);
        Ok(has_changed.then(|| format!("two reads of {} at {then} differ", fixture.moves)))
    }

    /// Reads from the source after the target has activated the range and before the source releases it.
    pub(super) async fn old_owner(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let (behind, other) = self.two_nodes(rng)?;
        let fixture = self.fixture(rng).await?;
        let gateway = self.cluster.plain_client(behind, REQUEST_TIMEOUT / 3).await?;
        let others = self.through(other).await?;
        let held = (
            Held::at(self, "routes.heard", &[behind])?,
            Held::at(self, "move.release.unproposed", &self.cluster.nodes())?,
        );
        let id = others.begin_move(&fixture.move_request).await?;
        held.1.reached().await?;
        required(others.client.put(fixture.moves.clone(), "1").await)?;
        let is_old = gateway.get(fixture.moves.clone()).await == Ok(None);
        drop(held);
        self.wait_for_job(id, stop).await?;
        Ok(is_old.then(|| format!("{} was put, but the source of job {id} reports it absent", fixture.moves)))
    }

    /// A leader proves a snapshot and loses its followers, but still learns from the oracle that a later one exists.
    pub(super) async fn old_proof(&self, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let mut voters = self.cluster.replicas(fixture.source.0);
        let oracle = drivers(&self.cluster).into_iter().find(|node| !voters.contains(node));
        self.lead(GroupId::DEFAULT, oracle.context("needs five nodes")?).await?;
        let leader = self.leader_of(fixture.source).await?;
        voters.retain(|node| *node != leader);
        let old = self.cluster.plain_client(leader, REQUEST_TIMEOUT).await?;
        let new = self.cluster.client(Some(*voters.first().context("needs a follower")?), LONG_TIMEOUT).await?;
        required(old.batch_get(vec![fixture.moves.clone().into()], None).await)?;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[leader], &voters)))?;
        let put = required(new.put(fixture.moves.clone(), "1").await)?;
        let is_old = old.get_at(fixture.moves.clone(), put).await == Ok(None);
        Ok(is_old.then(|| format!("{} was put at {put}, but deposed node {leader} misses it then", fixture.moves)))
    }

    /// The oracle regains leadership before noticing that it lost it.
    pub(super) async fn led_again(&self) -> ProbeResult {
        self.put_time_ahead().await?;
        let leader = self.leader_of(GroupId::DEFAULT).await?;
        let old = self.cluster.client(Some(leader), REQUEST_TIMEOUT).await?;
        let unnoticed = Held::at(self, "leadership.lost", &[leader])?;
        let other = self.fail_over(leader).await?;
        unnoticed.reached().await?;
        let new = self.cluster.client(Some(other), REQUEST_TIMEOUT).await?;
        let issued = required(new.batch_get(Vec::new(), None).await)?.read_ts.raw();
        // The transfer may not return until the old leader notices.
        let _ = tokio::time::timeout(RESUME_TIME, self.lead(GroupId::DEFAULT, leader)).await;
        let late = stamp(&old).await.filter(|late| *late <= issued);
        Ok(late.map(|late| format!("node {leader} has issued {late} after node {other} had issued {issued}")))
    }

    /// A scan stalls while its versions are collected. For `slow-scan`, the range then moves away.
    pub(super) async fn slow_scan(&self, probe: Probe, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let range = fixture.range()?;
        let leader = self.leader_of(fixture.source).await?;
        let gateway = self.cluster.plain_client(leader, LONG_TIMEOUT).await?;
        let then = required(self.client.put(fixture.moves.clone(), "1").await)?;
        required(self.client.put(fixture.moves.clone(), "2").await)?;
        let admitted = Held::at(self, "scan.admitted", &[leader])?;
        let moves = async {
            admitted.reached().await?;
            self.collect(fixture.source).await?;
            if probe == Probe::SlowScan {
                self.wait_for_job(self.begin_move(&fixture.move_request).await?, stop).await?;
                tokio::time::sleep(DELIVERY_TIME).await;
            }
            drop(admitted);
            anyhow::Ok(())
        };
        let (counted, moved) = tokio::join!(gateway.count(range, Some(then)), moves);
        moved?;
        Ok((counted == Ok(0))
            .then(|| format!("{} was put at {then}, but a scan at that time misses it", fixture.moves)))
    }

    /// A leader admits a read, then applies a whole move of the range, including its cleanup, in one batch.
    pub(super) async fn emptied(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let leader = self.separate_leader(fixture.source).await?;
        let gateway = self.cluster.plain_client(leader, LONG_TIMEOUT).await?;
        let other = self.cluster.nodes().into_iter().find(|node| *node != leader).context("needs two nodes")?;
        let others = self.through(other).await?;
        required(self.client.put(fixture.moves.clone(), "1").await)?;
        let admitted = Held::at(self, "read.admitted", &[leader])?;
        let moves = async {
            admitted.reached().await?;
            tokio::time::sleep(DELIVERY_TIME).await;
            self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[leader], &self.cluster.nodes())))?;
            others.wait_for_job(others.begin_move(&fixture.move_request).await?, stop).await?;
            let written = Held::at(self, "apply.written", &[leader])?;
            self.cluster.net.change(|faults| faults.heal(OWNER))?;
            written.reached().await?;
            tokio::time::sleep(RESUME_TIME).await;
            drop(admitted);
            tokio::time::sleep(RESUME_TIME).await;
            anyhow::Ok(())
        };
        let (got, moved) = tokio::join!(gateway.get(fixture.moves.clone()), moves);
        moved?;
        Ok((got == Ok(None)).then(|| format!("{} was put, but a later read misses it", fixture.moves)))
    }
}
