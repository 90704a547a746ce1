//! The place of one keyspace's write among the backlog of another.

use std::sync::Arc;

use drover_catalog::keyspace::{Keyspace, KeyspaceState, Keyspaces};
use drover_catalog::{Route, RouteMap};
use drover_raftgroup::GroupOptions;
use drover_types::{
    CatalogVersion, GroupId, Interval, KeyspaceId, Marker, Outcome, RouteId, ShardId, Timestamp, WriteKind,
};
use futures::future::join_all;
use tokio::task::unconstrained;

use crate::support::Fixture;

/// 32 such values fill an entry.
const VALUE_BYTES: usize = 32 << 10;
const BACKLOG: usize = 320;

fn marker() -> Marker {
    Marker::new([7; 16])
}

fn routes() -> RouteMap {
    let all = [1, 2].map(|id| Keyspace::new(id, id.to_string(), None, KeyspaceState::Complete));
    let keyspaces = Keyspaces::new(CatalogVersion::FIRST, Some(marker().as_bytes().to_vec().into()), true, all);
    let route = Route {
        id: RouteId(1),
        interval: Interval::all(),
        group: GroupId(2),
        shard: ShardId(1),
        state: Default::default(),
    };
    RouteMap::new(CatalogVersion::FIRST, vec![route]).unwrap().with_keyspaces(Arc::new(keyspaces))
}

async fn put(fixture: &Fixture, keyspace: u32, bytes: usize) -> Timestamp {
    let key = [&marker().prefix_of(KeyspaceId(keyspace))[..], b"k"].concat().into();
    let written = fixture.write(WriteKind::Put { key, value: vec![0; bytes].into(), ttl_ms: None }, None).await;
    let Ok(Outcome::Written { commit_ts }) = written else { panic!("{written:?}") };
    commit_ts
}

/// Writes to the `earlier` keyspaces, then queues a backlog in keyspace 1 and one write in `keyspace`. Returns how much
/// of the backlog commits ahead of that write, and the number of entries.
async fn overtake(options: GroupOptions, earlier: &[u32], keyspace: u32) -> (usize, u64) {
    let fixture = Fixture::with(options).await;
    *fixture.script.routes.lock() = Some(Arc::new(routes()));
    for keyspace in earlier {
        put(&fixture, *keyspace, 1).await;
    }
    fixture.script.hold();
    let mut backlog = Box::pin(unconstrained(join_all((0..BACKLOG).map(|_| put(&fixture, 1, VALUE_BYTES)))));
    let mut last = Box::pin(unconstrained(put(&fixture, keyspace, 1)));
    assert!(futures::poll!(&mut backlog).is_pending() && futures::poll!(&mut last).is_pending());
    fixture.script.release();
    let (last, backlog) = futures::future::join(last, backlog).await;
    let entries = fixture.group.stats().snapshot().entries;
    fixture.close().await;
    (backlog.iter().filter(|at| **at < last).count(), entries)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_keyspace_keeps_its_order_and_its_full_entries() {
    let (ahead, entries) = overtake(GroupOptions::default(), &[1, 1], 1).await;
    assert!(ahead == BACKLOG && entries <= 20, "{ahead} ahead, {entries} entries");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_keyspace_waits_only_for_the_entries_in_flight() {
    let (ahead, _) = overtake(GroupOptions::default(), &[], 2).await;
    assert!(ahead <= 4 * 32, "{ahead} ahead");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_node_starts_with_small_entries() {
    let (ahead, entries) = overtake(GroupOptions::default(), &[2, 1], 2).await;
    assert!(ahead <= 4 * 3 && entries > 20, "{ahead} ahead, {entries} entries");
}

#[tokio::test(flavor = "multi_thread")]
async fn keyspaces_take_turns_for_a_full_groups_capacity() {
    let options = GroupOptions { max_inflight_bytes: 8 * VALUE_BYTES as u32, ..GroupOptions::default() };
    let (ahead, _) = overtake(options, &[], 2).await;
    assert!(ahead <= 32, "{ahead} ahead");
}
