//! A prefix with two keys is adopted, refused, dropped and reused. Each key has its own group on each side. The history
//! stops after any step, and each group and the map keep their latest state or an earlier one.

use bytes::Bytes;
use drover_catalog::keyspace::KeyspaceState::{self, Alias, Complete, Copying, Dropping, Paused, Switching};
use drover_catalog::keyspace::Keyspaces;
use drover_types::{End, Interval, KeyspaceId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::keyspaces::{map, marker};
use super::*;
use crate::inspection::Prefix;

/// A value is the timestamp of its write. The switch is at 5.
const OLD: u64 = 4;
const NEW: u64 = 6;
const REUSED: u64 = 7;

/// Groups 0 and 1 are the fallback, and 2 and 3 the primary.
#[derive(Clone, Copy)]
enum Step {
    Publish(Option<KeyspaceState>),
    Require(usize),
    Store(usize, Option<u64>),
}

#[derive(Clone)]
struct World {
    map: Keyspaces,
    versions: [u64; 4],
    values: [Option<u64>; 4],
    /// The values of the keyspace's keys, up to its drop.
    acknowledged: [Option<u64>; 2],
}

fn history() -> Vec<World> {
    use Step::*;
    let require_all = [0, 1, 2, 3].map(Require);
    let steps: [&[Step]; 9] = [
        &[Publish(Some(Switching)), Publish(Some(Paused)), Require(0), Require(1), Publish(Some(Copying))],
        &[Store(2, Some(OLD)), Store(2, Some(NEW)), Store(3, Some(OLD)), Publish(Some(Complete))],
        &require_all,
        &[Store(0, None), Store(1, None), Publish(Some(Complete))],
        &require_all,
        &[Publish(Some(Dropping))],
        &require_all,
        &[Store(2, None), Store(3, None), Publish(None)],
        &[Store(0, Some(REUSED)), Store(1, Some(REUSED))],
    ];
    let unmarked = Keyspaces::new(CatalogVersion(2), None, false, map(2, 1, Alias).iter().cloned());
    let values = [Some(OLD), Some(OLD), None, None];
    let mut world = World { map: unmarked, versions: [1; 4], values, acknowledged: [Some(OLD); 2] };
    let mut past = vec![world.clone()];
    for step in steps.concat() {
        let next = world.map.version().0 + 1;
        match step {
            Publish(Some(state)) => world.map = map(next, 1, state),
            Publish(None) => world.map = Keyspaces::new(CatalogVersion(next), world.map.marker().cloned(), true, []),
            Require(group) => world.versions[group] = world.map.version().0,
            Store(group, value) => world.values[group] = value,
        }
        world.acknowledged[0] = world.acknowledged[0].max(world.values[2]);
        past.push(world.clone());
    }
    past
}

fn survivor(world: &World, group: usize, voters: &[&[u64]]) -> Replica {
    let primary = marker().prefix_of(KeyspaceId(1));
    let starts: [Bytes; 4] = ["".into(), "app/m".into(), "n".into(), [&primary[..], b"m"].concat().into()];
    let end = starts.get(group + 1).cloned().map_or(End::Unbounded, End::Key);
    let mut replica = Replica { locks: Vec::new(), ..owner(group as u64 + 2, voters, world.versions[group]) };
    let rows = &mut replica.owned[0].rows;
    let key = Key(if group < 2 { "app/".into() } else { primary });
    rows.interval = Interval::new(starts[group].clone(), end).unwrap();
    rows.last_commit = world.values[group].map(Timestamp::from_raw);
    rows.prefixes.extend(rows.last_commit.map(|last_commit| Prefix { key, last_commit }));
    replica
}

/// Hazard H64.
#[test]
fn an_intact_keyspace_has_all_its_keys_and_no_purge_takes_a_reused_prefix() {
    let past = history();
    let mut rng = StdRng::seed_from_u64(0);
    for end in (0..past.len()).flat_map(|end| [end; 60]) {
        let lags = [0.25, 0.25, 0.25, 0.25, 0.75].map(|odds| rng.random_bool(odds).then(|| rng.random_range(0..=end)));
        let world = |n: usize| &past[lags[n].unwrap_or(end)];
        let voters = |n: usize| if lags[n].is_some() { DAMAGED } else { INTACT };
        let replicas = (0..4).map(|n| survivor(world(n), n, voters(n))).chain([replica(1, voters(4))]);
        let plan = plan(&[Inspection { keyspaces: world(4).map.clone(), ..node(1, replicas) }], OPTIONS).unwrap();
        let Some(planned) = plan.keyspaces.first() else { continue };
        let state = plan.keyspace_map.get(1).unwrap().state;
        let at = format!("step {end}, {lags:?}: {planned:?}");
        for key in 0..2 {
            let [fallback, primary] = [key, key + 2].map(|n| world(n).values[n]);
            assert!(!planned.purges || fallback != Some(REUSED), "{at}");
            let value = match state {
                Alias | Switching | Paused => fallback,
                Copying => primary.or(fallback),
                Complete => primary,
                Dropping => {
                    assert!(past[end].map.get(1).is_none_or(|now| now.state == Dropping), "{at}");
                    continue;
                }
            };
            assert!(planned.condition != Condition::Intact || value == past[end].acknowledged[key], "{at}");
            assert!(lags[4].is_some() || past[end].map.get(1).is_some(), "{at}: the drop was undone");
        }
        assert!(lags != [None; 5] || planned.condition == Condition::Intact, "{at}");
    }
}
