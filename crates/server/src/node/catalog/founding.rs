//! Creates the catalog of a new cluster, and gives new groups their first ranges.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{
    Bootstrap, BootstrapNode, CatalogCommand, CatalogCommandKind, CatalogRow, CatalogSettings, RequestId, Route,
    Version,
};
use drover_config::Config;
use drover_coordinator::Coordinator;
use drover_fsm::{Grant, encode_catalog_command};
use drover_raftgroup::{GrantSource, Group};
use drover_tls::Dialer;
use drover_types::{CatalogVersion, ClusterId, Error, GroupId, PhysicalMs, Reason};
use drover_wire::CatalogPart;
use drover_wire::proto::v1;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use futures::FutureExt;
use tokio_util::sync::CancellationToken;

use crate::dial::{all_addresses, connect_to_peer};

/// Timeout for one attempt to create or read the catalog.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the first message of a topology watch. A node without a catalog sends none.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before retrying catalog creation.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Whether any reachable node at `addresses` knows this cluster's catalog.
pub async fn exists_elsewhere(dialer: &Dialer, addresses: &[String], cluster: ClusterId) -> bool {
    let probes = all_addresses(dialer, addresses).await.into_iter().map(|(dialer, address)| async move {
        let known = async {
            let mut client = ClusterClient::new(connect_to_peer(&dialer, &address).await.ok()?);
            let request = v1::WatchTopologyRequest { cluster_id: cluster.to_string(), ..Default::default() };
            client.watch_topology(request).await.ok()?.into_inner().message().await.ok()?
        };
        tokio::time::timeout(FIRST_MESSAGE_TIMEOUT, known).await.ok().flatten().is_some()
    });
    futures::future::join_all(probes).await.into_iter().any(|known| known)
}

/// The source of a new group's initial grants. They come from the catalog, because a node's configuration may have
/// changed since the cluster was founded. A group that is not in the catalog gets none.
pub fn founding_grants(group: GroupId, coordinator: Arc<Coordinator>) -> GrantSource {
    Arc::new(move || {
        let coordinator = Arc::clone(&coordinator);
        async move {
            let deadline = Instant::now() + ATTEMPT_TIMEOUT;
            let groups = coordinator.catalog_rows(CatalogPart::Groups, u32::MAX, deadline).await?;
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
    let nodes = bootstrap.nodes.iter().map(|node| {
        let address = node.grpc.as_str().to_owned();
        let admin_address = node.admin.as_str().to_owned();
        (node.id, BootstrapNode { address, admin_address })
    });
    let settings = CatalogSettings {
        max_key_bytes: u32::try_from(config.limits.key_bytes.0).unwrap_or(u32::MAX),
        ..CatalogSettings::default()
    };
    let bootstrap = Box::new(Bootstrap {
        settings,
        routes: bootstrap.assigned_routes(),
        groups: bootstrap.groups.iter().map(|g| (g.id, g.replicas.iter().copied().collect())).collect(),
        nodes: nodes.collect::<BTreeMap<_, _>>(),
    });
    let command = CatalogCommand {
        // Every node and attempt uses the same id, so the command takes effect once.
        request_id: RequestId(config.cluster.id.0),
        actor: "bootstrap".to_owned(),
        now: PhysicalMs::default(),
        follower: None,
        hold: None,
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
            Ok(bytes) => group.change_catalog(bytes, Instant::now() + ATTEMPT_TIMEOUT).await.map(drop),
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
