//! Data directories and encrypted backups of the releases since 0.4, with the rows of every port.
//!
//! Each release's `record.sh` wrote them, with the output of the functions in its `clients.sh`. The tests run those functions again.

use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use tokio::process::Command;

use super::{finish_move, resume_at, start_at, unpack};
use crate::cli::Cli;
use crate::compat::{port_variables, recorded};
use crate::port::{wait_all_serving, with_all_ports, with_ports_of_0_4};
use crate::redis;
use crate::upgrade::{OWN_VERSION, cluster_version, replace};

const CLIENTS_OF_0_4: &[&str] = &["read_rows", "use_rows"];
const CLIENTS_OF_0_5: &[&str] = &["read_rows", "read_additions", "use_rows", "use_additions", "use_credentials"];
/// The last one waits a few seconds for the node to miss the lease of the killed process.
const CLIENTS_OF_0_6: &[&str] = &[
    "read_ranked",
    "use_ranked",
    "read_bucket_settings",
    "use_dead_letter",
    "use_credit",
    "read_notification_setting",
    "use_redelivery",
];

const CLIENTS_OF_0_7: &[&str] = &[
    "read_rows",
    "read_native_rows",
    "read_lifecycle_rules",
    "use_lifecycle_rules",
    "use_sweeper_timers",
    "read_leader_zones",
];

/// One node beside the files of a release's archive.
struct Site {
    cluster: Cluster,
    release: &'static str,
}

impl Site {
    fn new(release: &'static str, builder: ClusterBuilder) -> Self {
        Self { cluster: builder.nodes(1).prepare_without_ids().unwrap(), release }
    }

    async fn start(&self, archive: &str) {
        start_at(&self.cluster, unpack(&recorded(self.release, archive), &self.cluster)).await;
        wait_all_serving(&self.cluster).await;
    }

