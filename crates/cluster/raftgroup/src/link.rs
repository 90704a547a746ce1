//! Filters a leader's messages to one replica, and that replica's responses.

use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

use drover_rafttypes::{SnapshotDir, TypeConfig, Vote};
use drover_types::NodeId;
use futures::{FutureExt, StreamExt, stream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use tokio::sync::Notify;

use crate::catch_up::Sending;
use crate::contact::{Contact, WITHDRAWAL_POLL};
use crate::network::{AppendResponses, Link, RpcFuture};

/// The client for one replica, created by [`crate::AnyNetwork`].
pub struct AnyLink {
    pub(crate) link: Box<dyn Link>,
    pub(crate) target: u64,
    pub(crate) for_heartbeats: bool,
    pub(crate) contact: Arc<Contact>,
    pub(crate) sending: Sending,
    /// How often the snapshot was restarted. Raft uses one client for all attempts to send a replica a snapshot.
    pub(crate) restarts: u32,
    /// The position in the network's backoff, once an attempt to send a snapshot has failed.
    pub(crate) failed_snapshots: Option<usize>,
    /// Notified to end the replication stream to this replica.
    pub(crate) left_behind: Arc<Notify>,
}

impl AnyLink {
    /// Sends a heartbeat, or a probe in its place. See [`crate::contact`].
    async fn heartbeat(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if self.contact.is_withdrawn() {
            return Err(unreachable("the leader's disk is stalled"));
        }
        if self.contact.is_probing() {
            let probe = VoteRequest::new(Vote { committed: false, ..request.vote }, None);
            let response = self.link.pre_vote(probe, option).await?;
            self.contact.record_response(self.target);
            // A probe grants no lease, so it must never be reported as a success.
            return match response.vote > request.vote {
                true => Ok(Err(AppendError::HigherVote(response.vote))),
                false => Err(unreachable("the leader has no quorum")),
            };
        }
        let sent = Instant::now();
        // A heartbeat names only an entry that the follower has acknowledged. A follower responds with a conflict only if
        // it has noticed that loss and goes on serving. Raft then sends it the entries again.
        let response = self.link.append_entries(request, option).await?;
        self.contact.record_response(self.target);
        self.contact.record_round_trip(NodeId(self.target), sent);
        Ok(response)
    }

    /// Waits before the next attempt to send a snapshot. Each costs a checkpoint, so the backoff grows to many seconds
    /// while the replica is down. Raft's own wait would not end when the replica returns.
    async fn back_off_after_snapshot(&mut self) {
        let failures = self.failed_snapshots.unwrap_or(0);
        let Some(delay) = self.link.backoff().and_then(|mut delays| delays.nth(failures)) else { return };
        let has_returned = self.contact.sleep_unless_returning(self.target, delay).await;
        self.failed_snapshots = Some(if has_returned { 0 } else { failures + 1 });
    }
}

fn unreachable(why: &str) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(why))
}

/// Replaces a stream's conflict at an acknowledged entry. Raft would send the entries again, and the follower would
/// never get the heartbeat that shows it the loss.
fn reverted() -> RPCError<TypeConfig> {
    unreachable("the follower has lost entries that it acknowledged")
}

/// Forwards `responses` until `left_behind` is notified, and then yields an error.
fn until_left_behind<'a>(mut responses: AppendResponses<'a>, left_behind: Arc<Notify>) -> AppendResponses<'a> {
    let mut left_behind = Box::pin(async move { left_behind.notified().await }.fuse());
    Box::pin(stream::poll_fn(move |context| match left_behind.poll_unpin(context) {
        Poll::Ready(()) => Poll::Ready(Some(Err(unreachable("the follower is too far behind and needs a snapshot")))),
        Poll::Pending => responses.poll_next_unpin(context),
    }))
}

impl RaftNetworkV2<TypeConfig> for AnyLink {
    type SnapshotData = SnapshotDir;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        match self.for_heartbeats {
            true => self.heartbeat(request, option).await,
            false => self.link.append_entries(request, option).await,
        }
    }

    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> RpcFuture<'s, AppendResponses<'s>>
    where
        S: futures::Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        if self.for_heartbeats {
            return stream_append_sequential(self, input, option);
        }
        let start = (input, Arc::clone(&self.contact), None);
        let input = stream::unfold(start, |(mut input, contact, sent)| async move {
            if let Some(sent) = sent {
                contact.pause_after(sent).await;
            }
            let request = input.next().await?;
            let sent = request.entries.last().map(|entry| entry.log_id.index);
            // Entries renew the follower's lease as heartbeats do, so hold them back too.
            while contact.is_withdrawn() {
                tokio::time::sleep(WITHDRAWAL_POLL).await;
            }
            Some((request, (input, contact, sent)))
        });
        let target = self.target;
        let contact = Arc::clone(&self.contact);
        let left_behind = Arc::clone(&self.left_behind);
        let responses = self.link.stream_append(Box::pin(input.fuse()), option);
        Box::pin(async move {
            let responses = responses.await?.map(move |response| match response {
                Ok(Err(AppendError::Conflict { log_id: at, .. })) if contact.has_acknowledged(target, at) => {
                    Err(reverted())
                }
                response => response,
            });
            Ok(until_left_behind(responses.boxed(), left_behind))
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.link.vote(request, option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.link.pre_vote(request, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotDir>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let cancel = cancel.boxed().shared();
        let round = self.sending.track(&snapshot, self.restarts);
        let error = tokio::select! {
            biased;
            sent = self.link.full_snapshot(vote, snapshot, Box::pin(cancel.clone()), option) => match sent {
                Err(StreamingError::Unreachable(error)) => error,
                sent => return sent,
            },
            () = round.restart.notified() => {
                self.restarts += 1;
                Unreachable::from_string("the log after the snapshot is being purged")
            }
        };
        // The round would keep the log during the wait.
        drop(round);
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            // Raft retries with a new checkpoint.
            () = self.back_off_after_snapshot() => Err(StreamingError::Unreachable(error)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.link.transfer_leader(request, option).await
    }

    fn backoff(&self) -> Option<Backoff> {
        let mut delays = self.link.backoff()?;
        match self.failed_snapshots {
            // This client has already waited, so Raft adds only the shortest delay.
            Some(_) => delays.next().map(|shortest| Backoff::new(std::iter::repeat(shortest))),
            None => Some(delays),
        }
    }
}
