//! Commits across groups with blind writes (`docs/internals/design/0058-blind-writes.md`).
//!
//! One or two transactions make up to two attempts each, and a put writes the last key once.
//!
//! | in the cluster | in the model |
//! |---|---|
//! | Late and duplicate prepares | Any prepare that was sent may apply again at any time |
//! | Moves and merges | Rows travel with their keys, so they change only how a resolution batches them. It may begin at any key of its transaction. No route version stops a late prepare |
//! | A recovery | Resolves all locks without markers, and raises the horizon |
//! | Reads and watches | Every timestamp that was issued before a key was locked counts as resolved for it |
//! | Timeouts | Waits have none, so a cycle is a deadlock |

mod store;

use bytes::Bytes;
use drover_fsm::codec::txn::TxnState;
use drover_fsm::gate::blind;
use drover_guards::{self as guards, Guard};
use drover_types::{
    Attempt, LockInfo, Mutation, ReadSet, Refusal, Timestamp, TxnId, TxnPrepare, TxnRef, TxnUpdate, Verdict,
};
use stateright::{Model, Property};

use self::store::{Store, key_of};

/// Nothing that a committed transaction read has a version between its snapshot and its commit.
pub const READS_HOLD: &str = "a commit's reads are unchanged";
/// So a commit is above every version of its keys, and changes no snapshot that a read or a watch has seen.
pub const ABOVE_RESOLVED: &str = "a lock commits above every resolved timestamp";
/// A late duplicate of a prepare takes no lock that would commit.
pub const LOCKED_ONCE: &str = "a committed attempt locks no key again";
/// Without a fault or a timeout, some step is possible until all transactions have ended.
pub const NO_DEADLOCK: &str = "the transactions do not deadlock";

type Key = usize;

const A: Key = 0;
const Y: Key = 1;
const Z: Key = 2;
const KEYS: [Key; 3] = [A, Y, Z];
const MAX_RETRIES: u32 = 1;

fn name(key: Key) -> Bytes {
    Bytes::from_static(["a", "y", "z"][key].as_bytes())
}

/// A transaction. Its index is its age: the first one has the earlier snapshot.
#[derive(Debug, Clone, Copy)]
struct Txn {
    /// The keys of its two prepares. The first key is the primary.
    parts: [&'static [Key]; 2],
    reads: &'static [Key],
}

impl Txn {
    fn writes(&self) -> impl Iterator<Item = Key> {
        self.parts.into_iter().flatten().copied()
    }
}

/// An attempt of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Holder {
    txn: usize,
    retries: u32,
}

impl Holder {
    fn txn_ref(self) -> TxnRef {
        TxnRef { id: TxnId([self.txn as u8; 16]), attempt: Attempt { number: 1 + self.retries, coordinator: 0 } }
    }

    fn start_ts(self) -> Timestamp {
        Timestamp::from_raw(self.txn as u64)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum End {
    Committed(u64),
    Conflict,
    /// It was rolled back, or has no attempt left.
    Aborted,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Coordinator {
    retries: u32,
    prepared: [bool; 2],
    commit_ts: Option<u64>,
    is_refreshed: bool,
    end: Option<End>,
}

/// The state of the cluster and the coordinators.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    store: Store,
    coordinators: [Coordinator; 2],
    /// The latest timestamp.
    now: u64,
}

/// What happens next. The first number is the index of a transaction, and the second that of one of its prepares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Prepare(usize, usize),
    Timestamp(usize),
    Refresh(usize),
    Decide(usize),
    /// A batch that begins at the first key resolves the lock on the second.
    Resolve(Key, Key),
    Put,
    /// A prepare applies, and no coordinator gets the response.
    Late(Holder, usize),
    /// The coordinator starts again, as after a change of routes.
    Retry(usize),
    /// A resolver rolls the attempt back.
    Expire(usize),
    Collect,
    Recover,
}

impl World {
    fn holder(&self, txn: usize) -> Holder {
        Holder { txn, retries: self.coordinators[txn].retries }
    }

