//! Integration tests of `drover-raftgroup`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod catch_up;
mod checksums;
mod duties;
mod fair;
mod leader_transfer;
mod leader_watch;
mod leases;
mod linked_files;
mod load;
mod long_links;
mod members;
mod messages;
mod proven;
mod reads_and_writes;
mod sleep;
mod slow_writers;
mod support;
mod transactions;
mod vote_counts;
mod watch;
