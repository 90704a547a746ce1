//! A specification of a keyspace's own history (`docs/internals/design/0032-kept-history.md`). It shares no code with the
//! product.
//!
//! One range holds the keyspace, and a neighbour holds other keys. Times are small numbers, and the retention is zero.
//! The range may move, merge and be recovered without limit, while the leader's entry is delayed for any time.

use stateright::{Model, Property};

/// No permitted read needs a collected version.
pub const READS_ARE_COMPLETE: &str = "reads are complete";
/// Every snapshot of the keyspace is readable until it is released.
pub const HISTORY_IS_KEPT: &str = "the history is kept";
/// A compaction takes nothing that the safe point, and so a hold, keeps.
pub const HOLDS_ARE_KEPT: &str = "holds are kept";
/// Every replica exports the same rows for as long as a move runs.
pub const COPY_IS_STABLE: &str = "the copy is stable";

const LAST_TIME: u8 = 2;

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// The leader chooses the safe point before it reads the keyspaces.
    TimeBeforeCatalog,
    /// Kept history starts no earlier than the oldest snapshot that is still readable.
    NeverLowered,
    /// It does not change during a move.
    FrozenWhileMoving,
    /// A move copies the kept versions.
    VersionsTravel,
    /// It also copies their bound.
    BoundTravels,
    /// A join updates the kept history first.
    JoinKeeps,
    /// The safe point applies where it is lower.
    LowerBoundWins,
    /// A recovery, which may lose versions, forgets the kept history.
    RecoveryForgets,
}

/// What happens next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Tick,
    Create,
    /// A compaction, or the age limit.
    Release,
    /// Space becomes short or the option is turned off, or the reverse.
    Toggle,
    ProposeAdvance,
    ProposeJoin,
    Apply,
    /// The proposal is lost with its leader.
    Lose,
    Collect,
    /// The neighbour arrives from a group that has collected up to now.
    NeighbourArrives,
    Arm,
    Abandon,
    Activate,
    Recover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Entry {
    /// `None` for a join.
    advance_to: Option<u8>,
    wanted: Option<u8>,
}

/// The state of the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct World {
    now: u8,
    /// The catalog's bound, once the keyspace exists.
    wanted: Option<u8>,
    is_off: bool,
    /// Ghost state: older snapshots precede the keyspace, or were given up.
    promised: u8,
    entry: Option<Entry>,
    safe_point: u8,
    kept: Option<u8>,
    /// Reads below this time lack versions.
    collected: u8,
    /// The safe point of the neighbour, while it is in the same group.
    neighbour: Option<u8>,
    /// The values of `collected` and `kept` on the target of a move.
    copy: Option<(u8, Option<u8>)>,
}

/// The history model.
#[derive(Debug, Clone, Copy)]
pub struct HistoryModel {
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl HistoryModel {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.without != Some(safeguard)
    }

    /// The oldest snapshot that the range serves, up to which it also collects.
    fn oldest(&self, world: &World) -> u8 {
        let kept = world.kept.unwrap_or(world.safe_point);
        if self.has(Safeguard::LowerBoundWins) { kept.min(world.safe_point) } else { kept }
    }

    fn apply(&self, world: &mut World, Entry { advance_to, wanted }: Entry) {
        use Safeguard::*;
        let is_pinned = world.copy.is_some();
        if !(is_pinned && self.has(FrozenWhileMoving)) && (advance_to.is_some() || self.has(JoinKeeps)) {
            let lowest = if self.has(NeverLowered) { self.oldest(world) } else { 0 };
            world.kept = wanted.map(|from| from.max(lowest));
        }
        let advance_to = advance_to.map(|to| if self.has(TimeBeforeCatalog) { to } else { world.now });
        world.neighbour = world.neighbour.map(|at| at.max(advance_to.unwrap_or(0)));
        if !is_pinned {
            world.safe_point = world.safe_point.max(advance_to.or(world.neighbour).unwrap_or(0));
        }
    }
}

impl Model for HistoryModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, _: &World, actions: &mut Vec<Step>) {
        use Step::*;
        actions.extend([Tick, Create, Release, Toggle, ProposeAdvance, ProposeJoin, Apply, Lose, Collect]);
        actions.extend([NeighbourArrives, Arm, Abandon, Activate, Recover]);
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        use Safeguard::*;
        let mut next = *world;
        let now = world.now;
        let proposal = |advance_to| Some(Entry { advance_to, wanted: world.wanted.filter(|_| !world.is_off) });
        match step {
            Step::Tick if now < LAST_TIME => next.now += 1,
            Step::Create if world.wanted.is_none() => next.wanted = Some(0),
            Step::Release => next.wanted = Some(now.min(world.wanted? + 1)),
            Step::Toggle => next.is_off ^= true,
            Step::ProposeAdvance if world.entry.is_none() => next.entry = proposal(Some(now)),
            Step::ProposeJoin if world.entry.is_none() && world.neighbour.is_some() => next.entry = proposal(None),
            Step::Apply => {
                next.entry = None;
                self.apply(&mut next, world.entry?);
            }
            Step::Lose => next.entry = None,
            Step::Collect => next.collected = world.collected.max(self.oldest(world)),
            Step::NeighbourArrives if world.neighbour.is_none() => next.neighbour = Some(now),
            Step::Arm if world.copy.is_none() => {
                let from = if self.has(VersionsTravel) { self.oldest(world) } else { world.safe_point };
                next.copy = Some((from, world.kept.filter(|_| self.has(BoundTravels))));
            }
            Step::Abandon => next.copy = None,
            // An entry in flight stands for one of the target's leader, which must also keep what arrives meanwhile.
            Step::Activate => {
                (next.collected, next.kept) = next.copy.take()?;
                next.neighbour = world.neighbour.filter(|_| world.entry.is_some());
            }
            Step::Recover => {
                next.safe_point = now;
                next.collected = now;
                next.promised = now;
                next.entry = None;
                next.copy = None;
                next.kept = world.kept.filter(|_| !self.has(RecoveryForgets));
            }
            _ => return None,
        }
        next.promised = next.promised.max(next.wanted.filter(|_| !next.is_off).unwrap_or(next.now));
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(READS_ARE_COMPLETE, |model: &Self, world: &World| model.oldest(world) >= world.collected),
            Property::always(HISTORY_IS_KEPT, |model: &Self, world: &World| model.oldest(world) <= world.promised),
            Property::always(HOLDS_ARE_KEPT, |model: &Self, world: &World| model.oldest(world) <= world.safe_point),
            Property::always(COPY_IS_STABLE, |model: &Self, world: &World| {
                world.copy.is_none_or(|(from, _)| from == model.oldest(world))
            }),
            Property::sometimes("the other keys of the range are collected", |model: &Self, world: &World| {
                world.safe_point == LAST_TIME && model.oldest(world) == 0
            }),
        ]
    }
}
