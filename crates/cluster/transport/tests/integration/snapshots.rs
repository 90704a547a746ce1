use std::collections::BTreeMap;
use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use drover_rafttypes::{SnapshotDir, SnapshotMeta, StoredMembership, TypeConfig, encode_snapshot_meta, encode_vote};
use drover_transport::{GroupNetwork, Snapshot, Tuning};
use drover_types::{GroupId, Reason};
use drover_wire::proto::v1;
use drover_wire::status_to_error;
use futures::{FutureExt, stream};
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::SnapshotResponse;

use crate::endpoint::{Appends, Recorder, collect, leader_vote, log_id};
use crate::garbage::RawPeer;
use crate::node::{GROUP, REPLICA, TestNode, eventually, options, tuning};
use crate::proxy::Proxy;
use crate::streams::option;

type Files = BTreeMap<String, Vec<u8>>;

fn meta() -> SnapshotMeta {
    SnapshotMeta { last_log_id: Some(log_id(2, 30)), last_membership: StoredMembership::default() }
}

/// Several large files and a few small ones.
fn files(seed: u8) -> Files {
    let noise = |n: u32, length: u32| (0..length).map(|i| (i.wrapping_mul(2_654_435_761 + n) >> 13) as u8).collect();
    let mut files: Files = (0..6).map(|n| (format!("00000{n}.sst"), noise(n, 1 << 20))).collect();
    files.insert("MANIFEST".into(), vec![seed; 100]);
    files.insert("sub/empty".into(), vec![]);
    files.insert("sub/again".into(), noise(0, 1 << 20));
    files
}

fn snapshot(under: &Path, name: &str, files: &Files) -> Snapshot {
    let dir = under.join(name);
    for (name, content) in files {
        let path = dir.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    Snapshot { meta: meta(), snapshot: SnapshotDir::new(dir) }
}

async fn pair(tuning: Tuning) -> (TestNode, TestNode, Arc<Recorder>) {
    let a = TestNode::start_with(options(1, 1, 1, tuning)).await;
    let b = TestNode::start(2).await;
    let recorder = Arc::new(Recorder::new(Appends::Never));
    b.set_group(GROUP, Arc::<Recorder>::clone(&recorder));
    (a, b, recorder)
}

async fn network(from: &TestNode, address: &str) -> GroupNetwork {
    from.pool.raft_network(GROUP).new_snapshot_client(2, &drover_rafttypes::Node::new(address, REPLICA)).await
}

async fn send(
    network: &mut GroupNetwork,
    snapshot: Snapshot,
) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
    network.full_snapshot(leader_vote(3), snapshot, pending(), option()).await
}

/// Starts a transfer and cuts the connection once at least `bytes` have arrived.
async fn send_in_part(from: &TestNode, to: &TestNode, proxy: &Proxy, snapshot: Snapshot, bytes: u64) {
    let mut network = network(from, &proxy.address).await;
    assert_eq!(from.call(to.id, "x").await, Ok(1));
    let connects = from.stats_of(to.id).connects;
    proxy.hold_after(bytes + (1 << 18));
    let received = || to.stats_of(from.id).snapshot_bytes_received;
    let cutting = async {
        eventually("enough bytes have arrived", || received() >= bytes).await;
        proxy.cut();
    };
    let (broken, ()) = tokio::join!(send(&mut network, snapshot), cutting);
    std::assert_matches!(broken, Err(StreamingError::Unreachable(_)));
    eventually("the connection is replaced", || from.stats_of(to.id).connects > connects).await;
}

fn staged(node: &TestNode) -> Files {
    let mut files = Files::new();
    collect(&node.service.staging.join(GROUP.to_string()), Path::new(""), &mut files);
    files
}

#[tokio::test]
async fn a_snapshot_arrives_whole_and_leaves_nothing_behind() {
    let (a, b, recorder) = pair(Tuning { snapshot_chunk_bytes: 100_000, ..tuning() }).await;
    let mut network = network(&a, &b.address).await;
    let sent = snapshot(a.dir.path(), "s", &files(1));
    let response = send(&mut network, sent).await.unwrap();
    assert_eq!(response.vote, leader_vote(3));
    assert_eq!(*recorder.installed.lock().unwrap(), [files(1)]);
    assert_eq!(staged(&b), Files::new());
    assert!(!a.dir.path().join("s").exists());
    let sent = a.stats_of(b.id);
    let received = b.stats_of(a.id);
    assert_eq!(sent.snapshot_bytes_sent, TOTAL, "duplicate content is sent once");
    assert_eq!(received.snapshot_bytes_received, sent.snapshot_bytes_sent);
    assert_eq!((sent.snapshots_sent, received.snapshots_received), (1, 1));
}

