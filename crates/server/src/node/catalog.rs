//! Keeps the node's routes and topology current, and creates the catalog of a new cluster.
//!
//! The node follows its own replica of the default group while that replica is current, and another node otherwise.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{
    Bootstrap, BootstrapNode, Catalog, CatalogCommand, CatalogCommandKind, CatalogRow, CatalogSettings, ReplicaState,
    RequestId, Route, RouteState, Topology, Version,
};
use drover_coordinator::{Coordinator, RouteCache};
use drover_fsm::{Grant, encode_catalog_command};
use drover_guards::{InjectedBug, is_injected};
use drover_hlc::PhysicalMs;
use drover_keys::{CatalogVersion, ClusterId, GroupId, NodeId};
use drover_kv::{Error, Reason};
use drover_raftgroup::{GrantSource, Group};
use drover_tls::Dialer;
use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::proto::v1::distribution_client::DistributionClient;
use drover_wire::proto::v1::route_event::Event;
use drover_wire::{CatalogPart, decode_keyspaces, decode_route, decode_route_delta, decode_topology};
use futures::FutureExt;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::topology::TopologyCache;
use crate::config::Config;
use crate::grpc::{connect_to_peer, peer_endpoint};

/// Timeout for one attempt to create or read the catalog.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to check the local replica's contact with its group, and how long a silence counts as lost contact.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the first message of a topology watch.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to follow one node before switching to the next.
const ROTATE_INTERVAL: Duration = Duration::from_secs(30);
/// Initial time that a source has to deliver awaited routes. It doubles with each source that has none.
const INITIAL_LAG_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before trying the next source or retrying catalog creation.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The node's cached view of the catalog.
#[derive(Clone)]
pub struct CatalogCaches {
    /// The cluster whose catalog the node follows.
    pub cluster: ClusterId,
    /// The routes.
    pub routes: Arc<RouteCache>,
    /// Nodes and replicas.
    pub topology: Arc<TopologyCache>,
    /// Whether the local replica is current, so that no remote source is needed.
    pub replica_is_current: Arc<watch::Sender<bool>>,
    /// Connects to remote sources.
    pub dialer: Dialer,
}

