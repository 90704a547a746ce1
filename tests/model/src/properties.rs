//! The invariants that must hold in every state.

use bytes::Bytes;
use drover_catalog::RouteState;
use drover_catalog::job::SplitJob;
use drover_fsm::moving::{ImportPhase, MovedRows};
use drover_types::{ShardId, Timestamp, TxnUpdate};

use crate::catalog::{GROUPS, beside, key};
use crate::client::Stage;
use crate::ghost::{Violation, stored};
use crate::group::Group;
use crate::shared::Shared;
use crate::world::World;

/// The owner in the catalog holds every acknowledged write, as a version or as a committed transaction's lock, unless
/// garbage collection may remove it.
pub const NOTHING_LOST: &str = "no acknowledged write is lost";
/// No read misses an acknowledged write, no later write invalidates a served read, and no transaction locks a key that
/// changed after its snapshot.
pub const NOTHING_STALE: &str = "no read is stale";
/// No two groups serve a key.
pub const ONE_SERVER: &str = "at most one group serves the key";
/// Routes tile the key space, a group's owned intervals do not overlap, and every job is valid.
pub const TILING: &str = "routes tile the key space";
/// A group accepts a request only if it has owned the range continuously since the request's map version.
pub const COMPOSED: &str = "no stale route is accepted";
/// Once the catalog records a job as ended, no group holds state for it and the route is active.
pub const NOTHING_STUCK: &str = "an ended job leaves no state";
/// Every copy matches its source range.
pub const COPY_EQUAL: &str = "every copy matches its source";
/// No lock outlives its transaction attempt.
pub const NO_ORPHANED_LOCK: &str = "no lock outlives its attempt";
/// No group settles a write as never applied if any owner may have removed its idempotency record.
pub const NO_UNSAFE_SETTLE: &str = "no write whose record is gone is settled";
/// No migrator orders a group to activate an unclosed copy or to release a range that it serves. The group would refuse
/// as a last line of defence, and the job would never end.
pub const STEPS_IN_ORDER: &str = "no step precedes its prerequisites";
/// The owned intervals of every route can coalesce into one, which a move of the whole route requires.
pub const MOVABLE: &str = "every route can move";
/// A group stores only the rows that it owns or imports, so a merge copies into an empty interval.
pub const NO_STRAY_ROWS: &str = "no group holds stray rows";

fn holder(world: &World) -> (&Shared<Group>, ShardId, Timestamp) {
    let route = world.catalog.route();
    let group = world.group(route.group);
    let owned = group.state.owned.iter().find(|owned| owned.shard == route.shard && owned.interval.contains(&key()));
    let handed_over = world.catalog.jobs().rev().find_map(|job| job.handover.filter(|_| job.shard == route.shard));
    let oldest = match (owned, handed_over) {
        (Some(owned), _) => owned.safe_point.max(owned.history_start),
        (None, Some(handover)) => handover.terms.history_start,
        (None, None) => Timestamp::ZERO,
    };
    (group, route.shard, oldest)
}

/// Checks [`NOTHING_LOST`].
pub fn nothing_lost(world: &World) -> bool {
    let (group, shard, oldest) = holder(world);
    let is_locked = |at: Timestamp| {
        world.txn.stage == Stage::Committed(at)
            && group.locks(shard, world.txn.attempt)
            && group.rows.lock(shard, &key()).is_some_and(|lock| matches!(lock.update, TxnUpdate::Put { .. }))
    };
    let stays = world.group(GROUPS[0]);
    let beside_it = stays.state.owned.iter().find(|owned| owned.interval.contains(&beside()));
    let [of_key, of_beside] = &world.ghost.history;
    world.ghost.violation != Some(Violation::WriteBelowWrite)
        && holds(group, shard, &key(), oldest, of_key, is_locked)
        && beside_it.is_some_and(|owned| holds(stays, owned.shard, &beside(), owned.safe_point, of_beside, |_| false))
}

