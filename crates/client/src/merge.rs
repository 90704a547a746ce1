//! Merges adjacent routes.

use std::time::Duration;

use drover_types::{CatalogVersion, Error, Reason, RouteId};
use drover_wire::proto::v1::advance_merge_response::State;
use drover_wire::proto::v1::{AdvanceMergeRequest, MergePlan, PlanMergeRequest, Route, SplitJob};

use crate::Client;
use crate::jobs::encode_options;

/// Limits for the moves of a merge, as in [`crate::MoveRequest`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MergeOptions {
    /// Maximum write pause.
    pub max_pause: Option<Duration>,
    /// Maximum copy rate, or zero for no limit.
    pub max_bytes_per_second: Option<u64>,
}

/// The state of a merge after [`Client::advance_merge`].
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum MergeProgress {
    /// Continue when this job is done. If it is abandoned, continuing starts a new job.
    Moving(Box<SplitJob>),
    /// The group cannot join the routes yet, for this reason. Continue after a pause.
    Waiting(String),
    /// One route holds the keys of both at this catalog version.
    Merged(CatalogVersion, Route),
}

impl Client {
    /// Checks that `right` can be merged into `left`, and returns the moves that remain. Changes nothing.
    ///
    /// # Errors
    /// `UNKNOWN_ROUTE`, `INVALID_ARGUMENT` if `right` does not start where `left` ends or an option is invalid,
    /// `FAILED_PRECONDITION` if the merge is not possible now. Always definite.
    pub async fn plan_merge(&self, left: RouteId, right: RouteId, options: MergeOptions) -> Result<MergePlan, Error> {
        self.read_any_node(|node, timeout_ms| {
            let options = encode_options(options.max_pause, options.max_bytes_per_second);
            let request = PlanMergeRequest { left_route_id: left.0, right_route_id: right.0, options, timeout_ms };
            async move { node.merge().plan_merge(request).await }
        })
        .await
    }

    /// Takes the next step of a merge. Call it until it returns [`MergeProgress::Merged`]. It is safe to repeat the
    /// call after any error, and to stop after any step.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if the step is not possible now. Unknown if a response was lost.
    pub async fn advance_merge(
        &self,
        plan: &MergePlan,
        options: MergeOptions,
        actor: &str,
    ) -> Result<MergeProgress, Error> {
        let call = self.call_any_node(|node, timeout_ms| {
            let options = encode_options(options.max_pause, options.max_bytes_per_second);
            let request =
                AdvanceMergeRequest { boundary: plan.boundary.clone(), options, actor: actor.to_owned(), timeout_ms };
            async move { node.merge().advance_merge(request).await }
        });
        let response = call.await?;
        match response.state {
            Some(State::Moving(job)) => Ok(MergeProgress::Moving(Box::new(job))),
            Some(State::Waiting(why)) => Ok(MergeProgress::Waiting(why)),
            Some(State::Merged(route)) => Ok(MergeProgress::Merged(CatalogVersion(response.version), route)),
            None => Err(Error::unknown(
                Reason::Internal,
                "the response has no state; the step may have run: list the routes",
            )),
        }
    }
}
