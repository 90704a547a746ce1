//! Commands on served keyspaces, and on quotas.

use drover_types::Timestamp;

use super::Evaluator;
use super::keyspaces::{Evaluated, check_not_dropping, note, refuse, stale};
use crate::keyspace::{KeyspaceRecord, Quota, Registry, Revisions, Served, ServedCommand};
use crate::{CatalogRefusal, legacy};

impl Evaluator<'_> {
    pub(super) fn served(&self, registry: Registry, command: &ServedCommand) -> Evaluated {
        match command {
            ServedCommand::Create { name, protocol, clock, importing, history_ms } => {
                let revisions = clock.map(|(step, origin)| Revisions::above(registry.last_revision, origin, step));
                let served = Served::new(protocol.clone(), !importing, revisions);
                self.create_served(registry, name, Served { importing: *importing, history_ms: *history_ms, ..served })
            }
            ServedCommand::Attach { name, restart, force } => self.attach(registry, name, *restart, *force),
            ServedCommand::Detach { name } => {
                let (record, served) = self.served_keyspace(name)?;
                self.put_served(registry, record, Served { attached: false, ..served }, "detach-keyspace")
            }
            ServedCommand::SetHistory { name, history_ms } => {
                let (record, served) = self.served_keyspace(name)?;
                let history_ms = *history_ms;
                let has_own_history = served.has_own_history && history_ms > 0;
                self.put_served(registry, record, Served { history_ms, has_own_history, ..served }, "keyspace-history")
            }
            ServedCommand::SetQuota { name, bytes } => self.set_quota(registry, name, *bytes),
            ServedCommand::Measured { id, used_bytes } => {
                let mut record = KeyspaceRecord::clone(self.contents.keyspaces.records.get(id).ok_or_else(stale)?);
                record.keyspace.quota = record.keyspace.quota.map(|quota| quota.after(*used_bytes));
                Ok(self.put_keyspace(registry, record, None))
            }
            ServedCommand::Compacted { id, before } => {
                let mut record = KeyspaceRecord::clone(self.contents.keyspaces.records.get(id).ok_or_else(stale)?);
                record.compacted_before = record.compacted_before.max(*before);
                Ok(self.put_keyspace(registry, record, None))
            }
        }
    }

    /// A higher limit admits writes at once, until the next count.
    fn set_quota(&self, registry: Registry, name: &str, bytes: Option<u64>) -> Evaluated {
        let mut record = self.named_keyspace(name)?;
        check_not_dropping(&record)?;
        record.keyspace.quota = bytes.map(|bytes| match record.keyspace.quota {
            Some(old) if bytes <= old.bytes => Quota { bytes, ..old },
            Some(_) | None => Quota::new(bytes),
        });
        let details = bytes.map_or("no quota".to_owned(), |bytes| format!("a quota of {bytes} bytes"));
        let note = note("keyspace-quota", &record, &details);
        Ok(self.put_keyspace(registry, record, note))
    }

    fn create_served(&self, mut registry: Registry, name: &str, mut wanted: Served) -> Evaluated {
        wanted.has_own_history = wanted.revisions.is_some() && self.contents.at_least(legacy::QUOTAS);
        if self.named_keyspace(name).is_err() {
            let record = self.new_keyspace(&mut registry, name, None)?;
            return self.put_served(registry, record, wanted, "create-keyspace");
        }
        let (record, mut served) = self.served_keyspace(name)?;
        if served.protocol != wanted.protocol {
            return refuse(format!("keyspace {name:?} already exists for {}; choose another name", served.protocol));
        }
        if wanted.importing {
            check_detached(&record)?;
            served.importing = true;
            served.history_ms = served.history_ms.max(wanted.history_ms);
        }
        self.put_served(registry, record, served, "import-keyspace")
    }

    fn attach(&self, registry: Registry, name: &str, restart: Option<(i64, Timestamp)>, force: bool) -> Evaluated {
        let (record, mut served) = self.served_keyspace(name)?;
        if let Some((last, origin)) = restart {
            check_detached(&record)?;
            let Some(old) = served.revisions else { return refuse(format!("keyspace {name:?} has no revisions")) };
            // Both mappings rise at the same rate, so the new one also stays above the headers of a stale node.
            served.revisions = Some(Revisions::above(last.max(old.revision(origin)), origin, old.step));
        } else if served.importing && !force {
            return refuse(format!(
                "an import or a restore into keyspace {name:?} has not finished; complete it, or run `drover keyspace \
                 drop {name} --yes`"
            ));
        }
        self.put_served(registry, record, Served { attached: true, importing: false, ..served }, "attach-keyspace")
    }

    fn served_keyspace(&self, name: &str) -> Result<(KeyspaceRecord, Served), CatalogRefusal> {
        let record = self.named_keyspace(name)?;
        check_not_dropping(&record)?;
        match record.keyspace.served.clone() {
            Some(served) => Ok((record, served)),
            None => refuse(format!("keyspace {name:?} is not a served keyspace, and cannot become one")),
        }
    }

    /// Stores new parameters. A change of writers starts an epoch, which the driver then enforces.
    fn put_served(
        &self,
        registry: Registry,
        mut record: KeyspaceRecord,
        mut served: Served,
        action: &'static str,
    ) -> Evaluated {
        if record.keyspace.served.as_ref().is_some_and(|before| before.attached != served.attached) {
            served.epoch += 1;
            record.keyspace.legacy_since = Timestamp::MAX;
            record.progressed_at = self.now;
        }
        let base = served.revisions.map_or(String::new(), |revisions| format!(", revisions from {}", revisions.base));
        let note =
            note(action, &record, &format!("for {}, {} ms of history{base}", served.protocol, served.history_ms));
        record.keyspace.served = Some(served);
        Ok(self.put_keyspace(registry, record, note))
    }
}

pub(super) fn check_detached(KeyspaceRecord { keyspace, .. }: &KeyspaceRecord) -> Result<(), CatalogRefusal> {
    let name = &keyspace.name;
    match &keyspace.served {
        Some(Served { attached: true, protocol, .. }) => {
            refuse(format!("keyspace {name:?} serves {protocol} clients; run `drover keyspace detach {name}` first"))
        }
        Some(_) | None => Ok(()),
    }
}
