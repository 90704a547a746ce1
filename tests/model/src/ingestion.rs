//! A specification of an ingestion (`docs/internals/design/0060-ingestion.md`). It shares no code with the product.
//!
//! The interval has two keys, of which the file holds one. The client sends it twice with one snapshot, and either
//! coordinator may stop for good at any step. Meanwhile another client writes or compares a key, a third reads at a
//! timestamp, a move may start, and the leader may change. The read also stands for the one that finds a lost outcome.

use stateright::{Model, Property};

/// Every read, by a client or an entry, saw the newest version at or below its timestamp.
pub const READS_ARE_STABLE: &str = "reads are stable";
/// The rows were written at most once, and into an interval without another version.
pub const INTERVAL_WAS_EMPTY: &str = "the interval was empty";
/// A replay after a crash decides as the first apply did.
pub const REPLAY_AGREES: &str = "a replay agrees";
/// A move's copy has every row.
pub const MOVE_MISSES_NOTHING: &str = "a move misses nothing";
/// The leader alone can end the wait of a read, whatever the coordinators do.
pub const READS_END: &str = "reads end";

/// The key that the file holds, and one between its rows.
const ROW: u8 = 0;
const GAP: u8 = 1;

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// The interval is pending before its timestamp is requested.
    PendingFirst,
    /// A write cancels the open claims before it is proposed.
    WriteCancelsClaim,
    /// A claim ends with its leadership.
    BoundToTerm,
    /// Apply finds no version in the interval.
    FindsNoRows,
    /// Apply finds no lock in the interval.
    FindsNoLock,
    /// Apply raises the read floor.
    RaisesReadFloor,
    /// Apply recognizes the file's own rows.
    KnowsOwnRows,
    /// Apply refuses a range that is moving.
    AvoidsMoves,
    /// The leader cancels a claim that delays a read.
    ClaimExpires,
}

/// What the other client's entry does with its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Puts or deletes it.
    Write,
    /// Only reads it, as a failed comparison or a transaction's validation does.
    Compare,
    /// Locks it. The commit timestamp is issued afterwards.
    Prepare,
}

