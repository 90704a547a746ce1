//! Questions to reads that stand still at one of their steps while the world goes on.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use drover_client::GroupId;
use drover_wire::proto::v1::GetRequest;
use drover_wire::proto::v1::kv_client::KvClient;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::floors::PATIENT;
use super::history::{ARRIVES, GOES_ON};
use super::replicas::{OWNER, stamp};
use super::{Held, LOOK, Probe, SOON, Told, told};
use crate::nemesis::Nemesis;
use crate::net::halves;

/// How many reads of a group have waited for a write.
const WAITED: &str = "drover_replica_waited_reads_total";

impl Nemesis {
    /// Who leads a group, and from now on does not lead the default group.
    pub(super) async fn leads_only(&self, group: GroupId) -> Result<u64> {
        let leader = self.leads(group).await?;
        if leader == self.leads(GroupId::DEFAULT).await? {
            self.lead_anew(GroupId::DEFAULT, &[]).await?;
        }
        Ok(leader)
    }

    /// A read of the latest value meets a put that is on its way. It takes clients beside it that do not read.
    pub(super) async fn waited(&self, rng: &mut StdRng) -> Told {
        let ground = self.ground(rng).await?;
        let leader = self.leads(ground.source).await?;
        let mut kv = KvClient::connect(self.url(leader)).await?;
        let late = self.late_with_timestamp(&ground).await?;
        let (before, began) = (self.figure(leader, WAITED, ground.source).await?, Instant::now());
        let goes_on = async {
            while self.figure(leader, WAITED, ground.source).await? == before {
                ensure!(began.elapsed() < SOON, "the read does not wait");
                tokio::time::sleep(LOOK).await;
            }
            late.goes_on().await
        };
        let (got, put) = tokio::join!(kv.get(GetRequest { key: ground.moves.clone().into(), options: None }), goes_on);
        let (got, put) = (got?.into_inner(), put?);
        ensure!(began.elapsed() < SOON / 3, "the read may have been sent again, when there was nothing to wait for");
        let says_when = got.read_ts >= put.raw();
        Ok((!says_when).then(|| format!("{} was read behind a put at {put}, and not as of any time", ground.moves)))
    }

    /// A put is committed, and its leader is replaced before it has applied that. A read has its proof from before.
    pub(super) async fn unknown_put(&self, rng: &mut StdRng) -> Told {
        let ground = self.ground(rng).await?;
        let leader = self.leads_only(ground.source).await?;
        let door = self.cluster.plain_client(leader, PATIENT).await?;
        let late = self.late_with_timestamp(&ground).await?;
        let then = late.then;
        let proven = Held::at(self, "read.proven", &[leader])?;
        let replaced = async {
            proven.comes().await?;
            tokio::time::sleep(ARRIVES).await;
            let unapplied = Held::at(self, "apply.begun", &[leader])?;
            let stands_still = async {
                tokio::time::sleep(GOES_ON).await;
                self.cluster.pause(leader)?;
                tokio::time::sleep(SOON / 2).await;
                self.cluster.resume(leader)
            };
            let (put, stood) = tokio::join!(late.goes_on(), stands_still);
            stood?;
            ensure!(put.is_err(), "the put was answered");
            drop(proven);
            tokio::time::sleep(GOES_ON).await;
            drop(unapplied);
            Ok(())
        };
        let (first, replaced) = tokio::join!(door.get_at(ground.moves.clone(), then), replaced);
        replaced?;
        let second = told(self.client.get_at(ground.moves.clone(), then).await)?;
        let has_changed = first.is_ok_and(|first| first != second);
        Ok(has_changed.then(|| format!("{} was read at {then} twice, and was something else", ground.moves)))
    }

