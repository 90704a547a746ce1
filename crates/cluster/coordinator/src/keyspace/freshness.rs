//! Confirms with the catalog what no group can confirm.
//!
//! A group refuses a request that was translated by a stale map. A request for an unknown keyspace or a refused prefix
//! reaches no group, so the coordinator first makes sure that its map is current.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_types::{CatalogVersion, Error, Interval, KeyspaceId, Reason};
use drover_wire::Request;

use super::location::is_refused;
use super::{Layout, Scope};
use crate::coordinator::Coordinator;

impl Coordinator {
    /// Returns a route map that is at least as new as the catalog was at the call.
    ///
    /// # Errors
    /// If the catalog cannot be read, or its routes do not arrive in time; definite.
    pub async fn confirmed_routes(&self, deadline: Instant) -> Result<Arc<RouteMap>, Error> {
        let version = self.read_routes_version(deadline).await?;
        if self.routes().current().version() < version {
            self.routes_after(CatalogVersion(version.0 - 1), deadline).await?;
        }
        Ok(self.routes().current())
    }

    /// Returns a route map that can serve `keyspace`. Asks the catalog only if the cached map cannot.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if there is no such keyspace, or as [`Coordinator::confirmed_routes`].
    pub async fn routes_for(&self, keyspace: KeyspaceId, deadline: Instant) -> Result<Arc<RouteMap>, Error> {
        if Layout::new(&self.routes().current(), keyspace).is_err() {
            Box::pin(self.confirmed_routes(deadline)).await?;
        }
        loop {
            let routes = self.routes().current();
            match Layout::new(&routes, keyspace).err() {
                None => return Ok(routes),
                Some(error) if error.reason == Reason::RouteFenced => {
                    self.routes_after(routes.version(), deadline).await?
                }
                Some(error) => return Err(error),
            }
        }
    }

    /// Returns the map for one attempt of a range read, whose timestamp has been issued. If the map skips keys, it is
    /// at least as new as the catalog was at that timestamp. All attempts share `is_confirmed`.
    pub(crate) async fn routes_for_range(
        &self,
        scope: Scope,
        interval: &Interval,
        is_confirmed: &mut bool,
        deadline: Instant,
    ) -> Result<Arc<RouteMap>, Error> {
        let routes = self.routes().current();
        let skips = |layout: Layout<'_>| !layout.refused(interval).is_empty();
        if *is_confirmed || !Layout::of(&routes, scope).is_ok_and(skips) {
            return Ok(routes);
        }
        *is_confirmed = true;
        Box::pin(self.confirmed_routes(deadline)).await
    }

    async fn routes_after(&self, version: CatalogVersion, deadline: Instant) -> Result<(), Error> {
        if self.routes().newer_than(version, deadline).await {
            return Ok(());
        }
        let message = "the deadline passed while this node waited for newer routes; nothing happened; retry";
        Err(Error::definite(Reason::Timeout, message))
    }
}

/// Whether `routes` would refuse the request, or skip some of its keys.
pub(crate) fn needs_current_map(routes: &RouteMap, keyspace: KeyspaceId, request: &Request) -> bool {
    let Ok(layout) = Layout::new(routes, keyspace) else { return true };
    if keyspace != KeyspaceId::DEFAULT || layout.is_plain() {
        return false;
    }
    let refuses = |key: &Bytes| routes.keyspaces().of_legacy_key(key).is_some_and(is_refused);
    let skips = |interval: &Interval| !layout.refused(interval).is_empty();
    match request {
        Request::Get { key, .. } | Request::LatestCommitTs { key, .. } | Request::Settle { key, .. } => refuses(key),
        Request::BatchGet { keys, .. } => keys.iter().any(refuses),
        Request::Write { kind, .. } => refuses(kind.record_key()),
        // These confirm the map once they have their timestamp; see `routes_for_range`.
        Request::Scan(_) | Request::Changes { .. } => false,
        Request::DeleteRange { interval, .. } => skips(interval),
        Request::Commit(commit) => {
            commit.mutations.iter().map(|mutation| &mutation.key).chain(&commit.reads.keys).any(refuses)
                || commit.reads.intervals.iter().any(skips)
        }
        Request::InKeyspace { keyspace, request } => needs_current_map(routes, *keyspace, request),
    }
}
