//! The Lock and Election services.
//!
//! # Model
//!
//! Both follow the recipe of the `concurrency` package of etcd's Go client, so they can share a lock with programs that
//! use that package. A caller puts the key `NAME/LEASE`, with the lease in hexadecimal, and attaches it to that lease.
//! The key with the lowest `create_revision` under `NAME/` wins. `queue` waits for that, and `observer` follows the
//! winner.
//!
//! # Invariants
//!
//! - The keys are the only state, so any node serves any call.
//! - A call wins only at a revision at which its key exists and no older one does.
//! - A caller that leaves before it wins has its key deleted, unless a later call has taken the key over.

mod election;
mod keys;
mod lock;
mod observer;
mod queue;

pub(crate) use election::{campaign, leader, proclaim, resign};
pub(crate) use keys::key_of;
pub(crate) use lock::{lock, unlock};
pub(crate) use observer::observe;
