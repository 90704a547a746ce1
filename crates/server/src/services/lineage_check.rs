//! Refuses the clients of another lineage, and tells them if this cluster has replaced theirs (`docs/using/failover.md`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::lineage::{ClusterHistory, Descent};
use drover_front::Front;
use drover_types::{ClusterId, Error, GroupId, Reason};
use drover_wire::{CLUSTER_HEADER, HISTORY_HEADER, SUCCESSOR_HEADER, error_to_status};
use futures::FutureExt;
use hyper::header::HeaderMap;
use tonic::Status;

use super::cluster_id::check_cluster_header;
use super::lineage;

const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The read timeout before a client of another lineage is refused. After it, the cached lineage decides.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The read timeout for [`STATUS_CALLS`]. Operators use them when the catalog is unavailable, so they proceed even if
/// the lineage cannot be read.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
const STATUS_CALLS: [&str; 4] =
    ["/drover.v1.Cluster/Get", "/drover.v1.Cluster/WatchTopology", "/drover.v1.Diagnostics/", "/drover.v1.Activity/"];
/// The time between reads while the catalog is unavailable, or the cluster version is below the baseline.
const POLL: Duration = Duration::from_secs(2);

/// Keeps [`Front::lineage`] current, so that clients are admitted while the catalog is unavailable. Never returns.
pub(crate) async fn follow(front: Arc<Front>, cluster: ClusterId) {
    let routes = front.coordinator().routes();
    // Only a restore or a promotion changes a lineage that has an id, and each adds a break.
    let last_break = || routes.current().keyspaces().breaks().last().map(|last| last.version);
    let mut versions = routes.versions();
    loop {
        let seen = last_break();
        let Some(lineage) = read(&front, cluster, READ_TIMEOUT).await.ok().filter(|read| read.id.is_some()) else {
            tokio::time::sleep(POLL).await;
            continue;
        };
        *front.lineage().write() = Some(lineage);
        while last_break() == seen {
            versions.changed().await.expect("the front keeps the route cache");
        }
    }
}

async fn read(front: &Front, cluster: ClusterId, timeout: Duration) -> Result<Arc<ClusterHistory>, Error> {
    let lineage = Arc::new(lineage::read(front, cluster, Instant::now() + timeout).boxed().await?);
    // Only `follow` may replace a cached lineage that has an id. A read made for a client's call may be older than the
    // one that `follow` cached.
    let mut cached = front.lineage().write();
    if cached.as_ref().is_none_or(|cached| cached.id.is_none()) {
        *cached = Some(Arc::clone(&lineage));
    }
    Ok(lineage)
}

/// The lineage in this node's replica of the catalog, which needs no leader.
fn local(front: &Front, cluster: ClusterId) -> Option<ClusterHistory> {
    let group = front.coordinator().dispatcher().directory().running(GroupId::DEFAULT)?;
    let catalog = Arc::clone(&group.fsm().catalog().borrow());
    Some(catalog.keyspace_registry()?.lineage.of_cluster(cluster)).filter(|lineage| lineage.id.is_some())
}

/// What a client of this cluster sends as [`HISTORY_HEADER`], or nothing if the node cannot tell yet.
pub(super) async fn header(front: &Front, cluster: ClusterId) -> String {
    let cached = front.lineage().read().as_ref().and_then(|cached| cached.id);
    if let Some(id) = cached {
        return id.to_string();
    }
    let id = read(front, cluster, STATUS_TIMEOUT).await.ok().and_then(|lineage| lineage.id);
    id.map_or_else(String::new, |id| id.to_string())
}

