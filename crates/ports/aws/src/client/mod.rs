//! A JSON client of a node's AWS port, for `drover dynamodb import`, tests and benchmarks.
//!
//! A [`Client`] sends an operation's name and its JSON over HTTP/1.1. It knows no operation's fields and signs nothing,
//! so it cannot talk to AWS itself.
//!
//! # Invariants
//!
//! - It connects only to the given address. It reads no environment variable, and follows no proxy or redirect.
//! - A call sends its request at most once.
//! - A request may have had an effect only if it succeeded or [`Error::is_unknown`] holds. The exception is a batch
//!   operation, which is not atomic.
//! - It shares no protocol code with the server, so tests check the wire format independently.

mod error;
mod http;
#[cfg(test)]
mod tests;

pub use error::Error;
pub use http::{Client, Service};
