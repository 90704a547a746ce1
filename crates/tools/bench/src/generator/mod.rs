//! The load generator behind `drover bench`, for Drover or etcd.
//!
//! # Model
//!
//! A [`Plan`] describes the load, and a [`Target`] receives it. [`prefill`] writes the keys, [`Workload::prepare`] adds
//! what the [`Mix`] needs, and [`measure`] runs the clients. Each client picks a key and sends its next request when the
//! previous one returns. Because that loop is closed, the latencies apply only to the throughput that the run reached.
//! [`Watchers`] measures the delay of watch events in an open loop.
//!
//! # Invariants
//!
//! - Both systems get the same setup: one connection per endpoint, the same keys, the same loop and linearizable reads.
//! - A failed request is counted in the [`Report`]. Any other error ends the run and is only for display, with the
//!   client's error in its chain.
//! - Nothing here prints.

mod cas;
mod channels;
mod clients;
mod etcd;
mod keys;
mod mix;
mod plan;
mod report;
mod target;
mod txn;
mod unary;
mod watch;
mod workload;

pub use clients::{measure, prefill};
pub use keys::Distribution;
pub use mix::Mix;
pub use plan::Plan;
pub use report::{Kind, Report};
pub use target::Target;
pub use watch::Watchers;
pub use workload::Workload;

/// Concurrent requests during the prefill.
const PREFILL_PARALLEL: u64 = 256;
