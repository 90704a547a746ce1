//! Records what a client does outside the catalog in the audit log.

use std::sync::Arc;

use super::{Decision, Evaluator, PendingReply};
use crate::{Audit, AuditEvent, CatalogChange, CatalogRefusal, CatalogReply, CatalogRow, RowKey};

/// A retry is recognized among this many of the newest events. The command has no request record, because clients could
/// then displace those of operators.
const RETRY_WINDOW: usize = 256;

impl Evaluator<'_> {
    pub(super) fn audit(&self, audit: &Audit) -> Result<Decision, CatalogRefusal> {
        let Audit { action, subject, details } = audit.clone();
        let details = format!("requested {details}");
        let is_same = |old: &Arc<AuditEvent>| old.details == details && old.subject == subject && old.action == action;
        if self.contents.audit.iter().rev().take(RETRY_WINDOW).any(is_same) {
            return Ok(Decision::Nothing(CatalogReply::Done { changed: false }));
        }
        let mut plan = self.plan(PendingReply::Ready(CatalogReply::Done { changed: true }), None);
        // These events take at most half of the log, so that clients cannot push out those of operators.
        let mut reported = self.contents.audit.iter().rev().filter(|old| Audit::is_reported(&old.action));
        let displaced = reported.nth(plan.meta.settings.audit_log.div_ceil(2) as usize - 1);
        plan.rows.extend(displaced.map(|old| CatalogChange::Delete(RowKey::Audit(old.seq))));
        let seq = plan.meta.next_audit;
        let actor = self.actor.to_owned();
        plan.meta.next_audit = seq + 1;
        plan.visible = false;
        plan.put(CatalogRow::Audit(AuditEvent { seq, at: self.now, actor, action, subject, details }.into())).decided()
    }
}
