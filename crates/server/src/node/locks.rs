//! Resolves abandoned transaction locks in the groups that this node leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::Coordinator;
use drover_coordinator::txn::LockSweep;
use drover_types::GroupId;

/// Timeout for one sweep of one group.
const SWEEP_TIMEOUT: Duration = Duration::from_secs(10);

/// Periodically resolves locks that coordinators left behind. Runs until it is dropped.
pub async fn sweep_loop(coordinator: Arc<Coordinator>, lock_ttl: Duration) {
    let mut sweeps: BTreeMap<GroupId, LockSweep> = BTreeMap::new();
    loop {
        tokio::time::sleep(lock_ttl / 4).await;
        // Sweep concurrently, so that one blocked group does not delay the others.
        let rounds = coordinator.led_here().into_iter().map(|(id, group)| {
            let coordinator = Arc::clone(&coordinator);
            let mut sweep = sweeps.remove(&id).unwrap_or_default();
            async move {
                let deadline = Instant::now() + SWEEP_TIMEOUT;
                if let Err(error) = coordinator.run_lock_sweep(&group, &mut sweep, deadline).await {
                    tracing::debug!(group = %id, %error, "lock sweep failed; will retry");
                }
                (id, sweep)
            }
        });
        sweeps = futures::future::join_all(rounds).await.into_iter().collect();
    }
}