    fn timestamp(&mut self) -> u64 {
        self.now += 1;
        self.now
    }

    fn roll_back(&mut self, txn: usize) {
        let holder = self.holder(txn);
        self.store.record(holder, TxnState::RolledBack { through: holder.txn_ref().attempt });
    }

    fn fail(&mut self, txn: usize, end: End) {
        self.roll_back(txn);
        self.coordinators[txn].end = Some(end);
    }

    fn retry(&mut self, txn: usize) {
        self.fail(txn, End::Aborted);
        let retries = self.coordinators[txn].retries + 1;
        if retries <= MAX_RETRIES {
            self.coordinators[txn] = Coordinator { retries, ..Coordinator::default() };
        }
    }

    /// Whether `txn`, which holds locks, stays until `lock` is resolved.
    fn waits_for(&self, txn: usize, lock: &LockInfo) -> bool {
        let ours = self.holder(txn);
        self.is_decided(lock) || blind::may_wait(ours.start_ts(), ours.txn_ref().id, lock)
    }

    fn is_decided(&self, lock: &LockInfo) -> bool {
        self.store.rows[key_of(&lock.key)].lock.is_some_and(|held| self.store.verdict(held.holder).is_some())
    }
}

/// The model for one set of transactions.
#[derive(Debug, Clone)]
pub struct BlindModel {
    txns: Vec<Txn>,
}

impl BlindModel {
    /// A transaction alone among all faults, and pairs that contend for locks.
    pub fn all() -> Vec<Self> {
        let txn = |first: &'static [Key], second: &'static [Key], reads: &'static [Key]| Txn {
            parts: [first, second],
            reads,
        };
        let mut all = vec![vec![txn(&[A], &[Y, Z], &[])], vec![txn(&[A], &[Y, Z], &[Y])]];
        let blind = txn(&[A], &[Z], &[]);
        // The last two are a read-modify-write, and a transaction whose refresh meets the blind one's lock.
        for other in [blind, txn(&[Z], &[A], &[]), txn(&[A], &[Z], &[Z]), txn(&[Z], &[Y], &[A])] {
            all.extend([vec![blind, other], vec![other, blind]]);
        }
        all.into_iter().map(|txns| Self { txns }).collect()
    }

    /// Two transactions with faults have too many states.
    fn has_faults(&self) -> bool {
        self.txns.len() == 1
    }

    fn prepare_of(&self, holder: Holder, part: usize) -> TxnPrepare {
        let Txn { parts, reads } = self.txns[holder.txn];
        let mutation = |key: &Key| Mutation { key: name(*key), update: TxnUpdate::Delete };
        let mutations: Vec<_> = parts[part].iter().map(mutation).collect();
        let reads = ReadSet { keys: reads.iter().copied().map(name).collect(), intervals: Vec::new() };
        TxnPrepare {
            txn: holder.txn_ref(),
            start_ts: holder.start_ts(),
            primary: name(parts[0][0]),
            fingerprint: 0,
            ttl_ms: 0,
            supersedes: holder.retries > 0,
            blind: blind::flags(&mutations, &reads),
            mutations,
        }
    }

    /// Returns `None` while the prepare waits.
    fn prepare(&self, world: &mut World, txn: usize, part: usize) -> Option<()> {
        let holder = world.holder(txn);
        let prepare = self.prepare_of(holder, part);
        let is_blind = |name: &Bytes| {
            prepare.mutations.iter().position(|mutation| mutation.key == name).is_some_and(|at| prepare.is_blind(at))
        };
        // A retry prepares its primary first, and holds no lock until then.
        let alone = holder.retries > 0 && part == 0;
        match world.store.prepare(holder, &prepare, world.now) {
            Ok(()) => world.coordinators[txn].prepared[part] = true,
            Err(Refusal::Locked { lock }) if world.is_decided(&lock) => return None,
            Err(Refusal::Locked { lock }) if is_blind(&lock.key) => {
                if alone || world.waits_for(txn, &lock) {
                    return None;
                }
                world.retry(txn);
            }
            Err(Refusal::Locked { .. } | Refusal::Conflict { .. }) => world.fail(txn, End::Conflict),
            Err(_) => world.fail(txn, End::Aborted),
        }
        Some(())
    }

