//! Imports the data of [Redis](redis), [etcd] and [DynamoDB](dynamodb) into a cluster, and exports it to Redis and etcd.
//!
//! # Model
//!
//! A transfer runs in the caller's process, as an ordinary client of both sides. It has two steps:
//!
//! 1. `prepare` checks both sides and changes nothing.
//! 2. `run` copies and verifies. The caller may drop its future, which leaves the transfer unfinished.
//!
//! A transfer reports its progress and warnings to a [`Monitor`]. An import that follows a running source waits for an
//! [`Operator`] to confirm the cut-over.
//!
//! # Invariants
//!
//! - The source is only read.
//! - This crate knows nothing of argument parsing, terminals, signals or exit codes.

mod connect;
pub mod dynamodb;
mod error;
pub mod etcd;
mod monitor;
mod operator;
pub mod redis;
mod retry;

pub use connect::NodePort;
pub use error::{Error, Mismatch, Result};
pub use monitor::{Monitor, Phase};
pub use operator::{Following, Operator};

/// Escapes a key for a message, and cuts a long one.
fn show_key(key: &[u8]) -> String {
    const MAX_BYTES: usize = 200;
    match key.len() {
        ..=MAX_BYTES => drover_types::escape(key),
        size => format!("{}... ({size} bytes)", drover_types::escape(&key[..MAX_BYTES])),
    }
}
