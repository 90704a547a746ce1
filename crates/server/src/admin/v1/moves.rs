//! Plans and starts moves.

use axum::Json;
use drover_report::json::{Key, MovePlan};
use drover_types::{Error, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::start_split_migration_request::What;
use serde::Deserialize;
use utoipa::ToSchema;

use super::fields::InBody;
use super::jobs::Job;
use crate::admin::call::Call;
use crate::admin::error::Reply;

/// Moves the keys from `start` up to `end`, which are all or part of one route. A null `end` is unbounded.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(examples(json!({ "expected_version": 1, "route_id": 1, "start": "d", "end": "h", "target_group": 3 })))]
pub struct Move {
    /// `version` from `/v1/routes`. The move is refused if the routes have changed since.
    #[schema(value_type = u64, maximum = 9_007_199_254_740_991_u64)]
    expected_version: Whole,
    #[schema(value_type = u64, maximum = 9_007_199_254_740_991_u64)]
    route_id: Whole,
    start: Key,
    // A forgotten end must not move all later keys.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required)]
    end: Option<Key>,
    #[schema(value_type = u64, maximum = 9_007_199_254_740_991_u64)]
    target_group: Whole,
    /// The budget for the write pause.
    #[schema(value_type = Option<u64>, maximum = 9_007_199_254_740_991_u64)]
    max_pause_ms: Option<Whole>,
    max_bytes_per_second: Option<Rate>,
}

/// An integer that JavaScript holds exactly. As in JSON Schema, `3.0` is one too.
#[derive(Deserialize)]
#[serde(try_from = "f64")]
pub(super) struct Whole(pub u64);

impl TryFrom<f64> for Whole {
    type Error = &'static str;

    fn try_from(number: f64) -> Result<Self, Self::Error> {
        let is_exact = number.fract() == 0.0 && (0.0..=9_007_199_254_740_991.0).contains(&number);
        is_exact.then_some(Self(number as u64)).ok_or("expected a whole number below 2^53")
    }
}

/// A 64-bit number in decimal. Zero is unlimited.
#[derive(Deserialize, ToSchema)]
#[serde(try_from = "String")]
#[schema(pattern = "^[0-9]+$")]
pub(super) struct Rate(pub String);

impl TryFrom<String> for Rate {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let is_decimal = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        is_decimal.then_some(Self(text)).ok_or("expected decimal digits")
    }
}

impl Move {
    fn into_request(self, call: &Call, dry_run: bool) -> v1::StartSplitMigrationRequest {
        let pause = self.max_pause_ms.map(|ms| ("max_pause_ms".to_owned(), ms.0.to_string()));
        let rate = self.max_bytes_per_second.map(|rate| ("max_bytes_per_second".to_owned(), rate.0));
        v1::StartSplitMigrationRequest {
            keyspace_id: 0,
            expected_version: self.expected_version.0,
            route_id: self.route_id.0,
            what: Some(What::Range(v1::KeyRange { start: self.start.0, end: self.end.map(|end| end.0) })),
            target_group: self.target_group.0,
            options: pause.into_iter().chain(rate).collect(),
            request_id: call.request_id.clone(),
            actor: call.actor.clone(),
            dry_run,
            timeout_ms: 0,
        }
    }
}

/// Start a move
///
/// Returns as soon as the job exists.
#[utoipa::path(post, path = "/v1/jobs", request_body = Move, responses((status = OK, body = Job)))]
pub async fn start_move(call: Call, body: InBody<Move>) -> Reply<Job> {
    let started = call
        .masked(call.services.distribution.jobs.start(call.session.caller(), body?.0.into_request(&call, false)))
        .await?;
    Job::new(started.job, None).map(Json)
}

/// Check and estimate a move without starting it
#[utoipa::path(post, path = "/v1/jobs/dry-run", request_body = Move, responses((status = OK, body = MovePlan)))]
pub async fn dry_run_move(call: Call, body: InBody<Move>) -> Reply<MovePlan> {
    let result = call
        .masked(call.services.distribution.jobs.start(call.session.caller(), body?.0.into_request(&call, true)))
        .await;
    let plan = result.map_err(Error::for_read)?.plan;
    let plan = plan.ok_or_else(|| Error::definite(Reason::Internal, "the service returned no plan"))?;
    Ok(Json(MovePlan::from(&plan)))
}