    async fn stdout(&self, mut command: Command) -> String {
        let output = command.current_dir(self.cluster.dir()).output().await.unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    async fn run(&self, line: &str) -> String {
        self.stdout(Cli::of(&self.cluster).command(&format!("--timeout 1m {line}"))).await
    }

    async fn restore(&self, options: &str) {
        self.run(&format!("restore backups --identity backup.key {options}")).await;
        wait_all_serving(&self.cluster).await;
    }

    fn assert_recorded(&self, name: &str, current: &str) {
        let released = std::fs::read_to_string(self.cluster.dir().join(format!("{name}.txt"))).unwrap();
        // S3's listings had milliseconds, which its headers lack.
        let in_seconds = |line: &str| match line.split_at_checked(19) {
            Some((time, rest)) if rest.len() == 6 && rest.ends_with("Z\n") => format!("{time}.000Z\n"),
            _ => line.to_owned(),
        };
        let released: String = released.split_inclusive('\n').map(in_seconds).collect();
        assert!(current == released, "{name}: {:?}", current.lines().zip(released.lines()).find(|(a, b)| a != b));
    }

    /// Asserts that a native scan, and then these functions of `clients.sh`, get what they got from the release.
    async fn assert_same_answers(&self, functions: &[&str]) {
        self.assert_recorded("native", &self.run("scan").await);
        self.assert_functions(functions).await;
    }

    async fn assert_functions(&self, functions: &[&str]) {
        for function in functions {
            let mut bash = Command::new("bash");
            bash.args(["-c", &format!(r#"source "$CLIENTS"; {function}"#)]);
            bash.envs(port_variables(self.release, &self.cluster));
            self.assert_recorded(function, &self.stdout(bash).await);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_directory_of_release_0_4_serves_every_port_and_its_move_finishes() {
    // Only `start.toml` names the keyspace of SQS.
    let site = Site::new("0.4", with_ports_of_0_4(Cluster::builder()));
    site.start("cluster.tar.gz").await;
    site.run("job resume 1").await;
    finish_move(&site.cluster.client().await.unwrap(), 1).await;
    site.assert_same_answers(CLIENTS_OF_0_4).await;

    // The old collections accept what only later row formats can store.
    let client = &mut redis::dial(&site.cluster.dialer(), &site.cluster.nodes()[0].redis_address()).await;
    let commands = format!("SADD set300 {}; SETBIT bits 100000000 1; XGROUP CREATE stream g 0", "m".repeat(5_000));
    assert_eq!(redis::pipeline(client, &commands).await, "1; 0; OK");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_encrypted_backup_of_release_0_4_restores_every_port() {
    let site = Site::new("0.4", with_ports_of_0_4(Cluster::builder()).set("sqs.keyspace", "queues"));
    site.start("backups.tar.gz").await;
    site.restore("").await;
    site.assert_same_answers(CLIENTS_OF_0_4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_directory_of_release_0_5_opens_whole_and_its_revert_can_be_undone() {
    let site = Site::new("0.5", with_all_ports(Cluster::builder()).with_tls());
    site.start("cluster.tar.gz").await;
    site.assert_same_answers(CLIENTS_OF_0_5).await;
    // No client has read the rows of the large transactions, so the node must find their locks by itself.
    site.cluster.wait_unlocked(TIMEOUT).await.unwrap();
    site.assert_same_answers(&["read_interrupted_transactions", "read_kept_history", "use_quotas", "use_revert"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_encrypted_backup_of_release_0_5_restores_every_port_and_the_access_keys() {
    let site = Site::new("0.5", with_all_ports(Cluster::builder()).with_tls());
    site.start("backups.tar.gz").await;
    site.restore("--with-tokens").await;
    site.assert_same_answers(CLIENTS_OF_0_5).await;
}

fn site_of_0_6() -> Site {
    Site::new("0.6", with_all_ports(Cluster::builder()).with_tls().set("redis.redeliver", "jobs*"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_directory_of_release_0_6_opens_whole_and_its_popped_jobs_return() {
    let site = site_of_0_6();
    site.start("cluster.tar.gz").await;
    site.assert_same_answers(
        &[&["read_audit_log", "use_timers", "read_rows", "read_additions", "use_revert", "use_spans"], CLIENTS_OF_0_6]
            .concat(),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_encrypted_backup_of_release_0_6_restores_every_port_its_quota_and_its_popped_jobs() {
    let site = Site::new("0.6", with_all_ports(Cluster::builder()).with_tls());
    let cluster = &site.cluster;
    let node = &site.cluster.nodes()[0];
    site.start("backups.tar.gz").await;
    site.restore("--with-settings").await;
    // Before the restore, the node's lease on its pops would keep the target from being empty.
    node.add_flags(&["--redis-redeliver", "jobs*"]);
    replace(cluster, node.id(), &None).await;
    wait_all_serving(cluster).await;
    site.assert_same_answers(&[&["read_rows", "read_additions"], CLIENTS_OF_0_6].concat()).await;
}

fn site_of_0_7() -> Site {
    Site::new("0.7", with_all_ports(Cluster::builder()).with_tls())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_directory_of_release_0_7_opens_whole_with_its_hold_revocation_rules_and_timers() {
    let site = site_of_0_7();
    site.start("cluster.tar.gz").await;
    assert!(site.cluster.nodes()[0].log().contains("the cluster version is 0.7"), "it served below the baseline");
    site.assert_same_answers(&[CLIENTS_OF_0_7, &["use_holds", "use_revocations"]].concat()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_sweeper_finds_the_dead_rows_of_release_0_7_that_no_hint_leads_to() {
    let site = site_of_0_7();
    site.start("cluster.tar.gz").await;
    site.assert_same_answers(&[CLIENTS_OF_0_7, &["use_holds", "use_revocations", "use_sweeper_walk"]].concat()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_files_of_release_0_7_expose_the_volume_of_another_node() {
    for volume in ["raftlog", "groups"] {
        let site = site_of_0_7();
        let other = site_of_0_7();
        resume_at(&site.cluster, unpack(&recorded("0.7", "cluster.tar.gz"), &site.cluster));
        unpack::<i64>(&recorded("0.7", "standby.tar.gz"), &other.cluster);
        let [own, foreign] = [&site, &other].map(|site| site.cluster.nodes()[0].data_dir().join(volume));
        std::fs::remove_dir_all(&own).unwrap();
        std::fs::rename(foreign, own).unwrap();
        let node = &site.cluster.nodes()[0];
        node.start().unwrap();
        node.wait_log("it belongs to node 1 of cluster", TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_encrypted_backup_of_release_0_7_restores_every_port_its_rules_and_its_timers() {
    let site = site_of_0_7();
    site.start("backups.tar.gz").await;
    site.restore("--with-settings").await;
    site.assert_same_answers(CLIENTS_OF_0_7).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_backup_of_release_0_7_with_too_long_a_key_is_refused_before_the_first_write() {
    let site = Site::new("0.7", Cluster::builder().set("limits.key_bytes", 8));
    start_at(&site.cluster, unpack(&recorded("0.7", "backups.tar.gz"), &site.cluster)).await;
    let mut restore = Cli::of(&site.cluster).command("--timeout 1m restore backups --identity backup.key");
    let output = restore.current_dir(site.cluster.dir()).output().await.unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("needs limits.key_bytes"), "{output:?}");
    assert_eq!(site.run("scan").await, "");
}

/// Promotes the standby that was killed in the middle of a round.
async fn promote_standby_of_0_7(promotion: &str) -> Site {
    let site = site_of_0_7();
    start_at(&site.cluster, unpack(&recorded("0.7", "standby.tar.gz"), &site.cluster)).await;
    // The release showed a part of the round.
    assert_eq!(site.run("scan").await, "a\tfull\ndeleted\tfull\n");
    site.assert_functions(&["read_standby", promotion]).await;
    wait_all_serving(&site.cluster).await;
    site
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_of_release_0_7_finishes_its_interrupted_round() {
    promote_standby_of_0_7("use_newest_backup").await.assert_functions(&["read_rows"]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_standby_of_release_0_7_undoes_its_interrupted_round() {
    promote_standby_of_0_7("use_last_applied").await;
}

const CLIENTS_OF_0_8: &[&str] = &["read_rows", "read_feeds", "read_ancestors", "use_jobs_in_flight"];

fn site_of_0_8() -> Site {
    Site::new("0.8", with_all_ports(Cluster::builder()).with_tls())
}

async fn assert_answers_of_the_node_of_0_8(site: &Site) {
    let of_the_node = &["read_history_id", "use_feeds", "use_timestamp_of_the_source"];
    site.assert_same_answers(&[CLIENTS_OF_0_8, of_the_node].concat()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_directory_of_release_0_8_opens_whole_with_its_feeds_history_and_popped_jobs() {
    let site = site_of_0_8();
    site.start("cluster.tar.gz").await;
    assert_answers_of_the_node_of_0_8(&site).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_data_directory_of_release_0_8_gives_the_same_answers_at_this_cluster_version() {
    let site = site_of_0_8();
    site.start("cluster.tar.gz").await;
    cluster_version(&site.cluster.client().await.unwrap(), OWN_VERSION).await;
    assert_answers_of_the_node_of_0_8(&site).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_encrypted_backup_of_release_0_8_restores_every_port_its_history_and_its_popped_jobs() {
    let site = site_of_0_8();
    site.start("backups.tar.gz").await;
    site.restore("--with-settings").await;
    site.assert_same_answers(CLIENTS_OF_0_8).await;
}
