//! Waits for the cluster version to reach the baseline, before which the node serves no client.
//!
//! # Model
//!
//! Data of an older release has an older cluster version, and a new cluster may have none yet. The node opens its replicas,
//! replays their logs and sends heartbeats, and the catalog then raises the version by its usual rule. Meanwhile the node
//! serves only its peers, and the calls with which an operator inspects the cluster or removes dead nodes.
//!
//! # Invariants
//!
//! - While it waits, a node stores no format that its cluster version lacks.
//! - A freeze is the operator's decision to keep a way back, so only `--raise-version` lifts it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::features::BASELINE;
use drover_catalog::{CatalogCommandKind, Freeze, Meta, RequestId, Version};
use drover_types::{Error, GroupId};

use super::{NodeError, NodeView};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CATALOG_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node stays up after it has found a freeze. Its vote lets the other nodes find it too, or lift it. And if the
/// finding comes from a stale replica, the leader has time to correct it.
const FROZEN_WAIT: Duration = Duration::from_secs(8);

/// What a copy of the catalog means for a node that does not serve yet.
#[derive(Debug, PartialEq, Eq)]
enum Standing {
    Reached,
    Unknown,
    Below(Version),
    Frozen(Version),
}

impl Standing {
    fn of(version: Option<Version>, freeze: Option<&Freeze>) -> Self {
        match (version, freeze) {
            (None, _) => Self::Unknown,
            (Some(version), _) if version >= BASELINE => Self::Reached,
            (Some(version), None) => Self::Below(version),
            (Some(version), Some(_)) => Self::Frozen(version),
        }
    }
}

/// Returns once the cluster version has reached [`BASELINE`]. Keeps the reason of the node's gate current.
///
/// # Errors
/// If the cluster is frozen below it, unless `may_unfreeze`.
pub(super) async fn wait(view: &NodeView, may_unfreeze: bool) -> Result<(), NodeError> {
    let mut frozen_since = None;
    loop {
        match read(view).await {
            Standing::Reached => return Ok(()),
            Standing::Unknown => {}
            Standing::Below(version) => {
                frozen_since = None;
                view.gate.explain(&rising(version));
            }
            Standing::Frozen(version) if may_unfreeze => {
                view.gate.explain(&rising(version));
                unfreeze(view).await;
            }
            Standing::Frozen(version) => {
                view.gate.explain(&frozen(version));
                if frozen_since.get_or_insert_with(Instant::now).elapsed() >= FROZEN_WAIT {
                    return Err(NodeError::Failed(frozen(version)));
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Asks the catalog's leader, unless the local replica has reached the baseline: the version never falls. Without a leader,
/// the local replica is the best evidence.
async fn read(view: &NodeView) -> Standing {
    let standing = |meta: Option<&Meta>| {
        meta.map_or(Standing::Unknown, |meta| Standing::of(meta.cluster_version, meta.freeze.as_ref()))
    };
    let catalog = view.directory.running(GroupId::DEFAULT).map(|group| Arc::clone(&group.fsm().catalog().borrow()));
    let local = standing(catalog.as_ref().and_then(|catalog| catalog.meta()));
    if local == Standing::Reached {
        return local;
    }
    let meta = view.front.coordinator().read_meta(Instant::now() + CATALOG_TIMEOUT).await;
    meta.ok().flatten().map_or(local, |meta| standing(Some(&meta)))
}

/// Lifts a freeze that the leader confirms. A stale replica may show an old one, while the cluster has a later freeze at the
/// baseline or above, which must stay.
async fn unfreeze(view: &NodeView) {
    let coordinator = view.front.coordinator();
    let deadline = Instant::now() + CATALOG_TIMEOUT;
    let lifting = async {
        if !coordinator.cluster_version().check(BASELINE, deadline).await? {
            let id = RequestId(rand::random());
            let actor = format!("node {}", view.node);
            coordinator.change_catalog(id, actor, CatalogCommandKind::Unfreeze, deadline).await?;
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = lifting.await {
        tracing::debug!(%error, "the cluster version could not be unfrozen yet");
    }
}

fn rising(version: Version) -> String {
    format!(
        "the cluster version is {version}, and this node serves clients once it has risen to {BASELINE} or later. That \
         takes 10 s after a majority of the nodes run this release, and 2 min after any other was last seen. Nodes below \
         release {BASELINE} cannot connect to this one, so stop and upgrade them all"
    )
}

fn frozen(version: Version) -> String {
    format!(
        "the cluster version is frozen at {version}, and this release serves only {BASELINE} or later. The version was not \
         changed. To raise it, which rules out a rollback, start every node with --raise-version"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_freeze_below_the_baseline_stops_a_node() {
        let old = Version::new(0, 7);
        let freeze = |version| Some(Freeze { version, by: "ada".to_owned(), at: Default::default() });
        for (version, freeze, expected) in [
            (None, None, Standing::Unknown),
            (Some(old), None, Standing::Below(old)),
            (Some(old), freeze(old), Standing::Frozen(old)),
            (Some(BASELINE), None, Standing::Reached),
            (Some(BASELINE), freeze(BASELINE), Standing::Reached),
        ] {
            assert_eq!(Standing::of(version, freeze.as_ref()), expected);
        }
    }
}
