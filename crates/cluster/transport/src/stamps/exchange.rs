//! Sends stamps in rounds, and answers `Internal.Identify`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_seams::blocking;
use drover_types::{Error, NodeId, Reason};
use drover_wire::proto::v1;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Stamps, Verdict};
use crate::PeerPool;

/// The time between rounds, and the minimum that applies while peers connect.
const INTERVAL: Duration = Duration::from_secs(1);
const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// Keeps the cost of a round independent of the cluster's size. More peers take turns.
const PEERS_PER_ROUND: usize = 8;

impl PeerPool {
    /// Exchanges stamps until `stop`, or until a peer exposes this node. A node that has never sent a stamp only saves its
    /// peers' until `allowed`. [`Stamps::on_exposure`] reports a restored node, and [`PeerPool::replaced`] a copied one.
    pub async fn exchange_stamps(self: Arc<Self>, allowed: impl Future<Output = ()>, stop: CancellationToken) {
        let Some(stamps) = self.identities().stamps.clone() else { return };
        let mut verdict = stamps.verdict.subscribe();
        let has_sent = !stamps.state.lock().record.told.is_empty();
        let rounds = async {
            if !has_sent {
                tokio::select! {
                    () = allowed => {}
                    () = self.run_rounds(&stamps, false) => {}
                }
            }
            self.run_rounds(&stamps, true).await;
        };
        tokio::select! {
            // An exposure also stops the node, and the links must close first.
            biased;
            _ = verdict.wait_for(Option::is_some) => self.close(),
            _ = stop.run_until_cancelled(rounds) => {}
        }
        if let Some(Verdict::Duplicate(error)) = verdict.borrow().clone() {
            self.replaced.send_replace(Some(error));
        }
        if let Ok(Err(error)) = blocking::aside(move || stamps.save(&[])).await {
            tracing::warn!(%error, "cannot save the stamps");
        }
    }

    /// Each round saves what this node has heard. With `sends`, it also raises and sends the node's own stamps.
    async fn run_rounds(self: &Arc<Self>, stamps: &Arc<Stamps>, sends: bool) {
        let mut last_turns = BTreeMap::new();
        let mut has_failed = false;
        for round in 0..u64::MAX {
            let new = std::mem::take(&mut stamps.state.lock().new);
            last_turns.retain(|peer, _| !new.contains(peer));
            let mut peers = if sends { self.nodes() } else { Vec::new() };
            peers.retain(|peer| self.is_connected(*peer) || !guards::on(Guard::StampRisesWhenConnected));
            peers.sort_by_key(|peer| last_turns.get(peer).copied());
            peers.truncate(PEERS_PER_ROUND.max(new.len()));
            let saving = Arc::clone(stamps);
            let raised = peers.clone();
            let error = blocking::aside(move || saving.save(&raised)).await.ok().and_then(Result::err);
            if let (false, Some(error)) = (std::mem::replace(&mut has_failed, error.is_some()), error) {
                tracing::warn!(%error, "cannot save the stamps, so peers would not notice a restored image; check the disk");
            }
            for peer in peers {
                last_turns.insert(peer, round);
                tokio::spawn(Arc::clone(self).send_stamp(Arc::clone(stamps), peer));
            }
            sleep(MIN_INTERVAL).await;
            let _ = timeout(INTERVAL - MIN_INTERVAL, stamps.wake.notified()).await;
        }
    }

    /// Sends the last durable stamp. A later round makes up for a failure.
    async fn send_stamp(self: Arc<Self>, stamps: Arc<Stamps>, peer: NodeId) -> Option<()> {
        let connection = self.peer(peer).ok()?.current()?;
        let stamp = stamps.state.lock().record.told_to(peer);
        let request = connection.request(v1::IdentifyRequest {
            cluster_id: Bytes::copy_from_slice(&self.me.cluster_id.0),
            node_id: self.me.node_id.0,
            store_id: Bytes::copy_from_slice(&self.me.store_id.0),
            process: stamps.process,
            stamp,
        });
        let limit = Duration::from_millis(self.me.tuning.connect_timeout_ms);
        let witness = timeout(limit, connection.client().identify(request)).await.ok()?.ok()?;
        stamps.check(peer, Some(witness.get_ref())).ok()
    }

    /// Returns what this node knows of the caller, and records its stamp unless it is a duplicate.
    pub(crate) async fn identify(&self, caller: v1::IdentifyRequest) -> Result<Option<v1::Witness>, Error> {
        let Some(stamps) = &self.identities().stamps else { return Ok(None) };
        let node = NodeId(caller.node_id);
        let duplicate = self.find_duplicate(stamps, &caller).await?;
        if duplicate.is_empty() && caller.stamp > 0 {
            stamps.hear(node, caller.process, caller.stamp);
        }
        Ok(Some(v1::Witness { duplicate, ..stamps.witness(node) }))
    }

    /// Returns the refusal for a caller whose node runs as another process, or else an empty string. Only that process
    /// can say so: a connection to it may have outlived it.
    async fn find_duplicate(&self, stamps: &Stamps, caller: &v1::IdentifyRequest) -> Result<String, Error> {
        let me = &self.me;
        let node = NodeId(caller.node_id);
        let is_this_node =
            caller.cluster_id == me.cluster_id.0.as_slice() && caller.store_id == me.store_id.0.as_slice();
        if is_this_node && caller.process != stamps.process && guards::on(Guard::CopyRefused) {
            return Ok(format!(
                "node {node} is already running at {}, and the two data directories are copies of each other; the cluster \
                 is unchanged. To move a node, stop it before you copy it. To add one, start it on an empty directory",
                me.grpc_address
            ));
        }
        let connection = self.peer(node).ok().and_then(|peer| peer.current());
        let other = connection.filter(|to| to.process.is_some_and(|process| process != caller.process));
        let Some(other) = other else { return Ok(String::new()) };
        let limit = Duration::from_millis(me.tuning.connect_timeout_ms / 2);
        let answer = timeout(limit, other.client().identify(v1::IdentifyRequest { stamp: 0, ..caller.clone() })).await;
        let silent =
            |_| Error::definite(Reason::Unavailable, format!("an earlier process of node {node} is still connected"));
        Ok(answer.map_err(silent)?.map(|witness| witness.into_inner().duplicate).unwrap_or_default())
    }
}
