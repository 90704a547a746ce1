//! A specification of one table file of a move (`docs/internals/design/0009-moves.md`) on three replicas. It shares no
//! code with the product.
//!
//! The move model treats a chunk as one atomic log entry. This model checks that a chunk in a file behaves like one. The
//! log has two entries: a committed one that reads the store, as a digest does, and the one that names the file. Every
//! action may repeat without limit.

use stateright::{Model, Property};

/// A replica has the rows after the file's entry, and no earlier entry sees them.
pub const APPLY_IS_ATOMIC: &str = "apply is atomic";
/// Every majority can apply a committed entry, and every leader can replicate its log.
pub const ROWS_ARE_AVAILABLE: &str = "the rows are available";

const READER: u8 = 1;
const TABLE: u8 = 2;

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A leader proposes only a file that it has.
    LeaderHasFile,
    /// A follower fetches a missing file before it appends the entry.
    FileBeforeEntry,
    /// A file is kept between that check and the append.
    KeptWhileAppending,
    /// A file is kept until its entry is purged.
    KeptUntilPurged,
    /// Entries that read the store are flushed before the file is ingested.
    FlushBeforeIngest,
    /// The file is ingested before its entry counts as applied.
    IngestBeforeApplied,
}

/// What one replica does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Receives the file from the driver or the leader.
    Receive,
    /// Admits the entry, from the driver or the leader.
    Admit,
    Append,
    /// Drops the entry because the leader lacks it.
    Truncate,
    Lead,
    Ingest,
    Apply,
    Flush,
    Purge,
    RemoveFile,
    InstallSnapshot,
    Crash,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Replica {
    has_file: bool,
    is_appending: bool,
    /// Stays set after a purge.
    has_entry: bool,
    is_purged: bool,
    /// Ingested rows are durable at once.
    has_rows: bool,
    applied: u8,
    flushed: u8,
}

impl Replica {
    fn can_supply_rows(&self) -> bool {
        self.has_entry && if self.is_purged { self.has_rows } else { self.has_file }
    }
}

/// The state of the group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct World {
    /// The first replica leads.
    replicas: [Replica; 3],
    is_committed: bool,
    read_too_early: bool,
}

impl World {
    fn majority(&self, counts: impl Fn(&Replica) -> bool) -> bool {
        self.replicas.iter().filter(|replica| counts(replica)).count() >= 2
    }
}

/// The table model.
#[derive(Debug, Clone, Copy)]
pub struct TableModel {
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl Model for TableModel {
    type State = World;
    type Action = (usize, Step);

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, _: &World, actions: &mut Vec<Self::Action>) {
        use Step::*;
        let steps =
            [Receive, Admit, Append, Truncate, Lead, Ingest, Apply, Flush, Purge, RemoveFile, InstallSnapshot, Crash];
        actions.extend((0..3).flat_map(|node| steps.map(|step| (node, step))));
    }

    fn next_state(&self, world: &World, (node, step): Self::Action) -> Option<World> {
        use Safeguard::*;
        let requires = |safeguard, holds: bool| holds || self.without == Some(safeguard);
        let mut next = *world;
        let leader = world.replicas[0];
        let me = &mut next.replicas[node];
        let table_is_next = me.applied == READER && me.has_entry && world.is_committed;
        let is_admitted = match node {
            0 => requires(LeaderHasFile, me.has_file),
            _ => leader.has_entry && !leader.is_purged && requires(FileBeforeEntry, me.has_file),
        };
        let is_unneeded =
            requires(KeptWhileAppending, !me.is_appending) && requires(KeptUntilPurged, !me.has_entry || me.is_purged);
        match step {
            Step::Receive => me.has_file = true,
            Step::Admit if is_admitted => me.is_appending = true,
            Step::Append if me.is_appending => {
                me.is_appending = false;
                me.has_entry = true;
            }
            Step::Truncate if !leader.has_entry => me.has_entry = false,
            Step::Lead if me.has_entry || world.majority(|voter| !voter.has_entry) => next.replicas.swap(0, node),
            Step::Ingest if table_is_next && me.has_file && requires(FlushBeforeIngest, me.flushed == READER) => {
                me.has_rows = true;
            }
            Step::Apply if me.applied < READER => {
                next.read_too_early |= me.has_rows;
                me.applied = READER;
            }
            Step::Apply if table_is_next && requires(IngestBeforeApplied, me.has_rows) => me.applied = TABLE,
            Step::Flush => me.flushed = me.applied,
            Step::Purge if me.flushed == TABLE => me.is_purged = true,
            Step::RemoveFile if is_unneeded => me.has_file = false,
            // A checkpoint may hold the rows although it ends before their entry.
            Step::InstallSnapshot if me.applied < leader.flushed => {
                me.applied = leader.flushed;
                me.flushed = leader.flushed;
                me.has_rows = leader.has_rows;
                me.is_purged = leader.flushed == TABLE;
                me.has_entry |= me.is_purged;
            }
            Step::Crash => {
                me.applied = me.flushed;
                me.is_appending = false;
            }
            _ => return None,
        }
        next.is_committed |= next.replicas[0].has_entry && next.majority(|replica| replica.has_entry);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(APPLY_IS_ATOMIC, |_, world: &World| {
                !world.read_too_early && world.replicas.iter().all(|one| one.applied < TABLE || one.has_rows)
            }),
            Property::always(ROWS_ARE_AVAILABLE, |_, world: &World| {
                let leader = world.replicas[0];
                leader.has_entry == leader.can_supply_rows()
                    && (!world.is_committed || world.majority(Replica::can_supply_rows))
            }),
            Property::sometimes("only the rows remain", |_, world: &World| {
                world.replicas.iter().all(|one| one.is_purged && !one.has_file)
            }),
        ]
    }
}
