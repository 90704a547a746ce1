//! A commit in two groups, among callers that name a wrong key, id or attempt.
//!
//! | RPC | in the model |
//! |---|---|
//! | `Commit` | A second one has the same id or another, a lower or higher attempt, and the same or other mutations in either order |
//! | `Abort` | One call with any id and key, whose second step may be late |
//! | `Status`, `Heartbeat` | Their common lookup is checked in every state, for every id and key |
//! | `Resolve` | Any lock is resolved by force, as it is after its expiry. The resolution may be late |
//!
//! `Begin` and `ListPrepared` name no transaction. If the two commits have different snapshots, the horizon may pass the
//! earlier one at any time, and its rows are then collected.

mod store;

use drover_types::{Attempt, KeyRole, Outcome, Timestamp, TxnId, TxnRef, TxnStatus};
use stateright::{Model, Property};

use self::store::{Store, key_of};

type Key = &'static str;

/// No transaction writes the last key.
const KEYS: [Key; 3] = ["a", "z", "other"];
const IDS: [TxnId; 2] = [TxnId([1; 16]), TxnId([2; 16])];
const EARLY: Timestamp = Timestamp::ZERO;
const LATE: Timestamp = Timestamp::MAX;

/// One attempt to commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Commit {
    txn: TxnRef,
    start_ts: Timestamp,
    keys: [Key; 2],
    fingerprint: u64,
    /// Whether the secondary key is the first in its group. Otherwise the marker is under a key outside the model.
    is_secondary_first: bool,
}

impl Commit {
    fn primary(&self) -> Key {
        self.keys[0]
    }

    fn is_retry(&self) -> bool {
        self.txn.attempt.number > 1
    }

