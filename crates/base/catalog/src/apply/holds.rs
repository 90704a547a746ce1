//! Commands on holds and the garbage collection floor. None changes the revision, so none wakes a topology watch.

use std::sync::Arc;

use drover_guards::{self as guards, Guard};
use drover_types::Timestamp;

use super::{AuditNote, Decision, Evaluator, PendingReply, Plan};
use crate::keyspace::{self, KeyspaceState};
use crate::{CatalogChange, CatalogRefusal, CatalogReply, CatalogRow, Hold, HoldCommand, MAX_HOLDS, RowKey};

/// The lowest `storage.gc_retention_ms` that a node accepts.
const MIN_RETENTION_MS: u64 = 1_000;

impl Evaluator<'_> {
    pub(super) fn hold(&self, command: &HoldCommand) -> Result<Decision, CatalogRefusal> {
        match command {
            HoldCommand::Set { name, at, or_later, lease_ms, keyspaces } => {
                self.set_hold(name, *at, *or_later, *lease_ms, self.covered_keyspaces(name, keyspaces)?)?
            }
            HoldCommand::Renew { name, raise_to, lease_ms } => self.renew_hold(name, *raise_to, *lease_ms),
            HoldCommand::Release { name } => self.release_hold(name),
            HoldCommand::AdvanceFloor { to } => self.advance_floor(*to),
            HoldCommand::RecordBackup(backup) => self.record_backup(backup)?,
            HoldCommand::RetireRepository(label) => self.retire_repository(label),
            HoldCommand::Feed(command) => self.feed(command)?,
        }
        .decided()
    }

    /// The keyspaces that a hold covers if it names `keyspaces`. An adoption copies no history from below the floor, so
    /// the result is empty, which means all, if an adoption may still move the keys of one of them.
    fn covered_keyspaces(&self, name: &str, keyspaces: &[String]) -> Result<Vec<String>, CatalogRefusal> {
        // A hold must stay renewable after one of its keyspaces is dropped.
        let held = self.live_hold(name).map_or(&[][..], |hold| &hold.keyspaces);
        let exists = |name| self.named_keyspace(name).is_ok_and(|of| of.keyspace.state != KeyspaceState::Dropping);
        let remaining = Vec::from_iter(keyspaces.iter().filter(|name| exists(name) || !held.contains(name)).cloned());
        let keyspaces = if remaining.is_empty() { keyspaces.to_vec() } else { remaining };
        let mut are_settled = true;
        for name in &keyspaces {
            are_settled &=
                name != keyspace::DEFAULT && self.named_keyspace(name)?.keyspace.state == KeyspaceState::Complete;
        }
        Ok(if are_settled { keyspaces } else { Vec::new() })
    }

    fn set_hold(
        &self,
        name: &str,
        at: Timestamp,
        or_later: bool,
        lease_ms: u64,
        keyspaces: Vec<String>,
    ) -> Result<Plan, CatalogRefusal> {
        let oldest = |keyspace: &String| Hold::oldest(self.gc_floor(), self.contents.holds.live(self.now), keyspace);
        let floor = keyspaces.iter().map(oldest).max().unwrap_or(self.gc_floor());
        let at = if or_later { at.max(floor) } else { at };
        if at < floor && guards::on(Guard::HoldAboveFloor) {
            return Err(CatalogRefusal::HoldTooOld { at, floor });
        }
        if self.live_hold(name).is_none() && self.contents.holds.live(self.now).count() >= MAX_HOLDS {
            return Err(CatalogRefusal::TooManyHolds);
        }
        let scope = if keyspaces.is_empty() { String::new() } else { format!(" in {}", keyspaces.join(", ")) };
        let details = format!("at {at} for {lease_ms} ms{scope}");
        let expires_at = self.now.saturating_add_ms(lease_ms);
        let hold = Hold { name: name.to_owned(), at, expires_at, actor: self.actor.to_owned(), keyspaces };
        Ok(self.put_hold(hold, Some(AuditNote { action: "set-hold", subject: format!("hold {name}"), details })))
    }

    fn renew_hold(&self, name: &str, raise_to: Option<Timestamp>, lease_ms: u64) -> Plan {
        let Some(hold) = self.live_hold(name) else { return self.no_hold() };
        let expires_at = self.now.saturating_add_ms(lease_ms);
        let (at, expires_at) = match raise_to {
            Some(to) => (hold.at.max(to), expires_at),
            // A delayed renewal must not cut short a lease that was set after it was sent.
            None => (hold.at, hold.expires_at.max(expires_at)),
        };
        self.put_hold(Hold { at, expires_at, ..hold.clone() }, None)
    }

    fn release_hold(&self, name: &str) -> Plan {
        let Some(hold) = self.live_hold(name) else { return self.no_hold() };
        let details = format!("was at {}", hold.at);
        let note = AuditNote { action: "release-hold", subject: format!("hold {name}"), details };
        let mut plan = self.hold_plan(self.gc_floor(), CatalogReply::Done { changed: true }, Some(note));
        plan.rows.push(CatalogChange::Delete(RowKey::Hold(name.to_owned())));
        plan
    }

    fn advance_floor(&self, to: Timestamp) -> Plan {
        let holds = self.contents.holds.live(self.now).filter(|_| guards::on(Guard::FloorBehindHolds));
        let holds = holds.filter(|hold| hold.keyspaces.is_empty());
        let histories = self.contents.keyspaces.records.values().filter_map(|record| record.history_held(self.now));
        let consistent_at = self.contents.keyspaces.standby().and_then(|standby| standby.progress.consistent_at);
        let held =
            holds.map(|hold| hold.at).chain(self.contents.keyspaces.held()).chain(histories).chain(consistent_at);
        let floor = held.fold(to, Timestamp::min).max(self.gc_floor());
        self.hold_plan(floor, CatalogReply::GcFloor(floor), None)
    }

    /// The floor, or else the first one. A leader that saw a cluster version without holds collects without asking, and
    /// may not have finished. It read the time before this command did, but its retention is unknown.
    pub(super) fn gc_floor(&self) -> Timestamp {
        self.contents.holds.floor.unwrap_or_else(|| match guards::on(Guard::FirstFloorIsRecent) {
            true => Timestamp::new(self.now.saturating_sub_ms(MIN_RETENTION_MS), 0),
            false => Timestamp::ZERO,
        })
    }

    fn live_hold(&self, name: &str) -> Option<&Hold> {
        self.contents.holds.by_name.get(name).map(Arc::as_ref).filter(|hold| hold.is_live(self.now))
    }

    fn put_hold(&self, hold: Hold, note: Option<AuditNote>) -> Plan {
        let hold = Arc::new(hold);
        self.hold_plan(self.gc_floor(), CatalogReply::Hold(Arc::clone(&hold)), note).put(CatalogRow::Hold(hold))
    }

    fn no_hold(&self) -> Plan {
        self.hold_plan(self.gc_floor(), CatalogReply::Done { changed: false }, None)
    }

    /// Starts a plan that drops the expired holds and stores `floor`.
    pub(super) fn hold_plan(&self, floor: Timestamp, reply: CatalogReply, note: Option<AuditNote>) -> Plan {
        let expired = self.contents.holds.by_name.values().filter(|hold| !hold.is_live(self.now));
        let rows = expired.map(|hold| CatalogChange::Delete(RowKey::Hold(hold.name.clone()))).collect();
        Plan { rows, visible: false, ..self.plan(PendingReply::Ready(reply), note) }.put(CatalogRow::GcFloor(floor))
    }
}
