//! A feed and its lag.

use std::time::Duration;

use drover_types::Timestamp;
use drover_wire::proto::v1;
use serde::Serialize;
use utoipa::ToSchema;

use super::present;

/// A feed is overdue once it has used this part of the limit of its lag, as in the alert.
const OVERDUE_DIVISOR: u64 = 4;

/// The state of a feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
pub struct Feed {
    /// Unique among the owner's feeds.
    pub name: String,
    /// Null if it was created without credentials.
    pub owner: Option<String>,
    /// Null if the keyspace was dropped, or if the feed is another cluster's.
    pub keyspace: Option<String>,
    /// Every change up to this timestamp is acknowledged.
    pub position: String,
    /// The age of the position.
    pub lag_seconds: u64,
    /// The time until the lag reaches its limit, if the consumer acknowledges nothing more. Null if the feed is broken.
    pub breaks_in_seconds: Option<u64>,
    /// Whether initial rows remain to be acknowledged.
    pub initial: bool,
    /// Whether the lag is over a quarter of the limit at which the feed breaks.
    pub overdue: bool,
    /// Why it cannot continue. Null if it can.
    pub broken: Option<String>,
}

impl Feed {
    /// Converts a listing.
    pub fn all(listed: &v1::ListFeedsResponse) -> Vec<Self> {
        let feed = |info: &v1::FeedInfo| Self {
            name: info.name.clone(),
            owner: present(info.owner.clone()),
            keyspace: present(info.keyspace.clone()),
            position: Timestamp::from_raw(info.position_ts).to_string(),
            lag_seconds: info.lag_ms / 1_000,
            breaks_in_seconds: info.broken.is_empty().then(|| listed.max_lag_ms.saturating_sub(info.lag_ms) / 1_000),
            initial: info.initial,
            overdue: info.broken.is_empty() && info.lag_ms > listed.max_lag_ms / OVERDUE_DIVISOR,
            broken: present(info.broken.clone()),
        };
        listed.feeds.iter().map(feed).collect()
    }

    /// The lag, as in `2h 5m 3s`.
    pub fn lag(&self) -> String {
        humantime::format_duration(Duration::from_secs(self.lag_seconds)).to_string()
    }

    /// The name, with the owner if there is one.
    pub fn title(&self) -> String {
        self.owner.as_ref().map_or_else(|| self.name.clone(), |owner| format!("{} of user {owner}", self.name))
    }
}