    /// The target serves the range, and the source has not given it up.
    pub(super) async fn old_owner(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ((behind, other), ground) = (self.two_nodes(rng)?, self.ground(rng).await?);
        let (door, others) = (self.cluster.plain_client(behind, SOON / 3).await?, self.through(other).await?);
        let held = (
            Held::at(self, "routes.heard", &[behind])?,
            Held::at(self, "move.release.unproposed", &self.cluster.nodes())?,
        );
        let id = others.begin_move(&ground.asked).await?;
        held.1.comes().await?;
        told(others.client.put(ground.moves.clone(), "1").await)?;
        let is_old = door.get(ground.moves.clone()).await == Ok(None);
        drop(held);
        self.over(id, stop).await?;
        Ok(is_old.then(|| format!("{} was put, and the source of job {id} says that it is not there", ground.moves)))
    }

    /// The oracle leads again before it has noticed that another one has led.
    pub(super) async fn led_again(&self) -> Told {
        let leader = self.leads(GroupId::DEFAULT).await?;
        let old = self.cluster.client(Some(leader), SOON).await?;
        let unnoticed = Held::at(self, "leadership.lost", &[leader])?;
        let other = self.lead_anew(GroupId::DEFAULT, &[]).await?;
        unnoticed.comes().await?;
        let new = self.cluster.client(Some(other), SOON).await?;
        let issued = told(new.batch_get(Vec::new(), None).await)?.read_ts.raw();
        // That may be answered only when it has noticed.
        let _ = tokio::time::timeout(GOES_ON, self.lead(GroupId::DEFAULT, leader)).await;
        let late = stamp(&old).await.filter(|late| *late <= issued);
        Ok(late.map(|late| format!("node {leader} has issued {late} after node {other} had issued {issued}")))
    }

    /// A scan stands still while what it is to see is collected. Its range may move away then.
    pub(super) async fn slow_scan(&self, probe: Probe, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let range = ground.range()?;
        let leader = self.leads(ground.source).await?;
        let door = self.cluster.plain_client(leader, PATIENT).await?;
        let then = told(self.client.put(ground.moves.clone(), "1").await)?;
        told(self.client.put(ground.moves.clone(), "2").await)?;
        let admitted = Held::at(self, "scan.admitted", &[leader])?;
        let moves = async {
            admitted.comes().await?;
            self.collect(ground.source).await?;
            if probe == Probe::SlowScan {
                self.over(self.begin_move(&ground.asked).await?, stop).await?;
                tokio::time::sleep(ARRIVES).await;
            }
            drop(admitted);
            anyhow::Ok(())
        };
        let (counted, moved) = tokio::join!(door.count(range, Some(then)), moves);
        moved?;
        Ok((counted == Ok(0)).then(|| format!("{} was put at {then}, and a scan of then misses it", ground.moves)))
    }

    /// A read was admitted by a leader that hears all at once that its range has moved, and has emptied it.
    pub(super) async fn emptied(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let leader = self.leads_only(ground.source).await?;
        let door = self.cluster.plain_client(leader, PATIENT).await?;
        let other = self.cluster.nodes().into_iter().find(|node| *node != leader).context("there is one node")?;
        let others = self.through(other).await?;
        told(self.client.put(ground.moves.clone(), "1").await)?;
        let admitted = Held::at(self, "read.admitted", &[leader])?;
        let moves = async {
            admitted.comes().await?;
            tokio::time::sleep(ARRIVES).await;
            self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[leader], &self.cluster.nodes())))?;
            others.over(others.begin_move(&ground.asked).await?, stop).await?;
            let written = Held::at(self, "apply.written", &[leader])?;
            self.cluster.net.change(|faults| faults.heal(OWNER))?;
            written.comes().await?;
            tokio::time::sleep(GOES_ON).await;
            drop(admitted);
            tokio::time::sleep(GOES_ON).await;
            anyhow::Ok(())
        };
        let (got, moved) = tokio::join!(door.get(ground.moves.clone()), moves);
        moved?;
        Ok((got == Ok(None)).then(|| format!("{} was put, and was not there for a read that came later", ground.moves)))
    }
}