/// What happens next. The numbers of the first three are attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Register(usize),
    Stamp(usize),
    Propose(usize),
    Expire,
    BeginWrite(Kind, u8),
    ProposeWrite,
    StampLock,
    ResolveLock,
    ArmMove,
    Apply,
    BeginRead,
    Read,
    /// A new leader has this many of the unapplied entries, and applies them before it serves.
    Elect(usize),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Attempt {
    has_registered: bool,
    timestamp: Option<u8>,
    /// Whether the leader would propose its entry.
    is_open: bool,
    is_pending: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Write {
    kind: Kind,
    key: u8,
    timestamp: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Entry {
    Ingest { attempt: usize, timestamp: u8 },
    Write(Write),
    ArmMove,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Version {
    timestamp: u8,
    key: u8,
    is_ingested: bool,
}

/// A read of `key` at `timestamp` has returned the version with the timestamp `saw`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Observation {
    timestamp: u8,
    key: u8,
    saw: Option<u8>,
}

/// The state of the group and its clients. The ingestion's snapshot is zero.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    issued: u8,
    attempts: [Attempt; 2],
    has_written: bool,
    /// A write that has its timestamp, but no entry.
    unproposed: Option<Write>,
    /// The timestamp of the read, while it waits.
    read: Option<u8>,
    has_read: bool,
    has_armed: bool,
    has_elected: bool,
    /// The entries that are not applied.
    log: Vec<Entry>,
    versions: Vec<Version>,
    /// A locked key, and its commit timestamp once that is issued.
    lock: Option<(u8, Option<u8>)>,
    read_floor: u8,
    is_moving: bool,
    observations: Vec<Observation>,
    has_untracked_rows: bool,
    has_diverged: bool,
}

impl World {
    fn issue(&mut self) -> u8 {
        self.issued += 1;
        self.issued
    }

    fn newest(&self, key: u8, at: u8) -> Option<u8> {
        self.versions.iter().filter(|one| one.key == key && one.timestamp <= at).map(|one| one.timestamp).max()
    }

    fn observe(&mut self, key: u8, timestamp: u8) {
        let saw = self.newest(key, timestamp);
        self.observations.push(Observation { timestamp, key, saw });
        self.observations.sort();
    }

    fn add_version(&mut self, version: Version) {
        self.versions.push(version);
        self.versions.sort();
    }

    fn cancel_claims(&mut self) {
        for attempt in self.attempts.iter_mut().filter(|attempt| attempt.is_open) {
            attempt.is_open = false;
            attempt.is_pending = false;
        }
    }

    /// Whether a read at `at` must wait for an ingestion.
    fn awaits_ingestion(&self, at: u8) -> bool {
        self.attempts.iter().any(|one| one.is_pending && one.timestamp.is_none_or(|timestamp| timestamp <= at))
    }

    /// Whether it must wait for the other client.
    fn awaits_write(&self, at: u8) -> bool {
        let logged =
            self.log.iter().filter_map(|entry| if let Entry::Write(write) = entry { Some(write) } else { None });
        self.lock.is_some() || logged.chain(&self.unproposed).any(|write| write.timestamp <= at)
    }
}

/// The ingestion model.
#[derive(Debug, Clone, Copy)]
pub struct IngestionModel {
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl IngestionModel {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.without != Some(safeguard)
    }

    fn apply(&self, world: &mut World, entry: Entry) {
        match entry {
            Entry::Ingest { attempt, timestamp } => {
                world.attempts[attempt].is_pending = false;
                if self.accepts(world, timestamp) {
                    world.add_version(Version { timestamp, key: ROW, is_ingested: true });
                    // The file is durable before the entry counts as applied.
                    world.has_diverged |= !self.accepts(world, timestamp);
                    world.has_untracked_rows |= world.is_moving;
                    if self.has(Safeguard::RaisesReadFloor) {
                        world.read_floor = world.read_floor.max(timestamp);
                    }
                }
            }
            Entry::Write(Write { kind: Kind::Prepare, key, .. }) => world.lock = Some((key, None)),
            Entry::Write(Write { key, timestamp, .. })
                if timestamp <= world.read_floor || Some(timestamp) <= world.newest(key, u8::MAX) => {}
            Entry::Write(Write { kind: Kind::Write, key, timestamp }) => {
                world.add_version(Version { timestamp, key, is_ingested: false });
            }
            Entry::Write(Write { kind: Kind::Compare, key, timestamp }) => {
                world.observe(key, timestamp);
                world.read_floor = timestamp;
            }
            Entry::ArmMove => world.is_moving = true,
        }
    }

    fn accepts(&self, world: &World, timestamp: u8) -> bool {
        let is_replay = world.newest(ROW, u8::MAX) == Some(timestamp) && self.has(Safeguard::KnowsOwnRows);
        (!world.is_moving || !self.has(Safeguard::AvoidsMoves))
            && (world.lock.is_none() || !self.has(Safeguard::FindsNoLock))
            && (is_replay || world.versions.is_empty() || !self.has(Safeguard::FindsNoRows))
    }

    fn elect(&self, world: &mut World, survivors: usize) {
        for entry in std::mem::take(&mut world.log).into_iter().take(survivors) {
            self.apply(world, entry);
        }
        for attempt in &mut world.attempts {
            attempt.is_pending = false;
            attempt.is_open &= !self.has(Safeguard::BoundToTerm);
        }
        world.unproposed = None;
        world.has_elected = true;
    }
}

impl Model for IngestionModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Step>) {
        use Step::*;
        actions.extend((0..2).flat_map(|attempt| [Register(attempt), Stamp(attempt), Propose(attempt)]));
        for kind in [Kind::Write, Kind::Compare, Kind::Prepare] {
            actions.extend([BeginWrite(kind, ROW), BeginWrite(kind, GAP)]);
        }
        actions.extend([Expire, ProposeWrite, StampLock, ResolveLock, ArmMove, Apply, BeginRead, Read]);
        actions.extend((0..=world.log.len()).map(Elect));
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        use Safeguard::*;
        let mut next = world.clone();
        match step {
            Step::Register(attempt) if !world.attempts[attempt].has_registered => {
                next.cancel_claims();
                next.attempts[attempt].has_registered = true;
                next.attempts[attempt].is_open = true;
                next.attempts[attempt].is_pending = true;
            }
            Step::Stamp(attempt) if world.attempts[attempt].timestamp.is_none() => {
                if !world.attempts[attempt].is_open && self.has(PendingFirst) {
                    return None;
                }
                next.attempts[attempt].timestamp = Some(next.issue());
            }
            Step::Propose(attempt) if world.attempts[attempt].is_open => {
                next.log.push(Entry::Ingest { attempt, timestamp: world.attempts[attempt].timestamp? });
                next.attempts[attempt].is_open = false;
            }
            Step::Expire if world.read.is_some() && self.has(ClaimExpires) => next.cancel_claims(),
            Step::BeginWrite(kind, key) if !world.has_written => {
                next.has_written = true;
                next.unproposed = Some(Write { kind, key, timestamp: next.issue() });
            }
            Step::ProposeWrite => {
                next.log.push(Entry::Write(next.unproposed.take()?));
                if self.has(WriteCancelsClaim) {
                    next.cancel_claims();
                }
            }
            Step::StampLock => {
                let (key, None) = world.lock? else { return None };
                next.lock = Some((key, Some(next.issue())));
            }
            Step::ResolveLock => {
                let (key, timestamp) = next.lock.take()?;
                next.add_version(Version { timestamp: timestamp?, key, is_ingested: false });
            }
            Step::ArmMove if !world.has_armed => {
                next.has_armed = true;
                next.log.push(Entry::ArmMove);
            }
            Step::Apply if !world.log.is_empty() => {
                let entry = next.log.remove(0);
                self.apply(&mut next, entry);
            }
            Step::BeginRead if !world.has_read => {
                next.has_read = true;
                next.read = Some(next.issue());
            }
            Step::Read => {
                let at = next.read.take().filter(|at| !world.awaits_ingestion(*at) && !world.awaits_write(*at))?;
                next.observe(ROW, at);
            }
            Step::Elect(survivors) if !world.has_elected => self.elect(&mut next, survivors),
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(READS_ARE_STABLE, |_, world: &World| {
                world.observations.iter().all(|read| read.saw == world.newest(read.key, read.timestamp))
            }),
            Property::always(INTERVAL_WAS_EMPTY, |_, world: &World| {
                world.versions.iter().skip(1).all(|version| !version.is_ingested)
            }),
            Property::always(REPLAY_AGREES, |_, world: &World| !world.has_diverged),
            Property::always(MOVE_MISSES_NOTHING, |_, world: &World| !world.has_untracked_rows),
            Property::always(READS_END, |model: &Self, world: &World| {
                let Some(at) = world.read else { return true };
                let mut alone = model.next_state(world, Step::Expire).unwrap_or_else(|| world.clone());
                while let Some(applied) = model.next_state(&alone, Step::Apply) {
                    alone = applied;
                }
                !alone.awaits_ingestion(at)
            }),
            Property::sometimes("a read sees the rows of the second attempt", |_, world: &World| {
                let second = world.attempts[1].timestamp.filter(|_| world.attempts[0].timestamp.is_some());
                second.is_some() && world.has_elected && world.observations.iter().any(|read| read.saw == second)
            }),
        ]
    }
}