    fn starts_at(&self, key: Key) -> bool {
        key == self.primary() || (key == self.keys[1] && self.is_secondary_first)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Coordinator {
    prepared: [bool; 2],
    has_ended: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Answer {
    Pending { primary: Key },
    Committed,
    RolledBack,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Abort {
    id: TxnId,
    /// For each commit, whether the answer must be true of it.
    covers: [bool; 2],
    answer: Answer,
}

/// The state of the cluster and its callers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    store: Store,
    coordinators: [Coordinator; 2],
    abort: Option<Abort>,
    /// A resolution in flight, and whether it commits the lock.
    resolution: Option<(Key, Commit, bool)>,
}

/// What happens next. A number is the index of a commit, and then of one of its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Prepare(usize, usize),
    Decide(usize),
    /// The coordinator fails, and rolls back its attempt and all lower ones.
    GiveUp(usize),
    Abort(TxnId, Key),
    AbortAtPrimary,
    /// A resolver settles the holder of this key's lock.
    Settle(Key),
    Resolve,
    /// The horizon passes the earlier snapshot.
    Collect,
}

impl World {
    fn abort_under(&mut self, key: Key, id: TxnId, role: KeyRole) -> Answer {
        match self.store.roll_back(key, TxnRef { id, attempt: Attempt::MAX }, LATE, role) {
            Outcome::TxnOtherPrimary { primary } => Answer::Pending { primary: key_of(&primary) },
            Outcome::TxnCommitted { .. } => Answer::Committed,
            _ => Answer::RolledBack,
        }
    }

    /// Returns whether `holder` has committed, and otherwise ensures that it never will.
    fn settle(&mut self, holder: Commit) -> bool {
        match self.store.rows(holder.primary(), holder.txn.id).status(KeyRole::Primary) {
            TxnStatus::Committed { attempt, .. } if attempt == holder.txn.attempt => return true,
            _ => _ = self.store.roll_back(holder.primary(), holder.txn, holder.start_ts, KeyRole::Primary),
        }
        false
    }

    /// The answer of `Status`, and the key whose lock `Heartbeat` extends.
    fn look_up(&self, key: Key, id: TxnId) -> (TxnStatus, Key) {
        let rows = self.store.rows(key, id);
        match rows.other_primary(KeyRole::Claimed).as_deref().map(key_of) {
            Some(primary) => (self.store.rows(primary, id).status(KeyRole::Primary), primary),
            None => (rows.status(KeyRole::Claimed), key),
        }
    }
}

/// The model for one pair of commits.
#[derive(Debug, Clone, Copy)]
pub struct CallersModel {
    commits: [Commit; 2],
}

impl CallersModel {
    /// A model for each way in which the second commit can differ from the first.
    pub fn all() -> Vec<Self> {
        let mut models = Vec::new();
        for is_secondary_first in [true, false] {
            let commit = |id, attempt, (keys, fingerprint)| {
                let txn = TxnRef { id, attempt };
                Commit { txn, start_ts: LATE, keys, fingerprint, is_secondary_first }
            };
            let same = (["a", "z"], 1);
            let changed = (["a", "z"], 2);
            let reversed = (["z", "a"], 3);
            let first = commit(IDS[0], Attempt { number: 1, coordinator: 1 }, same);
            models.push(Self { commits: [first, commit(IDS[1], Attempt { number: 1, coordinator: 0 }, reversed)] });
            for number in [1, u32::MAX] {
                let attempt = Attempt { number, coordinator: 0 };
                models.extend(
                    [same, changed, reversed].map(|writes| Self { commits: [first, commit(IDS[0], attempt, writes)] }),
                );
                let second = commit(IDS[0], attempt, changed);
                let early = |commit| Commit { start_ts: EARLY, ..commit };
                models.extend([[early(first), second], [first, early(second)]].map(|commits| Self { commits }));
            }
        }
        models
    }

    /// Whether an answer under `key` must be true of `commit`. If an id has two primaries, each stands for itself.
    fn covers(&self, world: &World, commit: &Commit, key: Key, id: TxnId) -> bool {
        let has_one_primary =
            self.commits.iter().all(|other| other.txn.id != id || other.primary() == commit.primary());
        let rows = world.store.rows(key, id);
        let has_trace = rows.lock.is_some() || rows.marker.is_some_and(|marker| marker.primary.is_some());
        commit.txn.id == id && (key == commit.primary() || (has_one_primary && (has_trace || commit.starts_at(key))))
    }

    fn has_committed(&self, world: &World, id: TxnId) -> bool {
        self.commits.iter().any(|commit| commit.txn.id == id && world.store.has_committed(commit))
    }

    fn is_atomic(&self, World { store, .. }: &World) -> bool {
        self.commits.iter().all(|commit| {
            let is_written = |key: &Key| store.written.contains(&(*key, commit.txn.attempt));
            match store.has_committed(commit) {
                true => commit.keys.iter().all(|key| is_written(key) || store.locks.get(key) == Some(commit)),
                false => !commit.keys.iter().any(is_written),
            }
        })
    }

    fn abort_is_true(&self, world: &World) -> bool {
        world.abort.is_none_or(|Abort { id, covers, answer }| match answer {
            Answer::Pending { .. } => true,
            Answer::Committed => self.has_committed(world, id),
            Answer::RolledBack => !(0..2).any(|n| covers[n] && world.store.must_report(&self.commits[n])),
        })
    }

    fn lookups_are_true(&self, world: &World) -> bool {
        let is_true = |key, id| match world.look_up(key, id) {
            (TxnStatus::Committed { .. }, _) => self.has_committed(world, id),
            (TxnStatus::Prepared { .. }, locked) if world.store.locks[locked].primary() != locked => false,
            _ => !self
                .commits
                .iter()
                .any(|commit| world.store.must_report(commit) && self.covers(world, commit, key, id)),
        };
        KEYS.into_iter().all(|key| IDS.into_iter().all(|id| is_true(key, id)))
    }
}

impl Model for CallersModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Step>) {
        for (n, coordinator) in world.coordinators.iter().enumerate().filter(|(_, one)| !one.has_ended) {
            let [primary, secondary] = coordinator.prepared;
            actions.extend((!primary).then_some(Step::Prepare(n, 0)));
            actions.extend((!secondary && (primary || !self.commits[n].is_retry())).then_some(Step::Prepare(n, 1)));
            actions.extend((primary && secondary).then_some(Step::Decide(n)));
            actions.push(Step::GiveUp(n));
        }
        actions.extend(self.commits.iter().any(|commit| commit.start_ts == EARLY).then_some(Step::Collect));
        match world.abort {
            None => actions.extend(IDS.into_iter().flat_map(|id| KEYS.map(|key| Step::Abort(id, key)))),
            Some(_) => actions.push(Step::AbortAtPrimary),
        }
        match world.resolution {
            None => actions.extend(world.store.locks.keys().copied().map(Step::Settle)),
            Some(_) => actions.push(Step::Resolve),
        }
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        const ENDED: Coordinator = Coordinator { prepared: [false; 2], has_ended: true };
        let mut next = world.clone();
        match step {
            Step::Prepare(n, key) => {
                next.store.prepare(self.commits[n].keys[key], self.commits[n])?;
                next.coordinators[n].prepared[key] = true;
            }
            Step::Decide(n) => {
                next.store.decide(self.commits[n])?;
                next.coordinators[n] = ENDED;
            }
            Step::GiveUp(n) => {
                let commit = self.commits[n];
                next.store.roll_back(commit.primary(), commit.txn, commit.start_ts, KeyRole::Primary);
                next.coordinators[n] = ENDED;
            }
            Step::Abort(id, key) => {
                let covers = self.commits.map(|commit| self.covers(world, &commit, key, id));
                next.abort = Some(Abort { id, covers, answer: next.abort_under(key, id, KeyRole::Claimed) });
            }
            Step::AbortAtPrimary => {
                let abort = world.abort?;
                let Answer::Pending { primary } = abort.answer else { return None };
                next.abort = Some(Abort { answer: next.abort_under(primary, abort.id, KeyRole::Primary), ..abort });
            }
            Step::Settle(key) => {
                let holder = world.store.locks[key];
                next.resolution = Some((key, holder, next.settle(holder)));
            }
            Step::Collect => next.store.collect(EARLY),
            Step::Resolve => {
                let (key, holder, is_committed) = next.resolution.take()?;
                next.store.resolve(key, holder, is_committed);
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("a commit has both writes or neither", Self::is_atomic),
            Property::always("the answer of an abort stays true", Self::abort_is_true),
            Property::always("status and heartbeat find the primary", Self::lookups_are_true),
            Property::sometimes("an abort reports a commit", |_, world: &World| {
                world.abort.is_some_and(|abort| abort.answer == Answer::Committed)
            }),
        ]
    }
}
