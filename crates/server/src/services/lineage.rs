//! The calls of `drover.v1.History` on a cluster's identity and ancestors.

use std::time::Instant;

use drover_catalog::lineage::{Break, ClusterHistory, HistoryId, LineageCommand};
use drover_catalog::standby::Standby;
use drover_catalog::{CatalogCommandKind, RequestId, features};
use drover_front::{FOLLOWER, Front, Session};
use drover_types::{ClusterId, Error, Interval, KeyspaceId, Reason};
use drover_wire::decode_descent;
use drover_wire::proto::v1;

use super::command::{actor, deadline, request_id};

/// Returns the cluster's lineage. The first read generates the history id.
pub(crate) async fn read(front: &Front, cluster: ClusterId, deadline: Instant) -> Result<ClusterHistory, Error> {
    let coordinator = front.coordinator();
    // An operator may ask while the node waits for the baseline. The log must not get a history id before then.
    if !coordinator.cluster_version().check(features::BASELINE, deadline).await? {
        return Ok(ClusterHistory::unknown(cluster));
    }
    loop {
        let (mut registry, _) = coordinator.read_keyspaces(deadline).await?;
        if registry.lineage.id.is_some() {
            // Hide the ancestors while the cluster is still a standby. A promotion records them before it finishes, and
            // may still fail.
            if registry.standby.as_ref().is_some_and(Standby::is_active) {
                registry.lineage.ancestors.clear();
            }
            return Ok(registry.lineage.of_cluster(cluster));
        }
        let identify = CatalogCommandKind::Lineage(LineageCommand::Identify(HistoryId(rand::random())));
        let drawn = front.run_catalog(RequestId::default(), "drover".to_owned(), identify, deadline).await;
        drawn.map_err(Error::for_read)?;
    }
}

/// Returns the secret that encrypts the key bounds of backups. The first read generates it.
pub(super) async fn backup_secret(front: &Front, deadline: Instant) -> Result<v1::BackupSecret, Error> {
    loop {
        if let Some(secret) = front.coordinator().read_keyspaces(deadline).await?.0.lineage.backup_secret {
            return Ok(v1::BackupSecret { secret: secret.to_vec().into() });
        }
        let draw = CatalogCommandKind::Lineage(LineageCommand::DrawSecret(rand::random()));
        front.run_catalog(RequestId::default(), "drover".to_owned(), draw, deadline).await.map_err(Error::for_read)?;
    }
}

pub(super) async fn record(front: &Front, session: &Session, request: v1::RecordDescentRequest) -> Result<(), Error> {
    let id = request_id(&request.request_id)?;
    let deadline = deadline(request.timeout_ms);
    let command = decode_descent(request.ancestors, request.ranges, FOLLOWER.try_get().ok())?;
    authorize(front, session, &command, deadline).await?;
    front.run_catalog(id, actor(request.actor), CatalogCommandKind::Lineage(command), deadline).await?;
    await_breaks(front, deadline).await.map_err(|error| {
        let message = format!("the descent was recorded, but may not be in force yet ({error}); repeat the call");
        Error::unknown(error.reason, message).caused_by(&error)
    })
}

/// Requires write permission on the affected keys, as a restore does, because recording a descent ends their watches
/// and makes their older versions unreadable. A command with ancestors comes from a restore of all keys, so it needs
/// permission on all keys.
async fn authorize(front: &Front, session: &Session, command: &LineageCommand, deadline: Instant) -> Result<(), Error> {
    let LineageCommand::Descend { ancestors, ranges, .. } = command else { return Ok(()) };
    if !ancestors.is_empty() {
        session.authorize_ranges(KeyspaceId::DEFAULT, &[], &[Interval::all()], None).await?;
    }
    let routes = front.coordinator().confirmed_routes(deadline).await?;
    for (name, keys) in ranges {
        // Any other name is `default`, or one that the catalog refuses.
        let id = routes.keyspaces().named(name).map_or(KeyspaceId::DEFAULT, |keyspace| KeyspaceId(keyspace.id));
        session.authorize_ranges(id, &[], std::slice::from_ref(keys), None).await?;
    }
    Ok(())
}

/// Waits until no node serves a timestamp from before a break.
pub(super) async fn await_breaks(front: &Front, deadline: Instant) -> Result<(), Error> {
    let coordinator = front.coordinator();
    let mut routes = coordinator.confirmed_routes(deadline).await?;
    while routes.keyspaces().breaks().iter().any(Break::is_pending) {
        if !coordinator.routes().newer_than(routes.version(), deadline).await {
            return Err(Error::definite(Reason::Timeout, "a group has not refused the source's timestamps"));
        }
        routes = coordinator.routes().current();
    }
    Ok(())
}
