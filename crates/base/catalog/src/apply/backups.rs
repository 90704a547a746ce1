//! Records the last backup in each repository.

use super::{AuditNote, Evaluator, PendingReply, Plan};
use crate::{CatalogChange, CatalogRefusal, CatalogReply, CatalogRow, LastBackup, RowKey};

pub(super) const MAX_REPOSITORIES: usize = 128;

impl Evaluator<'_> {
    pub(super) fn record_backup(&self, new: &LastBackup) -> Result<Plan, CatalogRefusal> {
        let backups = &self.contents.holds.backups;
        let mut new = new.clone();
        let mut rows = Vec::new();
        match backups.get(&new.repository) {
            Some(old) if old.at > new.at => return Ok(self.backups_plan(rows, None)),
            // A backup of a few keys must not hide that those of the others have stopped.
            Some(old) if new.is_partial() && old.scope.is_some() && old.scope != new.scope => {
                let label = &new.repository;
                let why = format!(
                    "the label {label} belongs to backups of other keys: choose another --label, or free this one \
                     with `drover backup retire {label}`"
                );
                return Err(CatalogRefusal::BadCommand { why });
            }
            // A backup by hand does not end the schedule.
            Some(old) if new.period_ms == 0 => new.period_ms = old.period_ms,
            // Backups into ever new directories must neither crowd out a schedule nor end its alert.
            None if backups.len() >= MAX_REPOSITORIES => {
                let Some(oldest) = backups.values().filter(|old| old.period_ms == 0).min_by_key(|old| old.at) else {
                    let why = format!(
                        "{MAX_REPOSITORIES} repositories have a schedule, which is the limit: run `drover backup \
                         retire LABEL`"
                    );
                    return Err(CatalogRefusal::BadCommand { why });
                };
                rows.push(CatalogChange::Delete(RowKey::LastBackup(oldest.repository.clone())));
            }
            Some(_) | None => {}
        }
        rows.push(CatalogChange::Put(CatalogRow::LastBackup(new)));
        Ok(self.backups_plan(rows, None))
    }

    pub(super) fn retire_repository(&self, label: &str) -> Plan {
        let Some(last) = self.contents.holds.backups.get(label) else { return self.backups_plan(Vec::new(), None) };
        let subject = format!("repository {label}");
        let details = format!("its last backup was {}", last.id);
        let note = AuditNote { action: "retire-repository", subject, details };
        self.backups_plan(vec![CatalogChange::Delete(RowKey::LastBackup(label.to_owned()))], Some(note))
    }

    fn backups_plan(&self, rows: Vec<CatalogChange>, note: Option<AuditNote>) -> Plan {
        let reply = PendingReply::Ready(CatalogReply::Done { changed: !rows.is_empty() });
        Plan { rows, visible: false, ..self.plan(reply, note) }
    }
}
