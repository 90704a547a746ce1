//! The last backup in each repository, and the last one that a standby has applied.

use axum::Json;
use drover_report::json::{Standby, present};
use drover_types::Timestamp;
use drover_wire::proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::fields::InQuery;
use crate::admin::call::Call;
use crate::admin::error::Reply;
use crate::services::last_backups;

/// As in `drover backup status` and the alert.
const OVERDUE_PERIODS: u64 = 3;

#[derive(Serialize, ToSchema)]
pub struct LastBackups {
    repositories: Vec<LastBackup>,
}

#[derive(Serialize, ToSchema)]
struct LastBackup {
    /// The repository's label.
    label: String,
    /// The backup's id.
    backup: String,
    /// The timestamp of its snapshot.
    at: String,
    /// The age of that snapshot, by the cluster's clock.
    age_seconds: u64,
    /// Null without a schedule.
    period_seconds: Option<u64>,
    /// Whether the schedule has missed three periods.
    overdue: bool,
    /// Whether it covers only one keyspace or range. Null if it was recorded below cluster version 0.8, or by an older CLI.
    partial: Option<bool>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct BackupsQuery {
    /// Reads this node's own replica of the catalog. That needs no majority, but may miss the latest backups.
    stale: Option<bool>,
}

/// List the last backup in each repository
#[utoipa::path(get, path = "/v1/backups", params(BackupsQuery), responses((status = OK, body = LastBackups)))]
pub async fn list_last_backups(call: Call, query: InQuery<BackupsQuery>) -> Reply<LastBackups> {
    let view = call.services.nodes.view();
    let listed = match query?.stale {
        Some(true) => last_backups::last_known(view)?,
        _ => last_backups::list(&view.front, 0).await?,
    };
    let now_ms = Timestamp::from_raw(listed.now).physical().unix_ms();
    let describe = |last: v1::LastBackup| {
        let at = Timestamp::from_raw(last.at);
        let period_ms = present(last.period_ms);
        let age_ms = now_ms.saturating_sub(at.physical().unix_ms());
        LastBackup {
            label: last.repository,
            backup: last.id,
            at: at.to_string(),
            age_seconds: age_ms / 1000,
            period_seconds: period_ms.map(|period| period / 1000),
            overdue: period_ms.is_some_and(|period| age_ms / OVERDUE_PERIODS > period),
            partial: last.scope.map(|scope| scope != 0),
        }
    };
    Ok(Json(LastBackups { repositories: listed.backups.into_iter().map(describe).collect() }))
}

#[derive(Serialize, ToSchema)]
pub struct StandbyStatus {
    /// Null if the cluster is not a standby, or was promoted.
    standby: Option<Standby>,
}

/// Get the state of a standby
#[utoipa::path(get, path = "/v1/standby", responses((status = OK, body = StandbyStatus)))]
pub async fn get_standby(call: Call) -> Reply<StandbyStatus> {
    let status = call.services.keyspaces.list(call.session.caller(), false, call.deadline(0)).await?;
    let active = status.standby.filter(|standby| standby.state() != v1::standby::State::Promoted);
    Ok(Json(StandbyStatus { standby: active.map(Standby::from) }))
}
