//! Apply, with the entries and replies of release 0.5. The types of the same names in [`crate::node`] explain them.

use std::sync::Arc;

use drover_catalog::Catalog;
use drover_keys::Interval;
use drover_mvcc::{Batch, GroupStore, StoreError, TableId};
use drover_rafttypes::{ApplyReply, ControlReply, Entry, LogId, Membership};
use drover_wire::{Released, Unreleased, mirror};

use crate::moving::TableChunk;
use crate::{Applied, ApplyError, Command, GroupState, OwnershipChange, StateCell, node};

#[derive(Debug, Clone)]
pub struct DecodedEntry {
    pub log_id: LogId,
    pub body: Body,
}

#[derive(Debug, Clone)]
pub enum Body {
    Blank,
    Membership(Membership),
    Command { admitted_term: u64, command: Command },
}

#[must_use = "nothing has been written yet"]
pub struct Prepared<'a> {
    batch: Batch<'a>,
    table: Option<(TableChunk, Interval)>,
    pub state: GroupState,
    pub catalog: Arc<Catalog>,
    pub applied: Applied,
    pub replies: Vec<ApplyReply>,
    pub changes: Vec<OwnershipChange>,
}

#[derive(Debug)]
pub struct Committed {
    pub state: Arc<GroupState>,
    pub catalog: Arc<Catalog>,
    pub applied: Applied,
    pub replies: Vec<ApplyReply>,
}

mirror! { struct DecodedEntry => node::DecodedEntry { log_id; body } }

mirror! { enum Body => node::Body { Blank, Membership(membership), Command { admitted_term; command } } }

impl TryFrom<node::Reply> for ApplyReply {
    type Error = Unreleased;

    fn try_from(reply: node::Reply) -> Result<Self, Unreleased> {
        Ok(match reply {
            node::Reply::None => Self::None,
            node::Reply::Writes(results) => Self::Writes(Released::from_node(results)?),
            node::Reply::Catalog(result) => Self::Control(ControlReply::Catalog(Box::new(match *result {
                Ok(reply) => Ok(reply),
                Err(refusal) => Err(refusal.base().cloned().ok_or_else(Unreleased::default)?),
            }))),
            node::Reply::Control(reply) => Self::Control(reply),
        })
    }
}

impl DecodedEntry {
    pub fn decode(entry: Entry) -> Result<Self, ApplyError> {
        let index = entry.log_id.index;
        Self::from_node(node::DecodedEntry::decode(entry)?).map_err(|_| ApplyError::UnknownEntry { index })
    }

    pub fn names_table(&self) -> bool {
        self.clone().into_node().names_table()
    }

    pub fn takes_digest(&self) -> bool {
        self.clone().into_node().takes_digest()
    }
}

impl<'a> Prepared<'a> {
    pub fn take_table(&mut self) -> Option<TableId> {
        self.table.take().map(|(table, _)| table.file)
    }

    pub fn commit(self) -> Result<Committed, StoreError> {
        self.commit_with(node::Prepared::commit)
    }

    fn commit_with<E>(
        self,
        commit: impl FnOnce(node::Prepared<'a>) -> Result<node::Committed, E>,
    ) -> Result<Committed, E> {
        let Self { batch, table, state, catalog, applied, replies, changes } = self;
        let holders = Arc::default();
        let done =
            commit(node::Prepared { batch, table, holders, state, catalog, applied, replies: Vec::new(), changes })?;
        Ok(Committed { state: done.state, catalog: done.catalog, applied: done.applied, replies })
    }
}

impl StateCell {
    #[doc(hidden)]
    pub fn commit(&self, prepared: Prepared<'_>) -> Result<Committed, ApplyError> {
        prepared.commit_with(|prepared| self.commit_batch(prepared))
    }
}

pub fn apply_batch<'a>(
    store: &'a GroupStore,
    state: &GroupState,
    catalog: &Arc<Catalog>,
    applied: &Applied,
    entries: &[DecodedEntry],
) -> Result<Prepared<'a>, ApplyError> {
    let node::Prepared { batch, table, state, catalog, applied, replies, changes, .. } =
        node::apply_batch(store, state, catalog, applied, &entries.to_vec().into_node())?;
    let replies = replies
        .into_iter()
        .map(ApplyReply::try_from)
        .collect::<Result<_, _>>()
        .map_err(super::unreadable("outcome"))?;
    Ok(Prepared { batch, table, state, catalog, applied, replies, changes })
}