    /// Validates the reads that the transaction has not locked. Returns `None` while it waits.
    fn refresh(&self, world: &mut World, txn: usize) -> Option<()> {
        let this = self.txns[txn];
        let commit_ts = world.coordinators[txn].commit_ts?;
        for key in this.reads.iter().copied().filter(|read| this.writes().all(|key| key != *read)) {
            let lock = world.store.lock(key).map(|lock| lock.info(name(key)));
            if lock.as_ref().is_some_and(|lock| world.waits_for(txn, lock)) {
                return None;
            }
            if lock.is_some() || world.store.rows[key].versions.iter().any(|(at, _)| *at <= commit_ts) {
                world.fail(txn, End::Conflict);
            }
        }
        world.coordinators[txn].is_refreshed = true;
        Some(())
    }

    fn decide(&self, world: &mut World, txn: usize) -> Option<()> {
        let holder = world.holder(txn);
        let at = world.coordinators[txn].commit_ts?;
        let attempt = holder.txn_ref().attempt;
        let commit_ts = Timestamp::from_raw(at);
        let state = TxnState::Committed { attempt, commit_ts, fingerprint: 0, remote: Vec::new() };
        let is_committed = world.store.record(holder, state);
        if is_committed {
            world.store.resolve(self.txns[txn].parts[0][0]);
        }
        world.coordinators[txn].end = Some(if is_committed { End::Committed(at) } else { End::Aborted });
        Some(())
    }

    /// The steps of the coordinators that have not ended.
    fn commit_steps(&self, world: &World) -> Vec<Step> {
        let mut steps = Vec::new();
        for (txn, one) in
            world.coordinators.iter().enumerate().take(self.txns.len()).filter(|(_, one)| one.end.is_none())
        {
            let [primary, secondary] = one.prepared;
            let is_prepared = primary && secondary;
            let is_timed = one.commit_ts.is_some();
            steps.extend((!primary).then_some(Step::Prepare(txn, 0)));
            steps.extend((!secondary && (primary || one.retries == 0)).then_some(Step::Prepare(txn, 1)));
            let may_be_timed = is_prepared || !guards::on(Guard::TxnTimestampAfterPrepares);
            steps.extend((may_be_timed && !is_timed).then_some(Step::Timestamp(txn)));
            if is_prepared && is_timed {
                steps.push(if one.is_refreshed { Step::Decide(txn) } else { Step::Refresh(txn) });
            }
        }
        steps
    }

    fn commits(&self, world: &World) -> impl Iterator<Item = (usize, u64)> {
        let ends = world.coordinators.map(|coordinator| coordinator.end).into_iter().enumerate();
        ends.filter_map(|(txn, end)| if let Some(End::Committed(at)) = end { Some((txn, at)) } else { None })
    }

    fn reads_hold(&self, world: &World) -> bool {
        self.commits(world).all(|(txn, commit_ts)| {
            self.txns[txn].reads.iter().flat_map(|key| &world.store.rows[*key].versions).all(|(at, _)| *at >= commit_ts)
        })
    }

    /// For each key that `txn` writes, how many versions it has there, and whether it has a lock that will commit.
    fn writes_of(&self, world: &World, txn: usize) -> Vec<(usize, bool)> {
        let will_commit = |holder| matches!(world.store.verdict(holder), Some(Verdict::Committed { .. }));
        let count = |key: Key| {
            let row = &world.store.rows[key];
            let versions = row.versions.iter().filter(|(_, writer)| *writer == Some(txn)).count();
            (versions, row.lock.is_some_and(|held| held.holder.txn == txn && will_commit(held.holder)))
        };
        self.txns[txn].writes().map(count).collect()
    }

