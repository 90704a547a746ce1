//! Integration tests of `drover-coordinator`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]
#![allow(clippy::disallowed_methods, reason = "tests may read the clock")]

mod atomic;
mod blind;
mod chunks;
mod cluster_version;
mod increments;
mod ingestion;
mod keyspaces;
mod leaders;
mod load;
mod locks;
mod newer_routes;
mod not_after;
mod oracle;
mod parking;
mod reserved;
mod settle;
mod support;
mod txn;
mod watch;
mod wrong_primary;
