//! The entry point for client requests from unary calls and sessions: authorization, admission, deadlines and metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::{CatalogCommandKind, CatalogReply, RequestId};
use drover_coordinator::{Answer, Coordinator, Hold};
use drover_keys::{KeyspaceId, NodeId};
use drover_kv::{Error, Reason, Update};
use drover_wire::{Request, WireError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::CallMemory;
use crate::auth::{Caller, Footprint};
use crate::budget::Charge;
use crate::disk::{DiskState, SpaceUse};
use crate::metrics::Metrics;

/// Why a founder refuses clients.
pub(crate) const DISPUTED: &str = "this node founded a new cluster in an empty data directory, but a node of another \
    cluster has called its address, so it refuses clients. Restart it on its real directory, or on an empty one with \
    --join; to keep the new cluster, run `drover init`";

/// The dependencies and limits of a [`Front`].
pub struct FrontParts {
    /// Runs the requests.
    pub coordinator: Arc<Coordinator>,
    /// Records request metrics.
    pub metrics: Arc<Metrics>,
    /// Maximum concurrent requests. Further requests are refused.
    pub max_requests: usize,
    /// Timeout for requests that specify none.
    pub default_deadline: Duration,
    /// Cap on the timeout of a commit.
    pub max_commit: Duration,
    /// Free space.
    pub disk: watch::Receiver<DiskState>,
}

/// Admits client requests and runs them.
pub struct Front {
    parts: FrontParts,
    permits: Arc<Semaphore>,
    draining: AtomicBool,
    disputed: AtomicBool,
    drained: CancellationToken,
}

impl Front {
    /// Creates a front that accepts requests immediately.
    pub fn new(parts: FrontParts) -> Arc<Self> {
        let permits = Arc::new(Semaphore::new(parts.max_requests));
        let (draining, disputed) = Default::default();
        Arc::new(Self { parts, permits, draining, disputed, drained: CancellationToken::new() })
    }

    /// The coordinator.
    pub fn coordinator(&self) -> &Arc<Coordinator> {
        &self.parts.coordinator
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.parts.metrics
    }

    pub(super) fn max_requests(&self) -> usize {
        self.parts.max_requests
    }

    /// Refuses new requests and waits for the admitted ones to finish.
    pub async fn drain(&self) {
        self.draining.store(true, Ordering::SeqCst);
        // Parked writes have not started, so clients can retry them on another node.
        self.parts.coordinator.parking().close();
        let all = u32::try_from(self.parts.max_requests).unwrap_or(u32::MAX);
        if let Ok(finished) = self.permits.acquire_many(all).await {
            // Keep all permits, so that a request racing with the drain cannot be admitted.
            finished.forget();
        }
        self.drained.cancel();
    }

    /// Whether requests are refused because the node is stopping.
    pub fn is_draining(&self) -> bool {
        self.draining.load(Ordering::SeqCst)
    }

    /// Sets whether requests are refused with [`DISPUTED`].
    pub(crate) fn set_disputed(&self, disputed: bool) {
        self.disputed.store(disputed, Ordering::SeqCst);
    }

    pub(crate) fn is_disputed(&self) -> bool {
        self.disputed.load(Ordering::SeqCst)
    }

    /// A token that is cancelled once the drain finishes and streams may close.
    pub fn drained(&self) -> CancellationToken {
        self.drained.clone()
    }

    /// Runs one request with all rights. `transport_deadline` is the gRPC timeout, if any.
    ///
    /// # Errors
    /// Every error states whether its outcome is definite or unknown.
    pub async fn run(
        &self,
        request: Result<Request, WireError>,
        transport_deadline: Option<Duration>,
    ) -> Result<Answer, Error> {
        self.run_within(&Caller::default(), request, transport_deadline, None).await.map(|(answer, _)| answer)
    }

    /// Runs a unary call, within the memory that the node's gRPC server attached to it.
    pub(super) async fn run_unary<M>(&self, request: tonic::Request<M>) -> Result<Answer, Error>
    where
        Request: TryFrom<M, Error = WireError>,
    {
        let caller = Caller::of(&request);
        let (metadata, mut extensions, message) = request.into_parts();
        let memory = extensions.remove::<Arc<CallMemory>>();
        let (answer, charge) =
            self.run_within(&caller, Request::try_from(message), grpc_timeout(&metadata), memory.as_ref()).await?;
        if let Some(memory) = memory {
            memory.set_response(charge);
        }
        Ok(answer)
    }

    /// Like [`Front::run`], and returns the charge of a response that can be large. Requests have no `memory` if
    /// another server than the node's received them.
    pub(crate) async fn run_within(
        &self,
        caller: &Caller,
        request: Result<Request, WireError>,
        transport_deadline: Option<Duration>,
        memory: Option<&Arc<CallMemory>>,
    ) -> Result<(Answer, Option<Charge>), Error> {
        let mut request = request?;
        let mut allowed = self.allowed(request.timeout_ms().unwrap_or(0), transport_deadline);
        if matches!(request.inner(), Request::Commit(_)) {
            // Bound how long the commit can hold locks.
            allowed = allowed.min(self.parts.max_commit);
        }
        let deadline = Instant::now() + allowed;
        caller.authorize(Footprint::Request(&request), deadline).await?;
        let renamed = caller.owner().claim(&mut request, self.parts.coordinator.limits().idempotency_key_bytes);
        let timer = self.parts.metrics.requests.start(method(&request));
        let result = match memory {
            Some(memory) => memory.run(self, request, deadline).await,
            None => self.attempt(request, deadline, &|_| Ok(()), ()).await.map(|answer| (answer, None)),
        };
        timer.finish(result.as_ref().map(|_| ()).map_err(|error| error.reason));
        result.map_err(|error| match renamed {
            Some(renamed) => caller.redact(renamed.restore(error)),
            None => caller.redact(error),
        })
    }

    /// Admits a request and runs it once. Keeps `charges` until it has ended.
    pub(super) async fn attempt(
        &self,
        request: Request,
        deadline: Instant,
        hold: Hold<'_>,
        charges: impl Send + 'static,
    ) -> Result<Answer, Error> {
        let permit = self.admit(&request)?;
        if !matches!(request.inner(), Request::Commit(_)) {
            return self.parts.coordinator.handle_within(request, deadline, hold).await;
        }
        // A commit runs to completion, and keeps its permit, even if the client disconnects.
        let coordinator = Arc::clone(&self.parts.coordinator);
        let committing = tokio::spawn(async move {
            let result = coordinator.handle(request, deadline).await;
            drop((permit, charges));
            result
        });
        committing.await.unwrap_or_else(|error| {
            let message = format!("the commit task failed: {error}; check the transaction's status");
            Err(Error::unknown(Reason::Internal, message))
        })
    }

    fn admit(&self, request: &Request) -> Result<OwnedSemaphorePermit, Error> {
        self.may_settle()?;
        if self.parts.disk.borrow().refuses(space_use(request)) {
            return Err(disk_full());
        }
        self.permit()
    }

    /// Counts a request against `max_requests` until the permit is dropped.
    pub(super) fn permit(&self) -> Result<OwnedSemaphorePermit, Error> {
        Arc::clone(&self.permits).try_acquire_owned().map_err(|_| {
            let limit = self.parts.max_requests;
            let message =
                format!("this node already has {limit} requests in flight; nothing happened, try again later");
            Error::definite(Reason::Overloaded, message).retry_after_ms(20)
        })
    }

    /// Runs a catalog command for a client.
    ///
    /// # Errors
    /// The catalog's refusal, [`Reason::ShuttingDown`], [`Reason::DiskFull`] (except for upkeep commands), or any write
    /// error.
    pub async fn change_catalog(
        &self,
        id: RequestId,
        actor: String,
        kind: CatalogCommandKind,
        deadline: Instant,
    ) -> Result<CatalogReply, Error> {
        match kind.is_allowed_on_full_disk() {
            true => self.may_settle()?,
            false => self.may_write()?,
        }
        self.parts.coordinator.catalog(id, actor, kind, deadline).await
    }

    /// Admits a request that settles earlier work, unless the node is stopping. Ignores a full disk, because the
    /// request may free space or unblock others.
    ///
    /// # Errors
    /// [`Reason::ShuttingDown`], or [`Reason::FailedPrecondition`] if the node needs `drover init`; definite.
    pub fn may_settle(&self) -> Result<(), Error> {
        if self.is_disputed() {
            return Err(Error::definite(Reason::FailedPrecondition, format!("nothing happened: {DISPUTED}")));
        }
        if self.is_draining() { Err(stopping()) } else { Ok(()) }
    }

    /// Admits a write, unless the node is stopping or its disk is full.
    ///
    /// # Errors
    /// [`Reason::ShuttingDown`], [`Reason::DiskFull`]; definite.
    pub fn may_write(&self) -> Result<(), Error> {
        self.may_settle()?;
        if self.parts.disk.borrow().full { Err(disk_full()) } else { Ok(()) }
    }

    /// The deadline of a call, from the request's `timeout_ms` (0 if unset) and the gRPC timeout `transport`.
    pub fn deadline(&self, timeout_ms: u32, transport: Option<Duration>) -> Instant {
        Instant::now() + self.allowed(timeout_ms, transport)
    }

    fn allowed(&self, timeout_ms: u32, transport: Option<Duration>) -> Duration {
        let requested = (timeout_ms != 0).then(|| Duration::from_millis(u64::from(timeout_ms)));
        let limit = requested.or(transport).unwrap_or(self.parts.default_deadline);
        limit.min(transport.unwrap_or(limit))
    }

    /// The last known leader of the group that owns `key`.
    pub fn leader_hint(&self, key: &Bytes) -> Option<NodeId> {
        self.leader_hint_in(KeyspaceId::DEFAULT, key)
    }

    pub(super) fn leader_hint_in(&self, keyspace: KeyspaceId, key: &Bytes) -> Option<NodeId> {
        let coordinator = &self.parts.coordinator;
        coordinator.dispatcher().believed_leader(coordinator.group_in(keyspace, key)?)
    }
}

fn stopping() -> Error {
    Error::definite(Reason::ShuttingDown, "this node is stopping; nothing happened, use another node")
}

/// The error for a write to a node with a full disk.
pub fn disk_full() -> Error {
    Error::definite(
        Reason::DiskFull,
        "the disk of this node is too full to accept writes; nothing happened; free space, or write through another \
         node",
    )
}

fn space_use(request: &Request) -> SpaceUse {
    match request {
        Request::Write { kind, .. } if !kind.only_deletes() => SpaceUse::Room,
        Request::Write { .. } | Request::DeleteRange { .. } | Request::Settle { .. } => SpaceUse::Little,
        Request::Commit(commit) if commit.mutations.is_empty() => SpaceUse::Nothing,
        Request::Commit(commit) if commit.mutations.iter().all(|one| one.update == Update::Delete) => SpaceUse::Little,
        Request::Commit(_) => SpaceUse::Room,
        Request::InKeyspace { request, .. } => space_use(request),
        Request::Get { .. }
        | Request::BatchGet { .. }
        | Request::Scan(_)
        | Request::Changes { .. }
        | Request::LatestCommitTs { .. } => SpaceUse::Nothing,
    }
}

fn method(request: &Request) -> &'static str {
    use drover_kv::WriteKind;
    match request {
        Request::Get { .. } => "Get",
        Request::BatchGet { .. } => "BatchGet",
        Request::Write { kind: WriteKind::Put { .. }, .. } => "Put",
        Request::Write { kind: WriteKind::Delete { .. }, .. } => "Delete",
        Request::Write { .. } => "CompareAndSet",
        Request::Scan(_) => "Scan",
        Request::Changes { .. } => "Changes",
        Request::DeleteRange { .. } => "DeleteRange",
        Request::LatestCommitTs { .. } => "LatestCommitTs",
        Request::Settle { .. } => "Settle",
        Request::Commit(_) => "Commit",
        Request::InKeyspace { request, .. } => method(request),
    }
}

