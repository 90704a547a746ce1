//! A replica's Raft endpoint for peers, with admission checks for disk faults and for shutdown.
//!
//! A node with a full disk refuses writes and snapshots, which are large, but still accepts entries. Without them a
//! leader could neither start its term nor renew the oracle's ceiling, so a full majority would also block reads. A
//! follower refuses entries only when half of the reserve is used. Votes and heartbeats continue, so the group keeps
//! its leader.
//!
//! A replica refuses every RPC while its disk is stalled, and once its node is giving up its log. Any replica refuses a
//! leader or a candidate with [another timeline](super::forks).
//!
//! Each accepted message from a leader counts as contact with the group.
//!
//! A stopping replica refuses new RPCs and finishes those in flight before Raft shuts down.

use std::sync::Arc;
use std::time::Duration;

use drover_datadir::disk::DiskState;
use drover_raftgroup::Group;
use drover_rafttypes::{TypeConfig, Vote};
use drover_transport::{EndpointError, PeerPool, RaftEndpoint, Snapshot};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendError, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::forks::ForkCheck;
use super::tables::TableFetcher;
use super::trust::Reporter;
use super::trust::table::{Evidence, Verdict};

/// How long a stopping replica waits for peer RPCs in flight.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// Tracks peer RPCs in flight, and refuses new ones once the replica is stopping.
#[derive(Clone)]
pub struct RpcTracker {
    stop: CancellationToken,
    in_flight: TaskTracker,
}

impl RpcTracker {
    /// Admits RPCs until `stop`.
    pub fn new(stop: CancellationToken) -> Self {
        Self { stop, in_flight: TaskTracker::new() }
    }

    /// Waits up to [`FINISH_TIMEOUT`] for RPCs in flight. Call it after cancelling `stop`.
    pub async fn drain(&self) {
        self.in_flight.close();
        // After a timeout, Raft responds to the remaining RPCs.
        let _ = tokio::time::timeout(FINISH_TIMEOUT, self.in_flight.wait()).await;
    }

    /// Admits an RPC. The caller holds the token until the RPC finishes.
    fn enter(&self) -> Result<TaskTrackerToken, EndpointError> {
        // Take the token before checking `stop`. Shutdown cancels before it waits, so it cannot miss an admitted RPC.
        let token = self.in_flight.token();
        match self.stop.is_cancelled() {
            false => Ok(token),
            true => Err(EndpointError("the replica is being stopped; nothing was changed".to_owned())),
        }
    }
}

/// A replica's Raft behind the admission checks.
pub struct GuardedRaft {
    inner: Arc<dyn RaftEndpoint>,
    group: Arc<Group>,
    forks: Arc<ForkCheck>,
    tables: Arc<TableFetcher>,
    disk: watch::Receiver<DiskState>,
    rpcs: RpcTracker,
    reporter: Reporter,
}

impl GuardedRaft {
    /// Guards the replica of `group`.
    pub fn new(
        group: Arc<Group>,
        forks: Arc<ForkCheck>,
        peers: Arc<PeerPool>,
        disk: watch::Receiver<DiskState>,
        rpcs: RpcTracker,
        reporter: Reporter,
    ) -> Self {
        let tables = Arc::new(TableFetcher::new(Arc::clone(&group), peers, disk.clone()));
        Self { inner: Arc::new(group.raft().clone()), group, forks, tables, disk, rpcs, reporter }
    }

    fn enter(&self) -> Result<TaskTrackerToken, EndpointError> {
        if self.reporter.is_stopping() {
            return Err(reverted());
        }
        if self.group.is_withdrawn() {
            return Err(EndpointError("the disk of this node is stalled; nothing was changed".to_owned()));
        }
        self.rpcs.enter()
    }

    /// Reports the proof that this replica has lost the acknowledged entry at `index`.
    ///
    /// # Errors
    /// If the node gives up its log. Otherwise the leader may learn of the conflict, and sends the entries again.
    fn expose(&self, index: u64) -> Result<(), EndpointError> {
        let evidence = format!(
            "this node acknowledged entry {index} of group {} but no longer has it: the data directory was restored \
             from an older copy, or the disk lost synced writes",
            self.group.id()
        );
        match self.reporter.report(Evidence::OldImage, &evidence) {
            Verdict::Continue | Verdict::StayUntilSpare => Ok(()),
            Verdict::Restart(_) => Err(reverted()),
        }
    }
}

fn reverted() -> EndpointError {
    EndpointError("this node has lost acknowledged entries and is stopping".to_owned())
}

fn no_space() -> EndpointError {
    EndpointError("the disk of this node is too full to accept entries; nothing was appended".to_owned())
}

