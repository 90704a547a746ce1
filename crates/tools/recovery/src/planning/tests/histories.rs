//! Random histories of writes, commits, moves and merges stop in any phase. Each group then keeps its latest state with
//! a majority, any earlier state without one, or nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use drover_types::{End, Interval, RouteId, TxnId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::inspection::{AttemptName, Locks, Owned, Rows};
use crate::plan::ranges_from;

const KEYS: u8 = 6;

fn key(n: u8) -> Key {
    Key(vec![b'k'; n.into()].into())
}

fn interval(keys: &Range<u8>) -> Interval {
    Interval::new(key(keys.start).0, if keys.end == KEYS { End::Unbounded } else { End::Key(key(keys.end).0) }).unwrap()
}

/// A value is the timestamp of its write.
type Values = BTreeMap<u8, Timestamp>;

#[derive(Clone)]
struct World {
    groups: BTreeMap<u64, (Replica, Values)>,
    acknowledged: Values,
}

struct History {
    now: World,
    past: Vec<World>,
    rng: StdRng,
}

impl History {
    fn new(seed: u64) -> Self {
        let catalog = Replica { catalog: Some(CatalogSummary::default()), ..replica(1, DAMAGED) };
        let first = Replica { locks: Vec::new(), ..owner(2, DAMAGED, 1) };
        let replicas = [catalog, first, replica(3, DAMAGED), replica(4, DAMAGED)];
        let now = World {
            groups: replicas.map(|one| (one.group.0, (one, Values::new()))).into(),
            acknowledged: Values::new(),
        };
        let mut this = Self { past: vec![now.clone()], now, rng: StdRng::seed_from_u64(seed) };
        for round in 10..16 {
            this.transaction(round);
            this.move_range(round.into());
        }
        this
    }

    fn time(&self) -> Timestamp {
        Timestamp::from_raw((self.past.len() as u64) << 32)
    }

    /// Applies one log entry.
    fn step(&mut self, group: u64, change: impl FnOnce(&mut Replica, &mut Values)) {
        let time = self.time();
        let (replica, values) = self.now.groups.get_mut(&group).unwrap();
        change(replica, values);
        replica.highest = time;
        replica.position.index += 1;
        self.past.push(self.now.clone());
    }

    fn owner(&self, n: u8) -> (u64, Owned) {
        let all = self.now.groups.iter().flat_map(|(id, (one, _))| one.owned.iter().map(|owned| (*id, owned.clone())));
        all.filter(|(_, owned)| owned.rows.interval.contains(&key(n).0)).max_by_key(|(_, owned)| owned.floor).unwrap()
    }

    fn write(&mut self, n: u8) {
        let time = self.time();
        self.now.acknowledged.insert(n, time);
        self.step(self.owner(n).0, |_, values| values.extend([(n, time)]));
    }

    fn transaction(&mut self, id: u8) {
        let first = self.rng.random_range(0..KEYS);
        let second = (first + self.rng.random_range(1..KEYS)) % KEYS;
        let txn = AttemptName { id: TxnId([id; 16]), attempt: "1".to_owned() };
        for n in [second, first] {
            let locks = Locks { txn: txn.clone(), primary: key(first), keys: vec![key(n)] };
            self.step(self.owner(n).0, |one, _| one.locks.push(locks));
        }
        let commits = self.rng.random_bool(0.8);
        let commit_ts = self.time();
        if commits {
            self.now.acknowledged.extend([(first, commit_ts), (second, commit_ts)]);
        }
        for (n, primary, remote) in [(first, Some(key(first)), vec![key(second)]), (second, None, Vec::new())] {
            self.step(self.owner(n).0, |one, values| {
                one.locks.pop();
                values.extend(commits.then_some((n, commit_ts)));
                one.commits.extend(commits.then(|| Commit { txn: txn.clone(), commit_ts, primary, remote }));
            });
        }
        self.step(self.owner(first).0, |one, _| one.commits.iter_mut().for_each(|commit| commit.remote.clear()));
    }

