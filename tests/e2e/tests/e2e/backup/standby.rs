//! `drover standby`. `drill` covers the ports, and the nemesis cell `standby` kills the follower and the nodes.

use drover_client::Reason;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

use super::*;
use crate::auth::tokens::encrypted_repository;
use crate::recovery::{apply_and_start, plan};

impl Site {
    pub(super) fn follow(&self, flags: &str) -> Child {
        let mut command = self.command(&format!("standby follow REPO {flags}"));
        command.stdout(Stdio::null()).stderr(Stdio::inherit()).spawn().unwrap()
    }

    /// Waits until this standby has the newest backup in the repository of `source`, and returns its status.
    pub(super) async fn wait_applied(&self, source: &Site) -> Value {
        let newest = source.json("backup show REPO").await["at"].take();
        let has_it = async || {
            let output = self.command("standby status --json").output().await.unwrap();
            let status = serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()["standby"].take();
            let time = |at: &Value| at.as_str().map(|at| at.parse::<Timestamp>().unwrap());
            if time(&status["backup_time"]) >= time(&newest) { Ok(status) } else { Err(status) }
        };
        eventually("the standby to apply the backup", has_it).await
    }

    /// Waits until `standby status` exits with `code` and prints `part`.
    pub(super) async fn wait_status(&self, code: i32, part: &str) -> String {
        let shows_it = async || {
            let output = self.command("standby status").output().await.unwrap();
            let shown = String::from_utf8(output.stdout).unwrap();
            if output.status.code() == Some(code) && shown.contains(part) { Ok(shown) } else { Err(shown) }
        };
        eventually(part, shows_it).await
    }

    /// The definitions of the keyspaces, and the rows of each.
    pub(super) async fn contents(&self) -> Vec<String> {
        let mut all = Vec::new();
        for one in self.client.keyspaces(false).await.unwrap().keyspaces {
            let client = self.client.keyspace(&one.name).await.unwrap();
            let rows = client.scan(ScanQuery::new(Interval::all())).into_stream();
            let rows: Vec<_> =
                rows.map_ok(|row| (row.key, row.version.value, row.version.expire_at)).try_collect().await.unwrap();
            let quota = one.quota.map(|quota| quota.bytes);
            all.push(format!("{} {:?} {} {quota:?}: {rows:?}", one.name, one.prefix, one.refuse));
        }
        all.sort();
        all
    }

    pub(super) async fn wait_dropped(&self, name: &str) {
        let is_gone = async || self.client.keyspace_status(name, false).await.map_or(Ok(()), |_| Err("listed"));
        eventually("the keyspace to be dropped", is_gone).await;
    }
}

pub(super) async fn two_sites(builder: fn() -> ClusterBuilder) -> (Site, Site) {
    let (source, standby) = tokio::join!(Site::start(builder()), Site::start(builder()));
    let standby = Site { repository: source.repository.clone(), ..standby };
    (source, standby)
}

