//! Apply: a pure function from a state and log entries to the next state and replies.
//!
//! [`apply_batch`] runs the entries in log order against a copy of the state and one store batch, so each sees the
//! effects of those before it. The result is [`Prepared`], and nothing reaches the store until it is committed. Each
//! family of commands has its own file.
//!
//! # Invariants
//!
//! - A refusal is a reply, the same on every replica. An error is fatal: nothing is written, and the replica stops.
//! - A command has no effect unless it was logged in the term that admitted it.
//! - Batch boundaries change neither effects nor replies.
//! - The effects, the state and the applied log id are written atomically. Only a table file is ingested ahead of them,
//!   so its entry is a batch of its own. So is a link, which replaces the store.

mod catalog;
mod control;
mod ingestion;
mod invariants;
mod kept;
mod keyspace;
mod moving;
mod txn;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use control::advance_safe_point;
use drover_catalog::Catalog;
use drover_guards::{self as guards, Guard};
use drover_mvcc::{Batch, GroupStore, KeptHistory, MetaKey, RecordRow, StoreError, TableId};
use drover_rafttypes::{ApplyReply, ControlReply, Entry, LogId, Membership, Payload, StoredMembership};
use drover_types::Interval;
pub(crate) use ingestion::AcceptedIngestion;
pub use keyspace::check_keyspace_step;

use crate::codec::applied::Applied;
use crate::codec::entry::Command;
use crate::codec::state;
use crate::holders::LockHolders;
use crate::moving::{LinkId, MoveStep, TableChunk, note_tracked, tracked_ranges};
use crate::ownership::OwnershipChange;
use crate::state::GroupState;
use crate::{ApplyError, landmarks};

/// A log entry, decoded for apply.
#[derive(Debug, Clone)]
pub struct DecodedEntry {
    /// The entry's position in the log.
    pub log_id: LogId,
    /// The decoded payload.
    pub body: Body,
}

/// The decoded payload of a log entry.
#[derive(Debug, Clone)]
pub enum Body {
    /// The no-op entry that starts a leader's term.
    Blank,
    /// New voters and learners.
    Membership(Membership),
    /// A command, and the term in which a leader admitted it.
    Command { admitted_term: u64, command: Command },
}

impl DecodedEntry {
    /// Decodes an entry.
    ///
    /// # Errors
    /// See [`Command::decode`]. All errors are fatal.
    pub fn decode(entry: Entry) -> Result<Self, ApplyError> {
        let body = match entry.payload {
            Payload::Blank => Body::Blank,
            Payload::Membership(membership) => Body::Membership(membership),
            Payload::Normal(bytes) => {
                let (admitted_term, command) = Command::decode(entry.log_id.index, &bytes)?;
                Body::Command { admitted_term, command }
            }
        };
        Ok(Self { log_id: entry.log_id, body })
    }

    /// Whether the entry names a table file, and must therefore be alone in its batch.
    pub fn names_table(&self) -> bool {
        match &self.body {
            Body::Command { command: Command::Move(command), .. } => matches!(command.step, MoveStep::ImportTable(_)),
            Body::Command { command, .. } => matches!(command, Command::Ingest(_)),
            Body::Blank | Body::Membership(_) => false,
        }
    }

    /// Whether the entry must be alone in its batch, because it names a table file or a link.
    pub fn is_applied_alone(&self) -> bool {
        self.names_table()
            || matches!(&self.body, Body::Command { command: Command::Move(command), .. }
                if matches!(command.step, MoveStep::ImportLink(_)))
    }

    /// Whether the driver must keep a view for a link right after this entry.
    pub(crate) fn marks_link(&self) -> bool {
        matches!(self.admitted(), Some(Command::Move(command)) if command.step == MoveStep::MarkLink)
    }

    /// Whether the entry may end a move in a way that lets this group remove the range's records.
    pub(crate) fn frees_records(&self) -> bool {
        matches!(&self.body, Body::Command { command: Command::Move(command), .. }
            if matches!(command.step, MoveStep::Activate(_) | MoveStep::Retire))
    }

    /// Whether the driver must take a digest right after this entry.
    pub fn takes_digest(&self) -> bool {
        matches!(self.admitted(), Some(Command::TakeDigest { .. } | Command::DigestSpan(_)))
    }

