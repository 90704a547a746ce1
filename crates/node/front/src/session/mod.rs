//! What an authenticated caller can do.
//!
//! # Model
//!
//! A [`Session`] is a caller and the memory of its connection. Its calls share no state, so they may run
//! concurrently. `execute` runs requests, `space` admits them on a full disk, `reader` gives reads their types,
//! `txn` has the other steps of a transaction, `backend` connects both to the
//! transaction runner, `senders` finds the user of a request for an administrator, `served` has what a bound session adds,
//! `access` manages users, `ingestion` loads table files, `audit` records deletions, and
//! `crate::watch` has the watches.
//!
//! # Invariants
//!
//! - Every call is authorized before it reaches the coordinator, and has a deadline. A `timeout` of `None` selects
//!   `limits.default_deadline_ms`.
//! - Callers pass and see their own idempotency keys and transaction ids, never the stored ones.
//! - An error names no key that the caller may not see.

mod access;
mod audit;
mod backend;
mod execute;
mod ingestion;
mod quota;
mod reader;
mod senders;
mod served;
mod space;
mod txn;

use std::any::Any;
use std::num::NonZeroU64;
use std::sync::{Arc, OnceLock};

use drover_datadir::disk::DiskUse;
use drover_types::{Error, Limits};
pub use execute::Reply;
pub use ingestion::IngestOffer;
pub use reader::{Page, Reader};

use crate::{Caller, Front, Memory};

/// A caller's access to the data. Only [`Connection::log_in`](crate::Connection::authenticate) and an
/// [`Attachment`](crate::Attachment) create one.
///
/// A protocol cannot make up a caller:
///
/// ```compile_fail,E0599
/// let _ = drover_front::Caller::default();
/// ```
///
/// Nor can it go around the session's checks:
///
/// ```compile_fail,E0624
/// fn bypass(session: drover_front::Session) {
///     let _ = session.front();
/// }
/// ```
#[derive(Clone)]
pub struct Session {
    caller: Caller,
    memory: Memory,
    disk_use: Option<DiskUse>,
    follower: Option<NonZeroU64>,
    state: Arc<OnceLock<Box<dyn Any + Send + Sync>>>,
}

impl Session {
    pub(crate) fn new(caller: Caller, memory: Memory) -> Self {
        Self { caller, memory, disk_use: None, follower: None, state: Arc::default() }
    }

    /// The session of a standby's follower. It needs the same grants, and writes only while it has this `epoch`.
    #[must_use]
    pub fn following(self, epoch: NonZeroU64) -> Self {
        Self { follower: Some(epoch), ..self }
    }

    /// A value that the protocol keeps with this session and its clones.
    ///
    /// # Panics
    /// If an earlier call named another type.
    pub fn state<T: Any + Default + Send + Sync>(&self) -> &T {
        self.state.get_or_init(|| Box::new(T::default())).downcast_ref().expect("a session has one type of state")
    }

    /// The authenticated caller.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The memory of the session's connection.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// The size limits of requests.
    ///
    /// # Errors
    /// If the node is still starting.
    pub fn limits(&self) -> Result<Limits, Error> {
        Ok(*self.front()?.coordinator().limits())
    }

    /// Completes once the stopping node has finished all admitted requests. The protocol then closes its streams.
    pub async fn drained(&self) {
        self.memory.ingress().front.wait().await.drained().cancelled().await;
    }

    /// Checks that the node serves clients.
    ///
    /// # Errors
    /// `UNAVAILABLE` before [`Ingress::open`](crate::Ingress::open); definite.
    pub fn check_open(&self) -> Result<(), Error> {
        self.front().map(drop)
    }

    fn front(&self) -> Result<&Arc<Front>, Error> {
        self.memory.ingress().front()
    }
}