pub(super) fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_raw(child.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_follows_refuses_writes_and_is_promoted_to_the_newest_backup() {
    let (source, standby) = two_sites(one_node).await;
    source.run(&["put kept 1", "put deleted 1", "put expires 1", "backup create REPO"]).await;
    source.expect("standby follow REPO", 4, "has data").await;
    source.expect("standby promote REPO --yes", 4, "not a standby").await;
    source.expect("standby status", 1, "not a standby").await;
    let mut follower = standby.follow("");
    let first = standby.wait_applied(&source).await;
    assert_eq!(standby.client.put("k", "v").await.unwrap_err().reason, Reason::FailedPrecondition);
    for line in ["del kept", "keyspace create a", "backup create REPO-2"] {
        standby.expect(line, 4, "standby").await;
    }

    let before = source.rows(None).await;
    source.client.put_ttl("expires", "2", Duration::from_millis(1)).await.unwrap();
    source.client.put_ttl("lasts", "2", HOUR).await.unwrap();
    source.run(&["del deleted", "keyspace create a", "put k v --keyspace a", "backup create REPO --incremental"]).await;
    standby.wait_applied(&source).await;
    assert_eq!(standby.contents().await, source.contents().await);
    assert_eq!(standby.rows(Some(text(&first["consistent_at"]).parse().unwrap())).await, before);

    signal(&follower, Signal::STOP);
    source.run(&["put kept 3", "backup create REPO --incremental"]).await;
    let expected = source.contents().await;
    source.run(&["put lost 4"]).await;
    standby.expect("standby promote REPO", 2, "--yes").await;
    standby.expect("standby promote REPO --yes", 0, "promoted with the data of backup").await;
    assert_eq!(standby.contents().await, expected);

    standby.run(&["put kept 5"]).await;
    source.run(&["backup create REPO --incremental"]).await;
    signal(&follower, Signal::CONT);
    assert!(follower.wait().await.unwrap().success());
    standby.expect("standby follow REPO", 0, "was promoted").await;
    standby.expect("get kept", 0, "5").await;
    standby.expect("get lost", 1, "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_standby_follows_keyspaces_and_compares_where_the_chains_do_not_meet() {
    let (source, standby) = two_sites(|| Cluster::builder().data_groups(2)).await;
    source
        .run(&["put a/1 v", "put b/1 v", "put z v", "keyspace create c", "put 1 v --keyspace c", "backup create REPO"])
        .await;
    let mut follower = standby.follow("");
    let incremental = "backup create REPO --incremental";
    let full = "backup create REPO";
    let rounds: [&[&str]; 6] = [
        &["keyspace create a --from-prefix a/", "keyspace create b --from-prefix b/", "put a/2 v", incremental],
        &["keyspace adopt a --wait", "del a/1", "keyspace quota c --bytes 1", "keyspace drop b --yes", incremental],
        &["keyspace legacy a refuse", "put 3 v --keyspace a", "del z", full],
        &[
            "keyspace drop a --yes",
            "keyspace drop c --yes",
            "WAIT",
            "keyspace create c",
            "put 2 v --keyspace c",
            incremental,
        ],
        &["put a/4 v", "keyspace create d", "keyspace quota d --bytes 1MiB", incremental],
        &["keyspace quota d --remove", "del a/4", incremental],
    ];
    for round in rounds {
        for line in round {
            match *line {
                "WAIT" => drop(tokio::join!(source.wait_dropped("a"), source.wait_dropped("c"))),
                line => source.run(&[line]).await,
            }
        }
        standby.wait_applied(&source).await;
        assert_eq!(standby.contents().await, source.contents().await, "after {round:?}");
    }

    // The backup with the deletion is pruned while no follower runs.
    follower.kill().await.unwrap();
    source.run(&["del b/1", incremental, "put y v", full, "backup prune REPO --keep-last 1"]).await;
    let mut follower = standby.follow("");
    standby.wait_applied(&source).await;
    assert_eq!(standby.contents().await, source.contents().await);

    // The changes up to a new chain are damaged.
    signal(&follower, Signal::STOP);
    source.run(&["del y"]).await;
    let damaged = source.json(incremental).await;
    source.run(&[&format!("{full} --at {}", text(&damaged["at"]))]).await;
    std::fs::remove_dir_all(format!("{}/data/{}", source.repository, text(&damaged["id"]))).unwrap();
    signal(&follower, Signal::CONT);
    standby.wait_applied(&source).await;
    assert_eq!(standby.contents().await, source.contents().await);

    let second = standby.follow("");
    assert_eq!(follower.wait().await.unwrap().code(), Some(5), "the second follower takes over");

    // An empty cluster that takes the first one's place must not erase the standby.
    let rebuilt = Site { repository: source.repository.clone(), ..Site::start(one_node()).await };
    rebuilt.run(&[full]).await;
    standby.expect("standby promote REPO --yes", 4, "choose one with --source").await;
    assert_eq!(standby.contents().await, source.contents().await);

    // A recovery may lose rows, so it voids what the standby has applied.
    drop(second);
    standby.cluster.kill_all().unwrap();
    apply_and_start(&standby.cluster, &plan(&standby.cluster, &[1, 2, 3]).await).await;
    standby.expect("put k v", 4, "standby").await;
    standby.expect("standby promote --last-applied --yes", 4, "no whole backup").await;
    let id = source.client.cluster_id().await.unwrap();
    standby.run(&[&format!("standby promote REPO --yes --source {id}")]).await;
    assert_eq!(Site::of(standby.cluster).await.contents().await, source.contents().await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn users_and_tokens_follow_an_encrypted_repository_with_their_removals_on_minio() {
    let minio = drover_minio::Minio::start();
    let (mut source, mut standby) = two_sites(|| one_node().with_tls()).await;
    for site in [&mut source, &mut standby] {
        site.repository = format!("s3://{}/prod", drover_minio::BUCKET);
        site.env = minio.env();
    }
    let (to, from) = encrypted_repository(&source.cluster);
    let [recipient, identity] =
        [(&to, "--recipient"), (&from, "--identity")].map(|(line, flag)| &line[line.find(flag).unwrap()..]);
    source.run(&["role create old --read=", "role create new --read=", "user create app --role old"]).await;
    source.run(&["user create left --role old", "token create left --ttl 1d", "balance set dead_after 17m"]).await;
    let revoked = source.client.create_token("app", HOUR).await;
    let extended = source.client.create_token("app", HOUR).await;
    source.run(&[&format!("backup create REPO --with-tokens {recipient}")]).await;
    standby.run(&["user create local --role monitor", "balance set leader_zones own"]).await;
    standby.expect("standby follow REPO", 4, "identity").await;
    let _follower = standby.follow(identity);
    standby.wait_applied(&source).await;
    assert_eq!(standby.client.tokens().await.unwrap().len(), 3);

    source.client.revoke_token(&revoked.unwrap().id).await.unwrap();
    source.client.extend_token(&extended.unwrap().id, None).await.unwrap();
    source.run(&["user delete left", "user grant app new", "user revoke app old", "role delete old"]).await;
    source.run(&[&format!("backup create REPO --incremental --with-tokens {recipient}")]).await;
    standby.wait_applied(&source).await;
    source.run(&["user create local --role monitor", &format!("backup create REPO --incremental {recipient}")]).await;
    standby.expect("user list", 0, "local").await;
    standby.run(&[&format!("standby promote REPO --yes {identity}")]).await;
    let [old, new] = [&source, &standby].map(|site| site.client.export_access_with_tokens());
    assert_eq!(new.await.unwrap(), old.await.unwrap());
    assert!(standby.expect("balance show", 0, "17m").await.contains("own"));
}
