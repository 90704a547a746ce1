//! Integration tests of `drover_coordinator::oracle`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod leadership;
#[allow(dead_code, unused_imports, reason = "these tests use only part of the shared fixture")]
#[path = "../../../../raftgroup/tests/integration/support/mod.rs"]
mod support;
