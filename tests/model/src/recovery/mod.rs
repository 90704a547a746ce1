//! A model of recovery (`docs/internals/design/0018-recovery.md`) while one range moves between three groups.
//!
//! Each owner takes one write. A move back to the first group is a merge. At any time a keyspace may require a new
//! version, and a group's only survivor may fall behind. A recovery ends the cluster, so it is not an action: in every
//! state, the production planner runs with each catalog that could have survived.

mod group;

use drover_fsm::moving::{Activation, MoveStep};
use drover_recovery::{Condition, model};
use drover_types::{CatalogVersion, End, GroupId, Interval, JobEpoch, JobId, RouteId, ShardId, Timestamp};
use stateright::{Model, Property};

use self::group::{EPOCH, FIRST_SHARD, Group};
use crate::shared::Shared;

/// A range that is reported intact has the last acknowledged write.
pub const INTACT_IS_WHOLE: &str = "an intact range has every write";
/// No surviving owner, and no copy with a known handover, has a newer write than the recovered range.
pub const NEWEST_WINS: &str = "the newest rows win";
/// A range is intact if all groups are.
pub const NO_NEEDLESS_DOUBT: &str = "no needless doubt";

/// The recovery model and its bounds.
#[derive(Debug, Clone, Copy)]
pub struct RecoveryModel {
    /// The groups that own the range in turn, numbered 0 to 2. The first is 0.
    pub path: &'static [usize],
    /// How many data groups may lose their majority.
    pub damaged: usize,
}

/// A step of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The source fences the range.
    Fence,
    /// The target imports the range.
    Copy,
    /// The catalog names the target.
    HandOver,
    /// The target takes the range and acknowledges a write.
    ActivateAndPut,
    /// The source deletes the range.
    Release,
}

const STEPS: [Step; 5] = [Step::Fence, Step::Copy, Step::HandOver, Step::ActivateAndPut, Step::Release];

/// A transition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The current move advances.
    Move(Step),
    /// The first group joins the range with its neighbour.
    Join,
    /// A group commits `RequireVersion`.
    Require(usize),
    /// A group's only survivor receives no further entries.
    FallBehind(usize),
    /// That survivor, as a deposed leader, logs a `RequireVersion` that never commits.
    RequireUncommitted(usize),
}

/// A state of the model.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    groups: [Shared<Group>; 3],
    /// The survivors of the groups that lose their majority. One that never saw the range stands for a lost group.
    behind: [Option<Shared<Group>>; 3],
    handovers: Vec<(JobId, JobEpoch, Activation)>,
    version: CatalogVersion,
    has_required: bool,
    steps: usize,
    acknowledged: Option<Timestamp>,
}

fn id(group: usize) -> GroupId {
    GroupId(group as u64 + 2)
}

fn range() -> Interval {
    Interval::new("m", End::Unbounded).expect("it has no end")
}

impl World {
    fn advance(&mut self, path: &[usize], step: Step) {
        let done = self.steps / STEPS.len();
        let job = JobId(done as u64 + 1);
        let from = path[done];
        let to = path[done + 1];
        self.steps += 1;
        let now = Timestamp::from_raw(self.steps as u64);
        let interval = range();
        match step {
            Step::Fence => self.groups[from].update(|group| {
                group.apply(job, MoveStep::ArmMigration { interval, target: id(to) });
                group.apply(job, MoveStep::ApplyWriteFence);
                group.apply(job, MoveStep::ArmReadFence);
            }),
            Step::Copy => {
                let source = id(from);
                let value = self.groups[from].value;
                let prepare = match to {
                    0 => MoveStep::PrepareMerge { interval, shard: FIRST_SHARD, source },
                    _ => MoveStep::PrepareImport { interval, shard: ShardId(job.0 + 1), source },
                };
                self.groups[to].update(|group| {
                    group.apply(job, prepare);
                    group.import(job, value);
                });
            }
            Step::HandOver => {
                self.version.0 += 1;
                let terms = Activation {
                    route: RouteId(2),
                    acquired_version: self.version,
                    floor_ts: now,
                    history_start: Timestamp::ZERO,
                    txn_horizon: Timestamp::ZERO,
                    record_horizon: Timestamp::ZERO,
                };
                self.handovers.push((job, EPOCH, terms));
            }
            Step::ActivateAndPut => self.groups[to].update(|group| {
                group.apply(job, MoveStep::Activate(self.handovers[done].2.clone()));
                group.value = Some(now);
                self.acknowledged = Some(now);
            }),
            Step::Release => {
                let version = self.handovers[done].2.acquired_version;
                self.groups[from].update(|group| group.apply(job, MoveStep::Release { version }));
            }
        }
    }

