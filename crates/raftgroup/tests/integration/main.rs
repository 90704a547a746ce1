//! Integration tests of `drover-raftgroup`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod duties;
mod hand_over;
mod leases;
mod members;
mod reads_and_writes;
mod slow_writers;
mod sums;
mod support;
mod transactions;
