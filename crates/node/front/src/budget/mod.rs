//! The node's memory budget for requests and responses (`docs/internals/design/0012-admission.md`).
//!
//! # Model
//!
//! The [`Budget`] is divided into [`Pool`]s. A message holds a [`Charge`] on one of them while it is in memory. A
//! request is charged before it is read. The size of a response is unknown beforehand, so it goes through a
//! [`Reservation`].
//!
//! # Invariants
//!
//! - Pools are charged in one order: client request, client response, then on the leader peer request and peer
//!   response. Nothing waits for a pool on which it holds a charge, so waits form no cycle, even across nodes.
//! - Small messages never wait behind large ones.
//! - The result of a write that took effect is never discarded or delayed.

mod idle;
mod pool;
mod reservation;

use std::sync::Arc;

use drover_types::{Error, Reason};
pub use pool::{Charge, Pool, SMALL_BYTES};
pub use reservation::{Reservation, signature};
use tokio::sync::{Semaphore, SemaphorePermit};

use self::idle::IdleHolders;

/// One client connection may hold this fraction of the response pool, so that a slow reader delays only itself.
const CONNECTION_SHARE: usize = 4;

/// The pools of one node.
pub struct Budget {
    /// Client requests, from their first byte until they have run.
    pub(crate) requests: Pool,
    /// The charges on `requests` that other requests may take back.
    pub(crate) idle: IdleHolders,
    /// The flow control windows of sessions that wait for `requests`, and the input of Redis connections.
    pub(crate) backlog: Pool,
    /// Responses to clients, until they are written to the socket.
    pub(crate) responses: Pool,
    /// Requests that other nodes forwarded.
    pub peer_requests: Pool,
    /// Responses to those, until they leave the link's queue.
    pub peer_responses: Pool,
    /// The turn of the one large transaction, whose memory is outside the pools.
    pub(crate) large: Arc<Semaphore>,
    /// The KiB of `requests` that ingestions may still take. They never fill a lane, so large requests can pass.
    ingestion_kib: Semaphore,
}

impl Budget {
    /// Divides `bytes` among the pools.
    pub(crate) fn new(bytes: usize) -> Arc<Self> {
        let requests = Pool::new(bytes / 4);
        Arc::new(Self {
            ingestion_kib: Semaphore::new(ingestion_limit_kib(&requests) as usize),
            requests,
            idle: IdleHolders::default(),
            backlog: Pool::new(bytes / 8),
            responses: Pool::new(bytes / 4),
            peer_requests: Pool::new(bytes / 4),
            peer_responses: Pool::new(bytes / 8),
            large: Arc::new(Semaphore::new(1)),
        })
    }

    /// Waits, behind earlier ingestions, until one of `bytes` may be charged. The permit has the KiB to charge. An
    /// ingestion that exceeds the limit runs alone, and is charged only the limit, because a full lane would refuse
    /// its own chunks.
    pub(crate) async fn ingestion_turn(&self, bytes: usize) -> SemaphorePermit<'_> {
        let kib = u32::try_from(bytes.div_ceil(1 << 10)).unwrap_or(u32::MAX).min(ingestion_limit_kib(&self.requests));
        self.ingestion_kib.acquire_many(kib).await.expect("the semaphore is never closed")
    }

    /// Creates the response pool of one client connection.
    pub(crate) fn connection_responses(&self) -> Pool {
        self.responses.share(CONNECTION_SHARE)
    }

    /// All pools, with their metric labels.
    pub(crate) fn pools(&self) -> [(&'static str, &Pool); 5] {
        [
            ("requests", &self.requests),
            ("backlog", &self.backlog),
            ("responses", &self.responses),
            ("peer_requests", &self.peer_requests),
            ("peer_responses", &self.peer_responses),
        ]
    }
}

fn ingestion_limit_kib(requests: &Pool) -> u32 {
    u32::try_from(requests.large_capacity() >> 10).unwrap_or(u32::MAX).saturating_sub(1).max(1)
}

fn overloaded() -> Error {
    let message = "this node has no memory for more requests and responses (limits.inflight_bytes); nothing was \
                   changed, try again later";
    Error::definite(Reason::Overloaded, message).retry_after_ms(20)
}
