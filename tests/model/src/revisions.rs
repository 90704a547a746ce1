//! A specification of which operations get multiples of the timestamp step, and which get no timestamp
//! (`docs/internals/design/0003-timestamps.md`). It shares no code with the product.
//!
//! One group holds native keys and an etcd keyspace, which its leader may not know yet. An entry applies when it gets its
//! timestamps, because readers wait for pending writes. A two-phase commit of an etcd key interleaves with everything.

use stateright::{Model, Property};

/// Each etcd commit is at the timestamp of its revision, above every revision that was shown before it got one.
pub const REVISIONS_ARE_EXACT: &str = "revisions are exact";
/// No timestamp is used twice, or after a higher one was issued.
pub const TIMESTAMPS_RISE: &str = "timestamps rise";
/// A lock's TTL starts no earlier than its prepare.
pub const LOCKS_LAST: &str = "locks last for their TTL";

const STEP: u8 = 4;
const END: u8 = 6 * STEP;

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A write to a keyspace that the leader does not know gets a multiple.
    UnknownKeyspaceHasStep,
    /// So does a two-phase commit of an etcd key.
    CoordinatorAsksForMultiple,
    /// So does the origin of a new mapping.
    OriginIsMultiple,
    /// A header has the revision at or below the newest timestamp.
    HeaderRoundsDown,
    /// A decision writes at the transaction's timestamp, not at its entry's.
    DecisionIgnoresEntry,
    /// An entry asks for a multiple at or above its last operation.
    EntryIsEnclosed,
    /// A prepare gets a fresh timestamp.
    LockTimeIsFresh,
}

/// What happens next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The leader learns of cluster version 0.5.
    Upgrade,
    /// The leader learns of the keyspace.
    Learn,
    /// Another node leads, which knows neither.
    Failover,
    /// Another caller takes one timestamp.
    Snapshot,
    Header,
    /// An import ends, and the revisions start again.
    Attach,
    /// Two writes, each to the etcd keyspace or not.
    Entry([bool; 2]),
    /// The next step of the two-phase commit.
    Transact,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Txn {
    #[default]
    Idle,
    Prepared,
    Timed {
        at: u8,
        shown: u8,
    },
}

/// The state of the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct World {
    issued: u8,
    used: u8,
    /// The last timestamp in the group's log.
    logged: u8,
    origin: u8,
    /// The highest revision of a header or a commit.
    shown: u8,
    exempts: bool,
    knows_keyspace: bool,
    txn: Txn,
    violated: Option<&'static str>,
}

impl World {
    fn check(&mut self, property: &'static str, holds: bool) {
        self.violated = self.violated.or((!holds).then_some(property));
    }

    fn take(&mut self, at: u8) -> u8 {
        self.check(TIMESTAMPS_RISE, at > self.used);
        self.used = at;
        at
    }

    fn issue(&mut self, is_multiple: bool) -> u8 {
        self.issued = after(self.issued, is_multiple);
        self.take(self.issued)
    }

    fn commit(&mut self, at: u8, shown: u8) {
        let ticks = at.saturating_sub(self.origin);
        self.check(REVISIONS_ARE_EXACT, ticks.is_multiple_of(STEP) && ticks / STEP > shown);
        self.shown = self.shown.max(ticks / STEP);
    }
}

fn after(at: u8, is_multiple: bool) -> u8 {
    (at + 1).next_multiple_of(if is_multiple { STEP } else { 1 })
}

/// The revision model.
#[derive(Debug, Clone, Copy)]
pub struct RevisionModel {
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl RevisionModel {
    fn has(self, safeguard: Safeguard) -> bool {
        self.without != Some(safeguard)
    }

    fn entry(self, world: &mut World, is_etcd: [bool; 2]) {
        let is_careful = world.knows_keyspace || self.has(Safeguard::UnknownKeyspaceHasStep);
        let multiples = is_etcd.map(|is_etcd| !world.exempts || is_etcd && is_careful);
        let first = world.issue(multiples.contains(&true));
        let second = world.take(after(first, multiples[1]));
        world.logged = second;
        world.issued = match multiples.contains(&true) {
            true if self.has(Safeguard::EntryIsEnclosed) => second.next_multiple_of(STEP),
            true => second / STEP * STEP,
            false => second,
        };
        for (at, _) in [first, second].into_iter().zip(is_etcd).filter(|(_, is_etcd)| *is_etcd) {
            world.commit(at, world.shown);
        }
    }

    fn transact(self, world: &mut World) {
        world.txn = match world.txn {
            Txn::Idle => {
                if !world.exempts || self.has(Safeguard::LockTimeIsFresh) {
                    world.logged = world.issue(!world.exempts);
                }
                world.check(LOCKS_LAST, world.logged >= world.issued);
                Txn::Prepared
            }
            Txn::Prepared => {
                Txn::Timed { at: world.issue(self.has(Safeguard::CoordinatorAsksForMultiple)), shown: world.shown }
            }
            Txn::Timed { at, shown } => {
                if !world.exempts {
                    world.logged = world.issue(true);
                }
                world.commit(if self.has(Safeguard::DecisionIgnoresEntry) { at } else { world.logged }, shown);
                Txn::Idle
            }
        };
    }
}

impl Model for RevisionModel {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        use Action::*;
        if world.issued < END {
            actions.extend([Upgrade, Learn, Failover, Snapshot, Header, Transact]);
            actions.extend([[false, false], [false, true], [true, false], [true, true]].map(Entry));
            // An import has finished its commits.
            actions.extend((world.txn == Txn::Idle).then_some(Attach));
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = *world;
        match action {
            Action::Upgrade => next.exempts = true,
            Action::Learn => next.knows_keyspace = true,
            Action::Failover => {
                next.exempts = false;
                next.knows_keyspace = false;
            }
            Action::Snapshot => _ = next.issue(false),
            Action::Header if self.has(Safeguard::HeaderRoundsDown) => next.shown = (next.issued - next.origin) / STEP,
            Action::Header => next.shown = (next.issued - next.origin).div_ceil(STEP),
            Action::Attach => {
                next.origin = next.issue(self.has(Safeguard::OriginIsMultiple));
                next.shown = 0;
            }
            Action::Entry(is_etcd) => self.entry(&mut next, is_etcd),
            Action::Transact => self.transact(&mut next),
        }
        next.check(REVISIONS_ARE_EXACT, next.shown >= world.shown || action == Action::Attach);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(REVISIONS_ARE_EXACT, |_, world: &World| world.violated != Some(REVISIONS_ARE_EXACT)),
            Property::always(TIMESTAMPS_RISE, |_, world: &World| world.violated != Some(TIMESTAMPS_RISE)),
            Property::always(LOCKS_LAST, |_, world: &World| world.violated != Some(LOCKS_LAST)),
            Property::sometimes("a write is between revisions", |_, world: &World| !world.logged.is_multiple_of(STEP)),
        ]
    }
}
