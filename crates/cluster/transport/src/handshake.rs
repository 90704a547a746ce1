//! Builds and validates the handshake messages with which two nodes identify each other.

use std::sync::Arc;

use bytes::Bytes;
use drover_catalog::Version;
use drover_catalog::features::BASELINE;
use drover_guards::{self as guards, Guard};
use drover_seams::blocking;
use drover_types::advice::REPLACE_NODE;
use drover_types::{ClusterId, Error, NodeId, Reason, StoreId};
use drover_wire::proto::v1;

use crate::identities::{Identity, PeerIdentities};
use crate::options::{LeaseTerms, PeerOptions};

/// The identity of a peer whose handshake passed validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PeerName {
    pub(crate) node: NodeId,
    pub(crate) store: StoreId,
}

pub(crate) fn request(me: &PeerOptions, to: NodeId, recorded: Option<StoreId>) -> v1::HandshakeRequest {
    v1::HandshakeRequest {
        cluster_id: Bytes::copy_from_slice(&me.cluster_id.0),
        node_id: me.node_id.0,
        store_id: Bytes::copy_from_slice(&me.store_id.0),
        to_node: to.0,
        version: me.version.clone(),
        grpc_address: me.grpc_address.clone(),
        admin_address: me.admin_address.clone(),
        lease_promise_ms: me.lease.promise_ms,
        lease_trust_ms: me.lease.trust_ms,
        to_store_id: recorded.map(|store| Bytes::copy_from_slice(&store.0)).unwrap_or_default(),
        witness: None,
    }
}

/// Returns a fatal error for this node if a peer in the same cluster has recorded a different store id for its node id.
pub(crate) fn replaced(me: &PeerOptions, request: &v1::HandshakeRequest) -> Option<Error> {
    let recorded: [u8; 16] = request.to_store_id.as_ref().try_into().ok()?;
    let is_for_this_node = request.cluster_id == me.cluster_id.0.as_slice() && request.to_node == me.node_id.0;
    (is_for_this_node && recorded != me.store_id.0).then(|| {
        wrong_node(format!(
            "node {} has recorded a different data directory for node {} ({}, this one is {}): the disk of this \
             node was wiped or replaced, and it must join under a new id. {REPLACE_NODE}",
            request.node_id,
            me.node_id,
            StoreId(recorded),
            me.store_id
        ))
    })
}

pub(crate) fn response(me: &PeerOptions, session: Bytes) -> v1::HandshakeResponse {
    v1::HandshakeResponse {
        cluster_id: Bytes::copy_from_slice(&me.cluster_id.0),
        node_id: me.node_id.0,
        store_id: Bytes::copy_from_slice(&me.store_id.0),
        version: me.version.clone(),
        admin_address: me.admin_address.clone(),
        session,
        lease_promise_ms: me.lease.promise_ms,
        lease_trust_ms: me.lease.trust_ms,
        witness: None,
    }
}

/// Validates a handshake request. [`validate_store`] checks the peer's store id afterwards.
///
/// # Errors
/// `WRONG_CLUSTER`, `WRONG_NODE`, `FAILED_PRECONDITION`, `INVALID_ARGUMENT`; definite.
pub(crate) fn validate_request(me: &PeerOptions, request: &v1::HandshakeRequest) -> Result<PeerName, Error> {
    same_cluster(me, &request.cluster_id)?;
    if request.to_node != me.node_id.0 {
        return Err(wrong_node(format!(
            "the handshake was for node {} but reached node {}, which has that address now",
            request.to_node, me.node_id
        )));
    }
    if request.node_id == me.node_id.0 {
        return Err(wrong_node(format!("two nodes have the id {}; give one of them another id", me.node_id)));
    }
    supported_release(request.node_id, &request.version)?;
    let store = store_id(&request.store_id)?;
    lease_terms(me, request.node_id, request.lease_promise_ms, request.lease_trust_ms)?;
    Ok(PeerName { node: NodeId(request.node_id), store })
}

