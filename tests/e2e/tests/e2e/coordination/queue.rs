//! The order in which waiters get a lock.

use std::time::Duration;

use drover_client::{Client, Interval};
use drover_testkit::Cluster;
use rustix::process::Signal;

use super::locks::{RELAXED, relaxed};
use super::{Running, soon, start};
use crate::compat::released_binary;

async fn queued(client: &Client, waiters: u64) {
    soon(async {
        while client.count(Interval::prefix("l\0drover-waiter/"), None).await.unwrap() != waiters {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_gets_its_turn_and_a_dead_one_loses_it() {
    let (_cluster, client, cli) = start(Cluster::builder().nodes(1)).await;
    let lock = async || soon(client.lock_with("l", relaxed())).await.unwrap().unwrap();
    let mut held = lock().await;
    let mut waiter = Running::start(&mut cli.command(&format!("lock l {RELAXED} -- printenv DROVER_FENCING_TOKEN")));
    queued(&client, 1).await;
    for _ in 0..5 {
        held.release().await.unwrap();
        held = lock().await;
    }
    assert!(waiter.line().await.parse::<u64>().unwrap() < held.token());
    assert_eq!(waiter.end().await, Some(0));

    tokio::select! {
        _ = lock() => panic!("the lock is held"),
        () = queued(&client, 1) => {}
    }
    queued(&client, 0).await;

    let dead = Running::start(&mut cli.command(&format!("lock l {RELAXED}")));
    queued(&client, 1).await;
    dead.signal(Signal::KILL);
    assert_eq!(dead.end().await, None);
    held.release().await.unwrap();
    let held = client.lock_with("l", relaxed().wait(Duration::ZERO)).await.unwrap().unwrap();
    assert_eq!(client.count(Interval::prefix("l"), None).await.unwrap(), 1);

    for (ttl, warns) in [("8s", true), ("9s", false)] {
        let refused = cli.run(&format!("lock l --wait 0s --timeout 1m --ttl {ttl}")).await;
        assert_eq!((refused.code, refused.err.contains("failover")), (1, warns), "{}", refused.err);
    }
    held.release().await.unwrap();

    // The longest name leaves no space for a ticket.
    let name = "n".repeat(drover_kv::Limits::default().key_bytes);
    let lock = async || client.lock_with(name.clone(), relaxed().wait(Duration::from_millis(100))).await.unwrap();
    let (first, second) = (lock().await, lock().await);
    assert!(first.is_some() && second.is_none());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_last_release_shares_a_lock_with_queued_waiters() {
    let binary = released_binary();
    let (cluster, client, cli) = start(Cluster::builder().nodes(1)).await;
    let released = |wait: &str| {
        let line = format!("lock l {RELAXED} --wait {wait} --endpoints {}", cluster.endpoints()[0]);
        Running::start(tokio::process::Command::new(&binary).args(line.split(' ')).kill_on_drop(true))
    };
    let mut old = released("0s");
    let first: u64 = old.line().await.parse().unwrap();
    let mut new = Running::start(&mut cli.command(&format!("lock l {RELAXED}")));
    queued(&client, 1).await;
    old.signal(Signal::TERM);
    assert_eq!(old.end().await, Some(0));
    let second: u64 = new.line().await.parse().unwrap();
    assert_eq!(released("0s").end().await, Some(1));
    let mut old = released("5m");
    new.signal(Signal::TERM);
    assert_eq!(new.end().await, Some(0));
    assert!(first < second && second < old.line().await.parse().unwrap());
}