/// Returns once the request's entries may be appended.
async fn admit(
    request: &mut AppendEntriesRequest<TypeConfig>,
    disk: &watch::Receiver<DiskState>,
    forks: &ForkCheck,
    tables: &TableFetcher,
) -> Result<(), EndpointError> {
    forks.admit_append(request).await?;
    if !request.entries.is_empty() && disk.borrow().exhausted {
        return Err(no_space());
    }
    tables.fetch_for(request).await
}

#[tonic::async_trait]
impl RaftEndpoint for GuardedRaft {
    fn stream_append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxStream<'static, Result<StreamAppendResult<TypeConfig>, EndpointError>> {
        let entered = match self.enter() {
            Ok(entered) => entered,
            Err(refusal) => return stream::once(async move { Err(refusal) }).boxed(),
        };
        let (refuse, mut refused) = oneshot::channel();
        let state = (requests, self.disk.clone(), Arc::clone(&self.forks), Arc::clone(&self.tables), refuse);
        let admitted = stream::unfold(state, |(mut requests, disk, forks, tables, refuse)| async move {
            let mut request = requests.next().await?;
            if let Err(refusal) = admit(&mut request, &disk, &forks, &tables).await {
                // The leader may have closed the stream.
                let _ = refuse.send(refusal);
                return None;
            }
            Some((request, (requests, disk, forks, tables, refuse)))
        });
        let admitted = admitted.take_until(self.rpcs.stop.clone().cancelled_owned());
        let group = Arc::clone(&self.group);
        let responses = self.inner.stream_append(admitted.boxed()).inspect(move |response| {
            // Do not count a conflict as contact. The message that exposes a restored node would otherwise make it count
            // as serving.
            if matches!(response, Ok(Ok(_))) {
                group.heard_from_leader();
            }
        });
        let refusal = stream::once(async move { refused.try_recv().ok() });
        let refusal = refusal.filter_map(|refused| std::future::ready(refused.map(Err)));
        // Hold the token until the last response.
        let responses = responses.chain(refusal).boxed();
        stream::unfold((responses, entered), |(mut responses, entered)| async move {
            Some((responses.next().await?, (responses, entered)))
        })
        .boxed()
    }

    async fn append(
        &self,
        mut request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<StreamAppendResult<TypeConfig>, EndpointError> {
        let _entered = self.enter()?;
        admit(&mut request, &self.disk, &self.forks, &self.tables).await?;
        // A request without entries is a heartbeat here, because the leader searches for a common log prefix on a stream.
        // A heartbeat names an entry that this replica has acknowledged, so a conflict proves that it has lost it.
        let acknowledged = request.prev_log_id.filter(|_| request.entries.is_empty());
        let response = self.inner.append(request).await?;
        if let (Err(StreamAppendError::Conflict(_)), Some(lost)) = (&response, acknowledged) {
            self.expose(lost.index)?;
        }
        if !matches!(response, Err(StreamAppendError::HigherVote(_))) {
            self.group.heard_from_leader();
        }
        Ok(response)
    }

    async fn vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, EndpointError> {
        let _entered = self.enter()?;
        self.forks.admit_candidate(&request).await?;
        self.inner.vote(request).await
    }

    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<VoteResponse<TypeConfig>, EndpointError> {
        let _entered = self.enter()?;
        self.forks.admit_candidate(&request).await?;
        let mut response = self.inner.pre_vote(request).await?;
        response.vote_granted &= !self.group.refuses_pre_vote();
        Ok(response)
    }

    async fn transfer_leader(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, EndpointError> {
        let _entered = self.enter()?;
        if self.group.holds_back() {
            return Err(EndpointError("the replica lacks table files of its log; nothing was changed".to_owned()));
        }
        self.inner.transfer_leader(request).await
    }

    async fn install_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, EndpointError> {
        let _entered = self.enter()?;
        if self.disk.borrow().full {
            return Err(no_space());
        }
        self.forks.admit_snapshot(vote, snapshot.meta.last_log_id).await?;
        let response = self.inner.install_snapshot(vote, snapshot).await?;
        self.group.heard_from_leader();
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_stopped_tracker_refuses_new_rpcs_and_waits_for_running_ones() {
        let stop = CancellationToken::new();
        let rpcs = RpcTracker::new(stop.clone());
        let first = rpcs.enter().unwrap();
        let second = rpcs.enter().unwrap();
        stop.cancel();
        assert!(rpcs.enter().is_err());
        for inside in [first, second] {
            assert_eq!(rpcs.drain().now_or_never(), None, "an RPC is in flight");
            drop(inside);
        }
        assert_eq!(rpcs.drain().now_or_never(), Some(()));
    }
}
