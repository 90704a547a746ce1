//! The server side of one link: unpacks frames and dispatches their messages.
//!
//! The reader never waits for a group. Calls run in a bounded number of tasks, and appends go into inboxes. The reader
//! waits only for capacity in its response queue, which the peer always drains. A response too large for a frame would
//! close the link for all calls, so it is replaced with an error.

use std::sync::Arc;
use std::time::Duration;

use drover_types::{Error, GroupId, Issued, NodeId, Reason, ReplicaId, Step};
use drover_wire::proto::v1;
use drover_wire::proto::v1::raft_request::Body as RequestBody;
use drover_wire::proto::v1::raft_response::Body as ResponseBody;
use drover_wire::{encode_group_response, error_to_status_bytes};
use futures::StreamExt;
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use crate::codec::{self, MessageError};
use crate::inbound_append::Appends;
use crate::options::Tuning;
use crate::outbox::Outbox;
use crate::pending::LinkBody;
use crate::pool::OwnVotes;
use crate::service::{NodeService, RaftEndpoint};
use crate::stats::PeerStats;

/// Upper bound on a response's overhead in a frame: the message id, and the tags and lengths of the response and its
/// message.
const FRAMING_BYTES: usize = 32;

/// One link that a peer has opened.
pub(crate) struct Inbound {
    node: NodeId,
    service: Arc<dyn NodeService>,
    votes: OwnVotes,
    outbox: Outbox,
    stats: Arc<PeerStats>,
    appends: Appends,
    /// Limits concurrent group operations and timestamp requests.
    calls: Arc<Semaphore>,
    /// Limits concurrent votes and heartbeats separately, so that they never queue behind operations.
    raft_calls: Arc<Semaphore>,
    raft_call: Duration,
    max_message_bytes: usize,
}

impl Inbound {
    pub(crate) fn new(
        node: NodeId,
        service: Arc<dyn NodeService>,
        votes: OwnVotes,
        outbox: Outbox,
        stats: Arc<PeerStats>,
        tuning: &Tuning,
    ) -> Self {
        let calls = tuning.inbound_calls.clamp(1, Semaphore::MAX_PERMITS);
        Self {
            node,
            appends: Appends::new(Arc::clone(&service), outbox.clone(), tuning.inbound_streams),
            service,
            votes,
            outbox,
            stats,
            calls: Arc::new(Semaphore::new(calls)),
            raft_calls: Arc::new(Semaphore::new(calls)),
            raft_call: Duration::from_millis(tuning.raft_call_ms),
            max_message_bytes: tuning.max_message_bytes,
        }
    }

    /// Serves the link until the peer closes it or sends an invalid frame. Returns the error status to send to the
    /// peer, if any.
    pub(crate) async fn serve(mut self, mut frames: tonic::Streaming<v1::LinkFrame>) -> Result<(), Status> {
        while let Some(frame) = frames.next().await {
            let frame = frame
                .inspect_err(|status| tracing::debug!(node = %self.node, error = %status, "link from peer ended"))?;
            self.stats.frame_received(&frame);
            for message in frame.messages {
                self.dispatch(message).await;
            }
        }
        Ok(())
    }

    async fn dispatch(&mut self, message: v1::LinkMessage) {
        let id = message.id;
        match message.body {
            Some(LinkBody::GroupRequest(request)) => self.group_request(id, request).await,
            Some(LinkBody::TimestampRequest(request)) => self.timestamp_request(id, request).await,
            Some(LinkBody::RaftRequest(request)) => self.raft_request(id, request).await,
            Some(LinkBody::VotePoll(v1::VotePoll {})) => {
                self.respond(id, LinkBody::VotePollResponse(v1::VotePollResponse { count: self.votes.read() })).await;
            }
            Some(LinkBody::AppendOpen(open)) => {
                let opened = self.appends.open(id, GroupId(open.group_id), ReplicaId(open.replica_id));
                self.refuse(id, opened).await;
            }
            Some(LinkBody::AppendRequest(request)) => {
                let result = self.appends.append(id, request);
                self.refuse(id, result).await;
            }
            Some(LinkBody::AppendClose(v1::AppendClose {})) => self.appends.close(id),
            // Responses are valid only on links that this node opened. A message without a body has a kind that this
            // build does not know.
            Some(
                LinkBody::GroupResponse(_)
                | LinkBody::TimestampResponse(_)
                | LinkBody::RaftResponse(_)
                | LinkBody::VotePollResponse(_)
                | LinkBody::AppendResponse(_),
            )
            | None => PeerStats::inc(&self.stats.protocol_errors),
        }
    }

