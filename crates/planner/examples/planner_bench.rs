//! Balances a large simulated cluster: `cargo run --release -p drover-planner --example planner_bench [NODES]`.
//!
//! The default is 1,000 nodes in three zones, with ten groups per node. At the start a tenth of the nodes is empty, one
//! is dead, the leaders are all in one zone, and one group in 500 is overloaded. Loads vary by 4% between polls. The
//! policy is the default, with larger budgets. A reversal returns a replica or a leadership to a node that the planner
//! took it from.
#![allow(clippy::print_stdout, clippy::disallowed_methods, clippy::unwrap_used)]

#[allow(dead_code)]
#[path = "../tests/integration/world/mod.rs"]
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::{Duration, Instant};

use drover_catalog::PolicySetting;
use drover_planner::Step;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use world::{World, spread};

/// Longer than every cooldown.
const QUIET_ROUNDS: u32 = 130;
const MAX_ROUNDS: u32 = 2_000;

fn main() -> Result<(), Box<dyn Error>> {
    let nodes: u64 = std::env::args().nth(1).map_or(Ok(1_000), |n| n.parse())?;
    if !(10..=3_000).contains(&nodes) {
        return Err("NODES must be from 10 to 3000".into());
    }
    let mut world = skewed(nodes);
    let (mut rounds, mut last_active, mut slowest) = (0, 0, Duration::ZERO);
    while rounds < last_active + QUIET_ROUNDS {
        rounds += 1;
        if rounds > MAX_ROUNDS {
            return Err(format!("the cluster has not converged in {MAX_ROUNDS} rounds").into());
        }
        world.advance();
        let (statuses, start) = (world.statuses(), Instant::now());
        world.observations.observe(&world.catalog, &statuses, world.now());
        let plan = world.plan();
        slowest = slowest.max(start.elapsed());
        world.execute(&plan);
        if !plan.actions.is_empty() {
            last_active = rounds;
        }
    }
    println!(
        "{nodes} nodes and {} groups converged in {last_active} rounds; the slowest took {slowest:.0?}",
        10 * nodes
    );
    let (replicas, leaders) = (spread(&world.replica_counts()[1..]), spread(&world.leader_counts()[1..]));
    println!("replica counts differ by {replicas} and leader counts by {leaders}");
    print_actions(&world);
    Ok(())
}

fn skewed(nodes: u64) -> World {
    let mut rng = StdRng::seed_from_u64(1);
    let groups: Vec<_> =
        (0..10 * nodes).map(|_| [1, 2, 3].map(|zone| 3 * rng.random_range(0..nodes * 3 / 10) + zone)).collect();
    let mut world = World::new(nodes, &groups.iter().map(|group| &group[..]).collect::<Vec<_>>());
    (1..=nodes).for_each(|node| world.machine(node).zone = ["a", "b", "c"][node as usize % 3]);
    (2..=groups.len())
        .for_each(|group| world.load(group, if group % 500 == 0 { 9_000 } else { rng.random_range(0..1_000) }));
    world.set(PolicySetting::ReplicaChanges, nodes / 4);
    world.set(PolicySetting::Moves, 8);
    world.kill(1);
    (world.noise_percent, world.speed) = (4, 0.7);
    world
}

fn print_actions(world: &World) {
    let (mut left, mut counts) = (BTreeSet::new(), BTreeMap::new());
    for action in &world.log {
        let (actions, reversals) = counts.entry(action.rule).or_insert((0, 0));
        *actions += 1;
        if let Step::TransferLeader { group, from, to } | Step::AddReplica { group, node: to, replaces: Some(from) } =
            action.step
        {
            *reversals += u32::from(left.contains(&(action.step.name(), group, to)));
            left.insert((action.step.name(), group, from));
        }
    }
    for (rule, (actions, reversals)) in counts {
        println!("{:16} {actions:6} actions {reversals:5} reversals", rule.name());
    }
}
