//! Integration tests of `drover-raftlog`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod crash;
mod damage;
mod model;
mod omitted;
mod openraft_suite;
mod outgrown;
mod rewrite;
mod support;
mod syncs;
mod waits;
mod written;