    /// Sends a failed append response if `result` is an error.
    async fn refuse(&self, id: u64, result: Result<(), String>) {
        if let Err(error) = result {
            PeerStats::inc(&self.stats.protocol_errors);
            self.respond(id, LinkBody::AppendResponse(codec::append_failed(error))).await;
        }
    }

    async fn respond(&self, id: u64, body: LinkBody) {
        // Sending fails only if the peer has disconnected.
        let _ = self.outbox.send(v1::LinkMessage { id, body: Some(body) }).await;
    }

    /// Runs a call in its own task, which holds the permit until it has queued the response.
    fn spawn(&self, id: u64, permit: OwnedSemaphorePermit, call: impl Future<Output = LinkBody> + Send + 'static) {
        let outbox = self.outbox.clone();
        tokio::spawn(async move {
            let body = call.await;
            let _ = outbox.send(v1::LinkMessage { id, body: Some(body) }).await;
            drop(permit);
        });
    }

    async fn group_request(&self, id: u64, request: v1::GroupRequest) {
        let Ok(permit) = Arc::clone(&self.calls).try_acquire_owned() else {
            return self.respond(id, LinkBody::GroupResponse(encode_group_response(Err(overloaded())))).await;
        };
        let service = Arc::clone(&self.service);
        let outbox = self.outbox.clone();
        let limit = self.max_message_bytes;
        tokio::spawn(async move {
            let changes = may_change(&request);
            let (response, held) = service.held_group_call(request).await;
            let body = LinkBody::GroupResponse(enforce_size_limit(response, changes, limit));
            let _ = outbox.send_holding(v1::LinkMessage { id, body: Some(body) }, held).await;
            drop(permit);
        });
    }

    async fn timestamp_request(&self, id: u64, request: v1::TimestampRequest) {
        let Ok(permit) = Arc::clone(&self.calls).try_acquire_owned() else {
            return self.respond(id, timestamps(Err(overloaded()))).await;
        };
        let service = Arc::clone(&self.service);
        self.spawn(id, permit, async move { timestamps(service.issue(request).await) });
    }

    async fn raft_request(&self, id: u64, request: v1::RaftRequest) {
        let group = GroupId(request.group_id);
        let replica = ReplicaId(request.replica_id);
        let Some(raft) = self.service.raft(group, replica) else {
            let why = format!("this node does not hold replica {replica} of group {group}");
            return self.respond(id, raft_error(why)).await;
        };
        match Arc::clone(&self.raft_calls).try_acquire_owned() {
            // Read the count first. A later one could include a vote against the leader that the response acknowledges.
            Ok(permit) => self.spawn(id, permit, raft_call(raft, request, self.votes.read(), self.raft_call)),
            Err(_) => self.respond(id, raft_error("too many concurrent Raft calls")).await,
        }
    }
}

/// Whether a request can have an effect.
pub(crate) fn may_change(request: &v1::GroupRequest) -> bool {
    use v1::group_request::Body;
    match request.body {
        Some(Body::Write(_) | Body::Catalog(_) | Body::MoveStep(_) | Body::ForgetJobs(_)) => true,
        Some(Body::JoinIntervals(_) | Body::Keyspace(_) | Body::Ingest(_)) => true,
        Some(
            Body::Get(_)
            | Body::BatchGet(_)
            | Body::Scan(_)
            | Body::Changes(_)
            | Body::WatchRead(_)
            | Body::WatchPoll(_)
            | Body::LatestCommitTs(_)
            | Body::Claim(_)
            | Body::ReleaseClaim(_)
            | Body::Digest(_)
            | Body::Describe(_)
            | Body::ReadCatalog(_)
            | Body::JudgeCatalog(_)
            | Body::JobProgress(_)
            | Body::TxnRefresh(_)
            | Body::TxnStatus(_)
            | Body::Locks(_)
            | Body::PrimaryGet(_)
            | Body::PrimaryScan(_)
            | Body::HasOutcome(_)
            | Body::Export(_)
            | Body::Summarize(_)
            | Body::ObserveMove(_)
            | Body::SumRange(_)
            // These change no replicated state.
            | Body::StageLink(_)
            | Body::PurgeThrough(_)
            // Setting a throttle is safe to lose or repeat.
            | Body::SlowWriters(_),
        )
        | None => false,
    }
}

/// Replaces a response that is too large for a frame with an error. The error is definite if the request cannot change
/// anything.
fn enforce_size_limit(response: v1::GroupResponse, changes: bool, max_message_bytes: usize) -> v1::GroupResponse {
    let bytes = response.encoded_len();
    if bytes.saturating_add(FRAMING_BYTES) <= max_message_bytes {
        return response;
    }
    let size = format!("the response is {bytes} bytes, but the limit between nodes is {max_message_bytes} bytes");
    encode_group_response(Err(match changes {
        false => Error::definite(Reason::BatchTooLarge, format!("{size}; nothing was changed; request less data")),
        true => Error::unknown(Reason::BatchTooLarge, format!("{size}; it may have happened: read the data to check")),
    }))
}

