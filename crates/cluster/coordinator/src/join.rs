//! The step of a merge that runs in the group of the two routes.

use std::time::Instant;

use drover_catalog::{CatalogRefusal, Route};
use drover_types::{CatalogVersion, ChangesQuery, Error, Reason};
use drover_wire::catalog_refusal_to_error;

use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError};
use crate::op;
use crate::retry::Repeat;

/// The result of [`Coordinator::join_routes`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinOutcome {
    /// The group owns both routes as one interval.
    Joined,
    /// Nothing was changed, for this reason. Try again with the current routes.
    Waiting(String),
}

impl Coordinator {
    /// Makes a group own two adjacent routes of one shard as a single interval. Safe to repeat. After
    /// [`JoinOutcome::Joined`], send `MergeRoutes` with the version of the map that `left` and `right` came from.
    ///
    /// # Errors
    /// If the routes are not adjacent in one shard, the cluster version is too low, or a group does not respond.
    pub async fn join_routes(&self, left: &Route, right: &Route, deadline: Instant) -> Result<JoinOutcome, Error> {
        let interval = left.merged_with(right).map_err(|refusal| catalog_refusal_to_error(&refusal))?.interval;
        if let Some(why) = self.adoption_obstacle([left, right], deadline).await? {
            return Ok(JoinOutcome::Waiting(why));
        }
        let op = op::group::join_intervals(interval);
        match self.dispatcher().send(left.group, op, Repeat::Recognised, deadline).await {
            Ok(_) => Ok(JoinOutcome::Joined),
            Err(error) if error.reason == Reason::FailedPrecondition && !error.is_unknown() => {
                Ok(JoinOutcome::Waiting(error.message))
            }
            Err(error) => Err(error),
        }
    }

    /// Why the join must wait for an adoption. A joined interval keeps the shorter history, and after a recovery that
    /// can be less than the copy needs to finish.
    async fn adoption_obstacle(&self, pair: [&Route; 2], deadline: Instant) -> Result<Option<String>, Error> {
        let routes = self.confirmed_routes(deadline).await?;
        for keyspace in routes.keyspaces().iter().filter(|keyspace| keyspace.state.is_adopting()) {
            // The owned intervals may extend beyond the two routes, but not beyond their shard.
            let mut sides = keyspace.fallback().into_iter().chain(routes.keyspaces().primary(keyspace.id));
            if !sides.any(|side| routes.intersecting(&side).any(|route| route.shares_shard_with(pair[0]))) {
                continue;
            }
            for route in pair {
                let query = ChangesQuery::new(route.interval.clone(), keyspace.history_start, keyspace.history_start);
                let op = op::read::export(query.page(1, 0));
                let mut attempts = Attempts::default();
                let why = match self.reader(&routes, &mut attempts, deadline).read(route.interval.start(), op).await {
                    Ok(_) => continue,
                    Err(CallError::Failed(error)) if error.reason != Reason::SnapshotTooOld => return Err(error),
                    Err(CallError::Failed(_)) => format!(
                        "the adoption of keyspace {} needs history that route {} lacks",
                        keyspace.name, route.id
                    ),
                    Err(error) => error.into_error().message,
                };
                return Ok(Some(why));
            }
        }
        Ok(None)
    }

    /// Reads the current version of the routes from the catalog's leader.
    ///
    /// # Errors
    /// If the catalog cannot be read; definite.
    pub async fn read_routes_version(&self, deadline: Instant) -> Result<CatalogVersion, Error> {
        let meta = self.read_meta(deadline).await?;
        Ok(meta.ok_or_else(|| catalog_refusal_to_error(&CatalogRefusal::NotBootstrapped))?.version)
    }
}
