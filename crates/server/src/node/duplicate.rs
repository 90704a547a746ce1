//! Asks the cluster whether this node already runs elsewhere, from a copy of its data directory.
//!
//! A handshake reveals that only if the peer is connected to the other process. So a node asks all addresses before the
//! steps that could harm that process: starting at a new address, giving up its log, and registering through a seed.

use std::time::Duration;

use bytes::Bytes;
use drover_datadir::DataDir;
use drover_tls::Dialer;
use drover_types::{Error, Reason};
use drover_wire::proto::v1::IdentifyRequest;
use drover_wire::proto::v1::internal_client::InternalClient;

use crate::dial::{all_addresses, connect_to_peer};

/// How long a node that has really moved waits for its old address.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Identifies a new run of the node.
pub fn identify(data: &DataDir) -> IdentifyRequest {
    let me = data.identity();
    let cluster_id = Bytes::copy_from_slice(&me.cluster.0);
    let store_id = Bytes::copy_from_slice(&me.store.0);
    IdentifyRequest { cluster_id, node_id: me.node.0, store_id, process: rand::random(), stamp: 0 }
}

/// Fails if one of `seeds` is another process of this node, or is connected to one.
pub async fn refuse(me: &IdentifyRequest, dialer: &Dialer, seeds: &[String]) -> Result<(), Error> {
    let asked = all_addresses(dialer, seeds).await.into_iter().map(|(dialer, seed)| async move {
        let call =
            async { InternalClient::new(connect_to_peer(&dialer, &seed).await.ok()?).identify(me.clone()).await.ok() };
        match tokio::time::timeout(TIMEOUT, call).await.ok().flatten().map(|witness| witness.into_inner().duplicate) {
            Some(refusal) if !refusal.is_empty() => Err(Error::definite(Reason::WrongNode, refusal)),
            Some(_) | None => Ok(()),
        }
    });
    futures::future::try_join_all(asked).await.map(drop)
}
