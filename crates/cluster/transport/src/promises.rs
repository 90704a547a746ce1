//! Tracks how long the peers promise not to vote, so that nodes with different timers can share a cluster.
//!
//! A leader receives acknowledgements only on connections that its node has opened, and each handshake states the
//! peer's promise. A lease is therefore safe if it is shorter than the promise of every such connection that has been
//! open within the last lease.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_guards::{self as guards, Guard};
use drover_types::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The promises of a node's current and former connections.
#[derive(Default)]
pub(crate) struct Promises(Mutex<State>);

#[derive(Default)]
struct State {
    /// Shortest promise first.
    connections: BTreeMap<(Duration, NodeId), Connections>,
    /// Whether the last check found a promise too short.
    is_short: bool,
}

#[derive(Default)]
struct Connections {
    open: usize,
    last_closed: Option<Instant>,
}

/// Counts a connection as open until it is dropped.
pub(crate) struct Promise {
    all: Arc<Promises>,
    key: (Duration, NodeId),
}

impl Drop for Promise {
    fn drop(&mut self) {
        if let Some(connections) = self.all.0.lock().connections.get_mut(&self.key) {
            connections.open -= 1;
            connections.last_closed = Some(Instant::now());
        }
    }
}

impl Promises {
    /// Records a connection, which must not have carried a Raft message yet.
    pub(crate) fn record(self: &Arc<Self>, node: NodeId, promise: Duration) -> Promise {
        let key = (promise, node);
        self.0.lock().connections.entry(key).or_default().open += 1;
        Promise { all: Arc::clone(self), key }
    }

    /// Whether every acknowledgement that is younger than `lease` at `now` came with a longer promise.
    pub(crate) fn outlast(&self, lease: Duration, now: Instant) -> bool {
        let mut state = self.0.lock();
        let short = (state.connections.range(..=(lease, NodeId(u64::MAX))))
            .find(|(_, all)| all.open > 0 || all.last_closed.is_some_and(|closed| now <= closed + lease))
            .map(|(key, _)| *key);
        let was_short = std::mem::replace(&mut state.is_short, short.is_some());
        drop(state);
        match short {
            Some((promise, node)) if !was_short => tracing::warn!(
                %node,
                ?promise,
                ?lease,
                "a peer has shorter timers, so reads on this node contact a quorum; give all nodes the same \
                 raft.preset and raft.election_max_ms"
            ),
            None if was_short => tracing::info!("reads on this node use leases again"),
            _ => {}
        }
        short.is_none() || !guards::on(Guard::LeaseTermsFit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(500);

    /// Hazard H43.
    #[test]
    fn a_short_promise_suspends_leases_until_a_lease_after_its_last_connection() {
        let promises = Arc::<Promises>::default();
        let _long = promises.record(NodeId(2), LEASE + Duration::from_millis(1));
        assert!(promises.outlast(LEASE, Instant::now()));

        let [first, second] = [(); 2].map(|()| promises.record(NodeId(3), LEASE));
        drop(first);
        assert!(!promises.outlast(LEASE, Instant::now() + 2 * LEASE), "one connection is still open");

        let before_close = Instant::now();
        drop(second);
        let _restarted = promises.record(NodeId(3), 2 * LEASE);
        assert!(!promises.outlast(LEASE, before_close + LEASE), "its acknowledgements still count");
        assert!(promises.outlast(LEASE, Instant::now() + 2 * LEASE));
    }
}
