//! A Jepsen-style test harness. It runs workloads against a real cluster while injecting faults, heals the cluster,
//! reads all data, and checks the history for consistency.
//!
//! # Model
//!
//! - [`net`]: a network namespace per node, or loopback with proxies. The active network faults are a plain value.
//! - [`cluster`]: the node processes.
//! - [`workload`]: generates client operations from a seed and runs them.
//! - [`nemesis`]: injects faults. Each action is installed, skipped or unclear.
//! - [`routes`], [`ownership`]: check range ownership against route maps and node logs.
//! - [`edn`]: exports the history for Jepsen's own tools.
//! - [`check`], [`analysis`]: compute verdicts. They are pure, so `drover-jepsen check` can repeat them.
//! - [`matrix`], [`selftest`]: tiers of runs, and runs with disabled guards that must fail.
//!
//! # Invariants
//!
//! - The harness works from outside the cluster: through the public client, readiness and metrics endpoints, processes
//!   and the operating system. Some probes and faults call the gRPC API directly to send requests that the client
//!   never would.
//! - A run fails if a checker gave up or had nothing to check, or if a requested fault never happened.
//! - A run cleans up when it ends. If it is killed, a janitor process or the next run cleans up.

#![allow(clippy::print_stdout, reason = "a command-line tool")]

pub mod analysis;
pub mod check;
pub mod cluster;
pub mod disk;
pub mod edn;
pub mod matrix;
mod named;
pub mod nemesis;
pub mod net;
pub mod ownership;
pub mod plot;
pub mod routes;
pub mod run;
pub mod selftest;
pub mod serve;
pub mod timeline;
pub mod workload;

/// Prints a diagnostic to stderr, leaving stdout for results.
pub fn diagnostic(text: &str) {
    eprintln!("{text}");
}
