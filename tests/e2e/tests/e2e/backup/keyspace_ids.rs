//! A gRPC client that keeps a keyspace's id while another cluster takes over.

use std::path::Path;

use drover_client::NodeId;
use drover_testkit::cluster::build_with_version;
use drover_wire::proto::v1;

use super::standby::two_sites;
use super::*;
use crate::upgrade::{OWN_VERSION, cluster_version, replace};

impl Site {
    /// Creates `shop` and `payroll` after a keyspace that is then dropped, and backs them up. Returns their ids.
    async fn back_up_after_a_trial(&self) -> [u32; 2] {
        self.run(&[
            "keyspace create trial",
            "keyspace create shop",
            "keyspace create payroll",
            "put name shop --keyspace shop",
            "put name payroll --keyspace payroll",
            "keyspace drop trial --yes",
        ])
        .await;
        self.wait_dropped("trial").await;
        self.run(&["backup create REPO"]).await;
        [self.id_of("shop").await, self.id_of("payroll").await]
    }

    async fn id_of(&self, keyspace: &str) -> u32 {
        self.client.keyspace(keyspace).await.unwrap().keyspace_id()
    }

    async fn assert_unknown(&self, ids: [u32; 2]) {
        let address = format!("http://{}", self.cluster.nodes()[0].grpc_address());
        let mut stub = v1::kv_client::KvClient::connect(address).await.unwrap();
        for keyspace_id in ids {
            let options = Some(v1::Options { keyspace_id, ..Default::default() });
            let refusal = stub.get(v1::GetRequest { key: "name".into(), options }).await.unwrap_err();
            assert!(refusal.message().contains("no keyspace with id"), "{refusal}");
        }
    }

    async fn start_from(binary: &Path) -> Self {
        let cluster = one_node().prepare().unwrap();
        cluster.nodes()[0].set_binary(Some(binary.to_owned()));
        cluster.start_all(TIMEOUT).await.unwrap();
        let site = Self::of(cluster).await;
        cluster_version(&site.client, "0.8").await;
        site
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_id_of_the_source_is_unknown_after_a_promotion_and_after_a_restore() {
    let ((source, standby), restored) = tokio::join!(two_sites(one_node), Site::start(one_node()));
    let restored = Site { repository: source.repository.clone(), ..restored };
    let ids = source.back_up_after_a_trial().await;
    let _follower = standby.follow("");
    standby.wait_applied(&source).await;
    standby.run(&["standby promote REPO --yes"]).await;
    restored.run(&["restore REPO"]).await;
    for site in [standby, restored] {
        site.run(&["keyspace create later"]).await;
        site.assert_unknown(ids).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_standby_that_was_filled_at_version_0_8_gets_new_ids_from_its_follower_or_its_promotion() {
    let builds = tempfile::tempdir().unwrap();
    let old = build_with_version("0.8", builds.path()).unwrap();
    let (source, followed, promoted) =
        tokio::join!(Site::start_from(&old), Site::start_from(&old), Site::start_from(&old));
    let [followed, promoted] = [followed, promoted].map(|site| Site { repository: source.repository.clone(), ..site });
    let ids = source.back_up_after_a_trial().await;
    source
        .run(&[
            "put alias/k 1",
            "put adopted/k 2",
            "keyspace create alias --from-prefix alias/",
            "keyspace create adopted --from-prefix adopted/",
            "keyspace adopt adopted --wait",
            "keyspace quota shop --bytes 1GiB",
            "role create clerk --keyspace shop --read name",
            "backup create REPO",
        ])
        .await;
    let fill_and_upgrade = async |standby: &Site| {
        let mut follower = standby.follow("");
        standby.wait_applied(&source).await;
        follower.kill().await.unwrap();
        assert_eq!(standby.id_of("payroll").await, ids[0]);
        standby.expect("standby promote --last-applied --yes", 4, "--keep-keyspace-ids").await;
        replace(&standby.cluster, NodeId(1), &None).await;
        cluster_version(&standby.client, OWN_VERSION).await;
    };
    tokio::join!(fill_and_upgrade(&followed), fill_and_upgrade(&promoted));
    let roles = source.json("role list").await;

    promoted.run(&["standby promote --last-applied --yes"]).await;
    promoted.assert_unknown(ids).await;
    assert_eq!(promoted.contents().await, source.contents().await);
    assert_eq!(promoted.json("role list").await, roles);

    let _follower = followed.follow("");
    let is_renumbered = async || {
        let found = followed.client.keyspace_status("payroll", false).await.ok().map(|keyspace| keyspace.id);
        found.filter(|id| *id != ids[0]).ok_or("not yet")
    };
    eventually("the follower to renumber the keyspaces", is_renumbered).await;
    source.run(&["put later 1 --keyspace shop", "backup create REPO --incremental"]).await;
    followed.wait_applied(&source).await;
    followed.assert_unknown(ids).await;
    assert_eq!(followed.contents().await, source.contents().await);
    assert_eq!(followed.json("role list").await, roles);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_operator_can_accept_the_ids_of_a_standby_at_version_0_8() {
    let builds = tempfile::tempdir().unwrap();
    let old = build_with_version("0.8", builds.path()).unwrap();
    let (source, standby) = tokio::join!(Site::start_from(&old), Site::start_from(&old));
    let standby = Site { repository: source.repository.clone(), ..standby };
    source.back_up_after_a_trial().await;
    let _follower = standby.follow("");
    standby.wait_applied(&source).await;
    standby.run(&["standby promote REPO --yes --keep-keyspace-ids"]).await;
    assert_eq!(standby.contents().await, source.contents().await);
}
