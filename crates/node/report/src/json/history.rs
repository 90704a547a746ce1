//! A cluster's identity, and what it descends from.

use drover_wire::ClusterHistory;
use serde::Serialize;
use utoipa::ToSchema;

/// The history of a cluster.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[schema(as = ClusterHistory)]
pub struct History {
    /// Random for each founding, unlike the cluster id. Null below cluster version 0.8.
    pub id: Option<String>,
    /// The histories whose data it has taken over, directly or not. Newest first.
    pub ancestors: Vec<Ancestor>,
}

/// A history whose data a cluster has taken over.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Ancestor {
    /// Its cluster id.
    pub cluster_id: String,
    /// Null if it had none, or if a recovery found no catalog.
    pub id: Option<String>,
    /// `restore`, `promotion`, `recovery`, or `upgrade` for this cluster before cluster version 0.8.
    pub descent: String,
    /// The timestamp after which none of its writes was taken over.
    pub until: String,
}

impl From<&ClusterHistory> for History {
    fn from(history: &ClusterHistory) -> Self {
        let ancestors = history.ancestors.iter().map(|one| Ancestor {
            cluster_id: one.cluster.to_string(),
            id: one.id.map(|id| id.to_string()),
            descent: one.descent.name().to_owned(),
            until: one.until.to_string(),
        });
        Self { id: history.id.map(|id| id.to_string()), ancestors: ancestors.collect() }
    }
}
