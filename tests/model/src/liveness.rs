//! The liveness check: from any state, every job ends if faults and delays stop and all actors take turns.
//!
//! This is weaker than termination on every fair run, because an operator could abandon and restart jobs forever. It
//! rules out dead ends: a fence that is never lifted, a step that every group refuses, or two steps that undo each
//! other. The check is an invariant that runs each state to completion, because stateright's `eventually` misses
//! cycles.

use std::collections::HashSet;
use std::sync::Mutex;

use crate::shared::hash_of;
use crate::world::World;

/// Every job ends, and the range is writable afterwards.
pub const EVERY_JOB_ENDS: &str = "every job ends";

/// Maximum number of steps for a job, across all its epochs and including any prior cleanup.
const MAX_STEPS: usize = 200;

/// Caches the states from which every job is known to end. Client history and network state do not affect the result.
#[derive(Debug, Default)]
pub struct LivenessCache {
    known: Mutex<HashSet<u64>>,
}

impl LivenessCache {
    /// Whether every live job in `world` ends. `chunk` is the number of tracked rows per chunk.
    pub fn check(&self, world: &World, chunk: usize) -> bool {
        let mut world = world.clone();
        let mut trail = Vec::new();
        for _ in 0..MAX_STEPS {
            let state_hash = hash_of(&(&world.catalog, &world.groups, world.txn));
            let is_known = self.known.lock().expect("no thread panics while holding the lock").contains(&state_hash);
            let is_over = !is_known && world.catalog.live().next().is_none() && !world.has_open_txn();
            if is_over && !(world.is_writable() && crate::properties::nothing_stuck(&world)) {
                return false;
            }
            trail.push(state_hash);
            if is_known || is_over {
                self.known.lock().expect("no thread panics while holding the lock").extend(trail);
                return true;
            }
            if !world.fair_step(chunk) {
                return false;
            }
        }
        false
    }
}