/// Updates the caches from the local replica of the default group until `stop`.
pub async fn follow_replica(group: Arc<Group>, node: NodeId, caches: CatalogCaches, stop: CancellationToken) {
    let mut catalog = group.fsm().catalog();
    loop {
        let seen = Arc::clone(&catalog.borrow_and_update());
        caches.routes.follow(&seen);
        // Most changes are heartbeats, which leave the revision and the topology as they are.
        if seen.revision() > caches.topology.current().revision {
            caches.topology.follow(seen.topology());
        }
        let up_to_date = is_current(&seen, &caches.topology.current(), node, group.last_contact());
        caches.replica_is_current.send_if_modified(|flag| std::mem::replace(flag, up_to_date) != up_to_date);
        tokio::select! {
            () = stop.cancelled() => break,
            changed = catalog.changed() => if changed.is_err() { break },
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
    caches.replica_is_current.send_replace(false);
}

/// Whether the replica on `node` can be the only source: its catalog is at least as new as `known`, it is active, and
/// it is in contact with its group. A leaving replica stops receiving entries and may never see its own removal.
fn is_current(catalog: &Catalog, known: &Topology, node: NodeId, last_contact: Option<Duration>) -> bool {
    let mine = catalog.group(GroupId::DEFAULT).and_then(|group| group.replicas.get(&node));
    catalog.revision() >= known.revision
        && mine.is_some_and(|replica| replica.state == ReplicaState::Active)
        && last_contact.is_some_and(|silent| silent < CONTACT_TIMEOUT)
}

/// Updates the caches from other nodes whenever the local replica is absent or stale, until `stop`. Uses `seeds` to
/// discover the cluster.
pub async fn follow_nodes(me: String, seeds: Vec<String>, caches: CatalogCaches, stop: CancellationToken) {
    let mut replica_is_current = caches.replica_is_current.subscribe();
    let (mut next, mut lag_timeout) = (0, INITIAL_LAG_TIMEOUT);
    while !stop.is_cancelled() {
        let known = caches.topology.current();
        // Prefer members of the default group: any other node may itself be following this one.
        let members = known.groups.get(&GroupId::DEFAULT).into_iter().flat_map(|group| group.replicas.keys());
        let mut sources: Vec<&str> =
            members.filter_map(|node| known.nodes.get(node)).map(|node| node.address.as_str()).collect();
        // Include the seeds on every other attempt, in case all known nodes have changed address.
        if known.revision == 0 || next % 2 == 1 {
            sources.extend(seeds.iter().map(String::as_str));
        }
        sources.retain(|address| *address != me);
        let source = sources.get(next % sources.len().max(1)).copied();
        next += 1;
        tokio::select! {
            () = stop.cancelled() => return,
            flag = replica_is_current.wait_for(|flag| !*flag) => if flag.is_err() { return },
        }
        let before = caches.routes.current().version();
        let following = async {
            match source {
                Some(address) => follow_node(address, &caches).await,
                None => Err("no other node is known".into()),
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            _ = replica_is_current.wait_for(|flag| *flag) => continue,
            // Rotate sources, because an isolated source looks the same as an idle catalog.
            () = tokio::time::sleep(ROTATE_INTERVAL) => continue,
            () = is_behind(&caches.routes, lag_timeout) => lag_timeout = (2 * lag_timeout).min(ROTATE_INTERVAL),
            ended = following => if let Err(error) = ended {
                tracing::debug!(?source, %error, "the catalog watch on a peer failed");
            },
        }
        if caches.routes.current().version() > before {
            lag_timeout = INITIAL_LAG_TIMEOUT;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Completes when a request has waited `lag_timeout` for newer routes in vain, so the source may be stale.
async fn is_behind(routes: &RouteCache, lag_timeout: Duration) {
    let (mut wanted, mut versions) = (routes.wanted(), routes.versions());
    loop {
        let known = *versions.borrow_and_update();
        // The senders live as long as `routes`.
        let _ = wanted.wait_for(|wanted| wanted.is_above(known)).await;
        tokio::select! {
            _ = versions.changed() => {}
            () = tokio::time::sleep(lag_timeout) => {
                // A waiter retries the group between waits, so give it time to wait again.
                let still = wanted.wait_for(|wanted| wanted.is_above(known));
                if tokio::time::timeout(lag_timeout, still).await.is_ok() {
                    return;
                }
            }
        }
    }
}

/// Whether any reachable node at `addresses` knows this cluster's catalog.
pub async fn exists_elsewhere(dialer: &Dialer, addresses: &[String], cluster: ClusterId) -> bool {
    let probes = addresses.iter().map(|address| async move {
        let known = async {
            let mut client = ClusterClient::new(connect_to_peer(dialer, address).await.ok()?);
            let request = v1::WatchTopologyRequest { cluster_id: cluster.to_string(), ..Default::default() };
            client.watch_topology(request).await.ok()?.into_inner().message().await.ok()?
        };
        tokio::time::timeout(FIRST_MESSAGE_TIMEOUT, known).await.ok().flatten().is_some()
    });
    futures::future::join_all(probes).await.into_iter().any(|known| known)
}

type FollowError = Box<dyn std::error::Error + Send + Sync>;

async fn follow_node(address: &str, caches: &CatalogCaches) -> Result<(), FollowError> {
    let endpoint = peer_endpoint(address)?
        .connect_timeout(Duration::from_secs(2))
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(2))
        .keep_alive_while_idle(true);
    let channel = caches.dialer.connect(endpoint).await?;
    tokio::select! {
        ended = follow_topology(channel.clone(), caches) => ended,
        ended = follow_routes(channel, caches) => ended,
    }
}

async fn follow_topology(channel: Channel, caches: &CatalogCaches) -> Result<(), FollowError> {
    let topology = &caches.topology;
    let (known_revision, cluster_id) = (topology.current().revision, caches.cluster.to_string());
    let request = v1::WatchTopologyRequest { known_revision, cluster_id, only_nodes: false };
    let mut updates = ClusterClient::new(channel).watch_topology(request).await?.into_inner();
    if known_revision == 0 {
        // A node without a catalog sends nothing. Time out and try another.
        let first = tokio::time::timeout(FIRST_MESSAGE_TIMEOUT, updates.message()).await?;
        first?.map(decode_topology).transpose()?.into_iter().for_each(|first| topology.follow(first));
    }
    while let Some(next) = updates.message().await? {
        topology.follow(decode_topology(next)?);
    }
    Ok(())
}

async fn follow_routes(channel: Channel, caches: &CatalogCaches) -> Result<(), FollowError> {
    let routes = &caches.routes;
    let mut client = DistributionClient::new(channel);
    let (known_version, cluster_id) = (routes.current().version().0, caches.cluster.to_string());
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

/// The source of a new group's initial grants. They come from the catalog, because a node's configuration may have
/// changed since the cluster was founded. A group that is not in the catalog gets none.
pub fn founding_grants(group: GroupId, coordinator: Arc<Coordinator>) -> GrantSource {
    Arc::new(move || {
        let coordinator = Arc::clone(&coordinator);
        async move {
            let deadline = Instant::now() + ATTEMPT_TIMEOUT;
            let groups = coordinator.read_catalog(CatalogPart::Groups, u32::MAX, deadline).await?;
            if groups.is_empty() {
                return Err(Error::definite(Reason::Unavailable, "the catalog is not created yet"));
            }
            let known = groups.iter().any(|row| matches!(row, CatalogRow::Group(found) if found.id == group));
            if !known {
                tracing::error!(%group, "the catalog does not know this group; it owns nothing");
                return Ok(None);
            }
            // Any version works: before a group's first grant, its routes can only be split.
            if !coordinator.routes().newer_than(CatalogVersion(0), deadline).await {
                return Err(Error::definite(Reason::Unavailable, "the routes are not known yet"));
            }
            let routes = coordinator.routes().current();
            let grant = |route: &Route| Grant {
                interval: route.interval.clone(),
                route: route.id,
                shard: route.shard,
                acquired_version: CatalogVersion::FIRST,
            };
            Ok(Some(routes.of_group(group).map(grant).collect()))
        }
        .boxed()
    })
}

/// The command that creates the catalog of a new cluster. Once it is applied, routes come only from the catalog.
/// With a `version`, the cluster starts at that version and balances itself.
///
/// # Errors
/// If the configuration does not yield a valid command.
pub fn creation(config: &Config, version: Option<Version>) -> Result<CatalogCommand, Error> {
    let bootstrap = &config.bootstrap;
    let routes = bootstrap.assigned_routes().into_iter().map(|route| Route {
        id: route.route,
        interval: route.interval,
        group: route.group,
        shard: route.shard,
        state: RouteState::Active,
    });
    let nodes = bootstrap.nodes.iter().map(|node| {
        let (address, admin_address) = (node.grpc.as_str().to_owned(), node.admin.as_str().to_owned());
        (node.id, BootstrapNode { address, admin_address })
    });
    let settings = CatalogSettings {
        max_key_bytes: u32::try_from(config.limits.key_bytes.0).unwrap_or(u32::MAX),
        ..CatalogSettings::default()
    };
    let bootstrap = Box::new(Bootstrap {
        settings,
        routes: routes.collect(),
        groups: bootstrap.groups.iter().map(|g| (g.id, g.replicas.iter().copied().collect())).collect(),
        nodes: nodes.collect::<BTreeMap<_, _>>(),
    });
    let command = CatalogCommand {
        // Every node and attempt uses the same id, so the command takes effect once.
        request_id: RequestId(config.cluster.id.0),
        actor: "bootstrap".to_owned(),
        now: PhysicalMs::default(),
        kind: match version {
            Some(version) => CatalogCommandKind::Found { bootstrap, version },
            None => CatalogCommandKind::Bootstrap(bootstrap),
        },
    };
    encode_catalog_command(&command).map(|_| command)
}

/// Proposes the bootstrap command whenever this replica leads the default group, until the catalog exists.
pub async fn create(group: Arc<Group>, command: CatalogCommand, stop: CancellationToken) {
    let mut catalog = group.fsm().catalog();
    while !catalog.borrow_and_update().is_bootstrapped() {
        tokio::select! {
            () = stop.cancelled() => return,
            changed = catalog.changed() => {
                if changed.is_err() {
                    return;
                }
                continue;
            }
            _ = group.led() => {}
        }
        let created = match encode_catalog_command(&command) {
            Ok(bytes) => group.catalog(bytes, Instant::now() + ATTEMPT_TIMEOUT).await.map(drop),
            Err(error) => Err(error),
        };
        match created {
            Ok(()) => tracing::info!(group = %GroupId::DEFAULT, "the catalog was created from the configuration"),
            Err(error) if error.is_transient() || error.is_unknown() => {
                tracing::debug!(%error, "the catalog could not be created yet");
            }
            Err(error) => tracing::error!(%error, "the catalog cannot be created from the configuration"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_source_is_behind_only_while_a_request_waits_for_routes() {
        let routes = RouteCache::unknown();
        let version = routes.current().version();
        let lag_timeout = Duration::from_millis(50);
        routes.newer_than(version, std::time::Instant::now()).await;
        let idle = tokio::time::timeout(4 * lag_timeout, is_behind(&routes, lag_timeout)).await;
        assert!(idle.is_err(), "no request is waiting");
        let waiting = async {
            for _ in 0..3_000 {
                routes.newer_than(version, std::time::Instant::now() + Duration::from_millis(20)).await;
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::select! {
            () = is_behind(&routes, lag_timeout) => {}
            () = waiting => panic!("the lag was not detected"),
        }
    }

    #[test]
    fn the_local_replica_is_the_only_source_only_while_current() {
        let id = |n: u64| NodeId(n);
        let node = |n: u64| (id(n), BootstrapNode { address: format!("n{n}:1"), admin_address: format!("n{n}:2") });
        let route = Route {
            id: drover_keys::RouteId(1),
            interval: drover_keys::Interval::all(),
            group: GroupId::DEFAULT,
            shard: drover_keys::ShardId(1),
            state: RouteState::Active,
        };
        let mut catalog = Catalog::default();
        let run = |catalog: &mut Catalog, n: u8, kind| {
            let command = CatalogCommand {
                request_id: RequestId([n; 16]),
                actor: "test".to_owned(),
                now: PhysicalMs::default(),
                kind,
            };
            catalog.apply(&command).unwrap();
        };
        let bootstrap = Bootstrap {
            settings: CatalogSettings::default(),
            routes: vec![route],
            groups: [(GroupId::DEFAULT, [1, 2].map(id).into())].into(),
            nodes: [1, 2].map(node).into(),
        };
        run(&mut catalog, 1, CatalogCommandKind::Bootstrap(Box::new(bootstrap)));
        let (now, long_ago) = (Some(Duration::ZERO), Some(CONTACT_TIMEOUT));
        let known = catalog.topology();
        let newer = Topology { revision: known.revision + 1, ..known.clone() };
        let table = [
            (&known, 1, now, true),
            (&known, 1, long_ago, false),
            (&known, 1, None, false),
            (&known, 9, now, false),
            (&newer, 1, now, false),
            (&Topology::default(), 1, now, true),
        ];
        for (known, node, contact, up_to_date) in table {
            assert_eq!(
                is_current(&catalog, known, id(node), contact),
                up_to_date,
                "{} {node} {contact:?}",
                known.revision
            );
        }
        assert!(!is_current(&Catalog::default(), &Topology::default(), id(1), now));
    }
}
