//! Moves ranges between groups by driving the catalog's jobs on the leader of the default group.
//!
//! # Model
//!
//! While this node leads the default group, it runs one [`driver`] per unfinished job. In a loop, the driver reads the
//! job, observes the durable state of the source and the target, and runs the step chosen by
//! [`drover_catalog::job::next_step`]. It keeps only measurements in memory: the copy rate, commit latency and the age
//! of the fence. A driver can therefore crash at any point, and the next leader resumes the job.
//!
//! The driver fences the range when the projected pause fits the job's budget ([`projection`]). Rows flow from a source
//! replica, preferably a follower, through this node to the target leader, within the job's rate limit. The versions of
//! a large range go to every replica of the target as [`tables`] instead. If the target is empty and on the source's
//! nodes, its replicas link the source's files, and only the tracked writes are copied.
//!
//! If the copy does not catch up with the range's writers, the driver throttles them through a short lease on the
//! source leader ([`convergence`], [`throttle`]). Jobs beyond the concurrency limit wait ([`admission`]), and a job
//! that makes no progress eventually fails ([`stall`]). Slow commits raise a [`budget`] that no operator chose.
//!
//! The same leader drives the adoption and removal of keyspaces ([`keyspace`]).
//!
//! # Invariants
//!
//! - No step relies on cached state: the driver reads the job, the source and the target after a proof of leadership.
//! - Every step carries the job's epoch. A group that knows a newer epoch rejects a deposed driver.
//! - After an unknown outcome the driver assumes nothing and observes again.
//! - Decision logic (projections, estimates, pacing, backoff, expiry) never reads the clock: it takes `now` as an
//!   argument. `clippy.toml` enforces this. Only async I/O drivers read the clock, each under its own
//!   `#[expect(clippy::disallowed_methods)]`. Do not wrap the clock in a helper that any code could call.
//!
//! This crate knows nothing of clients, of wire encodings, or of how groups apply a step.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may read the clock"))]

mod admission;
mod budget;
mod chunk_size;
mod cluster;
mod convergence;
mod copy;
mod deferral;
mod driver;
mod keyspace;
mod locks;
mod measure;
mod migrator;
mod observation;
mod overrun;
mod projection;
mod report;
mod respawn;
mod stall;
mod tables;
#[cfg(test)]
mod test_job;
mod throttle;

pub use cluster::{Cluster, ClusterParts};
pub use drover_catalog::job::MigratorOptions;
pub use migrator::Migrator;
