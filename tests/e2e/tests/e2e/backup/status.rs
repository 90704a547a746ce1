//! The cluster shows when backups stop.

use drover_client::NodeId;

use super::schedule::read_until;
use super::*;

async fn wait_metrics(site: &Site, holds: impl Fn(&str) -> bool) {
    let scrape = async || {
        let all = crate::tls::metrics(&site.cluster, site.cluster.node(NodeId(1))).await.unwrap();
        let found: String = all.lines().filter(|line| line.starts_with("drover_backup_")).collect();
        if holds(&found) { Ok(()) } else { Err(found) }
    };
    eventually("the metrics of backups", scrape).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_schedule_shows_after_its_hold_and_a_restart_until_it_is_retired() {
    let site = Site::start(one_node()).await;
    let mut schedule = site.command("backup schedule REPO --every 1s --full-every 1d --label prod").spawn().unwrap();
    read_until(&mut schedule.stdout, "full backup").await;
    schedule.kill().await.unwrap();
    site.cluster.node(NodeId(1)).kill().unwrap();
    site.cluster.start_all(TIMEOUT).await.unwrap();
    let last = site.client.last_backups().await.unwrap().remove(0);
    site.wait_past(Timestamp::new(site.client.now().await.unwrap().physical().saturating_add_ms(3_001), 0)).await;
    site.expect("backup status", 1, "every 1s, overdue").await;
    let time = format!(r#"success_timestamp_seconds{{repository="prod"}} {}"#, last.at.physical().unix_ms() / 1_000);
    wait_metrics(&site, |all| all.contains(&time) && all.contains(r#"period_seconds{repository="prod"} 1"#)).await;

    site.expect("backup create REPO --prefix nothing --label prod", 0, "belongs to backups of other keys").await;
    site.expect("backup status", 1, "every 1s, overdue").await;

    // Only the first two share a label.
    site.run(&["backup create REPO-2", "backup create REPO-2/../backups-2/", "backup create REPO-2 --prefix a"]).await;
    site.expect("backup create REPO --label a/b", 2, "repository name").await;
    site.expect("backup retire prod", 0, "retired").await;
    site.expect("backup retire prod", 1, "no repository").await;
    let listed = site.json("backup status").await;
    let mut partial: Vec<_> =
        listed["repositories"].as_array().unwrap().iter().map(|one| one["partial"].as_bool()).collect();
    partial.sort();
    assert_eq!(partial, [Some(false), Some(true)]);
    wait_metrics(&site, |all| all.contains("repo-") && !all.contains("prod")).await;
}