/// Validates a handshake response.
///
/// # Errors
/// `WRONG_CLUSTER`, `WRONG_NODE`, `FAILED_PRECONDITION`, `INVALID_ARGUMENT`; definite.
pub(crate) fn validate_response(
    me: &PeerOptions,
    to: NodeId,
    response: &v1::HandshakeResponse,
) -> Result<PeerName, Error> {
    same_cluster(me, &response.cluster_id)?;
    if response.node_id != to.0 {
        return Err(wrong_node(format!(
            "expected node {to} but reached node {}; correct the address of node {to}",
            response.node_id
        )));
    }
    supported_release(to.0, &response.version)?;
    let store = store_id(&response.store_id)?;
    lease_terms(me, to.0, response.lease_promise_ms, response.lease_trust_ms)?;
    Ok(PeerName { node: to, store })
}

/// Compares the peer's store id with the recorded one. Waits for the disk for a new peer.
///
/// # Errors
/// `WRONG_NODE` if the peer's data directory was replaced, `INTERNAL` if the id cannot be persisted; definite.
pub(crate) async fn validate_store(identities: &Arc<PeerIdentities>, peer: PeerName) -> Result<(), Error> {
    let identities = Arc::clone(identities);
    let checked = blocking::aside(move || identities.check_or_record(peer.node, peer.store)).await;
    match checked.map_err(|error| Error::definite(Reason::Internal, error.to_string()))? {
        Ok(Identity::Same) => Ok(()),
        Ok(Identity::Replaced { known }) => Err(wrong_node(format!(
            "the data directory of node {} was replaced: its store id is {}, expected {known}; a node that lost its \
             data must join under a new id. {REPLACE_NODE}",
            peer.node, peer.store
        ))),
        Err(error) => Err(Error::definite(
            Reason::Internal,
            format!("failed to persist the identity of node {}: {error}; nothing was changed", peer.node),
        )),
    }
}

fn same_cluster(me: &PeerOptions, theirs: &[u8]) -> Result<(), Error> {
    if theirs == me.cluster_id.0 {
        return Ok(());
    }
    let theirs = <[u8; 16]>::try_from(theirs).map_or_else(|_| "none".to_owned(), |id| ClusterId(id).to_string());
    Err(Error::definite(
        Reason::WrongCluster,
        // Both nodes log this message, so it avoids "this node".
        format!(
            "node {} belongs to cluster {}, but its peer to {theirs}; nothing was changed",
            me.node_id, me.cluster_id
        ),
    ))
}

/// Refuses a peer below the baseline. This build does not hold back what such a node cannot read.
fn supported_release(node: u64, stated: &str) -> Result<(), Error> {
    let release = crate::version::of_handshake(stated);
    // Every release states its version. A peer that states none gets no entries, because it is below every floor.
    if release >= BASELINE || release == Version::default() {
        return Ok(());
    }
    let message = format!(
        "node {node} runs release {release}, and its peer connects only to {BASELINE} or later; nothing was changed. \
         Stop all nodes and start them with the newer release, or roll out one release at a time"
    );
    Err(Error::definite(Reason::FailedPrecondition, message))
}

fn lease_terms(me: &PeerOptions, node: u64, promise_ms: u64, trust_ms: u64) -> Result<(), Error> {
    let ours = me.lease;
    let theirs = LeaseTerms { promise_ms, trust_ms };
    if ours.fit(theirs) || !guards::on(Guard::LeaseTermsFit) {
        return Ok(());
    }
    let message = format!(
        "nodes {} and {node} have incompatible lease settings: leaders trust a lease for {} and {trust_ms} ms, and \
         voters promise {} and {promise_ms} ms; nothing was changed. The lease is raft.election_max_ms minus \
         raft.lease_margin_ms, and the promise is raft.election_max_ms.",
        me.node_id, ours.trust_ms, ours.promise_ms
    );
    Err(Error::definite(Reason::FailedPrecondition, message))
}

fn store_id(bytes: &[u8]) -> Result<StoreId, Error> {
    let bytes = bytes
        .try_into()
        .map_err(|_| Error::definite(Reason::InvalidArgument, "store_id must be 16 bytes long; nothing was changed"))?;
    Ok(StoreId(bytes))
}

