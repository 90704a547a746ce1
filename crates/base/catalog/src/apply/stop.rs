//! Stops and resumes a cluster's writes, so that a last backup loses nothing.
//!
//! A write stop uses the same fence as a standby, except that no follower may write through it. The keyspace driver
//! enforces both in the same way.

use std::sync::Arc;

use super::keyspaces::refuse;
use super::standby::changes_keyspaces;
use super::{AuditNote, Decision, Evaluator};
use crate::keyspace::{KeyspaceCommand, KeyspaceRecord, Registry, ServedCommand};
use crate::standby::{Fence, StandbyCommand, StandbyStep};
use crate::{CatalogCommandKind as Kind, CatalogRefusal, CatalogRow, PlacementCommand};

impl Evaluator<'_> {
    pub(super) fn stop_writes(&self, stopped: bool) -> Result<Decision, CatalogRefusal> {
        let registry = self.contents.keyspaces.registry();
        if self.contents.keyspaces.standby().is_some() {
            return refuse("the cluster is a standby, which refuses writes until `drover standby promote`".to_owned());
        }
        if registry.write_stop.is_some() == stopped {
            return self.put_registry(registry, None).decided();
        }
        // Each stop has its own epoch, so the driver's late report of an earlier one has no effect.
        let version = self.next_version();
        let write_stop = stopped.then_some(Fence { epoch: version.0, is_pending: true, is_stop: true });
        let action = if stopped { "stop-writes" } else { "resume-writes" };
        let note = AuditNote { action, subject: "cluster".to_owned(), details: String::new() };
        let plan = self.put_registry(Registry { write_stop, version, ..registry }, Some(note));
        // A stop ends the protocol ports' attachments to their keyspaces, and an ended attachment never resumes. Bump
        // each served keyspace's epoch, so that the ports attach again.
        let renewed = self.contents.keyspaces.records.values().filter(|_| stopped).filter_map(|record| {
            let mut record = KeyspaceRecord::clone(record);
            record.keyspace.served.as_mut()?.epoch += 1;
            Some(CatalogRow::Keyspace(Arc::new(record)))
        });
        renewed.fold(plan, |plan, row| plan.put(row)).decided()
    }

    /// Handles commands while writes are stopped: applies the driver's report that the stop is enforced, and refuses
    /// changes to anything that a backup contains. Returns `None` for all other commands.
    pub(super) fn while_stopped(&self, kind: &Kind) -> Result<Option<Decision>, CatalogRefusal> {
        let Some(stop) = self.contents.keyspaces.fence().filter(|fence| fence.is_stop) else { return Ok(None) };
        let is_refused = match kind {
            Kind::Standby(StandbyCommand { epoch, step: StandbyStep::Enforced, .. }) if *epoch == stop.epoch => {
                let write_stop = Some(Fence { is_pending: false, ..stop });
                let version = self.next_version();
                let registry = Registry { write_stop, version, ..self.contents.keyspaces.registry() };
                return self.put_registry(registry, None).decided().map(Some);
            }
            Kind::Keyspace(KeyspaceCommand::Served(ServedCommand::Compacted { .. }))
            | Kind::Access(_)
            | Kind::Placement(PlacementCommand::SetPolicy { .. })
            | Kind::LeaderZones(_)
            | Kind::Standby(_) => true,
            Kind::Keyspace(command) => changes_keyspaces(command),
            _ => false,
        };
        match is_refused {
            true => refuse("the cluster's writes are stopped until `drover standby resume-writes`".to_owned()),
            false => Ok(None),
        }
    }
}