/// Parses the `grpc-timeout` header. Ignores a header that does not follow the gRPC syntax.
pub fn grpc_timeout(metadata: &tonic::metadata::MetadataMap) -> Option<Duration> {
    let text = metadata.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if !(1..=8).contains(&digits.len()) || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let n: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(n * 3_600),
        "M" => Duration::from_secs(n * 60),
        "S" => Duration::from_secs(n),
        "m" => Duration::from_millis(n),
        "u" => Duration::from_micros(n),
        "n" => Duration::from_nanos(n),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_header_is_read_as_grpc_defines_it() {
        let table = [
            ("5S", Some(Duration::from_secs(5))),
            ("20m", Some(Duration::from_millis(20))),
            ("99999999n", Some(Duration::from_nanos(99_999_999))),
            ("1H", Some(Duration::from_secs(3_600))),
            ("123456789S", None),
            ("S", None),
            ("", None),
            ("5x", None),
            ("-5S", None),
            ("+5S", None),
            ("99999999H", Some(Duration::from_secs(99_999_999 * 3_600))),
        ];
        for (text, expect) in table {
            let mut metadata = tonic::metadata::MetadataMap::new();
            metadata.insert("grpc-timeout", text.parse().unwrap());
            assert_eq!(grpc_timeout(&metadata), expect, "{text}");
        }
        assert_eq!(grpc_timeout(&tonic::metadata::MetadataMap::new()), None);
    }
}