fn wrong_node(message: String) -> Error {
    Error::definite(Reason::WrongNode, format!("{message}; nothing was changed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn me(node: u64, cluster: u8) -> PeerOptions {
        PeerOptions {
            lease: LEASE,
            ..PeerOptions::new(ClusterId([cluster; 16]), NodeId(node), StoreId([node as u8; 16]))
        }
    }

    const LEASE: LeaseTerms = LeaseTerms { promise_ms: 600, trust_ms: 500 };

    /// Node 1's verdicts on a request and on a response of `peer`.
    fn in_both_directions(peer: &PeerOptions) -> [Result<(), Reason>; 2] {
        let inbound = validate_request(&me(1, 9), &request(peer, NodeId(1), None));
        let outbound = validate_response(&me(1, 9), peer.node_id, &response(peer, Bytes::new()));
        [inbound, outbound].map(|verdict| verdict.map(drop).map_err(|error| error.reason))
    }

    #[test]
    fn each_nodes_lease_must_be_shorter_than_the_others_promise() {
        let table = [
            ((600, 500), true),
            // A rolling change raises the promise on each node first, and then the lease.
            ((1_200, 500), true),
            ((1_200, 599), true),
            ((1_200, 600), false),
            ((501, 400), true),
            ((500, 400), false),
            // A peer that sends no lease terms.
            ((0, 0), false),
        ];
        for ((promise_ms, trust_ms), fits) in table {
            let lease = LeaseTerms { promise_ms, trust_ms };
            let expected = if fits { Ok(()) } else { Err(Reason::FailedPrecondition) };
            assert_eq!(in_both_directions(&PeerOptions { lease, ..me(2, 9) }), [expected; 2], "{lease:?}");
            assert!(LEASE.fit(lease) == lease.fit(LEASE));
        }
    }

    #[test]
    fn a_peer_below_the_baseline_is_refused_in_both_directions() {
        for (version, expected) in [("0.7.0", Err(Reason::FailedPrecondition)), ("0.8.0", Ok(())), ("1.0.2", Ok(()))] {
            let peer = PeerOptions { version: version.to_owned(), ..me(2, 9) };
            assert_eq!(in_both_directions(&peer), [expected; 2], "{version}");
        }
    }

    #[test]
    fn a_handshake_must_name_this_cluster_and_node() {
        let good = request(&me(2, 9), NodeId(1), None);
        let table = [
            (good.clone(), Ok(PeerName { node: NodeId(2), store: StoreId([2; 16]) })),
            (request(&me(2, 8), NodeId(1), None), Err(Reason::WrongCluster)),
            (v1::HandshakeRequest { cluster_id: Bytes::new(), ..good.clone() }, Err(Reason::WrongCluster)),
            (request(&me(2, 9), NodeId(3), None), Err(Reason::WrongNode)),
            (request(&me(1, 9), NodeId(1), None), Err(Reason::WrongNode)),
            (v1::HandshakeRequest { store_id: Bytes::new(), ..good }, Err(Reason::InvalidArgument)),
        ];
        for (request, expect) in table {
            assert_eq!(validate_request(&me(1, 9), &request).map_err(|e| e.reason), expect, "{request:?}");
        }
    }

    #[test]
    fn a_node_learns_from_a_peer_that_its_data_directory_was_replaced() {
        let store = |n: u8| Some(StoreId([n; 16]));
        let table = [
            (request(&me(2, 9), NodeId(1), None), false),
            (request(&me(2, 9), NodeId(1), store(1)), false),
            (request(&me(2, 9), NodeId(1), store(7)), true),
            // The request is for another node or cluster.
            (request(&me(2, 9), NodeId(3), store(7)), false),
            (request(&me(2, 8), NodeId(1), store(7)), false),
        ];
        for (request, expect) in table {
            assert_eq!(replaced(&me(1, 9), &request).is_some(), expect, "{request:?}");
        }
    }

    #[test]
    fn the_responder_must_be_the_node_that_was_called() {
        let good = response(&me(2, 9), Bytes::new());
        let table = [
            (good.clone(), Ok(PeerName { node: NodeId(2), store: StoreId([2; 16]) })),
            (response(&me(2, 8), Bytes::new()), Err(Reason::WrongCluster)),
            (response(&me(3, 9), Bytes::new()), Err(Reason::WrongNode)),
            (v1::HandshakeResponse { store_id: "short".into(), ..good }, Err(Reason::InvalidArgument)),
        ];
        for (response, expect) in table {
            assert_eq!(validate_response(&me(1, 9), NodeId(2), &response).map_err(|e| e.reason), expect);
        }
    }
}
