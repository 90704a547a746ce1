//! Checks that a keyspace already existed at a revert's target time, and was not dropped and created again since.

use drover_client::{AuditEvent, Timestamp};
use drover_types::escape;

use super::restore::dated;
use crate::Result;
use crate::error::refuse;

/// Refuses unless the audit log reaches back to `to` and shows no creation of the keyspace since.
///
/// `events` is the end of the log, oldest first, or `None` if the user may not read it. Without a `prefix`, the caller
/// has found the range empty at `to`.
pub fn check_existed(name: &str, prefix: &[u8], to: Timestamp, events: Option<&[AuditEvent]>) -> Result<()> {
    let subject = format!("keyspace {name}");
    let to_ms = to.physical().unix_ms();
    let to = dated(to);
    let since = || events.unwrap_or_default().iter().filter(|one| one.subject == subject && one.at_unix_ms >= to_ms);
    if since().any(|one| one.action == "drop-keyspace") {
        refuse!(
            "keyspace {name} was dropped after {to}, and the one that has its name now has another history; nothing \
             was changed; choose a later --to, or restore a backup"
        );
    }
    let advice = match prefix.is_empty() {
        true => "the range reads as empty at that time, so choose a later --to, or delete its keys".to_owned(),
        false => format!(
            "choose a later --to, or revert its prefix {} in keyspace default; if that is refused, run \
             `drover keyspace legacy {name} forward` first",
            escape(prefix)
        ),
    };
    if since().any(|one| one.action == "create-keyspace") {
        refuse!("keyspace {name} was created after {to}; nothing was changed; {advice}");
    }
    let why = match events {
        Some([oldest, ..]) if oldest.seq == 1 || oldest.at_unix_ms < to_ms => return Ok(()),
        Some(_) => "the audit log does not reach back that far",
        None => "reading the audit log needs the monitor role",
    };
    refuse!("cannot tell whether keyspace {name} existed at {to}: {why}; nothing was changed; {advice}")
}
