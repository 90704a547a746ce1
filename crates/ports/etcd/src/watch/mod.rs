//! The Watch service.
//!
//! # Model
//!
//! Each etcd watch stream maps to one *native* stream of Drover's own watch API, and each of its watches to a native
//! watch that delivers transactions whole.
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
//! - Requests take effect one at a time, because clients match `created` responses to them by order. Only their
//!   reads overlap (`pipeline`), and nothing after those needs a round trip.
//! - A client that resumes after the header revision of any response with events or progress misses and repeats
//!   nothing.
//! - The fragments of a revision are adjacent in the stream, because the Go client has one buffer for them.
//! - A transient failure ends the stream only if its client is known to resume, or has asked for that (`outage`).
//!   Otherwise `native` creates the watches again at their cursors. Any other failure of a watch cancels only that one.

mod driver;
mod native;
mod outage;
mod pipeline;
mod request;
mod watches;

pub(crate) use driver::watch;
pub(crate) use outage::OnOutage;
