//! The protocol of a served keyspace and its parameters, as a backup records them.

use std::num::NonZeroU64;

use drover_catalog::Version;
use drover_client::Timestamp;
use serde::{Deserialize, Serialize};

use super::text;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Served {
    pub protocol: String,
    pub attached: bool,
    /// Whether an import or a restore was unfinished.
    pub importing: bool,
    pub history_ms: u64,
    pub revisions: Option<Revisions>,
    /// When the last restore ended, if there are no revisions to show that.
    #[serde(default, with = "text", skip_serializing_if = "Option::is_none")]
    pub restored_at: Option<Timestamp>,
    /// The source's cluster version after the snapshot, which bounds the formats of the rows.
    #[serde(default, with = "text", skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<Version>,
}

/// Maps the commit timestamps from `origin` on to revisions. An import or a restore starts a new mapping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Revisions {
    pub base: i64,
    #[serde(with = "text")]
    pub origin: Timestamp,
    pub step: NonZeroU64,
}

impl Revisions {
    pub fn revision(self, at: Timestamp) -> i64 {
        drover_catalog::keyspace::Revisions::new(self.base, self.origin, self.step.get(), 0).revision(at)
    }
}

impl From<drover_client::Served> for Served {
    fn from(served: drover_client::Served) -> Self {
        let drover_client::Served { protocol, attached, importing, history_ms, revisions, .. } = served;
        let revisions = revisions.and_then(|drover_client::Revisions { base, origin, step, .. }| {
            Some(Revisions { base, origin: Timestamp::from_raw(origin), step: NonZeroU64::new(step)? })
        });
        Self { protocol, attached, importing, history_ms, revisions, restored_at: None, cluster_version: None }
    }
}