#[tokio::test]
async fn a_peer_below_the_version_floor_gets_no_snapshot() {
    let old = drover_transport::PeerOptions { version: "0.8.4".to_owned(), ..options(2, 1, 2, tuning()) };
    let a = TestNode::start(1).await;
    let b = TestNode::start_with(old).await;
    b.set_group(GROUP, Arc::new(Recorder::new(Appends::Never)));
    for (floor, is_sent) in [("0.9", false), ("0.8", true)] {
        let mut factory = a.pool.raft_network(GROUP).with_version_floor(|| floor.parse().unwrap());
        let mut network = factory.new_snapshot_client(2, &drover_rafttypes::Node::new(&b.address, REPLICA)).await;
        assert_eq!(send(&mut network, snapshot(a.dir.path(), floor, &files(1))).await.is_ok(), is_sent);
        assert_eq!(b.stats_of(a.id).snapshot_bytes_received > 0, is_sent);
    }
}

/// Bytes of [`files`] that have to be sent.
const TOTAL: u64 = (6 << 20) + 100;

fn small_chunks() -> Tuning {
    Tuning { snapshot_chunk_bytes: 64 << 10, ..tuning() }
}

/// With full-size chunks, the second would arrive only after the stall timeout.
#[tokio::test]
async fn at_a_low_rate_a_snapshot_comes_in_small_chunks() {
    let slow = Tuning { snapshot_bytes_per_second: Some(2 << 20), snapshot_chunk_bytes: 8 << 20, ..tuning() };
    // A whole chunk would take four seconds, which either side would treat as a stall.
    let slow = Tuning { snapshot_stall_ms: 3_000, ..slow };
    let a = TestNode::start_with(options(1, 1, 1, slow)).await;
    let b = TestNode::start_with(options(2, 1, 2, Tuning { snapshot_stall_ms: 3_000, ..tuning() })).await;
    let recorder = Arc::new(Recorder::new(Appends::Never));
    b.set_group(GROUP, Arc::<Recorder>::clone(&recorder));
    let large = Files::from([1, 2].map(|n| (format!("{n}.sst"), vec![n; 8 << 20])));
    let mut network = network(&a, &b.address).await;
    send(&mut network, snapshot(a.dir.path(), "s", &large)).await.unwrap();
    assert_eq!(*recorder.installed.lock().unwrap(), [large]);
}

#[tokio::test]
async fn an_interrupted_transfer_resumes_even_with_a_newer_snapshot() {
    let (a, b, recorder) = pair(small_chunks()).await;
    let proxy = Proxy::start(b.address.clone()).await;
    let first = snapshot(a.dir.path(), "first", &files(1));
    send_in_part(&a, &b, &proxy, first, 7 << 19).await;
    let before = a.stats_of(b.id).snapshot_bytes_sent;
    let mut network = network(&a, &proxy.address).await;
    send(&mut network, snapshot(a.dir.path(), "second", &files(2))).await.unwrap();
    assert_eq!(*recorder.installed.lock().unwrap(), [files(2)]);
    assert!(a.stats_of(b.id).snapshot_bytes_sent - before <= TOTAL - (7 << 19));
    assert!(b.stats_of(a.id).snapshot_bytes_received <= TOTAL, "nothing arrived twice");
}