/// Whether a group holds every version of a key that is readable at or above `oldest`, or the corresponding lock.
fn holds(
    group: &Group,
    shard: ShardId,
    key: &Bytes,
    oldest: Timestamp,
    history: &[(Timestamp, bool)],
    is_locked: impl Fn(Timestamp) -> bool,
) -> bool {
    let is_there = |at: Timestamp, is_value: bool| {
        group.rows.versions(shard, key).any(|(of, value)| of == at && value == stored(is_value))
    };
    history.iter().enumerate().all(|(index, (at, is_value))| {
        let superseded = history.get(index + 1).is_some_and(|(next, _)| *next <= oldest);
        let forgotten = *at <= oldest && (superseded || !is_value);
        forgotten || is_there(*at, *is_value) || is_locked(*at)
    })
}

/// Checks [`NOTHING_STALE`].
pub fn nothing_stale(world: &World) -> bool {
    !matches!(world.ghost.violation, Some(Violation::StaleRead | Violation::WriteBelowRead | Violation::MissedConflict))
}

/// Checks [`ONE_SERVER`].
pub fn one_server(world: &World) -> bool {
    let version = world.catalog.version();
    !world.groups.iter().all(|group| group.serves(version))
}

/// Checks [`TILING`].
pub fn tiling(world: &World) -> bool {
    world.catalog.is_valid() && world.groups.iter().all(|group| group.state.validate().is_ok())
}

/// Checks [`COMPOSED`].
pub fn composed(world: &World) -> bool {
    world.ghost.violation != Some(Violation::Composed)
}

/// Checks [`NO_UNSAFE_SETTLE`].
pub fn no_unsafe_settle(world: &World) -> bool {
    let version = world.catalog.version();
    let forgotten = world.ghost.forgotten;
    let mut serving = world.groups.iter().filter(|group| group.serves(version));
    forgotten == Timestamp::ZERO || !serving.any(|group| group.settles(forgotten))
}

/// Checks [`STEPS_IN_ORDER`].
pub fn steps_in_order(world: &World) -> bool {
    !world.ghost.step_out_of_order
}

fn has_leftover_state(world: &World, job: &SplitJob) -> bool {
    world.groups.iter().any(|group| {
        let moves = &group.state.moves;
        moves.source(job.id).is_some() || moves.import(job.id).is_some()
    })
}

/// Checks [`NOTHING_STUCK`].
pub fn nothing_stuck(world: &World) -> bool {
    let mut over = world.catalog.jobs().filter(|job| job.phase.has_ended());
    let is_open = world.catalog.live().next().is_some() || world.catalog.route().state == RouteState::Active;
    is_open && !over.any(|job| has_leftover_state(world, job))
}

/// Checks [`COPY_EQUAL`].
pub fn copy_equal(world: &World) -> bool {
    let mut imports = world.groups.iter().flat_map(|group| &group.state.moves.imports);
    imports.all(|import| import.phase != ImportPhase::Differs)
}

/// Checks [`NO_ORPHANED_LOCK`].
pub fn no_orphaned_lock(world: &World) -> bool {
    let over = !world.has_open_txn();
    !over || GROUPS.iter().all(|group| world.group(*group).state.locks == 0)
}

/// Checks [`MOVABLE`].
pub fn movable(world: &World) -> bool {
    let mut owners =
        world.catalog.routes().filter_map(|route| world.group(route.group).state.owner_of(&route.interval));
    owners.all(|pieces| pieces.windows(2).all(|pair| pair[0].continues_in(&pair[1])))
}

/// Checks [`NO_STRAY_ROWS`].
pub fn no_stray_rows(world: &World) -> bool {
    world.groups.iter().all(|group| {
        let mut rest = group.rows.clone();
        group.state.owned.iter().for_each(|owned| rest.empty(owned.shard, &owned.interval));
        group.state.moves.imports.iter().for_each(|import| rest.empty(import.shard, &import.interval));
        rest.is_empty()
    })
}
