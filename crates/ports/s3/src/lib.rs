//! S3's API, for small objects that need strong consistency, such as state files and locks (`docs/using/s3.md`).
//!
//! # Model
//!
//! ```text
//! port ── wire::head ── operations::table ── authenticate ── operations ── store
//!         (pure)        (pure)                               body          rows and transactions
//! ```
//!
//! # Invariants
//!
//! - A body is read only after authentication, and buffered only within the memory budget. It has no effect until it
//!   is verified.
//! - A header or parameter that could change the meaning of a write is honoured or refused, never ignored.
//! - An error has a status that SDKs retry only if the request had no effect.
//! - A download delivers all its bytes, or breaks its connection.
//! - A request from a browser must be signed, except for a CORS preflight. A stored object cannot run scripts.

mod body;
mod error;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod operations;
mod port;
mod store;
mod view;
mod wire;

pub use operations::operations;
pub use port::start;
pub use view::view;
