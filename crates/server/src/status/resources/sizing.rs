//! The machine for which a node sizes its budgets, and the number of replicas that fit it.

use std::path::Path;

use drover_catalog::{Policy, PolicySetting};
use drover_config::{Config, Machine};
use rustix::process::{Resource, getrlimit};

use super::reading::memory_limit;

/// The replica itself takes up to an eighth of this, and the rest is its share of the caches.
const BYTES_PER_REPLICA: u64 = 64 << 20;
/// A replica of 8 GiB keeps up to half of these open. Connections may take the other half of the limit.
const FILES_PER_REPLICA: u64 = 512;

/// What this process may use. A simulated node knows nothing of its machine, so that its runs repeat.
pub fn machine() -> Machine {
    let mut machine = Machine::default();
    if !drover_seams::is_simulated() {
        machine.cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
        if let Some((bytes, is_container)) = memory_limit(Path::new("/")) {
            machine.memory_bytes = Some(bytes);
            machine.is_container = is_container;
        }
    }
    machine
}

/// Returns the replicas at which the node gets no new groups unless the policy sets a limit, and logs its budgets.
pub(crate) fn replica_limit(config: &Config) -> u64 {
    let least = Policy::default().get(PolicySetting::MaxReplicasPerNode);
    let Some(memory_bytes) = machine().share(config.node.memory, 1) else {
        tracing::info!(
            replica_limit = least,
            "memory budgets default to a small node's; on a dedicated machine, pass --memory 90% or a size"
        );
        return least;
    };
    let open_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let replica_limit = (memory_bytes / BYTES_PER_REPLICA).min(open_files / FILES_PER_REPLICA).max(least);
    let block_cache_bytes = config.storage.block_cache_bytes.0;
    tracing::info!(memory_bytes, open_files, block_cache_bytes, replica_limit, "sized the budgets that are not set");
    if replica_limit < memory_bytes / BYTES_PER_REPLICA {
        let needed = memory_bytes / BYTES_PER_REPLICA * FILES_PER_REPLICA;
        tracing::info!(
            open_files,
            needed,
            "the open file limit lowers the replica limit; raise it to host more groups"
        );
    }
    replica_limit
}
