//! Probes that history is immutable: late writes cannot change it, and expired snapshots stay expired.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use drover_client::{Client, Error, Reason, Timestamp};
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::history::DELIVERY_TIME;
use super::{Fixture, Held, POLL_INTERVAL, ProbeResult, REQUEST_TIMEOUT, WAIT_TIMEOUT, drivers, required};
use crate::nemesis::Nemesis;

/// Timeout for a stalled request.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(40);
/// Longer than a node needs to restart and become leader.
const RESTART_TIME: Duration = Duration::from_secs(8);

/// A put stalled on its group's leader. It has its timestamp, unless it is queued behind another write.
pub(super) struct LatePut<'a> {
    held: Held<'a>,
    answer: AbortOnDropHandle<Result<Timestamp, Error>>,
    /// A timestamp later than the put's.
    pub then: Timestamp,
}

impl LatePut<'_> {
    /// Resumes the put and returns its commit timestamp.
    pub async fn resume(self) -> Result<Timestamp> {
        drop(self.held);
        required(self.answer.await?)
    }
}

/// Whether a read of `key` at `then` is rejected as too old.
async fn is_expired(gateway: &Client, key: &str, then: Timestamp) -> Result<bool> {
    match gateway.batch_get(vec![Bytes::from(key.to_owned())], Some(then)).await {
        Ok(_) => Ok(false),
        Err(error) if error.reason == Reason::SnapshotTooOld => Ok(true),
        Err(error) => bail!("{error}"),
    }
}

impl Nemesis {
    pub(super) async fn late_with_timestamp(&self, fixture: &Fixture) -> Result<LatePut<'_>> {
        let leader = self.leader_of(fixture.source).await?;
        let gateway = self.cluster.plain_client(leader, LONG_TIMEOUT).await?;
        let key = fixture.moves.clone();
        let held = Held::at(self, "write.timestamped", &[leader])?;
        let answer = AbortOnDropHandle::new(tokio::spawn(async move { gateway.put(key, "1").await }));
        held.reached().await?;
        tokio::time::sleep(DELIVERY_TIME).await;
        Ok(LatePut { held, answer, then: self.now().await? })
    }

    /// Waits until the source's safe point passes `then`.
    pub(super) async fn wait_for_safe_point(&self, fixture: &Fixture, then: Timestamp) -> Result<()> {
        let until = Instant::now() + WAIT_TIMEOUT;
        while !is_expired(&self.client, &fixture.stays, then).await? {
            ensure!(Instant::now() < until, "the safe point of group {} did not advance", fixture.source);
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
        Ok(())
    }

    /// The safe point passes a stalled put. Needs a short `storage.gc_retention_ms`.
    pub(super) async fn under_safe_point(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let late = self.late_with_timestamp(&fixture).await?;
        let then = late.then;
        self.wait_for_safe_point(&fixture, then).await?;
        // The end of the run releases all holds.
        ensure!(!stop.is_cancelled(), "the put may have resumed early");
        let at = late.resume().await?;
        Ok((at <= then).then(|| format!("{} was put at {at} after the safe point passed {then}", fixture.moves)))
    }

    /// A range moves away, is read there, and moves back before a stalled put resumes.
    pub(super) async fn under_owner(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let late = self.late_with_timestamp(&fixture).await?;
        let then = late.then;
        let key = vec![Bytes::from(fixture.moves.clone())];
        let exists =
            async || anyhow::Ok(required(self.client.batch_get(key.clone(), Some(then)).await)?.versions != [None]);
        self.wait_for_job(self.begin_move(&fixture.move_request).await?, stop).await?;
        let was_there = exists().await?;
        let back = self.rebuild_move(&self.client, fixture.move_request.clone(), fixture.source).await?;
        self.wait_for_job(self.begin_move(&back).await?, stop).await?;
        late.resume().await?;
        let has_changed = exists().await? != was_there;
        Ok(has_changed.then(|| format!("two reads of {} at {then} differ", fixture.moves)))
    }

    /// A node with longer retention becomes leader. It has reason to propose its safe point, because a moving range has
    /// pinned even older versions.
    pub(super) async fn longer_retention(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let moving = Held::at(self, "job.carve.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&fixture.move_request).await?;
        moving.reached().await?;
        tokio::time::sleep(RESTART_TIME).await;
        let then = self.now().await?;
        let since = Instant::now();
        self.collect(fixture.source).await?;
        ensure!(
            is_expired(&self.client, &fixture.stays, then).await?,
            "the safe point of group {} did not advance",
            fixture.source
        );
        let leader = self.leader_of(fixture.source).await?;
        let node = self.cluster.replicas(fixture.source.0).into_iter().find(|node| *node != leader);
        let node = node.context("the group has only one replica")?;
        // Retain versions back to the start of the move.
        let retention = format!("{}ms", (since.elapsed() + RESTART_TIME).as_millis());
        self.cluster.kill(node)?;
        self.cluster.start_node_with(node, &["--storage-gc-retention-ms", &retention])?;
        let is_back = async {
            self.cluster.wait_ready(WAIT_TIMEOUT).await?;
            self.lead(fixture.source, node).await?;
            tokio::time::sleep(DELIVERY_TIME * 4).await;
            is_expired(&self.cluster.client(Some(node), REQUEST_TIMEOUT).await?, &fixture.stays, then)
                .await
                .map(|is| !is)
        };
        let is_back = is_back.await;
        drop(moving);
        self.cluster.kill(node)?;
        self.cluster.start_node(node)?;
        self.cluster.wait_ready(WAIT_TIMEOUT).await?;
        self.wait_for_job(id, stop).await?;
        Ok(is_back?.then(|| format!("the expired snapshot of {} at {then} is readable again", fixture.stays)))
    }
}
