use std::collections::BTreeSet;
use std::time::Duration;

use drover_transport::Sent;
use drover_types::NodeId;
use futures::FutureExt;
use tokio::time::Instant;

use crate::node::{TestNode, eventually};
use crate::proxy::Proxy;

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

/// Starts three fully connected nodes.
async fn connected() -> [TestNode; 3] {
    let nodes = [TestNode::start(1).await, TestNode::start(2).await, TestNode::start(3).await];
    for node in &nodes {
        nodes.iter().for_each(|peer| node.pool.set_address(peer.id, &peer.address));
    }
    for node in &nodes {
        let up = || nodes.iter().all(|peer| peer.id == node.id || node.pool.is_connected(peer.id));
        eventually("the nodes are connected", up).await;
    }
    nodes
}

#[tokio::test]
async fn a_stopping_node_notifies_its_peers_and_learns_which_remain() {
    let [a, b, c] = connected().await;
    assert_eq!(a.pool.leave(soon()).await, [b.id, c.id].into());
    assert!(b.pool.is_leaving(a.id) && c.pool.is_leaving(a.id));
    assert_eq!(b.pool.leave(soon()).await, [c.id].into(), "node a is known to be leaving");
    assert!(a.pool.is_leaving(b.id));
    assert_eq!(c.pool.leave(soon()).await, BTreeSet::new());
    assert!(a.pool.gone(c.id).now_or_never().is_some());
}

#[tokio::test]
async fn two_stopping_nodes_do_not_both_count_on_each_other() {
    let [a, b, c] = connected().await;
    let (by_a, by_b) = tokio::join!(a.pool.leave(soon()), b.pool.leave(soon()));
    assert!(!(by_a.contains(&b.id) && by_b.contains(&a.id)), "{by_a:?} {by_b:?}");
    assert!(by_a.contains(&c.id) && by_b.contains(&c.id), "{by_a:?} {by_b:?}");
    assert!(a.pool.is_leaving(b.id) && b.pool.is_leaving(a.id));
}

#[tokio::test]
async fn a_reconnected_node_is_no_longer_leaving() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    let proxy = Proxy::start(a.address.clone()).await;
    b.pool.set_address(a.id, &proxy.address);
    assert_eq!(b.call(a.id, "x").await, Ok(1));
    assert_eq!(b.pool.leave(soon()).await, [a.id].into());
    assert!(a.pool.is_leaving(b.id));
    proxy.cut();
    eventually("the node has connected again", || !a.pool.is_leaving(b.id)).await;
}

#[tokio::test]
async fn an_unresponsive_peer_does_not_count_as_remaining() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    let proxy = Proxy::start(b.address.clone()).await;
    a.pool.set_address(b.id, &proxy.address);
    assert_eq!(a.call(b.id, "x").await, Ok(1));
    proxy.hold_after(0);
    assert_eq!(a.pool.leave(Instant::now() + Duration::from_millis(100)).await, BTreeSet::new());
}

#[tokio::test]
async fn a_peer_is_gone_after_it_announces_shutdown_or_disconnects() {
    let [a, b, c] = connected().await;
    assert!(a.pool.gone(b.id).now_or_never().is_none());
    let (_, ()) = tokio::join!(b.pool.leave(soon()), a.pool.gone(b.id));
    assert!(a.pool.gone(c.id).now_or_never().is_none());
    a.pool.remove(c.id);
    a.pool.gone(c.id).await;
    a.pool.gone(NodeId(9)).await;
}

#[tokio::test]
async fn a_pool_that_is_closed_has_no_connection_and_makes_none() {
    let [a, b, _c] = connected().await;
    a.pool.close();
    a.pool.gone(b.id).await;
    assert_eq!(a.call(b.id, "x").await.unwrap_err().sent, Sent::NotSent);
    assert_eq!(a.pool.leave(soon()).await, BTreeSet::new());
    assert_eq!(b.call(a.id, "x").await, Ok(1), "the node still serves inbound calls");
}