    /// The command, if it was logged in the term that admitted it.
    pub(crate) fn admitted(&self) -> Option<&Command> {
        let Body::Command { admitted_term, command } = &self.body else { return None };
        (*admitted_term == *self.log_id.leader_id).then_some(command)
    }
}

/// The effects of a batch of entries, not yet written.
#[must_use = "nothing has been written yet"]
pub struct Prepared<'a> {
    pub(crate) batch: Batch<'a>,
    /// The table file to ingest, and the range of its move.
    pub(crate) table: Option<(TableChunk, Interval)>,
    /// The staged store that replaces the rows.
    pub(crate) link: Option<LinkId>,
    pub(crate) ingestion: Option<AcceptedIngestion>,
    pub(crate) holders: Arc<LockHolders>,
    /// The state after the batch.
    pub state: GroupState,
    /// The catalog after the batch; empty in every group but the default one.
    pub catalog: Arc<Catalog>,
    /// The log id and membership as of the batch's last entry.
    pub applied: Applied,
    /// One reply per entry, in log order.
    pub replies: Vec<ApplyReply>,
    /// The ownership changes made by the entries, in log order.
    pub changes: Vec<OwnershipChange>,
}

impl Prepared<'_> {
    /// Takes the table file that the caller must ingest before it commits.
    pub fn take_table(&mut self) -> Option<TableId> {
        let moved = self.table.take().map(|(table, _)| table.file);
        moved.or(self.ingestion.take().map(|accepted| accepted.ingestion.rows.file))
    }

    /// Takes the link that the batch has accepted. The caller must then commit with [`crate::FsmHandle::commit_link`].
    pub fn take_link(&mut self) -> Option<LinkId> {
        self.link.take()
    }

    /// Atomically writes the effects, the state and the applied log id.
    ///
    /// # Errors
    /// If RocksDB fails.
    ///
    /// # Panics
    /// If a table file or a link was not taken.
    pub fn commit(self) -> Result<Committed, StoreError> {
        self.commit_after(&mut || ()).map(|(committed, _)| committed)
    }

    /// See [`Batch::commit_after`].
    pub(crate) fn commit_after(
        mut self,
        before_write: &mut dyn FnMut(),
    ) -> Result<(Committed, impl Iterator<Item = RecordRow> + use<>), StoreError> {
        let has_table = self.table.is_some() || self.ingestion.is_some();
        assert!(!has_table, "a table file is ingested before its entry counts as applied");
        assert!(self.link.is_none(), "a link is committed to another store");
        self.batch.set_lock_count(self.state.locks);
        let records = self.batch.commit_after(before_write)?;
        let Self { state, catalog, applied, replies, .. } = self;
        Ok((Committed { state: Arc::new(state), catalog, applied, replies }, records))
    }
}

/// The result of a batch that has been written to the store.
#[derive(Debug)]
pub struct Committed {
    /// The state after the batch.
    pub state: Arc<GroupState>,
    /// The catalog after the batch.
    pub catalog: Arc<Catalog>,
    /// The log id and membership as of the batch's last entry.
    pub applied: Applied,
    /// One reply per entry, in log order.
    pub replies: Vec<ApplyReply>,
}

/// Applies `entries`, which follow `applied` in the log, to `state` and the data in `store`. Each operation sees the
/// effects of all earlier ones. Batch boundaries change neither effects nor replies. A decoded entry lacks the list of
/// [`Command::encode_keeping`], which only [`crate::FsmStateMachine`] applies.
///
/// # Errors
/// All errors are fatal, and nothing is written.
///
/// # Panics
/// If an entry that [must be alone](DecodedEntry::is_applied_alone) is not.
pub fn apply_batch<'a>(
    store: &'a GroupStore,
    state: &GroupState,
    catalog: &Arc<Catalog>,
    applied: &Applied,
    entries: &[DecodedEntry],
) -> Result<Prepared<'a>, ApplyError> {
    apply_keeping(store, state, catalog, applied, entries, &BTreeMap::new(), Arc::default())
}