    fn survivor(&self, group: usize) -> &Group {
        self.behind[group].as_ref().unwrap_or(&self.groups[group])
    }

    /// The range's condition and value after a recovery. The catalog is intact, or has only `known` handovers.
    fn recover(&self, known: Option<usize>) -> (Condition, Option<Timestamp>) {
        let catalog = model::catalog(&self.handovers[..known.unwrap_or(self.handovers.len())], known.is_none());
        let groups = (0..3).map(|n| {
            let Group { state, value } = self.survivor(n);
            model::data_group(id(n), state, *value, self.behind[n].is_none())
        });
        let range = model::ranges(groups.chain([catalog]).collect()).pop().expect("the ranges cover all keys");
        let owner = (0..3).find(|n| id(*n) == range.group && range.condition != Condition::Lost);
        (range.condition, owner.and_then(|n| self.survivor(n).value))
    }

    fn catalogs(&self) -> impl Iterator<Item = Option<usize>> {
        (0..=self.handovers.len()).map(Some).chain([None])
    }

    fn intact_is_whole(&self) -> bool {
        let mut results = self.catalogs().map(|known| self.recover(known));
        results.all(|(condition, value)| condition != Condition::Intact || value == self.acknowledged)
    }

    fn newest_wins(&self) -> bool {
        self.catalogs().all(|known| {
            let handovers = &self.handovers[..known.unwrap_or(self.handovers.len())];
            let holders = (0..3).map(|n| self.survivor(n)).filter(|Group { state, .. }| {
                state.owner_of(&range()).is_some()
                    || handovers.iter().any(|(job, ..)| state.moves.import(*job).is_some())
            });
            holders.filter_map(|group| group.value).max() <= self.recover(known).1
        })
    }
}

impl Model for RecoveryModel {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let acknowledged = Some(Timestamp::from_raw(1));
        let first = Group { value: acknowledged, ..Group::new(Some(Interval::all())) };
        vec![World {
            groups: [first, Group::new(None), Group::new(None)].map(Shared::new),
            behind: [None, None, None],
            handovers: Vec::new(),
            version: CatalogVersion::FIRST,
            has_required: false,
            steps: 0,
            acknowledged,
        }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        actions.push(Action::Join);
        if world.steps < (self.path.len() - 1) * STEPS.len() {
            actions.push(Action::Move(STEPS[world.steps % STEPS.len()]));
        }
        for group in (0..3).filter(|group| self.path.contains(group)) {
            if !world.has_required {
                actions.extend([Action::Require(group), Action::RequireUncommitted(group)]);
            }
            if world.behind[group].is_none() && world.behind.iter().flatten().count() < self.damaged {
                actions.push(Action::FallBehind(group));
            }
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        let mut require = |group: &mut Shared<Group>| {
            next.version.0 += 1;
            next.has_required = true;
            group.update(|group| group.require(next.version)).then_some(())
        };
        match action {
            Action::Move(step) => next.advance(self.path, step),
            Action::Join => next.groups[0].update(Group::join).then_some(())?,
            Action::Require(group) => require(&mut next.groups[group])?,
            Action::FallBehind(group) => next.behind[group] = Some(world.groups[group].clone()),
            Action::RequireUncommitted(group) => require(next.behind[group].as_mut()?)?,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(INTACT_IS_WHOLE, |_, world: &World| world.intact_is_whole()),
            Property::always(NEWEST_WINS, |_, world: &World| world.newest_wins()),
            Property::always(NO_NEEDLESS_DOUBT, |_, world: &World| {
                world.behind.iter().any(Option::is_some) || world.recover(None).0 == Condition::Intact
            }),
        ]
    }
}