#[tokio::test]
async fn a_later_round_reads_only_new_files_and_those_of_a_failed_transfer() {
    let (a, b, recorder) = pair(small_chunks()).await;
    let checked = Arc::new(std::sync::Mutex::new(Vec::new()));
    let names = Arc::clone(&checked);
    let mut factory = a.pool.raft_network(GROUP).with_snapshot_check(move |path| {
        names.lock().unwrap().push(path.file_name().unwrap().to_str().unwrap().to_owned());
        Box::pin(async { Ok(()) })
    });
    let mut network = factory.new_snapshot_client(2, &drover_rafttypes::Node::new(&b.address, REPLICA)).await;
    let tables = Files::from([1, 2, 3].map(|n| (format!("{n}.sst"), vec![n; 1_000])));
    let store = snapshot(a.dir.path(), "store", &tables);
    let mut round = async |names: &[&str]| {
        let dir = a.dir.path().join("checkpoint");
        std::fs::create_dir(&dir).unwrap();
        for name in names {
            std::fs::hard_link(store.snapshot.path().join(name), dir.join(name)).unwrap();
        }
        let sent = send(&mut network, Snapshot { meta: meta(), snapshot: SnapshotDir::new(dir) }).await;
        (sent.is_ok(), std::mem::take(&mut *checked.lock().unwrap()).join(" "))
    };
    b.service.free_bytes.store(1, Ordering::SeqCst);
    assert_eq!(round(&["1.sst", "2.sst"]).await, (false, "1.sst 2.sst".to_owned()));
    assert_eq!(round(&["1.sst", "2.sst", "3.sst"]).await, (false, "3.sst".to_owned()));
    b.service.free_bytes.store(u64::MAX, Ordering::SeqCst);
    // The receiver finds damage that came after the check, and the sender then checks again.
    std::fs::write(store.snapshot.path().join("1.sst"), [0; 1_000]).unwrap();
    assert_eq!(round(&["1.sst"]).await, (false, String::new()));
    std::fs::write(store.snapshot.path().join("1.sst"), &tables["1.sst"]).unwrap();
    assert_eq!(round(&["1.sst", "2.sst", "3.sst"]).await, (true, "1.sst 2.sst 3.sst".to_owned()));
    assert_eq!(*recorder.installed.lock().unwrap(), [tables]);
}

/// Like [`pair`], with a receiver of this release.
async fn pair_with_release(release: &str) -> (TestNode, TestNode, Arc<Recorder>) {
    let receiver = drover_transport::PeerOptions { version: release.to_owned(), ..options(2, 1, 2, tuning()) };
    let a = TestNode::start(1).await;
    let b = TestNode::start_with(receiver).await;
    let recorder = Arc::new(Recorder::new(Appends::Never));
    b.set_group(GROUP, Arc::<Recorder>::clone(&recorder));
    (a, b, recorder)
}

/// A client in a cluster of `version`. Before it reads `name`, it waits for the result of that file's check.
async fn network_with_check(
    from: &TestNode,
    to: &TestNode,
    version: &'static str,
    name: &'static str,
    check: impl Future<Output = Result<(), String>> + Send + 'static,
) -> GroupNetwork {
    let check = check.boxed().shared();
    let factory = from.pool.raft_network(GROUP).with_version_floor(move || version.parse().unwrap());
    let mut factory = factory.with_snapshot_check(move |path| match path.ends_with(name) {
        true => check.clone().boxed(),
        false => std::future::ready(Ok(())).boxed(),
    });
    factory.new_snapshot_client(2, &drover_rafttypes::Node::new(&to.address, REPLICA)).await
}

/// Completes once the node has started to check this many tables.
fn tables_checked(node: &TestNode, count: u64) -> impl Future<Output = ()> + Send + use<> {
    let service = Arc::clone(&node.service);
    eventually("the tables are checked", move || service.table_checks.load(Ordering::SeqCst) >= count)
}

#[tokio::test]
async fn the_receiver_checks_the_first_tables_before_the_sender_reads_the_last() {
    let (a, b, recorder) = pair_with_release("0.9.0").await;
    let mut network = network_with_check(&a, &b, "0.9", "000005.sst", tables_checked(&b, 5).map(Ok)).await;
    send(&mut network, snapshot(a.dir.path(), "s", &files(1))).await.unwrap();
    assert_eq!(*recorder.installed.lock().unwrap(), [files(1)]);
    assert_eq!(*recorder.checked.lock().unwrap(), [true]);
    assert_eq!(b.service.table_checks.load(Ordering::SeqCst), 6, "each table is checked once");
    assert_eq!(a.stats_of(b.id).snapshot_bytes_sent, TOTAL);
}

#[tokio::test]
async fn a_table_that_fails_its_check_leaves_the_inspection_to_the_installation() {
    let (a, b, recorder) = pair(tuning()).await;
    let mut tables = files(1);
    tables.insert("000002.sst".into(), b"invalid".to_vec());
    send(&mut network(&a, &b.address).await, snapshot(a.dir.path(), "s", &tables)).await.unwrap();
    assert_eq!(*recorder.checked.lock().unwrap(), [false]);
}

