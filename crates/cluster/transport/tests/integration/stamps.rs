//! Stamps expose a restored directory, and never an honest one. Both nodes restart for each meeting.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_transport::Stamps;
use drover_types::{NodeId, Reason};
use drover_wire::proto::v1;
use drover_wire::proto::v1::internal_client::InternalClient;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::node::{TestNode, eventually, options, tuning};

const NOW_MS: u64 = 1_800_000_000_000;

struct Running {
    node: TestNode,
    evidence: Arc<OnceLock<String>>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Running {
    async fn start(id: u64, log: &Path) -> Self {
        Self::start_with(id, log, async {}).await
    }

    async fn start_with(id: u64, log: &Path, allowed: impl Future<Output = ()> + Send + 'static) -> Self {
        let evidence = Arc::new(OnceLock::new());
        let reported = Arc::clone(&evidence);
        let stamps = Stamps::open(log, rand::random()).unwrap().on_exposure(move |why| {
            reported.set(why.to_owned()).unwrap();
            false
        });
        let node = TestNode::start_stamped(options(id, 1, id as u8, tuning()), Some(stamps)).await;
        let stop = CancellationToken::new();
        let task = tokio::spawn(Arc::clone(&node.pool).exchange_stamps(allowed, stop.clone()));
        Self { node, evidence, stop, task }
    }

    async fn reaches(&self, other: &Self) -> bool {
        self.node.pool.set_address(other.node.id, &other.node.address);
        self.node.call(other.node.id, "x").await.is_ok()
    }

    async fn identify(&self, stamp: u64) -> Option<v1::Witness> {
        let mut client = InternalClient::connect(format!("http://{}", self.node.address)).await.unwrap();
        Some(client.identify(v1::IdentifyRequest { node_id: 1, stamp, ..Default::default() }).await.ok()?.into_inner())
    }

    /// The highest stamp from node 1.
    async fn heard(&self) -> u64 {
        self.identify(0).await.unwrap().heard
    }

    async fn wait_heard_above(&self, stamp: u64) {
        let polls = async {
            while self.heard().await <= stamp {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), polls).await.unwrap();
    }

    /// Returns whether the node was exposed.
    async fn stop(self) -> bool {
        self.stop.cancel();
        self.task.await.unwrap();
        self.node.pool.close();
        self.evidence.get().is_some()
    }
}

fn dirs<const N: usize>() -> [TempDir; N] {
    std::array::from_fn(|_| tempfile::tempdir().unwrap())
}

fn image_of(log: &TempDir) -> TempDir {
    let [image] = dirs();
    std::fs::copy(log.path().join(Stamps::FILE), image.path().join(Stamps::FILE)).unwrap();
    image
}

/// Runs node 1 until the peer has a new stamp. Returns false if the peer exposes it instead.
async fn meets(log: &TempDir, peer_id: u64, peer_log: &TempDir) -> bool {
    let node = Running::start(1, log.path()).await;
    let peer = Running::start(peer_id, peer_log.path()).await;
    let before = peer.heard().await;
    let is_accepted = node.reaches(&peer).await;
    if is_accepted {
        peer.wait_heard_above(before).await;
    }
    assert_eq!((node.stop().await, peer.stop().await), (!is_accepted, false));
    is_accepted
}

/// Hazard H104.
#[tokio::test]
async fn only_an_older_image_is_exposed_whichever_side_connects() {
    let [log, peer_log, without_stamps, damaged] = dirs();
    assert!(meets(&log, 2, &peer_log).await);
    let image = image_of(&log);
    let peer_image = image_of(&peer_log);
    assert!(meets(&log, 2, &peer_log).await);
    let mut bytes = std::fs::read(log.path().join(Stamps::FILE)).unwrap();
    bytes[5] ^= 0x40;
    std::fs::write(damaged.path().join(Stamps::FILE), bytes).unwrap();
    for old in [&image_of(&image), &without_stamps, &damaged] {
        assert!(!meets(old, 2, &peer_log).await);
        let node = Running::start(1, old.path()).await;
        let peer = Running::start(2, peer_log.path()).await;
        assert!(!peer.reaches(&node).await);
        assert_eq!((node.stop().await, peer.stop().await), (true, false));
    }
    assert!(meets(&image, 2, &peer_image).await, "the whole cluster was restored");
}

#[tokio::test]
async fn a_node_that_may_not_send_stamps_yet_is_a_witness_after_a_crash() {
    let [log, image, peer_log] = dirs();
    let peer = Running::start_with(2, peer_log.path(), std::future::pending()).await;
    let node = Running::start(1, log.path()).await;
    assert!(node.reaches(&peer).await);
    eventually("the stamp is saved", || peer_log.path().join(Stamps::FILE).exists()).await;
    let crashed = image_of(&peer_log);
    assert_eq!((node.stop().await, peer.stop().await), (false, false));
    assert!(!meets(&image, 2, &crashed).await);
}

#[tokio::test]
async fn a_restored_node_does_not_catch_up_away_from_its_witness() {
    let [log, image, witness, stranger] = dirs();
    assert!(meets(&log, 2, &witness).await);
    for _ in 0..5 {
        let node = Running::start(1, image.path()).await;
        let other = Running::start(3, stranger.path()).await;
        // Node 3 refuses the handshakes for node 2, which thus stays unreachable.
        node.node.pool.set_address(NodeId(2), &other.node.address);
        let before = other.heard().await;
        assert!(node.reaches(&other).await);
        other.wait_heard_above(before).await;
        assert_eq!((node.stop().await, other.stop().await), (false, false));
    }
    assert!(!meets(&image, 2, &witness).await);
}

#[tokio::test]
async fn every_peer_accepts_a_new_log_even_if_the_clock_went_back() {
    let [log, second, third, lost, lost_again] = dirs();
    Stamps::forgive(log.path(), NOW_MS).unwrap();
    assert!(meets(&log, 2, &second).await && meets(&log, 3, &third).await);
    Stamps::forgive(lost.path(), NOW_MS + 1).unwrap();
    assert!(meets(&lost, 2, &second).await && meets(&lost, 3, &third).await && meets(&lost, 3, &third).await);
    assert!(!meets(&log, 2, &second).await);

    assert!(!meets(&lost_again, 2, &second).await);
    Stamps::forgive(lost_again.path(), 0).unwrap();
    assert!(meets(&lost_again, 2, &second).await && meets(&lost_again, 3, &third).await);
}

#[tokio::test]
async fn a_node_that_cannot_write_connects_but_sends_no_new_stamp() {
    let [log, peer_log] = dirs();
    assert!(meets(&log, 2, &peer_log).await);
    let obstacle = log.path().join("STAMPS.tmp");
    std::fs::create_dir(&obstacle).unwrap();
    let node = Running::start(1, log.path()).await;
    let peer = Running::start(2, peer_log.path()).await;
    assert!(node.reaches(&peer).await);
    assert_eq!(peer.identify(99).await, None, "a stamp needs a session");
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!((node.stop().await, peer.stop().await), (false, false));
    std::fs::remove_dir(obstacle).unwrap();
    assert!(meets(&log, 2, &peer_log).await);
}

#[tokio::test]
async fn a_release_without_stamps_is_refused_once_its_node_has_sent_one() {
    let [log, peer_log, stranger] = dirs();
    assert!(meets(&log, 2, &peer_log).await);
    for (dir, expected) in [(&stranger, Ok(1)), (&peer_log, Err(Reason::WrongNode))] {
        let old = TestNode::start(1).await;
        let peer = Running::start(2, dir.path()).await;
        for (from, to) in [(&old, &peer.node), (&peer.node, &old)] {
            from.pool.set_address(to.id, &to.address);
            assert_eq!(from.call(to.id, "x").await.map_err(|error| error.reason), expected);
        }
        assert!(!peer.stop().await);
    }
}

#[tokio::test]
async fn more_peers_than_fit_a_round_take_turns() {
    let [log, peer_logs @ ..] = dirs::<12>();
    let node = Running::start(1, log.path()).await;
    let mut peers = Vec::new();
    for (id, dir) in (2..).zip(&peer_logs) {
        let peer = Running::start(id, dir.path()).await;
        assert!(node.reaches(&peer).await);
        peers.push(peer);
    }
    for peer in &peers {
        peer.wait_heard_above(1).await;
    }
}

/// Hazard H105.
#[tokio::test]
async fn a_second_process_is_refused_and_neither_is_exposed() {
    let [log, peer_log, copied] = dirs();
    let original = Running::start(1, log.path()).await;
    let peer = Running::start(2, peer_log.path()).await;
    assert!(original.reaches(&peer).await && peer.reaches(&original).await);
    peer.wait_heard_above(0).await;
    let copy = Running::start(1, copied.path()).await;
    assert!(!copy.reaches(&peer).await);
    eventually("the copy has a verdict", || copy.task.is_finished()).await;
    assert!(copy.node.pool.replaced().borrow().as_ref().unwrap().message.contains("node 1 is already running"));
    peer.wait_heard_above(peer.heard().await).await;
    assert_eq!((copy.stop().await, original.stop().await), (false, false));
}

#[tokio::test]
async fn the_file_matches_its_golden_bytes() {
    let file = |body: &[u8]| [body, &crc_fast::crc32_iscsi(body).to_be_bytes()[..]].concat();
    let [log] = dirs();
    let path = log.path().join("STAMPS");
    std::fs::write(&path, file(b"\x0a\x04\x08\x01\x10\x05\x12\x04\x08\x01\x10\x06\x18\x03\x20\x07")).unwrap();
    Stamps::forgive(log.path(), 0).unwrap();
    let forgiven = file(b"\x0a\x04\x08\x01\x10\x05\x12\x04\x08\x01\x10\x06\x18\x87\x80\x80\x80\x04\x20\x07");
    assert_eq!(std::fs::read(path).unwrap(), forgiven);
    assert_eq!(Running::start(2, log.path()).await.heard().await, 6);
}
