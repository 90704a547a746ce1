//! Questions about the past, which must stay as it was: writes that come late, and history that was given up.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use drover_client::{Client, Error, Reason, Timestamp};
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::history::ARRIVES;
use super::{COMES, Ground, Held, LOOK, SOON, Told, drivers, told};
use crate::nemesis::Nemesis;

/// How long a put may take that stands still for a while.
pub(super) const PATIENT: Duration = Duration::from_secs(40);
/// Longer than a node takes to start again and to take the lead.
const COMES_BACK: Duration = Duration::from_secs(8);

/// A put that stands still at the leader of its group, with its timestamp unless another one stands in front of it.
pub(super) struct LatePut<'a> {
    held: Held<'a>,
    answer: AbortOnDropHandle<Result<Timestamp, Error>>,
    /// A time that is later than this timestamp.
    pub then: Timestamp,
}

impl LatePut<'_> {
    /// Lets it go on; when it was committed.
    pub async fn goes_on(self) -> Result<Timestamp> {
        drop(self.held);
        told(self.answer.await?)
    }
}

/// Whether a key can no longer be read as it was `then`.
async fn is_given_up(door: &Client, key: &str, then: Timestamp) -> Result<bool> {
    match door.batch_get(vec![Bytes::from(key.to_owned())], Some(then)).await {
        Ok(_) => Ok(false),
        Err(error) if error.reason == Reason::SnapshotTooOld => Ok(true),
        Err(error) => bail!("{error}"),
    }
}

impl Nemesis {
    pub(super) async fn late_with_timestamp(&self, ground: &Ground) -> Result<LatePut<'_>> {
        let leader = self.leads(ground.source).await?;
        let (door, key) = (self.cluster.plain_client(leader, PATIENT).await?, ground.moves.clone());
        let held = Held::at(self, "write.timestamped", &[leader])?;
        let answer = AbortOnDropHandle::new(tokio::spawn(async move { door.put(key, "1").await }));
        held.comes().await?;
        tokio::time::sleep(ARRIVES).await;
        Ok(LatePut { held, answer, then: self.now().await? })
    }

    /// Waits until the source can no longer be read as it was `then`.
    pub(super) async fn gives_up(&self, ground: &Ground, then: Timestamp) -> Result<()> {
        let until = Instant::now() + COMES;
        while !is_given_up(&self.client, &ground.stays, then).await? {
            ensure!(Instant::now() < until, "the safe point of group {} stays", ground.source);
            tokio::time::sleep(LOOK * 5).await;
        }
        Ok(())
    }

    /// The safe point passes a put, by a short `storage.gc_retention_ms`.
    pub(super) async fn under_safe_point(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let late = self.late_with_timestamp(&ground).await?;
        let then = late.then;
        self.gives_up(&ground, then).await?;
        // When the time is over nobody is held any more.
        ensure!(!stop.is_cancelled(), "the put may have gone on before");
        let at = late.goes_on().await?;
        Ok((at <= then).then(|| format!("{} was put at {at} when all up to {then} was given up", ground.moves)))
    }

    /// A range moves away, is read there, and comes back to a put that was meant for its first stay.
    pub(super) async fn under_owner(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let late = self.late_with_timestamp(&ground).await?;
        let (then, key) = (late.then, vec![Bytes::from(ground.moves.clone())]);
        let is_there =
            async || anyhow::Ok(told(self.client.batch_get(key.clone(), Some(then)).await)?.versions != [None]);
        self.over(self.begin_move(&ground.asked).await?, stop).await?;
        let was_there = is_there().await?;
        let back = self.asked_anew(&self.client, ground.asked.clone(), ground.source).await?;
        self.over(self.begin_move(&back).await?, stop).await?;
        late.goes_on().await?;
        let has_changed = is_there().await? != was_there;
        Ok(has_changed.then(|| format!("{} was read at {then} twice, and was something else", ground.moves)))
    }

    /// A node takes the lead that keeps old versions for longer than the others. It has reason to say so, as a range that moves has
    /// held on to still older ones.
    pub(super) async fn longer_retention(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let moving = Held::at(self, "job.carve.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&ground.asked).await?;
        moving.comes().await?;
        tokio::time::sleep(COMES_BACK).await;
        let (then, since) = (self.now().await?, Instant::now());
        self.collect(ground.source).await?;
        ensure!(
            is_given_up(&self.client, &ground.stays, then).await?,
            "the safe point of group {} stays",
            ground.source
        );
        let leader = self.leads(ground.source).await?;
        let node = self.cluster.replicas(ground.source.0).into_iter().find(|node| *node != leader);
        let node = node.context("it has one replica")?;
        // Back to when the move began.
        let retention = format!("{}ms", (since.elapsed() + COMES_BACK).as_millis());
        self.cluster.kill(node)?;
        self.cluster.start_node_with(node, &["--storage-gc-retention-ms", &retention])?;
        let is_back = async {
            self.cluster.wait_ready(COMES).await?;
            self.lead(ground.source, node).await?;
            tokio::time::sleep(ARRIVES * 4).await;
            is_given_up(&self.cluster.client(Some(node), SOON).await?, &ground.stays, then).await.map(|is| !is)
        };
        let is_back = is_back.await;
        drop(moving);
        self.cluster.kill(node)?;
        self.cluster.start_node(node)?;
        self.cluster.wait_ready(COMES).await?;
        self.over(id, stop).await?;
        Ok(is_back?.then(|| format!("{} was given up as it was at {then}, and is read so again", ground.stays)))
    }
}
