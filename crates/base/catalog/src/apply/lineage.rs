//! Commands on a cluster's lineage.

use std::sync::Arc;

use drover_types::{Interval, KeyspaceId, Timestamp};

use super::keyspaces::refuse;
use super::{AuditNote, Decision, Evaluator};
use crate::catalog::Contents;
use crate::keyspace::{DEFAULT, Registry};
use crate::lineage::{Ancestor, LineageCommand, MAX_ANCESTORS};
use crate::{CatalogChange, CatalogRefusal, CatalogRow, Version, legacy};

impl Evaluator<'_> {
    pub(super) fn change_lineage(&self, command: &LineageCommand) -> Result<Decision, CatalogRefusal> {
        let mut registry = self.contents.keyspaces.registry();
        let mut note = None;
        match command {
            LineageCommand::Identify(id) => registry.lineage.id = registry.lineage.id.or(Some(*id)),
            LineageCommand::DrawSecret(secret) => {
                registry.lineage.backup_secret.get_or_insert(*secret);
            }
            LineageCommand::Descend { ancestors, ranges, follower } => {
                if *follower != self.contents.keyspaces.fence().map(|fence| fence.epoch) {
                    return refuse(
                        "only the current writer records a descent (see `drover standby status`)".to_owned(),
                    );
                }
                self.descend(&mut registry, ancestors, ranges)?;
                let details = match ancestors.first() {
                    Some(parent) => format!("from cluster {} until {}", parent.cluster, parent.until),
                    None => format!("restored ranges: {}", ranges.len()),
                };
                note = Some(AuditNote { action: "descend", subject: "cluster".to_owned(), details });
            }
            LineageCommand::Enforced { version, at } => {
                // The breaks stay in order even if the report of a deposed driver arrives late.
                let breaks = &mut registry.lineage.breaks;
                let at = breaks.iter().filter(|one| !one.is_pending()).fold(*at, |at, one| at.max(one.oldest));
                for one in breaks.iter_mut().filter(|one| one.is_pending() && one.version <= *version) {
                    one.oldest = at;
                    registry.version = self.next_version();
                }
            }
        }
        self.put_registry(registry, note).decided()
    }

    fn descend(
        &self,
        registry: &mut Registry,
        ancestors: &[Ancestor],
        ranges: &[(String, Interval)],
    ) -> Result<(), CatalogRefusal> {
        let lineage = &mut registry.lineage;
        // A standby holds only its source's data, so drop any ancestors that an earlier promotion attempt recorded.
        let is_standby = self.contents.keyspaces.standby().is_some();
        // A cluster that takes the data of its own descendant must not become its own ancestor. After a restore it
        // keeps its history id, which its running clients send, and cuts the ancestor list there. A standby gets a new
        // id instead, or each of the two lineages would claim to have replaced the other.
        let own = ancestors.iter().position(|ancestor| ancestor.id.is_some() && ancestor.id == lineage.id);
        let ancestors = &ancestors[..own.filter(|_| !is_standby).unwrap_or(ancestors.len())];
        lineage.id.take_if(|_| is_standby && own.is_some());
        let is_kept =
            |old: &&Ancestor| !is_standby && ancestors.iter().all(|new| Ancestor { until: old.until, ..*new } != **old);
        let all = ancestors.iter().chain(lineage.ancestors.iter().filter(is_kept));
        lineage.ancestors = all.copied().take(MAX_ANCESTORS).collect();
        if !ranges.is_empty() {
            let mut by_id = Vec::new();
            for (name, keys) in ranges {
                let id = if name == DEFAULT { 0 } else { self.named_keyspace(name)?.keyspace.id };
                by_id.push((KeyspaceId(id), keys.clone()));
            }
            let held = self.contents.holds.live(self.now).map(|hold| hold.at).collect();
            lineage.add_break(self.next_version(), by_id, held);
            registry.version = self.next_version();
        }
        Ok(())
    }
}

impl Contents {
    /// Records the time of the upgrade if the cluster version has just risen from `before` to one with history ids. The
    /// cluster can then recognize backups without a history id as its own.
    pub(super) fn record_upgrade(&mut self, before: Option<Version>) -> Option<CatalogChange> {
        before.filter(|before| *before < legacy::LINEAGES && self.at_least(legacy::LINEAGES))?;
        let mut registry = self.keyspaces.registry();
        registry.lineage.upgraded_at = Some(Timestamp::new(self.meta.clock, 0));
        Some(self.put_row(CatalogRow::Registry(Arc::new(registry))))
    }
}