    fn move_range(&mut self, id: u64) {
        let start = self.rng.random_range(0..KEYS);
        let (source, whole) = self.owner(start);
        let held: Vec<u8> = (0..KEYS).filter(|n| whole.rows.interval.contains(&key(*n).0)).collect();
        let held = held[0]..held[held.len() - 1] + 1;
        let keys = start..self.rng.random_range(start..held.end) + 1;
        let target = 2 + (source - 2 + self.rng.random_range(1..3)) % 3;
        // Next to a range of the target, the move is a merge.
        let (neighbour, left) = self.owner(start.saturating_sub(1));
        let shard = if neighbour == target { left.rows.shard } else { ShardId(id) };
        let rows = Rows { interval: interval(&keys), shard, last_commit: None, prefixes: [].into() };
        let job = JobId(id);
        let epoch = JobEpoch(1);
        let version = CatalogVersion(2 * id);

        let import = Import { rows: rows.clone(), job, source: GroupId(source), closed_in: None };
        self.step(target, |one, _| one.imports.push(import));
        self.step(source, |one, _| {
            one.owned.retain(|owned| *owned != whole);
            for part in [held.start..start, keys.clone(), keys.end..held.end].iter().filter(|part| !part.is_empty()) {
                let rows = Rows { interval: interval(part), ..whole.rows.clone() };
                one.owned.push(Owned { rows, moving_to: (*part == keys).then_some(GroupId(target)), ..whole.clone() });
            }
        });
        self.write(start);
        let copy = self.now.groups[&source].1.clone();
        self.step(target, |one, values| {
            values.extend(copy.range(keys.clone()));
            one.imports[0].rows.last_commit = copy.range(keys.clone()).map(|(_, at)| *at).max();
            one.imports[0].closed_in = Some(epoch);
        });
        if self.rng.random_bool(0.25) {
            self.step(source, |one, _| one.owned.iter_mut().for_each(|owned| owned.moving_to = None));
            self.write(start);
            return self.step(target, |one, _| one.imports.clear());
        }
        let floor = self.time();
        let handover = Handover { job, epoch, version, floor, ..Handover::default() };
        self.step(1, |one, _| one.catalog.as_mut().unwrap().handovers.push(handover));
        // A keyspace step beside the range raises the version of all pieces.
        if self.rng.random() {
            self.step(source, |one, _| one.owned.iter_mut().for_each(|owned| owned.version.0 = version.0 + 1));
        }
        self.step(target, |one, _| {
            one.imports.clear();
            one.releases.retain(|release| !release.interval.overlaps(&rows.interval));
            one.owned.push(Owned { rows, route: RouteId(id), version, floor, moving_to: None });
        });
        self.write(start);
        self.step(source, |one, _| {
            one.owned.retain(|owned| owned.moving_to.is_none());
            one.releases.push(Release { interval: interval(&keys), target: GroupId(target), version });
        });
    }
}

/// Hazard H64.
#[test]
fn every_loss_is_reported_and_the_newest_rows_win() {
    let mut seen = BTreeSet::new();
    for seed in 0..20 {
        let History { past, mut rng, .. } = History::new(seed);
        for (end, world) in past.iter().enumerate() {
            let mut nodes = [node(1, []), node(2, [])];
            let mut best = BTreeMap::new();
            for group in 1..=4 {
                let lag = if rng.random() { end.min(4) } else { end };
                let states = [&past[end - rng.random_range(0..=lag)].groups[&group], &world.groups[&group]];
                for (node, state) in nodes.iter_mut().zip(states).take(rng.random_range(usize::from(group == 4)..3)) {
                    node.replicas.push(state.0.clone());
                    best.insert(GroupId(group), state);
                }
            }
            let planned = plan(&nodes, OPTIONS).unwrap();
            if end % 16 == 0 {
                nodes.reverse();
                assert_eq!(plan(&nodes, OPTIONS).unwrap(), planned);
            }
            for n in 0..KEYS {
                let at = format!("seed {seed}, step {end}, key {n}");
                let range = &ranges_from(&planned.ranges, &key(n).0)[0];
                let kept = best.get(&range.group).filter(|_| range.condition != Condition::Lost);
                let lock = kept.and_then(|(one, _)| one.locks.iter().find(|locks| locks.keys == [key(n)]));
                let txn = lock.map(|lock| planned.transactions.iter().find(|one| one.txn == lock.txn).expect(&at));
                let value = txn.and_then(|txn| txn.commit_ts).or(kept.and_then(|(_, values)| values.get(&n).copied()));
                let acknowledged = world.acknowledged.get(&n).copied();
                assert!(value <= acknowledged && value < Some(planned.ceiling), "{at}");
                if value != acknowledged {
                    assert!(range.condition != Condition::Intact || txn.is_some_and(|txn| txn.in_doubt), "{at}");
                    seen.insert(range.condition.name());
                }
                for (replica, values) in best.values() {
                    let owns = replica.owned.iter().any(|owned| owned.rows.interval.contains(&key(n).0));
                    assert!(!owns || values.get(&n).copied() <= value, "{at}: newer rows were dropped");
                }
                if nodes.iter().all(|node| node.replicas.len() == 4) {
                    assert_eq!(range.condition, Condition::Intact, "{at}");
                }
            }
        }
    }
    assert_eq!(seen, ["damaged", "intact", "lost"].into(), "each kind of loss occurs");
}
