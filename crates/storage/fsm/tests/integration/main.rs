//! Integration tests of `drover-fsm`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]

mod apply;
mod atomic;
mod backlog;
mod catalog;
mod changes;
mod comparison;
mod determinism;
mod driver;
mod due;
mod failure;
mod ingestion;
mod kept;
mod keyspace;
mod landmarks;
mod moving;
mod moving_job;
mod openraft_suite;
mod reads;
mod support;
mod txn;
mod watch;
mod wrong_primary;