#[tokio::test]
async fn a_damaged_file_is_not_sent_and_the_next_sender_keeps_the_files_before_it() {
    let (a, b, recorder) = pair_with_release("0.9.0").await;
    let damaged = tables_checked(&b, 3).map(|()| Err("the sender's store is corrupt".to_owned()));
    let mut network = network_with_check(&a, &b, "0.9", "000003.sst", damaged).await;
    let refused = send(&mut network, snapshot(a.dir.path(), "s", &files(1))).await.unwrap_err();
    assert!(refused.to_string().contains("the sender's store is corrupt"), "{refused}");
    assert_eq!(staged(&b).len(), 3);
    assert!(recorder.installed.lock().unwrap().is_empty());

    // The next sender offers the files before it knows any checksum.
    let other = TestNode::start(3).await;
    let pause = tokio::time::sleep(Duration::from_millis(300)).map(Ok);
    let mut network = network_with_check(&other, &b, "0.9", "000000.sst", pause).await;
    send(&mut network, snapshot(other.dir.path(), "s", &files(1))).await.unwrap();
    assert_eq!(*recorder.installed.lock().unwrap(), [files(1)]);
    assert_eq!(other.stats_of(b.id).snapshot_bytes_sent, TOTAL - (3 << 20));
}

#[tokio::test]
async fn a_peer_of_release_0_8_is_offered_no_file_before_all_are_read() {
    let (a, b, recorder) = pair_with_release("0.8.4").await;
    let staging = b.service.staging.clone();
    let nothing_offered = async move {
        tokio::time::sleep(Duration::from_millis(200)).await;
        if staging.exists() { Err("a file was offered early".to_owned()) } else { Ok(()) }
    };
    let mut network = network_with_check(&a, &b, "0.8", "000005.sst", nothing_offered).await;
    send(&mut network, snapshot(a.dir.path(), "s", &files(1))).await.unwrap();
    assert_eq!(*recorder.installed.lock().unwrap(), [files(1)]);
}

/// At the base rate, the transfer would take 48 s.
#[tokio::test]
async fn the_snapshot_of_a_degraded_group_exceeds_the_base_rate_while_the_log_is_idle() {
    let slow = Tuning { snapshot_bytes_per_second: Some(128 << 10), snapshot_chunk_bytes: 32 << 10, ..tuning() };
    let (a, b, recorder) = pair(slow).await;
    a.pool.adapt_snapshot_rate(drover_transport::LogSyncs::default);
    let mut network = network(&a, &b.address).await;
    let sending = send(&mut network, snapshot(a.dir.path(), "s", &files(1)));
    tokio::time::timeout(Duration::from_secs(40), sending).await.unwrap().unwrap();
    assert_eq!(*recorder.installed.lock().unwrap(), [files(1)]);
}

#[tokio::test]
async fn an_installation_outlives_its_connection_and_ends_with_one_success() {
    let (a, b, recorder) = pair(tuning()).await;
    let proxy = Proxy::start(b.address.clone()).await;
    let mut network = network(&a, &proxy.address).await;
    let held = recorder.installing.lock().await;
    let cutting = async {
        eventually("the installation starts", || !recorder.installed.lock().unwrap().is_empty()).await;
        assert!(!a.dir.path().join("s").exists(), "the checkpoint is freed before the installation");
        let connects = a.stats_of(b.id).connects;
        proxy.cut();
        eventually("the connection is replaced", || a.stats_of(b.id).connects > connects).await;
        drop(held);
    };
    let (sent, ()) = tokio::join!(send(&mut network, snapshot(a.dir.path(), "s", &files(1))), cutting);
    assert_eq!(sent.unwrap().vote, leader_vote(3));
    assert_eq!(*recorder.installed.lock().unwrap(), [files(1)]);
    let stats = a.stats_of(b.id);
    assert_eq!((stats.snapshots_sent, stats.snapshot_bytes_sent), (1, TOTAL));
}

