//! The Watch service.
//!
//! # Model
//!
//! An etcd stream is one native stream, and each of its watches a native watch of whole transactions.
//!
//! ```text
//! requests ──▶ request: reads the revision and the mark ──▶ ┌─────────┐ ──▶ responses
//! native updates ─────────────────────────────────────────▶ │ watches │ ──▶ native commands
//!                                                           └─────────┘
//! ```
//!
//! `watches` decides and does no I/O; its `progress` answers progress requests. `driver` runs only while the client
//! reads, so a slow client stalls its native stream, which limits the memory.
//!
//! # Invariants
//!
//! - Requests take effect one at a time, because clients match `created` responses to them by order.
//! - A client that resumes above the header of any response with events or progress misses and repeats nothing.
//! - The fragments of a revision are adjacent in the stream, because the Go client has one buffer for them.
//! - A failure that may pass ends the stream with a status on which clients resume. Any other cancels its watch.

mod driver;
mod request;
mod watches;

pub(crate) use driver::watch;
