//! A cluster that follows the backups of another.

use drover_types::Timestamp;
use drover_wire::proto::v1;
use serde::Serialize;
use utoipa::ToSchema;

use super::variant;

/// The state of a standby.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Standby {
    /// `restoring`, `following`, `failing`, `promoting` or `promoted`.
    pub state: String,
    /// The id of the cluster that it follows.
    pub source: Option<String>,
    /// The last backup that it has applied whole.
    pub backup: Option<String>,
    /// The timestamp of that backup's snapshot.
    pub backup_time: Option<String>,
    /// A held timestamp, at which reads return exactly that backup.
    pub consistent_at: Option<String>,
    /// The age of that backup's snapshot. Null before the first backup, and after the promotion.
    pub lag_seconds: Option<u64>,
    /// Whether the backups or the follower have probably stopped.
    pub overdue: bool,
    /// Why the follower has stopped or keeps failing. Absent while it works.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

impl From<v1::Standby> for Standby {
    fn from(standby: v1::Standby) -> Self {
        let state = standby.state();
        let progress = standby.progress.unwrap_or_default();
        let text = |raw| Timestamp::from_raw(raw).to_string();
        let has_lag = progress.backup.is_some() && state != v1::standby::State::Promoted;
        let is_failing = !standby.failure.is_empty() && state != v1::standby::State::Promoting;
        Self {
            state: if is_failing { "failing".to_owned() } else { variant(state.as_str_name()) },
            source: Some(progress.source).filter(|id| !id.is_empty()),
            backup_time: progress.backup.as_ref().map(|_| text(progress.backup_at)),
            backup: progress.backup,
            consistent_at: progress.consistent_at.map(text),
            lag_seconds: has_lag.then_some(standby.lag_ms / 1_000),
            overdue: standby.lag_ms > standby.lag_limit_ms,
            failure: Some(standby.failure).filter(|why| !why.is_empty()),
        }
    }
}
