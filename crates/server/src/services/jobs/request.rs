//! Converts the request for a move to a catalog command.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::job::{JobAdjustment, JobOptions};
use drover_catalog::{CatalogRefusal, RouteMap, StartJob};
use drover_types::{CatalogVersion, End, Error, GroupId, Interval, RouteId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::start_split_migration_request::What;
use drover_wire::{WireError, catalog_refusal_to_error, decode_key_range};

use super::{Jobs, all_jobs, job_of};
use crate::services::ranges::version_mismatch;

/// How long to wait for the route cache to reach the caller's version.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

impl Jobs {
    /// Converts a request to a catalog command, resolving its split key if it has one.
    pub(super) async fn start_command(
        &self,
        request: &v1::StartSplitMigrationRequest,
        deadline: Instant,
    ) -> Result<StartJob, Error> {
        let half = match &request.what {
            Some(What::SplitKey(key)) => {
                let expected = CatalogVersion(request.expected_version);
                let route = RouteId(request.route_id);
                Some(self.right_half(expected, route, key, deadline).await?)
            }
            Some(What::Range(_)) | None => None,
        };
        command(request, self.defaults, |_| Ok(half.expect("the split key was resolved above")))
    }

    /// The range from `key` to the end of the route, at the caller's map version.
    async fn right_half(
        &self,
        expected: CatalogVersion,
        route: RouteId,
        key: &Bytes,
        deadline: Instant,
    ) -> Result<Interval, Error> {
        let routes = self.front.coordinator().routes();
        if let Some(before) = expected.0.checked_sub(1) {
            routes.newer_than(CatalogVersion(before), deadline.min(Instant::now() + CATCH_UP_TIMEOUT)).await;
        }
        let map = routes.current();
        if map.version() < expected {
            return Err(version_mismatch(expected, &map));
        }
        if map.version() == expected {
            return right_half(&map, route, key);
        }
        // The version is stale, so the catalog refuses any interval unless this is a retry of an applied request. A
        // retry must repeat the original command, so recover the interval from its job.
        let rows = self.front.coordinator().catalog_rows(all_jobs(), u32::MAX, deadline).await?;
        let mut earlier = rows.iter().filter_map(job_of).filter(|job| job.from_route == route);
        let interval = earlier.find(|job| job.interval.start() == key).map(|job| job.interval.clone());
        Ok(interval.unwrap_or_else(|| {
            Interval::new(key.clone(), End::Unbounded).expect("an unbounded end is above every key")
        }))
    }
}

/// The range from `key` to the end of the route that contains it.
fn right_half(map: &RouteMap, route: RouteId, key: &Bytes) -> Result<Interval, Error> {
    let holder = map.holder(route, key).map_err(|refusal| catalog_refusal_to_error(&refusal))?;
    Ok(Interval::new(key.clone(), holder.interval.end().clone()).expect("the key lies in the route"))
}

/// Builds the catalog command for a request. `defaults` supplies omitted options, and `right_half` resolves a split key
/// to a range.
///
/// # Errors
/// If a field is missing or malformed, or `right_half` fails.
pub fn command(
    request: &v1::StartSplitMigrationRequest,
    defaults: JobOptions,
    right_half: impl FnOnce(&Bytes) -> Result<Interval, Error>,
) -> Result<StartJob, Error> {
    let interval = match &request.what {
        None => return Err(WireError::Missing("split_key or range").into()),
        Some(What::Range(range)) => decode_key_range(Some(range.clone()))?,
        Some(What::SplitKey(key)) => right_half(key)?,
    };
    Ok(StartJob {
        expected_version: CatalogVersion(request.expected_version),
        route: RouteId(request.route_id),
        interval,
        target: GroupId(request.target_group),
        options: defaults.adjusted(&adjustment(request.options.iter())?),
    })
}

/// Parses move options in name order, so that errors are deterministic.
pub fn adjustment<'a>(named: impl Iterator<Item = (&'a String, &'a String)>) -> Result<JobAdjustment, Error> {
    let named: BTreeMap<&str, &str> = named.map(|(name, value)| (name.as_str(), value.as_str())).collect();
    JobAdjustment::named(named).map_err(|why| catalog_refusal_to_error(&CatalogRefusal::BadJobOptions { why }))
}
