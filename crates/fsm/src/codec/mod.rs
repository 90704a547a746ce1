//! Persisted formats. Each format has its own file, with golden bytes and a property test.

pub mod applied;
pub mod catalog;
pub mod command;
pub mod export;
pub mod moving;
pub mod record;
pub mod state;
pub mod txn;