/// Like [`apply_batch`], with the entries' lists of kept history by log index, and the known holders of locks.
pub(crate) fn apply_keeping<'a>(
    store: &'a GroupStore,
    state: &GroupState,
    catalog: &Arc<Catalog>,
    applied: &Applied,
    entries: &[DecodedEntry],
    kept: &BTreeMap<u64, KeptHistory>,
    holders: Arc<LockHolders>,
) -> Result<Prepared<'a>, ApplyError> {
    assert!(
        entries.len() == 1 || !entries.iter().any(DecodedEntry::is_applied_alone),
        "files are a batch of their own"
    );
    let mut work = Prepared {
        batch: store.batch(),
        table: None,
        link: None,
        ingestion: None,
        holders,
        state: state.clone(),
        catalog: Arc::clone(catalog),
        applied: applied.clone(),
        replies: Vec::with_capacity(entries.len()),
        changes: Vec::new(),
    };
    work.batch.set_max_commit_ts(state.max_commit_ts);
    work.batch.set_tracking(tracked_ranges(state));
    for entry in entries {
        let index = entry.log_id.index;
        assert!(work.applied.log_id.is_none_or(|last| last.index < index), "entry {index} is already applied");
        let reply = work.apply(entry, kept.get(&index))?;
        note_tracked(&mut work.state, work.batch.tracking());
        work.replies.push(reply);
        work.applied.log_id = Some(entry.log_id);
    }
    if work.state != *state {
        work.state.validate()?;
        // With a guard disabled, a test must find the violation by its effect on clients.
        if guards::out().is_empty() {
            invariants::assert_transition(state, &work.state);
        }
        work.batch.put_meta(MetaKey::GroupState, state::encode(&work.state).into());
    }
    // Write the applied log id in the same batch as the effects. A separate write could lag behind them.
    let durable = if guards::on(Guard::AppliedIdInBatch) { &work.applied } else { applied };
    work.batch.put_applied_state(durable.encode().into());
    Ok(work)
}

impl Prepared<'_> {
    fn apply(&mut self, entry: &DecodedEntry, kept: Option<&KeptHistory>) -> Result<ApplyReply, ApplyError> {
        let entry_term = *entry.log_id.leader_id;
        match &entry.body {
            Body::Blank => {
                landmarks::add(&mut self.batch, entry.log_id.index, entry_term, None).map(|()| ApplyReply::None)
            }
            Body::Membership(membership) => {
                self.applied.membership = StoredMembership::new(Some(entry.log_id), membership.clone()).into();
                Ok(ApplyReply::None)
            }
            Body::Command { admitted_term, command }
                if *admitted_term != entry_term && guards::on(Guard::AdmittedTerm) =>
            {
                Ok(wrong_term(*admitted_term, entry_term, command))
            }
            Body::Command { command: Command::Write(writes), .. } => {
                let mut results = Vec::with_capacity(writes.len());
                for write in writes {
                    results.push(self.write(write)?);
                }
                Ok(ApplyReply::Writes(results))
            }
            Body::Command { command: Command::Ingest(ingestion), .. } => {
                Ok(ApplyReply::Writes(vec![self.ingest(ingestion)?]))
            }
            Body::Command { command: Command::Catalog(command), .. } => {
                Ok(self.catalog_command(entry_term, entry.log_id.index, command))
            }
            Body::Command { command: Command::Move(command), .. } => {
                self.move_step(entry.log_id.index, command).map(ApplyReply::Control)
            }
            Body::Command { command, .. } => {
                if let Some(wanted) = kept {
                    self.keep(wanted);
                }
                let reply = self.control(command, entry.log_id.index, entry_term)?;
                if let (Command::GrantRange(grants), ControlReply::Done) = (command, &reply) {
                    let granted = grants.iter().map(|grant| OwnershipChange::granted(entry.log_id.index, grant));
                    self.changes.extend(granted);
                }
                Ok(ApplyReply::Control(reply))
            }
        }
    }
}

/// Refuses a command that was admitted in a different term, because the leader's in-memory checks no longer hold.
fn wrong_term(admitted_term: u64, entry_term: u64, command: &Command) -> ApplyReply {
    use drover_types::Refusal::TermMismatch;
    match command {
        Command::Write(writes) => {
            ApplyReply::Writes(writes.iter().map(|_| Err(TermMismatch { admitted_term, entry_term })).collect())
        }
        Command::Ingest(_) => ApplyReply::Writes(vec![Err(TermMismatch { admitted_term, entry_term })]),
        _ => ApplyReply::Control(ControlReply::Refused(format!(
            "the command was admitted in term {admitted_term} and appended in term {entry_term}; nothing was changed"
        ))),
    }
}
