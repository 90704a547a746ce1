//! Commands on a standby, and the commands that only its follower may send.

use std::sync::Arc;

use drover_guards::{self as guards, Guard};

use super::keyspaces::refuse;
use super::{AuditNote, Decision, Evaluator};
use crate::keyspace::{KeyspaceCommand, KeyspaceRecord, ServedCommand};
use crate::standby::{Fence, Phase, Progress, Standby, StandbyCommand, StandbyStep};
use crate::{CatalogCommandKind as Kind, CatalogRefusal, CatalogReply, CatalogRow, legacy};

impl Evaluator<'_> {
    pub(super) fn standby(&self, command: &StandbyCommand) -> Result<Decision, CatalogRefusal> {
        let mut registry = self.contents.keyspaces.registry();
        let before = self.contents.keyspaces.standby().map(|standby| standby.fence);
        let mut standby = registry.standby.take();
        let mut action = None;
        match (&mut standby, &command.step) {
            (Some(Standby { fence, .. }), StandbyStep::Enforced) if fence.epoch == command.epoch => {
                fence.is_pending = false;
            }
            (Some(old), StandbyStep::Report(failure)) if old.is_active() => old.failure.clone_from(failure),
            // A retry.
            (Some(old), _)
                if old.fence.epoch == command.epoch && command.version.checked_add(1) == Some(old.version) =>
            {
                return Ok(Decision::Nothing(CatalogReply::Done { changed: false }));
            }
            (Some(Standby { phase: Phase::Promoted, .. }), _) => return refuse("the standby was promoted".to_owned()),
            (Some(old), _) if old.version != command.version => return replaced(),
            (Some(Standby { phase: Phase::Promoting, .. }), StandbyStep::Claim { promotes: false }) => {
                return refuse("the standby is being promoted".to_owned());
            }
            (None, StandbyStep::Claim { promotes: false }) if command.version == 0 => {
                let fence = Fence { epoch: command.epoch, is_pending: true, ..Fence::default() };
                standby =
                    Some(Standby { version: 1, fence, is_untouched: true, since: self.now, ..Standby::default() });
                action = Some("begin-standby");
            }
            (None, _) => return refuse("the cluster is not a standby".to_owned()),
            (Some(old), StandbyStep::Claim { promotes }) => {
                old.fence = Fence { epoch: command.epoch, is_pending: true, ..Fence::default() };
                old.version += 1;
                if *promotes {
                    old.phase = Phase::Promoting;
                    action = Some("begin-promotion");
                }
            }
            (Some(old), _) if old.fence != (Fence { epoch: command.epoch, ..Fence::default() }) => return replaced(),
            (Some(old), StandbyStep::Record(progress)) => old.record(progress),
            (Some(old), StandbyStep::Resume) => {
                old.phase = Phase::Following;
                old.version += 1;
                action = Some("cancel-promotion");
                old.fence.epoch = 0;
            }
            (Some(Standby { is_untouched: true, .. }), StandbyStep::Cancel) => {
                standby = None;
                action = Some("cancel-standby");
            }
            (Some(old @ Standby { phase: Phase::Promoting, .. }), StandbyStep::Finish) => {
                old.phase = Phase::Promoted;
                old.version += 1;
                action = Some("promote");
                old.progress.position.clear();
                old.failure.clear();
            }
            (Some(_), _) => return refuse("the state of the standby does not allow this step".to_owned()),
        }
        if action == Some("promote") && self.contents.at_least(legacy::LINEAGES) {
            registry.lineage.add_break(self.next_version(), Vec::new(), Vec::new());
        }
        let active = standby.as_ref().filter(|standby| standby.is_active());
        if active.map(|standby| standby.fence) != before {
            registry.version = self.next_version();
        }
        let compacted = self.compacted_histories(active);
        let backup = standby.as_ref().and_then(|standby| standby.progress.backup.as_ref());
        let details = backup.map_or("no backup applied".to_owned(), |(id, at)| format!("at backup {id}, of {at}"));
        let note = action.map(|action| AuditNote { action, subject: "cluster".to_owned(), details });
        registry.standby = standby;
        compacted.into_iter().fold(self.put_registry(registry, note), |plan, row| plan.put(row)).decided()
    }

    /// Compacts a standby's etcd keyspaces up to its consistent snapshot. No client does that on a standby, so they
    /// would otherwise keep a day of unreadable versions.
    fn compacted_histories(&self, standby: Option<&Standby>) -> Vec<CatalogRow> {
        let Some(at) = standby.and_then(|standby| standby.progress.consistent_at) else { return Vec::new() };
        let is_due = |record: &&Arc<KeyspaceRecord>| {
            record.compacted_before < at && record.keyspace.served.as_ref().is_some_and(|is| is.revisions.is_some())
        };
        let compact = |record: &Arc<KeyspaceRecord>| {
            CatalogRow::Keyspace(Arc::new(KeyspaceRecord { compacted_before: at, ..KeyspaceRecord::clone(record) }))
        };
        self.contents.keyspaces.records.values().filter(is_due).map(compact).collect()
    }

    /// Rejects a command from a replaced follower. On a standby, also rejects keyspace changes that do not come from
    /// the follower.
    pub(super) fn check_follower(&self, epoch: Option<u64>, kind: &Kind) -> Result<(), CatalogRefusal> {
        let current = self.contents.keyspaces.standby().map(|standby| standby.fence.epoch);
        match (epoch, kind) {
            _ if epoch == current || !guards::on(Guard::FollowerCommandsFenced) => Ok(()),
            (Some(_), _) => replaced(),
            (None, Kind::Keyspace(command)) if changes_keyspaces(command) => refuse(
                "the cluster is a standby, whose keyspaces follow its backups (see `drover standby status`)".to_owned(),
            ),
            (None, _) => Ok(()),
        }
    }
}

impl Standby {
    fn record(&mut self, progress: &Progress) {
        if let Some(((_, old), (_, new))) = self.progress.backup.as_ref().zip(progress.backup.as_ref())
            && new > old
        {
            self.period_ms = new.physical().unix_ms() - old.physical().unix_ms();
        }
        self.progress = progress.clone();
        self.is_untouched = false;
        self.version += 1;
    }
}

/// Whether an operator or a port sends the command, as opposed to the keyspace driver.
pub(super) fn changes_keyspaces(command: &KeyspaceCommand) -> bool {
    !command.is_internal() || matches!(command, KeyspaceCommand::Served(ServedCommand::Create { .. }))
}

fn replaced<T>() -> Result<T, CatalogRefusal> {
    refuse("another process has taken over the standby, or has promoted it".to_owned())
}
