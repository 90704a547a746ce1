//! Links the source's files into an empty target, in place of the backfill (`docs/internals/design/0061-links.md`).
//!
//! Until the target logs the link, its import is an ordinary one. Whatever fails before that, the driver can simply copy
//! the rows, and the target's log decides if a chunk and a link race.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::Catalog;
use drover_catalog::job::SplitJob;
use drover_fsm::moving::{Link, MoveStep};
use drover_guards::Place;
use drover_raftgroup::reached;
use drover_types::{Error, NodeId, Reason};
use futures::FutureExt;
use futures::future::try_join_all;
use tokio::sync::watch;

use super::observe::{is_interrupted, until};
use super::state::DriverState;
use super::{Driver, STEP_TIMEOUT, source};
use crate::observation::Observation;

/// How long a replica may take to link the files. It first flushes the source, which compactions can delay.
const STAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a step towards a link.
enum Linking {
    /// Observe the job again.
    Continues,
    /// The rows must be copied, for this reason.
    Impossible(String),
}

impl Driver {
    /// Takes the next step towards a link. Returns false if the versions must be copied instead.
    pub(super) async fn link(
        &self,
        job: &SplitJob,
        observation: &Observation,
        state: &mut DriverState,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<bool, Error> {
        if state.must_copy || !observation.import().is_some_and(|import| import.is_unused(job.shard)) {
            return Ok(false);
        }
        let Linking::Impossible(why) = self.try_link(job, observation, state.size, catalog).boxed().await? else {
            return Ok(true);
        };
        tracing::info!(job = %job.id, %why, "the range's files cannot be linked; copying its rows");
        state.must_copy = true;
        Ok(false)
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn try_link(
        &self,
        job: &SplitJob,
        observation: &Observation,
        size: Option<u64>,
        catalog: &watch::Receiver<Arc<Catalog>>,
    ) -> Result<Linking, Error> {
        let latest = Arc::clone(&catalog.borrow());
        let target = match job.replicas_to_link(&latest) {
            Ok(target) => target,
            Err(why) => return Ok(Linking::Impossible(why.to_owned())),
        };
        let Some(link) = source(job, observation)?.job.link(job.shard, target.next_replica) else {
            let size = match size {
                Some(size) => size,
                None => self.cluster.size(job.source, &job.interval, Instant::now() + STEP_TIMEOUT).await?,
            };
            if size < self.options.min_link_bytes {
                return Ok(Linking::Impossible("the range is smaller than migration.min_link_bytes".to_owned()));
            }
            self.step(job, job.source, MoveStep::MarkLink).await?;
            reached(Place::LinkMarked).await;
            return Ok(Linking::Continues);
        };
        let nodes = target.active();
        let staged = tokio::select! {
            biased;
            staged = self.stage(job, &link, &nodes).boxed() => staged,
            () = until(catalog.clone(), |known| is_interrupted(job, known)) => return Ok(Linking::Continues),
        };
        if let Err(error) = staged {
            return Ok(Linking::Impossible(error.message));
        }
        reached(Place::LinkStaged).await;
        match self.step(job, job.target, MoveStep::ImportLink(link)).await {
            Err(error) if error.reason == Reason::FailedPrecondition && !error.is_unknown() => {
                return Ok(Linking::Impossible(error.message));
            }
            imported => imported?,
        }
        tracing::info!(job = %job.id, "the target has linked the range's files");
        reached(Place::LinkImported).await;
        Ok(Linking::Continues)
    }

    /// Returns once every replica of the target has the files. A majority would not do: the range would have fewer
    /// copies until a snapshot arrives, and the loss of one node could keep the entry from ever committing.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn stage(&self, job: &SplitJob, link: &Link, nodes: &BTreeSet<NodeId>) -> Result<(), Error> {
        let deadline = Instant::now() + STAGE_TIMEOUT;
        let mut requests = Vec::new();
        for &node in nodes {
            requests.push(self.cluster.stage_link(node, job, link, deadline).boxed());
        }
        try_join_all(requests).await.map(drop)
    }
}
