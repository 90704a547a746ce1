//! A coordinator with a stale map talks to a node whose groups acquired their keys in a newer version.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::{Route, RouteDelta, RouteMap, RouteState};
use drover_coordinator::{Answer, Coordinator, CoordinatorOptions, Dispatcher, GroupDirectory, RouteCache};
use drover_raftgroup::TimestampSource;
use drover_types::{
    CatalogVersion, End, Entry, Error, GroupId, Interval, NodeId, Outcome, ReadOp, ReadReply, Reason, RouteId,
    ScanLimits, ScanPage, ShardId, Timestamp, Versioned, WriteKind,
};
use drover_wire::proto::v1;
use drover_wire::{
    GroupDigest, GroupOp, GroupReply, ReadOptions, Request, ScanPageRequest, WriteOptions, decode_group_request,
    encode_group_response, encode_route_delta,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::support::Native;
use crate::support::peer::{Handler, pool, start_peer};

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const LEFT: GroupId = GroupId(2);
const RIGHT: GroupId = GroupId(3);
const OLD: CatalogVersion = CatalogVersion(1);
const NEW: CatalogVersion = CatalogVersion(2);
const KEYS: [&str; 4] = ["a", "k", "m", "z"];

fn route(id: u64, group: GroupId, start: &'static str, end: Option<&'static str>) -> Route {
    let end = end.map_or(End::Unbounded, |end| End::Key(end.into()));
    let interval = Interval::new(start, end).unwrap();
    let shard = ShardId(group.0);
    Route { id: RouteId(id), interval, group, shard, state: RouteState::Active }
}

/// The old map: one group owns all keys.
fn old_map() -> RouteMap {
    RouteMap::new(OLD, vec![route(1, LEFT, "", None)]).unwrap()
}

/// Moves the keys from "m" on to a second group.
fn delta() -> Arc<RouteDelta> {
    let upserted = vec![route(1, LEFT, "", Some("m")), route(2, RIGHT, "m", None)];
    Arc::new(RouteDelta { version: NEW, removed: Vec::new(), upserted })
}

/// The node that hosts both groups. It rejects requests routed by the old map.
struct Peer {
    /// Whether rejections include the route delta.
    sends_delta: bool,
    /// Response latency.
    latency: Duration,
    /// Group and version of each request.
    asked: Mutex<Vec<(GroupId, CatalogVersion)>>,
}

impl Peer {
    fn version_of(op: &GroupOp) -> CatalogVersion {
        match op {
            GroupOp::Write(op) => op.observed_version.unwrap(),
            GroupOp::Read { observed_version, .. } => observed_version.unwrap(),
            // A digest is not routed.
            GroupOp::Digest { .. } => NEW,
            other => panic!("{other:?}"),
        }
    }

    fn answer(group: GroupId, op: GroupOp) -> GroupReply {
        let map = old_map().apply(&delta()).unwrap();
        let own = |key: &[u8]| assert_eq!(map.route_of(key).group, group, "{key:?} is not of this group");
        match op {
            GroupOp::Write(op) => {
                own(op.kind.record_key());
                GroupReply::Written(Outcome::Written { commit_ts: at(7) })
            }
            GroupOp::Read { op: ReadOp::BatchGet { keys, .. }, .. } => {
                keys.iter().for_each(|key| own(key));
                let versions = keys.into_iter().map(|key| Some(version(key))).collect();
                GroupReply::Read(ReadReply::BatchGet { versions })
            }
            GroupOp::Read { op: ReadOp::Scan(scan), .. } => {
                assert!(map.intersecting(&scan.interval).all(|route| route.group == group), "{:?}", scan.interval);
                let within = KEYS.iter().filter(|key| scan.interval.contains(key.as_bytes()));
                let mut entries: Vec<Entry> = within.map(|&key| entry(key)).collect();
                if scan.reverse {
                    entries.reverse();
                }
                GroupReply::Read(ReadReply::Scan(ScanPage { count: entries.len() as u64, entries, cursor: None }))
            }
            GroupOp::Digest { .. } => GroupReply::Digest(GroupDigest { index: 5, digest: 6, rows: 7 }),
            other => panic!("{other:?}"),
        }
    }
}

fn at(raw: u64) -> Timestamp {
    Timestamp::from_raw(raw)
}

fn version(value: Bytes) -> Versioned {
    Versioned { value, commit_ts: at(3), expire_at: None }
}

fn entry(key: &'static str) -> Entry {
    Entry { key: key.into(), version: version(key.into()) }
}

impl Peer {
    async fn group_call(&self, request: v1::GroupRequest) -> v1::GroupResponse {
        let call = decode_group_request(request).unwrap();
        let routed_by = Self::version_of(&call.op);
        self.asked.lock().push((call.group, routed_by));
        tokio::time::sleep(self.latency).await;
        if routed_by >= NEW {
            return encode_group_response(Ok(Self::answer(call.group, call.op)));
        }
        let stale = Error::definite(Reason::StaleRoute, "owned since version 2; nothing happened");
        let newer_routes = if self.sends_delta { vec![encode_route_delta(&delta())] } else { Vec::new() };
        v1::GroupResponse { newer_routes, ..encode_group_response(Err(stale)) }
    }
}

/// Always issues the same timestamp.
struct FixedTimestamp;

impl TimestampSource for FixedTimestamp {
    fn timestamps(&self, _count: u32, _deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>> {
        Box::pin(std::future::ready(Ok(at(1_000))))
    }
}

/// A coordinator that knows the old map, and the node it talks to.
struct World {
    coordinator: Arc<Coordinator>,
    peer: Arc<Peer>,
    server: tokio::task::JoinHandle<()>,
    _dir: tempfile::TempDir,
}

impl Drop for World {
    fn drop(&mut self) {
        self.server.abort();
    }
}

impl World {
    async fn start(sends_delta: bool) -> Self {
        Self::slow(sends_delta, Duration::ZERO).await
    }

    async fn slow(sends_delta: bool, latency: Duration) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let peer = Arc::new(Peer { sends_delta, latency, asked: Mutex::default() });
        let asked = Arc::clone(&peer);
        let handler: Handler = Arc::new(move |request| {
            let asked = Arc::clone(&asked);
            async move { asked.group_call(request).await }.boxed()
        });
        let (address, server) = start_peer(dir.path(), PEER, handler).await;
        let peers = pool(dir.path(), ME);
        peers.set_address(PEER, &address);
        let directory = Arc::new(GroupDirectory::default());
        [LEFT, RIGHT].into_iter().for_each(|group| directory.set_members(group, vec![PEER]));
        let dispatcher = Dispatcher::new(ME, directory, peers, RouteCache::new(old_map()));
        let coordinator =
            Coordinator::new(Arc::new(dispatcher), Arc::new(FixedTimestamp), CoordinatorOptions::default());
        Self { coordinator: Arc::new(coordinator), peer, server, _dir: dir }
    }

    async fn handle(&self, request: Request, limit: Duration) -> Result<Answer, Error> {
        self.coordinator.handle(request, Instant::now() + limit).await
    }

    fn asked(&self) -> Vec<(GroupId, CatalogVersion)> {
        self.peer.asked.lock().clone()
    }
}

fn put(key: &'static str) -> Request {
    let kind = WriteKind::Put { key: key.into(), value: "v".into(), ttl_ms: None };
    // No idempotency key: the rejection is definite, so a retry is still safe.
    Request::Write { kind, options: WriteOptions { idempotency: None, timeout_ms: None } }
}

fn batch_get() -> Request {
    let keys = KEYS.iter().map(|&key| key.into()).collect();
    Request::BatchGet { keys, options: ReadOptions { read_ts: None, timeout_ms: None } }
}

fn scan(reverse: bool) -> Request {
    Request::Scan(ScanPageRequest {
        interval: Interval::all(),
        reverse,
        keys_only: false,
        count_only: false,
        limits: ScanLimits::default(),
        cursor: None,
        options: ReadOptions { read_ts: None, timeout_ms: None },
        prefixes_only: false,
    })
}

/// Each kind of request, its expected response, and its groups under the new map.
fn table() -> [(Request, Answer, Vec<GroupId>); 5] {
    let read_ts = at(1_000);
    let entries: Vec<Entry> = KEYS.iter().map(|&key| entry(key)).collect();
    let page = |entries: Vec<Entry>| Answer::Scan { count: 4, entries, cursor: None, read_ts };
    let written = || Answer::Written(Outcome::Written { commit_ts: at(7) });
    let versions = KEYS.iter().map(|&key| Some(version(key.into()))).collect();
    let backwards = entries.iter().rev().cloned().collect();
    [
        (put("a"), written(), vec![LEFT]),
        (put("z"), written(), vec![RIGHT]),
        (batch_get(), Answer::BatchGet { versions, read_ts }, vec![LEFT, RIGHT]),
        (scan(false), page(entries), vec![LEFT, RIGHT]),
        (scan(true), page(backwards), vec![RIGHT, LEFT]),
    ]
}

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_rejection_carries_the_newer_map_and_the_request_is_rerouted() {
    for (request, expect, groups) in table() {
        let world = World::start(true).await;
        assert_eq!(world.handle(request.clone(), TIMEOUT).await.unwrap(), expect, "{request:?}");
        assert_eq!(world.coordinator.routes().current().version(), NEW, "the delta was applied");
        let mut asked = world.asked();
        assert_eq!(asked.remove(0), (LEFT, OLD), "{request:?}: the old map routes all keys left");
        // A batch get reads its groups concurrently, in any order.
        if matches!(request, Request::BatchGet { .. }) {
            asked.sort();
        }
        assert_eq!(asked, groups.into_iter().map(|group| (group, NEW)).collect::<Vec<_>>(), "{request:?}");
    }
}

#[tokio::test]
async fn a_misrouted_request_waits_for_a_newer_map_from_the_feeder() {
    for (request, expect, _) in table() {
        let world = World::start(false).await;
        let routes = Arc::clone(world.coordinator.routes());
        let feeding = async {
            // The feeder delivers the delta once a request waits for a newer version.
            let mut wanted = routes.wanted();
            tokio::time::timeout(TIMEOUT, wanted.wait_for(|wanted| wanted.is_above(OLD))).await.unwrap().unwrap();
            routes.advance(&delta()).unwrap();
        };
        let (answer, ()) = tokio::join!(world.handle(request.clone(), TIMEOUT), feeding);
        assert_eq!(answer.unwrap(), expect, "{request:?}");
        let first = world.asked()[0];
        let last = *world.asked().last().unwrap();
        assert_eq!((first.1, last.1), (OLD, NEW), "{request:?}");
    }
}

#[tokio::test]
async fn a_coordinator_that_never_catches_up_tries_until_the_deadline() {
    for (request, _, _) in table() {
        let world = World::start(false).await;
        let error = world.handle(request.clone(), Duration::from_millis(600)).await.unwrap_err();
        // A write's outcome is unknown only if the deadline interrupts its last attempt, whose response counts as lost.
        let cut_off = error.reason == Reason::TimeoutIndefinite && matches!(request, Request::Write { .. });
        assert!(error.reason == Reason::Timeout || cut_off, "{request:?}: {error}");
        assert_eq!(error.is_unknown(), cut_off, "{request:?}: {error}");
        let asked = world.asked();
        // The coordinator retries with the same map, since the rejection may have come from a lagging replica.
        assert!(asked.len() > 1 && asked.iter().all(|asked| *asked == (LEFT, OLD)), "{request:?}: {asked:?}");
        // Without backoff there would be thousands of requests.
        assert!(asked.len() < 100, "{request:?}: {}", asked.len());
    }
}

/// Longer than the initial attempt timeout.
const SLOW: Duration = Duration::from_millis(1_500);

#[tokio::test]
async fn the_attempt_timeout_grows_for_a_slow_operation() {
    let world = World::slow(true, SLOW).await;
    let expect = table()[2].1.clone();
    assert_eq!(world.handle(batch_get(), TIMEOUT).await.unwrap(), expect);
}

#[tokio::test]
async fn a_slow_digest_is_requested_only_once() {
    let world = World::slow(true, SLOW).await;
    let digest = world.coordinator.dispatcher().take_digest(LEFT, Instant::now() + TIMEOUT).await.unwrap();
    assert_eq!((digest.index, digest.digest, digest.rows), (5, 6, 7));
    assert_eq!(world.asked().len(), 1);
}

#[tokio::test]
async fn a_scan_page_ends_before_the_deadline_and_the_next_page_resumes() {
    let world = World::slow(true, Duration::from_millis(600)).await;
    world.coordinator.routes().advance(&delta()).unwrap();
    // Enough time to read one group, but not two.
    let limit = Duration::from_millis(1_100);
    let Request::Scan(mut asked) = scan(false) else { unreachable!() };
    for is_last in [false, true] {
        let page = world.handle(Request::Scan(asked.clone()), limit).await.unwrap();
        let Answer::Scan { count, cursor, .. } = page else { panic!("{page:?}") };
        assert_eq!((count, cursor.is_none()), (2, is_last));
        asked.cursor = cursor;
    }
}
