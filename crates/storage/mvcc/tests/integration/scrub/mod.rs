//! Integration tests of `drover_mvcc::scrub`.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod schedule;
mod store;
