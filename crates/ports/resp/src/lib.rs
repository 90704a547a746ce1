//! Redis's wire protocol, RESP, in versions 2 and 3.
//!
//! # Model
//!
//! A server reads commands with a [`Parser`], and writes each [`Reply`] with an [`Encoder`]. Neither does I/O. A
//! [`Client`] is the other side, for tools and tests.
//!
//! # Invariants
//!
//! - Memory grows with the bytes that have arrived, never with a length that they declare.
//! - The result does not depend on how the bytes are split into reads.
//! - Nothing here knows a command.

mod client;
mod decoder;
mod double;
mod encoder;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod inline;
mod line;
mod parser;
mod reply;
#[cfg(test)]
mod tests;

pub use client::Client;
pub use double::{format_double, format_significant};
pub use encoder::{Encoder, Protocol, encode_command};
pub use line::ProtocolError;
pub use parser::{Limit, Parser};
pub use reply::Reply;