#[tokio::test]
async fn a_node_without_free_space_refuses_and_discards_a_snapshot() {
    let (a, b, recorder) = pair(Tuning { snapshot_bytes_per_second: Some(4 << 20), ..small_chunks() }).await;
    b.service.free_bytes.store(TOTAL - 1, Ordering::SeqCst);
    let mut network = network(&a, &b.address).await;
    let refused = send(&mut network, snapshot(a.dir.path(), "first", &files(1))).await.unwrap_err();
    assert!(refused.to_string().contains("no free space"), "{refused}");
    assert_eq!((b.stats_of(a.id).snapshot_bytes_received, staged(&b)), (0, Files::new()));

    // The disk fills up during the transfer.
    b.service.free_bytes.store(u64::MAX, Ordering::SeqCst);
    let filling = async {
        eventually("a part has arrived", || b.stats_of(a.id).snapshot_bytes_received > 0).await;
        b.service.free_bytes.store(0, Ordering::SeqCst);
    };
    let second = snapshot(a.dir.path(), "second", &files(1));
    let (refused, ()) = tokio::join!(send(&mut network, second), filling);
    assert!(refused.unwrap_err().to_string().contains("no free space"));
    assert_eq!(staged(&b), Files::new());
    assert!(recorder.installed.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_snapshot_is_not_read_if_the_peer_refuses_it() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    let mut network = network(&a, &b.address).await;
    let nothing = Snapshot { meta: meta(), snapshot: SnapshotDir::new(a.dir.path().join("nothing")) };
    let refused = send(&mut network, nothing).await.unwrap_err().to_string();
    assert!(refused.contains("does not hold replica") && !refused.contains("cannot be read"), "{refused}");
}

#[tokio::test]
async fn a_restarted_sender_skips_staged_data() {
    let (a, b, recorder) = pair(small_chunks()).await;
    let proxy = Proxy::start(b.address.clone()).await;
    send_in_part(&a, &b, &proxy, snapshot(a.dir.path(), "s", &files(1)), 5 << 20).await;
    drop(a);
    let again = TestNode::start(1).await;
    let mut network = network(&again, &b.address).await;
    send(&mut network, snapshot(again.dir.path(), "s", &files(1))).await.unwrap();
    assert_eq!(*recorder.installed.lock().unwrap(), [files(1)]);
    assert!(again.stats_of(b.id).snapshot_bytes_sent <= TOTAL - (5 << 20));
    assert!(b.stats_of(again.id).snapshot_bytes_received <= TOTAL, "nothing arrived twice");
}

#[tokio::test]
async fn a_cancelled_transfer_ends_and_the_next_one_succeeds() {
    let slow = Tuning { snapshot_bytes_per_second: Some(1 << 20), snapshot_chunk_bytes: 1 << 19, ..tuning() };
    let (a, b, recorder) = pair(slow).await;
    let mut slow = network(&a, &b.address).await;
    let (stop, stopped) = tokio::sync::oneshot::channel();
    let cancel = async move {
        let _ = stopped.await;
        ReplicationClosed::new("enough")
    };
    let sending = slow.full_snapshot(leader_vote(3), snapshot(a.dir.path(), "s", &files(1)), cancel, option());
    let stopping = async {
        eventually("some data has arrived", || b.stats_of(a.id).snapshot_bytes_received > 0).await;
        stop.send(()).unwrap();
    };
    let (result, ()) = tokio::join!(sending, stopping);
    std::assert_matches!(result, Err(StreamingError::Closed(_)));
    assert!(recorder.installed.lock().unwrap().is_empty());
    let other = TestNode::start(3).await;
    let mut quick = network(&other, &b.address).await;
    send(&mut quick, snapshot(other.dir.path(), "s", &files(1))).await.unwrap();
    assert_eq!(*recorder.installed.lock().unwrap(), [files(1)]);
}

#[tokio::test]
async fn a_staged_file_that_was_damaged_is_found_and_sent_again() {
    let (a, b, recorder) = pair(small_chunks()).await;
    let proxy = Proxy::start(b.address.clone()).await;
    send_in_part(&a, &b, &proxy, snapshot(a.dir.path(), "s", &files(1)), 5 << 19).await;
    let mut network = network(&a, &proxy.address).await;
    let dir = b.service.staging.join(GROUP.to_string());
    let (name, mut content) = staged(&b).into_iter().find(|(_, content)| content.len() == 1 << 20).unwrap();
    content[1_000] ^= 1;
    std::fs::write(dir.join(name), content).unwrap();
    let damaged = send(&mut network, snapshot(a.dir.path(), "s", &files(1))).await.unwrap_err();
    assert!(damaged.to_string().contains("sent again"), "{damaged}");
    assert!(recorder.installed.lock().unwrap().is_empty());
    send(&mut network, snapshot(a.dir.path(), "s", &files(1))).await.unwrap();
    assert_eq!(*recorder.installed.lock().unwrap(), [files(1)]);
}

#[tokio::test]
async fn a_snapshot_for_a_group_without_replica_is_refused() {
    let a = TestNode::start(1).await;
    let b = TestNode::start(2).await;
    let mut network = network(&a, &b.address).await;
    let refused = send(&mut network, snapshot(a.dir.path(), "s", &files(1))).await.unwrap_err();
    assert!(refused.to_string().contains("does not hold replica 3 of group 7"), "{refused}");
    assert!(!b.service.staging.exists());
}

fn offer(names: &[&str], content: &[u8]) -> v1::OfferSnapshotRequest {
    let file = |name: &&str| v1::SnapshotFile {
        name: (*name).to_owned(),
        bytes: content.len() as u64,
        checksum: Bytes::copy_from_slice(&xxhash_rust::xxh3::xxh3_128(content).to_be_bytes()),
    };
    v1::OfferSnapshotRequest {
        group_id: GROUP.0,
        vote: Some(encode_vote(&leader_vote(3))),
        meta: Some(encode_snapshot_meta(&meta())),
        files: names.iter().map(file).collect(),
        snapshot_id: "it".into(),
        replica_id: REPLICA.0,
    }
}

fn chunk(offset: u64, data: &'static [u8]) -> v1::SnapshotChunk {
    let crc = crc_fast::crc32_iscsi(data);
    let group_id = GROUP.0;
    let snapshot_id = "it".to_owned();
    v1::SnapshotChunk { group_id, snapshot_id, file: 0, offset, data: Bytes::from_static(data), crc }
}

async fn reason<T>(call: impl Future<Output = Result<T, tonic::Status>>) -> Reason {
    match tokio::time::timeout(Duration::from_secs(30), call).await.unwrap() {
        Ok(_) => panic!("the request was accepted"),
        Err(status) => status_to_error(&status).reason,
    }
}

#[tokio::test]
async fn an_offer_with_path_traversal_is_refused() {
    let (_a, b, _) = pair(tuning()).await;
    let outside = b.dir.path().join("outside");
    let peer = RawPeer::connect_as(&b, 1).await;
    let absolute = outside.to_str().unwrap();
    for name in ["../outside", "../../outside", absolute, "a/../../outside", "..", "", "a\0b"] {
        let offered = peer.client().offer_snapshot(peer.request(offer(&["fine", name], b"hello"))).await;
        assert_eq!(reason(async { offered }).await, Reason::InvalidArgument, "{name:?}");
    }
    assert!(!outside.exists() && !b.service.staging.exists());
}

#[tokio::test]
async fn invalid_chunks_are_refused_and_the_transfer_continues() {
    let (_a, b, recorder) = pair(tuning()).await;
    let peer = RawPeer::connect_as(&b, 1).await;
    let send = |chunks: Vec<v1::SnapshotChunk>| {
        let request = peer.request(stream::iter(chunks));
        let mut client = peer.client();
        async move { client.send_snapshot(request).await.map(|response| response.into_inner().received_bytes) }
    };
    let install = |id: &str| {
        let vote = Some(encode_vote(&leader_vote(3)));
        let request =
            v1::InstallSnapshotRequest { group_id: GROUP.0, vote, snapshot_id: id.to_owned(), replica_id: REPLICA.0 };
        let request = peer.request(request);
        let mut client = peer.client();
        async move { client.install_snapshot(request).await }
    };
    assert_eq!(reason(send(vec![chunk(0, b"hello")])).await, Reason::FailedPrecondition, "not offered");
    let offered = peer.client().offer_snapshot(peer.request(offer(&["f"], b"hello world"))).await.unwrap();
    assert_eq!(offered.into_inner().have_bytes, [0]);
    assert_eq!(send(vec![chunk(0, b"hello")]).await.unwrap(), 5);
    let table = [
        (v1::SnapshotChunk { crc: 1, ..chunk(5, b" world") }, Reason::InvalidArgument),
        (chunk(0, b"hello"), Reason::InvalidArgument),
        (chunk(6, b"world"), Reason::InvalidArgument),
        (chunk(5, b" worlds"), Reason::InvalidArgument),
        (chunk(u64::MAX, b"w"), Reason::InvalidArgument),
        (v1::SnapshotChunk { file: 1, ..chunk(5, b" world") }, Reason::InvalidArgument),
        (v1::SnapshotChunk { snapshot_id: "other".into(), ..chunk(5, b" world") }, Reason::FailedPrecondition),
        (v1::SnapshotChunk { group_id: 99, ..chunk(5, b" world") }, Reason::FailedPrecondition),
    ];
    for (bad, expect) in table {
        assert_eq!(reason(send(vec![bad.clone()])).await, expect, "{bad:?}");
    }
    assert_eq!(reason(install("it")).await, Reason::FailedPrecondition, "incomplete");
    assert_eq!(send(vec![chunk(5, b" world")]).await.unwrap(), 6);
    assert_eq!(reason(install("other")).await, Reason::FailedPrecondition);
    install("it").await.unwrap();
    install("it").await.expect("a repeated install request succeeds");
    assert_eq!(*recorder.installed.lock().unwrap(), [Files::from([("f".to_owned(), b"hello world".to_vec())])]);
}

#[tokio::test]
async fn a_later_offer_ends_the_earlier_transfer() {
    let (_a, b, _) = pair(tuning()).await;
    let old = RawPeer::connect_as(&b, 1).await;
    let new = RawPeer::connect_as(&b, 3).await;
    old.client().offer_snapshot(old.request(offer(&["f"], b"hello world"))).await.unwrap();
    let taken = old.client().send_snapshot(old.request(stream::iter([chunk(0, b"hello")]))).await.unwrap();
    assert_eq!(taken.into_inner().received_bytes, 5);
    let have = new.client().offer_snapshot(new.request(offer(&["g"], b"hello world"))).await.unwrap();
    assert_eq!(have.into_inner().have_bytes, [5], "content is reused across senders");
    let mut client = old.client();
    let late = client.send_snapshot(old.request(stream::iter([chunk(5, b" world")])));
    assert_eq!(reason(late).await, Reason::FailedPrecondition);
}

#[tokio::test]
async fn an_abandoned_transfer_expires() {
    let b = TestNode::start_with(options(2, 1, 2, Tuning { snapshot_keep_ms: 300, ..tuning() })).await;
    b.set_group(GROUP, Arc::new(Recorder::new(Appends::Never)));
    let peer = RawPeer::connect_as(&b, 1).await;
    peer.client().offer_snapshot(peer.request(offer(&["f"], b"hello world"))).await.unwrap();
    let sent = peer.request(stream::iter([chunk(0, b"hello")]));
    peer.client().send_snapshot(sent).await.unwrap();
    eventually("the staged files are removed", || staged(&b).is_empty()).await;
    let late = peer.request(stream::iter([chunk(5, b" world")]));
    let mut client = peer.client();
    assert_eq!(reason(client.send_snapshot(late)).await, Reason::FailedPrecondition);
}

#[tokio::test]
async fn an_abandoned_transfer_stops_reserving_space_and_keeps_its_files() {
    let b = TestNode::start_with(options(2, 1, 2, Tuning { snapshot_stall_ms: 1_000, ..tuning() })).await;
    let other = GroupId(GROUP.0 + 1);
    for group in [GROUP, other] {
        b.set_group(group, Arc::new(Recorder::new(Appends::Never)));
    }
    b.service.free_bytes.store(12, Ordering::SeqCst);
    let peer = RawPeer::connect_as(&b, 1).await;
    let offer_to = async |group: GroupId| {
        let request = v1::OfferSnapshotRequest { group_id: group.0, ..offer(&["f"], b"hello world") };
        peer.client().offer_snapshot(peer.request(request)).await.map(|response| response.into_inner().have_bytes)
    };
    offer_to(GROUP).await.unwrap();
    peer.client().send_snapshot(peer.request(stream::iter([chunk(0, b"hello")]))).await.unwrap();
    assert_eq!(reason(offer_to(other)).await, Reason::DiskFull);
    let admitted = async {
        while offer_to(other).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), admitted).await.unwrap();
    b.service.free_bytes.store(u64::MAX, Ordering::SeqCst);
    assert_eq!(offer_to(GROUP).await.unwrap(), [5]);
}
