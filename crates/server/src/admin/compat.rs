//! `/_cluster_compat_version`: reads, freezes and unfreezes the cluster version.

use std::time::{Duration, Instant};

use axum::Json;
use drover_catalog::{Catalog, CatalogCommandKind, CatalogRow, CompatOutcome};
use drover_report::json::version;
use drover_types::{Error, GroupId};
use drover_wire::CatalogPart;
use drover_wire::proto::v1;
use parking_lot::Mutex;
use serde::Serialize;
use utoipa::ToSchema;

use super::call::Call;
use super::error::{ApiError, Reply};
use crate::services::compat_response;
use crate::status::NodeView;

/// Outlasts an election, but answers before the usual ten seconds of an HTTP client.
const TIMEOUT_MS: u32 = 5_000;
/// How often a node without a replica of the catalog reads the state.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The version whose features the cluster uses.
#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
pub struct CompatVersion {
    /// `MAJOR.MINOR`. Null until all nodes of a new cluster have started.
    cluster_compat_version: Option<String>,
    /// Present only while the version is frozen.
    #[serde(skip_serializing_if = "Option::is_none")]
    frozen_cluster_compat_version: Option<String>,
    nodes: Vec<NodeVersion>,
}

#[derive(Debug, Clone, PartialEq, Serialize, ToSchema)]
struct NodeVersion {
    node_id: u64,
    /// Null if the node has never started.
    version: Option<String>,
    /// Whether the node has sent a recent heartbeat.
    live: bool,
}

impl From<v1::CompatResponse> for CompatVersion {
    fn from(response: v1::CompatResponse) -> Self {
        let node = |node: v1::CompatNode| NodeVersion {
            node_id: node.node_id,
            version: node.version.map(version),
            live: node.live,
        };
        Self {
            cluster_compat_version: response.cluster_version.map(version),
            frozen_cluster_compat_version: response.freeze.and_then(|freeze| freeze.version).map(version),
            nodes: response.nodes.into_iter().map(node).collect(),
        }
    }
}

/// Get the cluster version and each node's version
#[utoipa::path(get, path = "/_cluster_compat_version", responses((status = OK, body = CompatVersion)))]
pub(super) async fn get_compat(call: Call) -> Reply<CompatVersion> {
    // A read must not get the recorded reply to an earlier one.
    let call = Call { request_id: rand::random::<[u8; 16]>().to_vec().into(), ..call };
    respond(&call, execute(&call, CatalogCommandKind::ReadCompat).await.map_err(Error::for_read))
}

/// Freeze the cluster version, so that nodes can roll back to it
///
/// Succeeds if the version is frozen already.
#[utoipa::path(post, path = "/_cluster_compat_version/freeze", responses((status = OK, body = CompatVersion)))]
pub(super) async fn freeze(call: Call) -> Reply<CompatVersion> {
    respond(&call, execute(&call, CatalogCommandKind::Freeze).await)
}

/// Let the cluster version rise again
///
/// Succeeds if the version is not frozen.
#[utoipa::path(post, path = "/_cluster_compat_version/unfreeze", responses((status = OK, body = CompatVersion)))]
pub(super) async fn unfreeze(call: Call) -> Reply<CompatVersion> {
    respond(&call, execute(&call, CatalogCommandKind::Unfreeze).await)
}

async fn execute(call: &Call, kind: CatalogCommandKind) -> Result<v1::CompatResponse, Error> {
    let request_id = call.request_id.clone();
    let actor = call.actor.clone();
    call.services
        .compat
        .execute(v1::CompatRequest { request_id, actor, timeout_ms: TIMEOUT_MS, version_only: false }, kind)
        .await
}

fn respond(call: &Call, result: Result<v1::CompatResponse, Error>) -> Reply<CompatVersion> {
    let last_known = &call.services.last_known;
    let view = call.services.nodes.view();
    let response = result.map_err(|error| ApiError::from(error).with_last_known(last_known.get(view)))?;
    let state = CompatVersion::from(response);
    last_known.set(view, state.clone());
    Ok(Json(state))
}

/// The leader's last response, with the revision that the local replica had then. The replica lags behind the leader,
/// so it takes precedence only once it has changed again.
#[derive(Default)]
pub struct LastKnown(Mutex<Option<(Option<u64>, CompatVersion)>>);

impl LastKnown {
    fn get(&self, view: &NodeView) -> Option<CompatVersion> {
        match self.0.lock().clone() {
            Some((revision, state)) if revision >= local(view, Catalog::revision) => Some(state),
            _ => local(view, Catalog::compat)?
                .map(|state| compat_response(CompatOutcome::Read, &state, Vec::new()).into()),
        }
    }

    fn set(&self, view: &NodeView, state: CompatVersion) {
        *self.0.lock() = Some((local(view, Catalog::revision), state));
    }

    /// Polls the state whenever the node has no replica of the catalog. Never returns.
    pub async fn follow(&self, view: &NodeView) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if view.directory.running(GroupId::DEFAULT).is_none()
                && let Err(error) = self.poll(view).await
            {
                tracing::debug!(%error, "cannot read the cluster version");
            }
        }
    }

    /// Reads rows, because `ReadCompat` would leave an audit event.
    async fn poll(&self, view: &NodeView) -> Result<(), Error> {
        let read = |part| view.front.coordinator().catalog_rows(part, u32::MAX, Instant::now() + POLL_INTERVAL);
        let rows = read(CatalogPart::Nodes).await?;
        let Some(CatalogRow::Meta(meta)) = read(CatalogPart::Meta).await?.into_iter().next() else { return Ok(()) };
        let node = |row| {
            let CatalogRow::Node(node) = row else { return None };
            let version = node.presence.as_ref().map(|presence| presence.version.to_string());
            Some(NodeVersion { node_id: node.id.0, version, live: node.live(meta.clock, &meta.settings).is_some() })
        };
        let state = CompatVersion {
            cluster_compat_version: meta.cluster_version.map(|version| version.to_string()),
            frozen_cluster_compat_version: meta.freeze.as_ref().map(|freeze| freeze.version.to_string()),
            nodes: rows.into_iter().filter_map(node).collect(),
        };
        self.set(view, state);
        Ok(())
    }
}

fn local<T>(view: &NodeView, read: fn(&Catalog) -> T) -> Option<T> {
    view.directory.running(GroupId::DEFAULT).map(|group| read(&group.fsm().catalog().borrow()))
}