fn overloaded() -> Error {
    Error::definite(Reason::Overloaded, "too many requests from one node are in flight; nothing was changed; retry")
}

fn timestamps(result: Result<Issued, Error>) -> LinkBody {
    let step = result.as_ref().ok().map(|issued| issued.step).filter(|step| *step != Step::ONE).map(Step::get);
    let fenced = result.as_ref().is_ok_and(|issued| issued.is_fenced);
    let body = match result {
        Ok(issued) => v1::timestamp_response::Body::First(issued.first.raw()),
        Err(error) => v1::timestamp_response::Body::Error(error_to_status_bytes(&error)),
    };
    LinkBody::TimestampResponse(v1::TimestampResponse { body: Some(body), step, fenced })
}

fn raft_error(error: impl ToString) -> LinkBody {
    LinkBody::RaftResponse(v1::RaftResponse { body: Some(ResponseBody::Error(error.to_string())), count: None })
}

async fn raft_call(
    raft: Arc<dyn RaftEndpoint>,
    request: v1::RaftRequest,
    count: Option<v1::VoteCount>,
    limit: Duration,
) -> LinkBody {
    match tokio::time::timeout(limit, try_raft_call(&*raft, request)).await {
        Ok(Ok(body)) => LinkBody::RaftResponse(v1::RaftResponse { body: Some(body), count }),
        Ok(Err(error)) => raft_error(error),
        Err(_) => raft_error("the replica did not respond in time"),
    }
}

async fn try_raft_call(
    raft: &dyn RaftEndpoint,
    request: v1::RaftRequest,
) -> Result<ResponseBody, Box<dyn std::error::Error + Send + Sync>> {
    Ok(match request.body.ok_or(MessageError::Inconsistent("the request has no body"))? {
        RequestBody::Append(request) => {
            let request = codec::decode_append(request)?;
            let span = codec::AppendSpan::of(&request);
            ResponseBody::Append(codec::encode_append_response(&raft.append(request).await?, span))
        }
        RequestBody::Vote(request) => {
            ResponseBody::Vote(codec::encode_vote_response(&raft.vote(codec::decode_vote_request(&request)?).await?))
        }
        RequestBody::PreVote(request) => ResponseBody::Vote(codec::encode_vote_response(
            &raft.pre_vote(codec::decode_vote_request(&request)?).await?,
        )),
        RequestBody::Transfer(request) => {
            let response = raft.transfer_leader(codec::decode_transfer(&request)?).await?;
            ResponseBody::Transfer(codec::encode_transfer_response(&response))
        }
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use drover_types::Certainty;
    use drover_wire::decode_group_response;
    use v1::group_request::Body;

    use super::*;

    #[test]
    fn an_oversized_response_becomes_a_definite_or_unknown_error() {
        let response = |bytes: usize| v1::GroupResponse {
            body: Some(v1::group_response::Body::Catalog(vec![7; bytes].into())),
            ..Default::default()
        };
        let around = response(1_000).encoded_len() - 1_000;
        let fits = 1_000 + around + FRAMING_BYTES;
        for (body, certainty) in [
            (Body::BatchGet(v1::GroupBatchGet::default()), Certainty::Definite),
            (Body::Scan(v1::GroupScan::default()), Certainty::Definite),
            (Body::ReadCatalog(v1::GroupReadCatalog::default()), Certainty::Definite),
            (Body::JudgeCatalog(Bytes::new()), Certainty::Definite),
            (Body::Write(v1::GroupWrite::default()), Certainty::Unknown),
            (Body::Catalog(Bytes::new()), Certainty::Unknown),
        ] {
            let changes = may_change(&v1::GroupRequest { body: Some(body), ..Default::default() });
            assert_eq!(enforce_size_limit(response(1_000), changes, fits), response(1_000));
            let error = decode_group_response(enforce_size_limit(response(1_001), changes, fits)).unwrap_err();
            assert_eq!((error.reason, error.certainty), (Reason::BatchTooLarge, certainty));
        }
    }

    #[test]
    fn framing_overhead_stays_within_its_bound() {
        let body = v1::group_response::Body::Catalog(vec![7; 70 << 20].into());
        let response = v1::GroupResponse { body: Some(body), ..Default::default() };
        let bytes = response.encoded_len();
        let message = v1::LinkMessage { id: u64::MAX, body: Some(LinkBody::GroupResponse(response)) };
        assert!(v1::LinkFrame { messages: vec![message] }.encoded_len() <= bytes + FRAMING_BYTES);
    }
}
