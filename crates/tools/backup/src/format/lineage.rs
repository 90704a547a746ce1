//! Records which cluster lineage a backup belongs to. This distinguishes clusters that were founded with the same
//! cluster id.

use drover_client::{Ancestor, ClusterHistory, Descent, Timestamp};
use serde::{Deserialize, Serialize};

use super::text::{self, Text};
use crate::{BackupJob, Error, Result};

/// Recorded from cluster version 0.8.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordedLineage {
    #[serde(with = "text")]
    pub of: ClusterHistory,
    /// When the repository's first backup with these ancestors began. Later backups copy the value, so it survives when
    /// that backup is pruned.
    #[serde(with = "text")]
    pub since: Timestamp,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LineageJson {
    cluster: String,
    id: Option<String>,
    ancestors: Vec<AncestorJson>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct AncestorJson {
    cluster: String,
    id: Option<String>,
    descent: String,
    until: String,
}

fn parse<T: std::str::FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("{text:?} is malformed"))
}

impl Text for ClusterHistory {
    type Json = LineageJson;

    fn to_json(&self) -> LineageJson {
        let ancestor = |one: &Ancestor| AncestorJson {
            cluster: one.cluster.to_string(),
            id: one.id.map(|id| id.to_string()),
            descent: one.descent.name().to_owned(),
            until: one.until.to_string(),
        };
        let ancestors = self.ancestors.iter().map(ancestor).collect();
        LineageJson { cluster: self.cluster.to_string(), id: self.id.map(|id| id.to_string()), ancestors }
    }

    fn from_json(LineageJson { cluster, id, ancestors }: LineageJson) -> Result<Self, String> {
        let ancestor = |AncestorJson { cluster, id, descent, until }| -> Result<Ancestor, String> {
            let id = id.as_deref().map(parse).transpose()?;
            Ok(Ancestor { cluster: parse(&cluster)?, id, descent: parse(&descent)?, until: parse(&until)? })
        };
        let ancestors = ancestors.into_iter().map(ancestor).collect::<Result<_, _>>()?;
        Ok(Self { cluster: parse(&cluster)?, id: id.as_deref().map(parse).transpose()?, ancestors })
    }
}

impl RecordedLineage {
    /// Whether the cluster was founded below version 0.8, so that it may have backups without a lineage.
    fn was_upgraded(&self) -> bool {
        self.of.ancestors.iter().any(|one| one.descent == Descent::Upgrade && one.cluster == self.of.cluster)
    }
}

impl BackupJob {
    /// The lineage of its cluster, which has no id below cluster version 0.8.
    pub fn history(&self) -> Result<ClusterHistory> {
        match &self.history {
            Some(history) => Ok(history.of.clone()),
            None => parse(&self.cluster).map(ClusterHistory::unknown).map_err(Error::Refused),
        }
    }

    /// Names its lineage for `--source`: the lineage's id, or else the cluster's.
    pub fn source(&self) -> String {
        let id = self.history.as_ref().and_then(|history| history.of.id);
        id.map_or_else(|| self.cluster.clone(), |id| id.to_string())
    }

    /// Whether both backups come from the same founding of the same cluster. A backup without a lineage matches an
    /// upgraded cluster if it is no later than that cluster's first backup with a lineage.
    pub fn same_lineage(&self, other: &Self) -> bool {
        let adopts = |history: &RecordedLineage, old: &Self| history.was_upgraded() && old.at <= history.since;
        self.cluster == other.cluster
            && match (&self.history, &other.history) {
                (Some(own), Some(others)) => own.of.id == others.of.id,
                (Some(own), None) => adopts(own, other),
                (None, Some(others)) => adopts(others, self),
                (None, None) => true,
            }
    }

    /// Whether a promotion or a recovery has taken over all the data in `old`, and `old` is no later than this lineage's
    /// first backup. A restore replaces nothing, because it may be a drill.
    pub(crate) fn replaces(&self, old: &Self) -> bool {
        let own = self.history.as_ref().filter(|own| old.at <= own.since && !self.same_lineage(old));
        let ancestor = own.and_then(|own| own.of.descent_from(&old.history().ok()?));
        ancestor.is_some_and(|one| matches!(one.descent, Descent::Promotion | Descent::Recovery) && old.at <= one.until)
    }
}
