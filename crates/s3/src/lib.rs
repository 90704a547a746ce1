//! S3's API, for small objects that must be exactly right (`docs/using/s3.md`).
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
//! - A body is read only after authentication, and once its memory is charged. It has no effect until it is verified.
//! - A header or parameter that could change the meaning of a write is honoured or refused.
//! - An error has a status that SDKs retry only if the request had no effect.
//! - A download has all its bytes, or breaks its connection.
//! - A web page needs a signature, and no stored object runs as one.

mod body;
mod error;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod operations;
mod port;
mod store;
mod view;
mod wire;

pub use operations::operations;
pub use port::start;
pub use view::view;
