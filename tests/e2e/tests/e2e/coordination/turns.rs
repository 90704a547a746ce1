//! Waiters for a lock get their turn, and store nothing.

use std::time::{Duration, Instant};

use drover_client::{Interval, WatchQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use rustix::process::Signal;

use super::locks::{RELAXED, relaxed};
use super::{Running, soon, start};
use crate::compat::released_binary;

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_gets_a_turn_from_a_busy_worker_and_writes_no_other_key() {
    let (_cluster, client, cli) = start(Cluster::builder().nodes(1)).await;
    let lock = async || soon(client.lock_with("l", relaxed())).await.unwrap().unwrap();
    let mut watch = client.watch(WatchQuery::new(Interval::prefix("l"))).await.unwrap();
    let mut held = lock().await;
    let mut waiter = Running::start(&mut cli.command(&format!("lock l {RELAXED} -- printenv DROVER_FENCING_TOKEN")));
    let began = Instant::now();
    let token: u64 = loop {
        assert!(began.elapsed() < TIMEOUT, "the waiter starves");
        if let Ok(line) = tokio::time::timeout(Duration::from_millis(200), waiter.line()).await {
            break line.parse().unwrap();
        }
        held.release().await.unwrap();
        held = lock().await;
    };
    assert!(token < held.token());
    assert_eq!(waiter.end().await, Some(0));

    client.put("last", "").await.unwrap();
    let other = loop {
        if let Some(event) = soon(watch.next()).await.unwrap().events.into_iter().find(|event| event.key != "l") {
            break event.key;
        }
    };
    assert_eq!(other, "last");

    held.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_last_release_shares_a_lock_with_this_one() {
    let binary = released_binary();
    let (cluster, _, cli) = start(Cluster::builder().nodes(1)).await;
    let released = |wait: &str| {
        let line = format!("lock l {RELAXED} --wait {wait} --endpoints {}", cluster.endpoints()[0]);
        Running::start(tokio::process::Command::new(&binary).args(line.split(' ')).kill_on_drop(true))
    };
    let mut old = released("0s");
    let first: u64 = old.line().await.parse().unwrap();
    let mut new = Running::start(&mut cli.command(&format!("lock l {RELAXED}")));
    assert_eq!(cli.run(&format!("lock l {RELAXED} --wait 0s")).await.code, 1);
    old.signal(Signal::TERM);
    assert_eq!(old.end().await, Some(0));
    let second: u64 = new.line().await.parse().unwrap();
    assert_eq!(released("0s").end().await, Some(1));
    let mut old = released("5m");
    new.signal(Signal::TERM);
    assert_eq!(new.end().await, Some(0));
    assert!(first < second && second < old.line().await.parse().unwrap());
}
