//! Persisted formats. Each format has its own file, with golden bytes and a property test.
//!
//! These modules convert between the state machine's types and the messages of `proto/drover/storage/v1`. The exception
//! is `export`, whose messages pass between nodes during a move and are not stored.
//!
//! # Invariants
//!
//! - What a release has stored must keep decoding to the same meaning.
//! - Stored bytes that cannot be decoded are an error, and so is an unknown command. A replica that skipped them would
//!   diverge from the others.

pub mod applied;
pub mod catalog;
pub(crate) mod entry;
pub mod export;
pub(crate) mod ingestion;
pub(crate) mod kept;
pub(crate) mod link;
pub mod lock;
pub(crate) mod marker;
pub mod moving;
pub mod outcome;
pub mod state;
pub mod table;
pub mod txn;