    fn is_atomic(&self, world: &World) -> bool {
        (0..self.txns.len()).all(|txn| {
            let is_committed = self.commits(world).any(|(committed, _)| committed == txn);
            self.writes_of(world, txn).into_iter().all(|(versions, lock)| (versions > 0 || lock) == is_committed)
        })
    }

    fn locks_once(&self, world: &World) -> bool {
        let mut writes = (0..self.txns.len()).flat_map(|txn| self.writes_of(world, txn));
        writes.all(|(versions, lock)| versions + usize::from(lock) <= 1)
    }

    fn can_proceed(&self, world: &World) -> bool {
        let steps = self.commit_steps(world);
        let resolutions = KEYS.map(|key| Step::Resolve(key, key));
        steps.is_empty() || steps.into_iter().chain(resolutions).any(|step| self.next_state(world, step).is_some())
    }

    fn blind_never_conflicts(&self, world: &World) -> bool {
        self.txns
            .iter()
            .zip(world.coordinators)
            .all(|(txn, one)| !txn.reads.is_empty() || one.end != Some(End::Conflict))
    }

    fn has_overwritten(&self, world: &World) -> bool {
        world.store.rows.iter().any(|row| row.versions.iter().skip(1).any(|(_, writer)| writer.is_some()))
    }
}

impl Model for BlindModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World { now: 1, ..World::default() }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Step>) {
        actions.extend(self.commit_steps(world));
        actions.push(Step::Put);
        if !self.has_faults() {
            return actions.extend(KEYS.map(|key| Step::Resolve(key, key)));
        }
        actions.extend(KEYS.into_iter().flat_map(|first| KEYS.map(|key| Step::Resolve(first, key))));
        let Coordinator { retries, prepared, end, .. } = world.coordinators[0];
        for holder in (0..=retries).map(|retries| Holder { txn: 0, retries }) {
            actions.push(Step::Late(holder, 0));
            actions.extend((holder.retries == 0 || prepared[0]).then_some(Step::Late(holder, 1)));
        }
        if end.is_none() {
            actions.extend([Step::Retry(0), Step::Expire(0)]);
        }
        actions.extend([Step::Collect, Step::Recover]);
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        let mut next = world.clone();
        match step {
            Step::Prepare(txn, part) => self.prepare(&mut next, txn, part)?,
            Step::Timestamp(txn) => next.coordinators[txn].commit_ts = Some(next.timestamp()),
            Step::Refresh(txn) => self.refresh(&mut next, txn)?,
            Step::Decide(txn) => self.decide(&mut next, txn)?,
            Step::Resolve(first, key) => {
                let resolved = next.store.resolve(key)?;
                // Only late prepares need markers.
                if self.has_faults() {
                    next.store.mark(first, key, resolved);
                }
            }
            Step::Put => {
                let row = &world.store.rows[Z];
                if row.lock.is_some() || row.versions.iter().any(|(_, writer)| writer.is_none()) {
                    return None;
                }
                let at = next.timestamp();
                next.store.rows[Z].versions.push((at, None));
            }
            Step::Late(holder, part) => next.store.prepare(holder, &self.prepare_of(holder, part), world.now).ok()?,
            Step::Retry(txn) => next.retry(txn),
            Step::Expire(txn) => next.roll_back(txn),
            Step::Collect => next.store.collect(),
            Step::Recover => {
                next.store.collect();
                for key in KEYS {
                    next.store.resolve(key);
                }
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(READS_HOLD, Self::reads_hold),
            Property::always(ABOVE_RESOLVED, |_, world: &World| !world.store.wrote_into_the_past),
            Property::always(LOCKED_ONCE, Self::locks_once),
            Property::always(NO_DEADLOCK, Self::can_proceed),
            Property::always("a commit has all its writes or none", Self::is_atomic),
            Property::always("a transaction that read nothing has no conflict", Self::blind_never_conflicts),
            Property::sometimes("a commit overwrites a newer version", Self::has_overwritten),
        ]
    }
}
