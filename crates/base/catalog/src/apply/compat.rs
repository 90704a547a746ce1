//! The cluster version and the commands that freeze it.
//!
//! The cluster version is the lowest version among live nodes. It advances only when the live nodes are a majority and
//! have all served for the stabilization time. An expired node keeps holding the version back until it has been silent for
//! much longer than its TTL, because nearly all nodes appear expired after the catalog has been leaderless for a while.
//! A new cluster has no older build to roll back to, so its first version is set as soon as all its nodes are live.
//!
//! The high-water mark follows the cluster version, and the catalog refuses nodes below the mark. Neither value ever
//! decreases, because logs may already contain entries that the cluster version allowed.

use super::{AuditNote, Decision, Evaluator, PendingReply};
use crate::catalog::Contents;
use crate::{CatalogRefusal, CompatOutcome, Freeze, NodeEntry, Version};

/// A node holds the cluster version back until it has been silent for this many TTLs.
const MAX_SILENT_TTLS: u64 = 4;

impl Contents {
    /// Advances the cluster version and high-water mark as far as the nodes allow. Returns whether they changed.
    pub(super) fn advance_cluster_version(&mut self) -> bool {
        let reached = self.stable_version().or_else(|| self.first_version()).filter(|_| self.meta.freeze.is_none());
        let Some(reached) = reached.filter(|reached| Some(*reached) > self.meta.cluster_version) else { return false };
        self.meta.cluster_version = Some(reached);
        self.meta.high_water = reached.max(self.meta.high_water);
        true
    }

    /// The lowest version among all nodes, if there is no cluster version yet and every node is live.
    fn first_version(&self) -> Option<Version> {
        if self.meta.cluster_version.is_some() {
            return None;
        }
        let version = |node: &NodeEntry| Some(node.live(self.meta.clock, &self.meta.settings)?.version);
        let versions: Option<Vec<Version>> = self.nodes.values().map(version).collect();
        versions?.into_iter().min()
    }

    /// The lowest version among recently seen nodes, provided that the live nodes are a majority of the registered
    /// nodes and have all served for the stabilization time.
    fn stable_version(&self) -> Option<Version> {
        let now = self.meta.clock;
        let settle_ms = self.meta.settings.settle_ms;
        let is_stable = |since: drover_types::PhysicalMs| since.saturating_add_ms(settle_ms) <= now;
        if !self.live(now).all(|(_, presence)| presence.serving_since.is_some_and(is_stable)) {
            return None;
        }
        let registered = self.nodes.values().filter(|node| node.presence.is_some()).count();
        let is_majority = 2 * self.live(now).count() > registered;
        let max_silence_ms = self.meta.settings.node_ttl_ms.saturating_mul(MAX_SILENT_TTLS);
        let presences = self.nodes.values().filter_map(|node| node.presence.as_ref());
        let recent = presences.filter(|presence| now < presence.renewed.saturating_add_ms(max_silence_ms));
        recent.map(|presence| presence.version).min().filter(|_| is_majority)
    }
}

impl Evaluator<'_> {
    pub(super) fn freeze(&self) -> Result<Decision, CatalogRefusal> {
        let meta = &self.contents.meta;
        let version = meta.cluster_version.ok_or(CatalogRefusal::NoClusterVersion)?;
        match &meta.freeze {
            Some(Freeze { version, by, .. }) => {
                let details = format!("was frozen at {version} by {by} already");
                self.compat("freeze", CompatOutcome::AlreadyFrozen, meta.freeze.clone(), details)
            }
            None => {
                let freeze = Freeze { version, by: self.actor.to_owned(), at: self.now };
                self.compat("freeze", CompatOutcome::Frozen, Some(freeze), format!("frozen at {version}"))
            }
        }
    }

    pub(super) fn unfreeze(&self) -> Result<Decision, CatalogRefusal> {
        match &self.contents.meta.freeze {
            Some(freeze) => {
                let details = format!("was frozen at {} by {}", freeze.version, freeze.by);
                self.compat("unfreeze", CompatOutcome::Unfrozen, None, details)
            }
            None => self.compat("unfreeze", CompatOutcome::NothingFrozen, None, "nothing was frozen".to_owned()),
        }
    }

    pub(super) fn read_compat(&self) -> Result<Decision, CatalogRefusal> {
        let freeze = self.contents.meta.freeze.clone();
        let details = match self.contents.meta.cluster_version {
            Some(version) => format!("cluster version {version}"),
            None => "cluster version not known".to_owned(),
        };
        self.compat("read-compat", CompatOutcome::Read, freeze, details)
    }

    fn compat(
        &self,
        action: &'static str,
        outcome: CompatOutcome,
        freeze: Option<Freeze>,
        details: String,
    ) -> Result<Decision, CatalogRefusal> {
        let note = AuditNote { action, subject: "compatibility".to_owned(), details };
        let mut plan = self.plan(PendingReply::Compat(outcome), Some(note));
        plan.meta.freeze = freeze;
        plan.decided()
    }
}
