//! A specification of adoption (`docs/internals/design/0020-adoption.md`) for one key. Unlike the move model, it shares
//! no code with the product.
//!
//! A client may use any map that ever existed, which covers stale nodes and delayed requests. A deposed driver may
//! finish its step at any later time. Reads change nothing, so every possible read is checked in every state.

mod client;
mod driver;
mod range;
mod world;

use stateright::{Model, Property};

pub use self::world::{Action, World};

/// Every read and comparison that a group accepts sees the acknowledged writes.
pub const READS_ARE_RIGHT: &str = "reads are right";
/// A retried operation applies at most once, and never after it was reported as not applied.
pub const AT_MOST_ONCE: &str = "at most once";
/// From any state, the adoption ends once faults stop.
pub const ENDS: &str = "the adoption ends";

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// The fallback refuses maps from before the pause.
    PauseRefusesOldMaps,
    /// Reads wait during the pause, like writes.
    ReadsPause,
    /// The switch waits for locks.
    LocksDrain,
    /// The catalog refuses an event for an earlier state of the keyspace.
    EventsAreCurrent,
    /// The fast path looks for rows only after the drain.
    EmptyAfterDrain,
    /// The copy takes a key's newest version first.
    NewestFirst,
    /// Garbage collection waits for the end of the adoption.
    Hold,
    /// The primary refuses maps from before completion.
    LateBackfillRefused,
    /// The fallback refuses maps from before completion.
    LateDualReadRefused,
    /// A retry looks for its record in the fallback.
    RetriesLookBack,
    /// A transaction from before the switch cannot commit in the primary.
    OldCommitsPinned,
    /// A purge leaves the records.
    RecordsOutlivePurge,
    /// A move tracks backfilled rows.
    BackfillTracked,
    /// A sealed range refuses a backfill.
    BackfillFenced,
    /// A range in cutover refuses to raise its version.
    VersionNeedsOwner,
}

/// The bounds of one run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    /// Puts, deletes and two-phase commits.
    pub writes: u8,
    /// Pauses that exceed their limit.
    pub overruns: u8,
    /// Drivers that continue after they are deposed.
    pub deposals: u8,
    /// Moves of either side.
    pub moves: u8,
    /// Whether one operation is sent, settled and resent without limit.
    pub retries: bool,
}

/// The adoption model.
#[derive(Debug, Clone, Copy)]
pub struct AdoptionModel {
    /// The bounds.
    pub budget: Budget,
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl AdoptionModel {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.without != Some(safeguard)
    }
}

impl Model for AdoptionModel {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        World::initial(self.budget)
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.actions(actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        world.after(self, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(READS_ARE_RIGHT, |model, world: &World| world.reads_are_right(model)),
            Property::always(AT_MOST_ONCE, |_, world: &World| world.applied + u8::from(world.reported_unapplied) <= 1),
            Property::always(ENDS, |model, world: &World| world.ends(model)),
        ]
    }
}