/// Refuses a call whose metadata names another cluster or another lineage.
pub(crate) async fn check(front: &Front, cluster: ClusterId, path: &str, headers: &HeaderMap) -> Result<(), Status> {
    let same_cluster = check_cluster_header(cluster, headers);
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let (Some(named), Some(id)) = (text(CLUSTER_HEADER).and_then(|id| id.parse().ok()), text(HISTORY_HEADER)) else {
        return same_cluster;
    };
    let named = ClusterHistory { id: id.parse().ok(), ..ClusterHistory::unknown(named) };
    // Ignore a cached lineage without an id if the client sends one. The client may have learned from another node that
    // an upgrade has given the cluster its id.
    let cached = front.lineage().read().clone().filter(|own| own.id.is_some() || named.id.is_none());
    let is_status = || STATUS_CALLS.iter().any(|call| path.starts_with(call));
    let own = match cached {
        Some(own) if own.continues(&named) => own,
        // The cache may still lack a promotion or a restore that has just ended, and a client gives up after this refusal.
        Some(own) => read(front, cluster, RECHECK_TIMEOUT).await.unwrap_or(own),
        None if same_cluster.is_err() => return same_cluster,
        // The local catalog replica may be stale, so use it only to admit a client, never to refuse one.
        None if local(front, cluster).is_some_and(|own| admit(&own, &named).is_ok()) => return Ok(()),
        None => match read(front, cluster, if is_status() { STATUS_TIMEOUT } else { READ_TIMEOUT }).await {
            Ok(own) => own,
            Err(_) if is_status() => return Ok(()),
            Err(mut error) => {
                error.reason = Reason::Unavailable;
                return Err(error_to_status(&error.for_read()));
            }
        },
    };
    admit(&own, &named)
}

fn admit(own: &ClusterHistory, named: &ClusterHistory) -> Result<(), Status> {
    if own.is(named) || own.descent_from(named).is_some_and(|ancestor| ancestor.descent == Descent::Upgrade) {
        return Ok(());
    }
    let successor = own.id.filter(|_| own.continues(named));
    let cluster = own.cluster;
    let theirs = named.cluster;
    let message = match successor {
        Some(_) => format!("this is cluster {cluster}, which has replaced the client's, {theirs}"),
        None if cluster == theirs => format!("this is another founding of cluster {cluster} than the client's"),
        None => format!("this is cluster {cluster}, not {theirs}"),
    };
    let mut refusal = error_to_status(&Error::definite(Reason::WrongCluster, message + "; nothing was changed"));
    if let Some(id) = successor {
        refusal.metadata_mut().insert(SUCCESSOR_HEADER, format!("{cluster}/{id}").parse().expect("ids are ASCII"));
    }
    Err(refusal)
}

#[cfg(test)]
mod tests {
    use drover_catalog::lineage::{HistoryId, Lineage};
    use drover_types::Timestamp;

    use super::*;

    fn founded(cluster: u8, id: u8) -> ClusterHistory {
        ClusterHistory { id: Some(HistoryId([id; 16])), ..ClusterHistory::unknown(ClusterId([cluster; 16])) }
    }

    /// A client knows only the ids of its cluster.
    fn verdict(own: &ClusterHistory, client: &ClusterHistory) -> &'static str {
        match admit(own, &ClusterHistory { ancestors: Vec::new(), ..client.clone() }) {
            Ok(()) => "serves",
            Err(refusal) if refusal.metadata().contains_key(SUCCESSOR_HEADER) => "replaces",
            Err(_) => "refuses",
        }
    }

    #[test]
    fn a_client_is_sent_on_only_by_promotions_and_recoveries_and_never_back() {
        let heir = |of: &ClusterHistory, descent, cluster, id| ClusterHistory {
            ancestors: of.bequeath(descent, Timestamp::ZERO),
            ..founded(cluster, id)
        };
        let old = ClusterHistory::unknown(ClusterId([1; 16]));
        let upgrade = Lineage { id: founded(1, 1).id, upgraded_at: Some(Timestamp::ZERO), ..Lineage::default() };
        let first = upgrade.of_cluster(old.cluster);
        let second = heir(&first, Descent::Promotion, 2, 2);
        let back = heir(&second, Descent::Promotion, 1, 3);
        let drill = heir(&first, Descent::Restore, 4, 4);
        let clients = [&old, &first, &second, &back];
        for (own, expected) in [
            (&old, ["serves", "refuses", "refuses", "refuses"]),
            (&first, ["serves", "serves", "refuses", "refuses"]),
            (&second, ["replaces", "replaces", "serves", "refuses"]),
            (&back, ["replaces", "replaces", "replaces", "serves"]),
            (&heir(&first, Descent::Recovery, 5, 5), ["replaces", "replaces", "refuses", "refuses"]),
            (&drill, ["refuses"; 4]),
            (&heir(&drill, Descent::Promotion, 6, 6), ["refuses"; 4]),
            (&founded(1, 7), ["refuses"; 4]),
        ] {
            assert_eq!(clients.map(|client| verdict(own, client)), expected, "{own:?}");
        }
    }
}
