//! A node that is restored from an old disk image gives up its replicas and does not harm the leader.

use std::process::Command;

use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::NodeId;

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_restored_from_an_old_image_gives_up_its_replicas() {
    // Only the leader that received the acknowledgements knows of them, so avoid spurious elections.
    let cluster = Cluster::builder().data_groups(1).set("raft.election_max_ms", 2_000).start().await.unwrap();
    let leader = NodeId(1);
    let follower = cluster.node(NodeId(3));
    cluster.lead_all(leader).await.unwrap();
    let client = cluster.client_of(leader).await.unwrap().with_deadline(TIMEOUT);
    let image = cluster.dir().join("image");
    follower.kill().unwrap();
    assert!(Command::new("cp").arg("-a").args([follower.data_dir(), &image]).status().unwrap().success());
    follower.start_and_wait().await.unwrap();
    client.put("k", "acknowledged").await.unwrap();
    cluster.assert_replicas_equal().await.unwrap();

    follower.kill().unwrap();
    std::fs::remove_dir_all(follower.data_dir()).unwrap();
    std::fs::rename(&image, follower.data_dir()).unwrap();
    client.put("missed", "v").await.unwrap();
    follower.start().unwrap();
    follower.wait_log("gave up its replicas", TIMEOUT).await.unwrap();
    assert!(follower.log().contains("restored from an older copy"), "{}", follower.log());
    client.put("after", "v").await.unwrap();
    assert_eq!(client.get("k").await.unwrap().unwrap().value, "acknowledged");
    assert!(!cluster.node(leader).log().contains(" ERROR "), "{}", cluster.node(leader).log());
}
