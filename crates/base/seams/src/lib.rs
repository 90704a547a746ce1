//! Hooks that let a simulation replace blocking threads and network connections.
//!
//! # Model
//!
//! A simulation runs all nodes on one thread and calls [`simulate`] once, before it starts the first node. After that,
//! [`blocking`] runs work inline instead of on a separate thread, and [`net`] connects over the simulated network
//! instead of TCP. Production code never calls [`simulate`], so each function forwards to its tokio or tonic equivalent
//! at the cost of one atomic load.
//!
//! Dependencies that can be injected when a node is constructed are not here: `drover_server::node::Environment`
//! provides the wall clock, the log and the ports. The simulator replaces the monotonic clock and randomness below the
//! standard library (`tests/sim/src/machine.rs`).
//!
//! [`files`] has the checks of directories and of the page cache that the log, the transport and the data directory share.
//!
//! This crate knows nothing about the data that is computed, sent or stored.

pub mod blocking;
pub mod files;
pub mod net;

use std::sync::{Arc, OnceLock};

use net::Network;

static NETWORK: OnceLock<Arc<dyn Network>> = OnceLock::new();

/// Permanently switches this process to simulation: all work stays on the calling thread, and connections use
/// `network`.
///
/// # Panics
/// If called more than once.
pub fn simulate(network: Arc<dyn Network>) {
    assert!(NETWORK.set(network).is_ok(), "simulate() must only be called once");
}

/// Whether this process is running a simulation.
pub fn is_simulated() -> bool {
    simulated().is_some()
}

/// Returns the simulated network if this process is running a simulation.
pub fn simulated() -> Option<&'static Arc<dyn Network>> {
    NETWORK.get()
}
