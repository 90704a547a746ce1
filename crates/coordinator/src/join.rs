//! The step of a merge that runs in the group of the two routes.

use std::time::Instant;

use drover_catalog::{CatalogRefusal, CatalogRow, PLACEMENT_SINCE, Route};
use drover_keys::CatalogVersion;
use drover_kv::{Error, Reason};
use drover_wire::{CatalogPart, GroupOp, GroupReply, catalog_refusal_to_error};

use crate::coordinator::{Coordinator, unexpected_response};
use crate::retry::Repeat;

/// The result of [`Coordinator::join_intervals`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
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
    pub async fn join_intervals(&self, left: &Route, right: &Route, deadline: Instant) -> Result<JoinOutcome, Error> {
        let interval = left.merged_with(right).map_err(|refusal| catalog_refusal_to_error(&refusal))?.interval;
        self.check_can_merge(deadline).await?;
        match self
            .dispatcher()
            .call(left.group, GroupOp::JoinIntervals { interval }, Repeat::Recognised, deadline)
            .await
        {
            Ok(GroupReply::Moved(_)) => Ok(JoinOutcome::Joined),
            Ok(other) => Err(unexpected_response(&other)),
            Err(error) if error.reason == Reason::FailedPrecondition && !error.is_unknown() => {
                Ok(JoinOutcome::Waiting(error.message))
            }
            Err(error) => Err(error),
        }
    }

    /// Checks that the cluster version allows merges, and returns the current version of the routes.
    ///
    /// # Errors
    /// If it does not, or the catalog cannot be read; definite.
    pub async fn check_can_merge(&self, deadline: Instant) -> Result<CatalogVersion, Error> {
        let refusal = match self.read_catalog(CatalogPart::Meta, 1, deadline).await?.first() {
            Some(CatalogRow::Meta(meta)) if meta.cluster_version >= Some(PLACEMENT_SINCE) => return Ok(meta.version),
            Some(CatalogRow::Meta(meta)) => {
                CatalogRefusal::ClusterVersionTooLow { required: PLACEMENT_SINCE, have: meta.cluster_version }
            }
            _ => CatalogRefusal::NotBootstrapped,
        };
        Err(catalog_refusal_to_error(&refusal))
    }
}
