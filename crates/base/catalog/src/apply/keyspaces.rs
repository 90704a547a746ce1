//! Commands on keyspaces.

use std::sync::Arc;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{CatalogVersion, KeyspaceId, Timestamp};

use super::served::check_detached;
use super::{AuditNote, Decision, Evaluator, PendingReply, Plan, audited_key, format_key};
use crate::job::JobAdjustment;
use crate::keyspace::{
    FIRST_RANDOM_ID, FreedPrefix, Keyspace, KeyspaceCommand, KeyspaceEvent, KeyspaceRecord, KeyspaceState,
    MAX_KEYSPACES, Registry, Tries,
};
use crate::{CatalogChange, CatalogRefusal, CatalogReply, CatalogRow, RowKey, features};

pub(super) type Evaluated = Result<Plan, CatalogRefusal>;

impl Evaluator<'_> {
    pub(super) fn keyspace(&self, command: &KeyspaceCommand) -> Result<Decision, CatalogRefusal> {
        let mut registry = self.contents.keyspaces.registry();
        let mut plan = match command {
            KeyspaceCommand::If { expected, command } => {
                let record = self.named_keyspace(command.conditional_name().expect("the command was checked"))?;
                expected.compare(&record.keyspace).or_else(refuse)?;
                return self.keyspace(command);
            }
            KeyspaceCommand::Create { name, prefix, adopt } => {
                self.create_keyspace(registry, name, prefix.as_ref(), *adopt)?
            }
            KeyspaceCommand::Adopt { name, max_pause_ms, max_bytes_per_second } => {
                let max_pause_ms = max_pause_ms.map(|ms| u32::try_from(ms).expect("the command was checked"));
                let limits = JobAdjustment { max_pause_ms, max_bytes_per_second: *max_bytes_per_second };
                self.adopt(registry, self.named_keyspace(name)?, &limits)?
            }
            KeyspaceCommand::SetLegacy { name, refuse } => {
                self.set_legacy(registry, self.named_keyspace(name)?, *refuse)?
            }
            KeyspaceCommand::Drop { name } => self.drop_keyspace(registry, self.named_keyspace(name)?)?,
            KeyspaceCommand::Served(command) => self.served(registry, command)?,
            KeyspaceCommand::SetPolicy { adopt } => {
                let note = registry_note("keyspace-policy", if *adopt { "adopt: yes" } else { "adopt: no" });
                self.put_registry(Registry { adopt: *adopt, ..registry }, note)
            }
            KeyspaceCommand::DrawMarker { marker } if !registry.is_reserved => self.put_registry(
                Registry { marker: Some(marker.clone()), version: self.next_version(), ..registry },
                None,
            ),
            KeyspaceCommand::MarkerReserved { marker }
                if !registry.is_reserved && registry.marker.as_ref() == Some(marker) =>
            {
                self.put_registry(Registry { is_reserved: true, version: self.next_version(), ..registry }, None)
            }
            KeyspaceCommand::SetTimestampStep(step) => {
                registry.timestamp_step.get_or_insert(*step);
                self.put_registry(registry, registry_note("timestamp-step", &step.get().to_string()))
            }
            KeyspaceCommand::Advance { id, version, event } => self.advance_keyspace(registry, *id, *version, event)?,
            KeyspaceCommand::Tried { id: Some(id), error } => {
                let mut record = KeyspaceRecord::clone(self.contents.keyspaces.records.get(id).ok_or_else(stale)?);
                if record.has_work() {
                    record.tries.record(error.as_ref(), self.now);
                }
                self.put_keyspace(registry, record, None)
            }
            KeyspaceCommand::Tried { id: None, error } if registry.bootstrap_pending => {
                registry.bootstrap_tries.record(error.as_ref(), self.now);
                self.put_registry(registry, None)
            }
            KeyspaceCommand::CompleteBootstrap if self.contents.keyspaces.is_bootstrap_due() => {
                self.complete_bootstrap(registry)
            }
            KeyspaceCommand::DrawMarker { .. }
            | KeyspaceCommand::MarkerReserved { .. }
            | KeyspaceCommand::Tried { .. }
            | KeyspaceCommand::CompleteBootstrap => return Err(stale()),
        };
        plan.rows.extend(self.grant_changes(command));
        plan.decided()
    }

    fn create_keyspace(
        &self,
        mut registry: Registry,
        name: &str,
        prefix: Option<&Bytes>,
        adopt: Option<bool>,
    ) -> Evaluated {
        if let Ok(known) = self.named_keyspace(name) {
            check_not_dropping(&known)?;
            if known.keyspace.prefix.as_ref() != prefix {
                let existing = with_prefix(&known.keyspace, format_key);
                return refuse(format!("keyspace {name:?} already exists {existing}"));
            }
            return Ok(self.put_keyspace(registry, known, None));
        }
        let overlaps = |other: &&Keyspace| {
            prefix.zip(other.prefix.as_ref()).is_some_and(|(new, old)| new.starts_with(old) || old.starts_with(new))
        };
        if let Some(other) = self.contents.routes.keyspaces().iter().find(overlaps) {
            return refuse(format!("the prefix overlaps keyspace {:?} {}", other.name, with_prefix(other, format_key)));
        }
        let mut record = self.new_keyspace(&mut registry, name, prefix)?;
        if prefix.is_some() && adopt.unwrap_or(registry.adopt) {
            self.start_adoption(&mut registry, &mut record)?;
        }
        let note = note("create-keyspace", &record, &with_prefix(&record.keyspace, audited_key));
        Ok(self.put_keyspace(registry, record, note))
    }

    /// Allocates an id.
    pub(super) fn new_keyspace(
        &self,
        registry: &mut Registry,
        name: &str,
        prefix: Option<&Bytes>,
    ) -> Result<KeyspaceRecord, CatalogRefusal> {
        if self.contents.keyspaces.records.len() >= MAX_KEYSPACES || registry.last_id >= KeyspaceId::FEEDS.0 - 1 {
            return refuse(format!("the limit of {MAX_KEYSPACES} keyspaces is reached, so one must be dropped first"));
        }
        if registry.last_id < FIRST_RANDOM_ID && self.contents.at_least(features::RANDOM_KEYSPACE_IDS) {
            registry.skip_ids(self.cluster_seed());
        }
        registry.last_id += 1;
        let state = if prefix.is_some() { KeyspaceState::Alias } else { KeyspaceState::Complete };
        let mut record = KeyspaceRecord::new(Keyspace::new(registry.last_id, name.to_owned(), prefix.cloned(), state));
        record.progressed_at = self.now;
        Ok(record)
    }

    /// Bytes that differ between clusters: the random id of a node's data directory, or else the time. The history id
    /// would not do, because a port can create its keyspace before that is drawn.
    fn cluster_seed(&self) -> [u8; 16] {
        let store = self.contents.nodes.values().find_map(|node| Some(node.presence.as_ref()?.store.0));
        store.unwrap_or_else(|| u128::from(self.now.unix_ms()).to_be_bytes())
    }

    fn adopt(&self, mut registry: Registry, mut record: KeyspaceRecord, limits: &JobAdjustment) -> Evaluated {
        check_has_prefix(&record)?;
        match record.keyspace.state {
            KeyspaceState::Alias => self.start_adoption(&mut registry, &mut record)?,
            KeyspaceState::Complete => return Ok(self.put_keyspace(registry, record, None)),
            _ => check_not_dropping(&record)?,
        }
        record.options = record.options.adjusted(limits);
        let pause = record.options.max_pause_ms;
        let rate = record.options.max_bytes_per_second;
        let note = note("adopt-keyspace", &record, &format!("a pause of {pause} ms, {rate} bytes a second"));
        Ok(self.put_keyspace(registry, record, note))
    }

    fn start_adoption(&self, registry: &mut Registry, record: &mut KeyspaceRecord) -> Result<(), CatalogRefusal> {
        self.check_feeds_allow_adoption(&record.keyspace)?;
        record.keyspace.state = KeyspaceState::Switching;
        record.keyspace.history_start = self.gc_floor();
        record.holds_gc = true;
        record.progressed_at = self.now;
        registry.bootstrap_pending = true;
        registry.bootstrap_tries = Tries::default();
        Ok(())
    }

    fn set_legacy(&self, mut registry: Registry, mut record: KeyspaceRecord, refuse: bool) -> Evaluated {
        check_has_prefix(&record)?;
        if record.keyspace.refuse != refuse {
            check_complete(&record, "change how its prefix is served")?;
            record.keyspace.refuse = refuse;
            record.keyspace.legacy_since = Timestamp::MAX;
            registry.legacy_changes += 1;
        }
        let note = note("keyspace-legacy", &record, if refuse { "refuse" } else { "forward" });
        Ok(self.put_keyspace(registry, record, note))
    }

    fn drop_keyspace(&self, registry: Registry, mut record: KeyspaceRecord) -> Evaluated {
        let Keyspace { name, state, .. } = record.keyspace.clone();
        if state == KeyspaceState::Dropping {
            return Ok(self.put_keyspace(registry, record, None));
        }
        check_detached(&record)?;
        if state != KeyspaceState::Alias {
            check_complete(&record, "be dropped")?;
            if record.keyspace.prefix.is_some() && !record.keyspace.refuse {
                return refuse(format!(
                    "keyspace {name:?} still forwards its prefix; run `drover keyspace legacy {name} refuse` first"
                ));
            }
        }
        record.keyspace.state = KeyspaceState::Dropping;
        record.progressed_at = self.now;
        record.keyspace.quota = None;
        let note = note("drop-keyspace", &record, &format!("was {}", state.name()));
        Ok(match state {
            KeyspaceState::Alias => self.remove_keyspace(registry, record, note),
            _ => self.put_keyspace(registry, record, note),
        })
    }

    fn advance_keyspace(
        &self,
        mut registry: Registry,
        id: u32,
        version: CatalogVersion,
        event: &KeyspaceEvent,
    ) -> Evaluated {
        let record = self.contents.keyspaces.records.get(&id).filter(|_| registry.is_reserved).ok_or_else(stale)?;
        if record.keyspace.version != version && guards::on(Guard::SwitchInItsPause) {
            return Err(stale());
        }
        let mut next = record.after(event, self.now).ok_or_else(stale)?;
        let note = match event {
            KeyspaceEvent::Switch { at, .. } => note("keyspace", &next, &format!("switched at {at}")),
            KeyspaceEvent::Verified => note("keyspace", &next, &format!("{} versions copied", next.rows)),
            KeyspaceEvent::Removed(_) => note("keyspace", &next, "removed"),
            _ => None,
        };
        // The prefix is about to return to `default`. Its owners must first require a version that no purge carries.
        if *event == KeyspaceEvent::Purged && next.keyspace.state == KeyspaceState::Dropping {
            next.keyspace.version = self.next_version();
        }
        Ok(match event {
            KeyspaceEvent::Removed(records_until) => {
                if let Some(prefix) = next.keyspace.prefix.clone() {
                    let oldest = Timestamp::new(self.now, u16::MAX).min(next.keyspace.legacy_since);
                    registry.free(FreedPrefix::new(oldest, prefix, Some(KeyspaceId(id)), *records_until));
                }
                if let Some(revisions) = next.keyspace.served.as_ref().and_then(|served| served.revisions) {
                    let last = revisions.revision(Timestamp::new(self.now, u16::MAX));
                    registry.last_revision = registry.last_revision.max(last);
                }
                self.remove_keyspace(registry, next, note)
            }
            _ => self.put_keyspace(registry, next, note),
        })
    }

    fn complete_bootstrap(&self, mut registry: Registry) -> Plan {
        registry.bootstrap_pending = false;
        registry.bootstrap_tries.last_error.clear();
        self.put_registry(registry, registry_note("keyspace-bootstrap", "complete"))
    }

    pub(super) fn named_keyspace(&self, name: &str) -> Result<KeyspaceRecord, CatalogRefusal> {
        match self.contents.keyspaces.records.values().find(|record| record.keyspace.name == name) {
            Some(record) => Ok(KeyspaceRecord::clone(record)),
            None => refuse(format!("there is no keyspace {name:?} (see `drover keyspace list`)")),
        }
    }

    pub(super) fn next_version(&self) -> CatalogVersion {
        CatalogVersion(self.contents.meta.version.0 + 1)
    }

    /// Stores a record, in a new version of the map if its keyspace has changed.
    pub(super) fn put_keyspace(
        &self,
        mut registry: Registry,
        mut record: KeyspaceRecord,
        note: Option<AuditNote>,
    ) -> Plan {
        let before = self.contents.keyspaces.records.get(&record.keyspace.id);
        if before.is_none_or(|before| before.keyspace != record.keyspace) {
            registry.version = self.next_version();
        }
        // A quota must not interrupt the driver's step.
        if before.is_none_or(|before| before.keyspace.without_quota() != record.keyspace.without_quota()) {
            record.keyspace.version = self.next_version();
        }
        let record = Arc::new(record);
        let note = note.filter(|_| before != Some(&record));
        let mut plan = self.keyspace_plan(registry, CatalogReply::Keyspace(Arc::clone(&record)), note);
        // A first floor that was chosen later would lie above the hold.
        if record.holds_gc && self.contents.holds.floor.is_none() {
            plan = plan.put(CatalogRow::GcFloor(record.keyspace.history_start));
        }
        if record.history_held(self.now).is_some() && self.contents.holds.floor.is_none() {
            plan = plan.put(CatalogRow::GcFloor(self.gc_floor()));
        }
        plan.put(CatalogRow::Keyspace(record))
    }

    fn remove_keyspace(&self, mut registry: Registry, mut record: KeyspaceRecord, note: Option<AuditNote>) -> Plan {
        record.keyspace.version = self.next_version();
        registry.version = self.next_version();
        let key = RowKey::Keyspace(record.keyspace.id);
        let mut plan = self.keyspace_plan(registry, CatalogReply::Keyspace(Arc::new(record)), note);
        plan.rows.push(CatalogChange::Delete(key));
        plan
    }

    pub(super) fn put_registry(&self, registry: Registry, note: Option<AuditNote>) -> Plan {
        let changed = registry != self.contents.keyspaces.registry();
        self.keyspace_plan(registry, CatalogReply::Done { changed }, note.filter(|_| changed))
    }

    fn keyspace_plan(&self, registry: Registry, reply: CatalogReply, note: Option<AuditNote>) -> Plan {
        let changes_map = registry.version == self.next_version();
        let mut plan = Plan { visible: changes_map || note.is_some(), ..self.plan(PendingReply::Ready(reply), note) };
        if changes_map {
            self.change_routes(&mut plan, Vec::new(), Vec::new());
        }
        plan.put(CatalogRow::Registry(Arc::new(registry)))
    }
}

