//! Feeds the caches from one other node.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use drover_catalog::Route;
use drover_guards::{InjectedBug, is_injected};
use drover_tls::Dialer;
use drover_types::CatalogVersion;
use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::proto::v1::distribution_client::DistributionClient;
use drover_wire::proto::v1::route_event::Event;
use drover_wire::{decode_keyspaces, decode_route, decode_route_delta, decode_topology};
use futures::future::FusedFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tonic::transport::Channel;

use super::CatalogCaches;
use crate::dial::{each_address, peer_endpoint};

/// Timeout for connecting, including the TLS handshake.
const DIAL_TIMEOUT: Duration = Duration::from_secs(4);
/// Delay before connecting again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Watches the node at each IP address of `address` after `delay`, since only some may know the catalog. Resolves the
/// name again and reconnects whenever a watch ends. Runs until it is dropped.
pub(super) async fn follow(address: String, caches: CatalogCaches, delay: Duration) {
    let address = &address;
    let caches = &caches;
    let resolve_after = |delay| async move {
        tokio::time::sleep(delay).await;
        each_address(&caches.dialer, address).await
    };
    let watch = |dialer: Dialer| async move {
        if let Err(error) = follow_node(&dialer, address, caches).await {
            tracing::debug!(source = address, %error, "the catalog watch on a peer failed");
        }
        dialer.target()
    };
    let mut resolving = pin!(resolve_after(delay).fuse());
    let mut watches = FuturesUnordered::new();
    let mut watched = BTreeSet::new();
    loop {
        tokio::select! {
            biased;
            dialers = &mut resolving => {
                watches.extend(dialers.into_iter().filter(|dialer| watched.insert(dialer.target())).map(watch));
            }
            Some(ended) = watches.next() => {
                watched.remove(&ended);
                if resolving.is_terminated() {
                    resolving.set(resolve_after(RETRY_DELAY).fuse());
                }
            }
        }
    }
}

type FollowError = Box<dyn std::error::Error + Send + Sync>;

async fn follow_node(dialer: &Dialer, address: &str, caches: &CatalogCaches) -> Result<(), FollowError> {
    let endpoint = peer_endpoint(address)?
        .connect_timeout(Duration::from_secs(2))
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(2))
        .keep_alive_while_idle(true);
    let channel = tokio::time::timeout(DIAL_TIMEOUT, dialer.connect(endpoint)).await??;
    tokio::select! {
        ended = follow_topology(channel.clone(), caches) => ended,
        ended = follow_routes(channel, caches) => ended,
    }
}

async fn follow_topology(channel: Channel, caches: &CatalogCaches) -> Result<(), FollowError> {
    let topology = &caches.topology;
    let known_revision = topology.current().revision;
    let cluster_id = caches.cluster.to_string();
    let request = v1::WatchTopologyRequest { known_revision, cluster_id, only_nodes: false };
    let mut updates = ClusterClient::new(channel).watch_topology(request).await?.into_inner();
    while let Some(next) = updates.message().await? {
        topology.follow(decode_topology(next)?);
    }
    Ok(())
}

async fn follow_routes(channel: Channel, caches: &CatalogCaches) -> Result<(), FollowError> {
    let routes = &caches.routes;
    let mut client = DistributionClient::new(channel);
    let known_version = routes.current().version().0;
    let cluster_id = caches.cluster.to_string();
    let mut events = client.watch_routes(v1::WatchRoutesRequest { known_version, cluster_id }).await?.into_inner();
    let mut parts: Vec<Route> = Vec::new();
    while let Some(event) = events.message().await? {
        match event.event {
            Some(Event::Snapshot(part)) => {
                for route in part.routes {
                    parts.push(decode_route(route)?);
                }
                if !part.more {
                    if is_injected(InjectedBug::MapCut) {
                        parts.pop();
                    }
                    let version = CatalogVersion(part.version);
                    let map = drover_catalog::RouteMap::new(version, std::mem::take(&mut parts))?;
                    routes.replace(map.with_keyspaces(Arc::new(decode_keyspaces(&part.keyspaces)?)));
                    // The cache refuses a newer map while a test pauses it, and only a new watch sends that map again.
                    if routes.current().version() < version {
                        return Err("the cache has refused the route map".into());
                    }
                }
            }
            Some(Event::Delta(delta)) => {
                let mut delta = decode_route_delta(delta)?;
                if delta.upserted.len() > 1 && is_injected(InjectedBug::ChangeCut) {
                    delta.upserted.pop();
                }
                routes.advance(&Arc::new(delta))?;
            }
            None => return Err("unknown kind of route event".into()),
        }
    }
    Ok(())
}
