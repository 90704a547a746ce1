//! Keeps a node that was restored from an old disk image running until its groups have a majority without it. This
//! applies only if the node was already serving when a peer's stamp or a leader's heartbeat exposed it.
//!
//! Such a node may have committed new writes with a majority, so the peer's replicas may be the ones to discard.
//! Stopping the node would then undo nothing, and leave no majority. A node whose restore is detected before it has
//! served stops at once.

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_coordinator::GroupDirectory;
use drover_datadir::{DataDir, durable, offline};
use drover_report::health::StopRequest;
use drover_wire::encode_topology;
use drover_wire::proto::v1;
use tokio::sync::watch;

use crate::node::aside;
use crate::node::replicas::{Replicas, Successors};
use crate::node::reversion::Reversion;
use crate::status::Nodes;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// Decides whether a restored node goes on serving. Every detector of a restore asks it.
#[derive(Clone)]
pub struct Outdated {
    /// The evidence that this node was restored, once it has decided to stay.
    evidence: watch::Sender<Option<String>>,
    /// Weak, to avoid a cycle: the directory's groups own the transport, whose stamps own a clone of this.
    directory: Weak<GroupDirectory>,
}

impl Outdated {
    /// Reads the decision of an earlier run. Blocks.
    pub fn load(root: &Path, directory: &Arc<GroupDirectory>) -> io::Result<Self> {
        let saved = durable::if_exists(std::fs::read(root.join(offline::OUTDATED)))?;
        let evidence = watch::Sender::new(saved.map(|why| String::from_utf8_lossy(&why).into_owned()));
        Ok(Self { evidence, directory: Arc::downgrade(directory) })
    }

    /// Takes the evidence of a restore, and returns whether the node keeps serving. If not, the caller gives up the log.
    pub fn stays(&self, evidence: &str) -> bool {
        if self.directory.upgrade().is_some_and(|directory| has_served(&directory)) {
            self.evidence.send_if_modified(|known| known.is_none() && known.replace(evidence.to_owned()).is_none());
        }
        self.evidence.borrow().is_some()
    }

    /// Once the node is outdated, waits until it can be spared, and then makes it give up its replicas.
    pub async fn retire(self, data: Arc<DataDir>, nodes: Arc<Nodes>, replicas: Arc<Replicas>, reversion: Reversion) {
        let found = self.evidence.subscribe().wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        let evidence = found.expect("`self` keeps the channel open");
        nodes.repairs.forks.set_outdated();
        tracing::error!(%evidence, "this node has served from an outdated log; it stays until its groups can spare it");
        let path = data.root().join(offline::OUTDATED);
        let text = evidence.clone();
        if let Err(error) = aside(move || durable::write(&path, text.as_bytes())).await {
            tracing::warn!(%error, "cannot record that; if the node restarts, it stops serving at once");
        }
        while !is_spare(&nodes).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let others = nodes.others().into_keys().collect();
        replicas.transfer_leadership(Successors::Staying(&others), TRANSFER_TIMEOUT).await;
        reversion.give_up_outdated_log(&evidence);
    }
}

/// Whether a replica has formed a majority with other nodes, or followed a leader, since the node started.
fn has_served(directory: &GroupDirectory) -> bool {
    directory.all_running().any(|(_, group)| group.raft().voter_ids().count() > 1 && group.last_contact().is_some())
}

/// Evaluates `drover node can-stop` for the groups of this node.
async fn is_spare(nodes: &Nodes) -> bool {
    let me = nodes.view().node.0;
    let topology = nodes.view().topology.current();
    let groups = encode_topology(&topology).groups.into_iter();
    let groups = groups.filter(|group| group.replicas.iter().any(|replica| replica.node_id == me));
    let groups: Vec<_> = groups
        .map(|one| v1::GroupInfo { group_id: one.group_id, replicas: one.replicas, ..Default::default() })
        .collect();
    if groups.is_empty() {
        return topology.revision > 0;
    }
    let request = StopRequest { nodes: vec![me.to_string()], ..StopRequest::default() };
    request.check(Ok(groups), &nodes.all().await).can_stop
}
