//! Keyspace notifications (`docs/internals/design/0050-keyspace-notifications.md`).
//!
//! The cluster's `setting` selects classes of `events`. While any is on, an [`Observation`] reads a command's keys before
//! and after it runs, and publishes the events in its transaction. They therefore commit or roll back with the command.
//! An expiry writes nothing, so `timers` track the keys that have one.

mod events;
mod setting;
mod timers;

use std::collections::BTreeMap;

use bytes::Bytes;
pub(crate) use events::Event;
use events::Existence;
pub(crate) use setting::{Flags, Notifications, Setting};
use timers::KeyState;
pub(crate) use timers::Timers;

use crate::table::{Flag, Spec};
use crate::{Db, Result};

/// The keys that a command may write, as they were before it ran.
pub(crate) struct Observation {
    setting: Setting,
    names: Vec<Bytes>,
    before: Vec<KeyState>,
}

impl Observation {
    /// Returns `None` if the command can cause no event. A script's own commands are observed one by one.
    pub async fn begin(db: &mut Db<'_>, spec: &Spec, command: &[Bytes]) -> Result<Option<Self>> {
        db.events = None;
        let may_write = db.is_write && !spec.has(Flag::Script) && db.txn.keyspace().is_some();
        let Some(node) = db.context.node.as_ref().filter(|_| may_write) else { return Ok(None) };
        let Some(setting) = node.notifications.active(node).await else { return Ok(None) };
        let written = spec.keys(command).filter(|(_, access)| access.writes());
        let names: Vec<_> = written.map(|(name, _)| name.clone()).collect();
        let before = Box::pin(KeyState::read(db, setting.timers(), &names, true)).await?;
        db.events = Some(Vec::new());
        Ok(Some(Self { setting, names, before }))
    }

    /// Publishes the events of a command that has succeeded, and moves the timers of its keys. Returns the events' size.
    pub async fn end(self, db: &mut Db<'_>, spec: &Spec, command: &[Bytes], has_written: bool) -> Result<usize> {
        let Self { setting, names, before } = self;
        let noted = db.events.take().unwrap_or_default();
        if !has_written && noted.is_empty() {
            return Ok(0);
        }
        let after = db.summaries(&names, true).await?;
        let mut keys = BTreeMap::new();
        let mut all = Vec::new();
        for ((name, before), after) in names.iter().zip(before).zip(after) {
            let repeated = keys.insert(name.clone(), Existence { before: before.exists, after: after.is_some() });
            if let Some(timers) = setting.timers().filter(|_| repeated.is_none()) {
                all.extend(timers.update(db, name, before, after.and_then(|key| key.expire_at))?);
            }
        }
        all.extend(events::of(spec.name, command, &names, &keys, noted));
        all.iter().map(|event| event.publish(db.txn, setting.flags)).sum()
    }
}
