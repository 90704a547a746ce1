//! One connection in the table.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drover_front::{Caller, Permissions};
use drover_types::Timestamp;

use super::table::Database;
use super::{Key, Mailbox};

#[derive(Default)]
pub(super) struct Tracker {
    pub mailbox: Arc<Mailbox>,
    pub caller: Option<Caller>,
    /// The keys that it has read, with their names.
    pub names: BTreeMap<Key, Bytes>,
    pub bytes: usize,
    /// The commit timestamps of its own writes that the watcher has passed since its last reply.
    pub commits: BTreeMap<Key, Timestamp>,
    pub rights: Option<Arc<Permissions>>,
}

impl Tracker {
    /// Flushes if the read grants have changed or are unknown, because the client may cache keys that it hears no more of.
    pub fn check_grants(&mut self, databases: &BTreeMap<u8, Database>) {
        let rights = self.caller.as_ref().and_then(|caller| caller.current_permissions().ok());
        let are_same = rights.as_ref().zip(self.rights.as_ref()).is_some_and(|(new, old)| {
            let mut keyspaces = databases.values().map(|database| database.keyspace);
            Arc::ptr_eq(new, old) || keyspaces.all(|id| new.keys.of(id).read == old.keys.of(id).read)
        });
        if !are_same {
            self.mailbox.push(None);
        }
        self.rights = rights;
    }

    /// Invalidates a key if the user may read it. Flushes if its name or its database is unknown.
    pub fn send(&mut self, databases: &BTreeMap<u8, Database>, (db, row): &Key, name: Option<Bytes>) {
        self.check_grants(databases);
        match self.rights.as_ref().zip(databases.get(db)) {
            Some((rights, database)) if !rights.keys.of(database.keyspace).read.contains(row) => {}
            known => self.mailbox.push(known.and(name)),
        }
    }
}
