//! Compares the wall clocks of the default group's voters.

use std::time::Instant;

use drover_hlc::PhysicalMs;
use drover_keys::NodeId;
use drover_raftgroup::Group;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

use crate::clock::{Agreement, agreement, millis};

/// Reads the wall clocks of other nodes.
pub trait VoterClocks: Send + Sync + 'static {
    /// Returns the clock of `node`, or `None` if the node does not report it within about a second.
    fn read(&self, node: NodeId) -> BoxFuture<'_, Option<PhysicalMs>>;
}

/// Polls the voters until a majority agrees or all have responded. `own` is this node's clock at `began`, and the
/// agreed time refers to the same instant.
pub async fn poll(
    group: &Group,
    others: Option<&dyn VoterClocks>,
    own: PhysicalMs,
    began: Instant,
    tolerance_ms: u64,
) -> Option<Agreement> {
    let me = NodeId(*group.raft().node_id());
    let voters = group.raft().voter_ids().map(NodeId).filter(|node| *node != me);
    let read = |node| async move { Some((node, others?.read(node).await?.saturating_sub_ms(millis(began.elapsed())))) };
    let mut pending: FuturesUnordered<_> = voters.map(read).collect();
    let mut clocks = vec![(me, own)];
    loop {
        let agreed = agreement(&clocks, tolerance_ms, |nodes| group.is_quorum(|node| nodes.contains(&node)));
        if agreed.is_some() {
            return agreed;
        }
        clocks.extend(pending.next().await?);
    }
}
