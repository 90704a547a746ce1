//! A follower that runs for a long time: its failures, its listings and the limit of its lag.

use drover_minio::{BUCKET, CephProxy, Minio};

use super::standby::two_sites;
use super::*;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_follower_reports_a_lost_catalog_and_continues_after_a_repair() {
    let (source, standby) = two_sites(one_node).await;
    source.run(&["put k 1", "backup create REPO"]).await;
    let mut follower = standby.follow("");
    standby.wait_applied(&source).await;
    std::fs::remove_dir_all(format!("{}/catalog", source.repository)).unwrap();
    assert!(!standby.wait_status(1, "drover backup repair").await.contains(&source.repository));
    source.run(&["backup repair REPO", "put k 2", "backup create REPO --incremental"]).await;
    standby.wait_applied(&source).await;
    assert!(!standby.wait_status(0, "following").await.contains("failure"));
    standby.expect("get k", 0, "2").await;

    let _second = standby.follow("");
    assert_eq!(follower.wait().await.unwrap().code(), Some(5), "it has kept its epoch");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_idle_follower_lists_at_most_20_times_a_minute_and_exits_once_its_keys_are_rejected() {
    let minio = Minio::start();
    let (mut source, mut standby) = two_sites(one_node).await;
    let proxy = CephProxy::start(&minio);
    let file = standby.cluster.dir().join("keys");
    let write_keys = |secret: &str| {
        let keys =
            format!("[default]\naws_access_key_id = {}\naws_secret_access_key = {secret}\n", drover_minio::ACCESS_KEY);
        std::fs::write(&file, keys).unwrap();
    };
    for site in [&mut source, &mut standby] {
        site.repository = format!("s3://{BUCKET}/prod");
        site.env = minio.env();
    }
    write_keys(drover_minio::SECRET_KEY);
    standby.env.retain(|(name, _)| !name.contains("ACCESS_KEY"));
    standby.env.push(("AWS_SHARED_CREDENTIALS_FILE", file.display().to_string()));
    standby.env.push(("AWS_ENDPOINT_URL", proxy.endpoint().to_owned()));
    source.run(&["put k 1", "backup create REPO"]).await;
    let mut follower = standby.follow("");
    standby.wait_applied(&source).await;

    let before = proxy.listings();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let listings = proxy.listings() - before;
    assert!((1..=20).contains(&listings), "{listings}");

    write_keys("revoked");
    assert_eq!(tokio::time::timeout(2 * TIMEOUT, follower.wait()).await.unwrap().unwrap().code(), Some(5));
    standby.expect("standby status", 1, "the credentials were rejected").await;
    write_keys(drover_minio::SECRET_KEY);
    let _restarted = standby.follow("");
    standby.wait_status(0, "following").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_limit_of_the_lag_follows_the_schedule_and_not_backups_by_hand() {
    let (source, standby) = two_sites(one_node).await;
    let _schedule = source.command("backup schedule REPO --every 2h --full-every 1d").spawn().unwrap();
    let has_one = async || source.client.last_backups().await.unwrap().pop().ok_or("not yet");
    eventually("the first backup", has_one).await;
    let _follower = standby.follow("");
    for _ in 0..4 {
        standby.wait_applied(&source).await;
        let status = standby.client.keyspaces(false).await.unwrap().standby.unwrap();
        assert_eq!(Duration::from_millis(status.lag_limit_ms), 6 * HOUR + Duration::from_secs(60));
        source.run(&["backup create REPO --incremental"]).await;
    }
}