pub(super) fn refuse<T>(why: String) -> Result<T, CatalogRefusal> {
    Err(CatalogRefusal::Keyspace { why })
}

pub(super) fn stale() -> CatalogRefusal {
    CatalogRefusal::StalePlan { changed: "a keyspace".to_owned() }
}

fn check_has_prefix(KeyspaceRecord { keyspace, .. }: &KeyspaceRecord) -> Result<(), CatalogRefusal> {
    match keyspace.prefix {
        Some(_) => Ok(()),
        None => refuse(format!("keyspace {:?} has no prefix", keyspace.name)),
    }
}

pub(super) fn check_not_dropping(KeyspaceRecord { keyspace, .. }: &KeyspaceRecord) -> Result<(), CatalogRefusal> {
    match keyspace.state {
        KeyspaceState::Dropping => refuse(format!("keyspace {:?} is being dropped", keyspace.name)),
        _ => Ok(()),
    }
}

fn check_complete(KeyspaceRecord { keyspace, .. }: &KeyspaceRecord, action: &str) -> Result<(), CatalogRefusal> {
    let name = &keyspace.name;
    let state = keyspace.state.name();
    match keyspace.state {
        KeyspaceState::Complete => Ok(()),
        _ => refuse(format!(
            "the state of keyspace {name:?} is {state}, and it must be complete to {action}; run `drover keyspace \
             adopt {name} --wait` first"
        )),
    }
}

fn with_prefix(keyspace: &Keyspace, format: fn(&[u8]) -> String) -> String {
    keyspace.prefix.as_ref().map_or("without a prefix".to_owned(), |prefix| format!("with prefix {}", format(prefix)))
}

pub(super) fn note(
    action: &'static str,
    KeyspaceRecord { keyspace, .. }: &KeyspaceRecord,
    details: &str,
) -> Option<AuditNote> {
    let details = format!("{}, {details}", keyspace.state.name());
    Some(AuditNote { action, subject: format!("keyspace {}", keyspace.name), details })
}

fn registry_note(action: &'static str, details: &str) -> Option<AuditNote> {
    Some(AuditNote { action, subject: "keyspaces".to_owned(), details: details.to_owned() })
}
