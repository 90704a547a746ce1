//! What backups, restores, promotions and recoveries do to feeds.

use drover_client::{Detail, FeedQuery, Reason};

use super::standby::two_sites;
use super::*;
use crate::feeds::{detail, drain, end_of, keys, query};
use crate::recovery::{apply_and_start, plan};

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_and_an_own_restore_are_changes_and_another_cluster_gets_the_feeds_broken() {
    let (source, target) = two_sites(one_node).await;
    let mut feed = source.client.feed(query("kept", "")).await.unwrap();
    source.client.feed(query("dropped", "")).await.unwrap();
    let written = source.client.put("a", "1").await.unwrap();
    assert_eq!(source.json("backup create REPO").await["rows"], 1, "a position is no row");
    source.run(&["feed drop dropped", "put a 2", &format!("revert --key a --to {written} --yes"), "del a"]).await;
    source.run(&["restore REPO --with-settings"]).await;
    assert_eq!(keys(&drain(&source.client, &mut feed).await), ["a"; 5]);
    assert_eq!(source.client.feeds().await.unwrap().feeds.len(), 1);

    let mut local = target.client.feed(query("local", "z")).await.unwrap();
    target.run(&["restore REPO"]).await;
    assert_eq!(end_of(&mut local).await.detail(), Some(&Detail::FeedBroken));
    assert_eq!(detail(target.client.feed(query("kept", "")).await), Detail::FeedBroken);
    target.expect("feed read kept --drain", 4, "run `drover feed drop kept`").await;

    source.cluster.kill_all().unwrap();
    apply_and_start(&source.cluster, &plan(&source.cluster, &[1]).await).await;
    source.expect("feed read kept --drain", 4, "recovered").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_of_writes_interrupts_a_feed_and_a_promotion_breaks_it() {
    let (source, standby) = two_sites(one_node).await;
    let mut feed = source.client.feed(query("kept", "")).await.unwrap();
    source.run(&["feed read dropped --prefix a --drain", "backup create REPO"]).await;
    let _follower = standby.follow("");
    standby.wait_applied(&source).await;
    standby.expect("feed read new --prefix a", 4, "standby").await;
    source.run(&["feed drop dropped", "standby stop-writes REPO"]).await;
    let stopped = end_of(&mut feed).await;
    assert_eq!((stopped.reason, stopped.detail()), (Reason::FailedPrecondition, None));

    standby.run(&["standby promote REPO --yes"]).await;
    assert_eq!(detail(standby.client.feed(query("kept", "")).await), Detail::FeedBroken);
    assert_eq!(detail(standby.client.feed(FeedQuery::existing("dropped")).await), Detail::FeedNotFound);
    standby.run(&["feed drop kept", "feed read kept --prefix a --drain"]).await;

    source.run(&["standby resume-writes", "put a 1"]).await;
    assert_eq!(keys(&drain(&source.client, &mut feed).await), ["a"]);
}
