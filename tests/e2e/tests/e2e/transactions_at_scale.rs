//! Transactions on hot keys and large ranges, and slow ones. The keys under `a` and under `z` are in different groups.

use std::io::{Seek, Write};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use drover_client::{Client, Error, Interval};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use futures::future::join_all;

use crate::cli::Cli;
use crate::upgrade::{OWN_VERSION, cluster_version};

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, OWN_VERSION).await;
    (cluster, client)
}

async fn fill(client: &Client, prefix: &str, count: u32) {
    let txn = client.begin();
    (0..count).for_each(|n| txn.put(format!("{prefix}{n:05}"), "row"));
    txn.commit().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn increments_snapshot_reads_and_range_deletes_need_no_second_run() {
    let (cluster, client) = start().await;
    let runs = &AtomicU32::new(0);
    // Rows in both groups, so that commits in one entry and in two phases meet at the counter, from different nodes.
    let worker = async |worker: u32| {
        for round in 0..4 {
            let row = &format!("{}/{worker}/{round}", ["a", "z"][worker as usize % 2]);
            let work = |txn: drover_client::Transaction| async move {
                runs.fetch_add(1, Ordering::Relaxed);
                txn.snapshot().scan(Interval::prefix("z"), false, 3).await?;
                txn.put(row.clone(), "row");
                txn.increment("z-count", 1)
            };
            client.transaction(work).await.unwrap();
        }
    };
    join_all((0..16).map(&worker)).await;
    assert_eq!(client.get("z-count").await.unwrap().unwrap().value, "64");
    assert_eq!(runs.load(Ordering::Relaxed), 64);

    // Each page starts at the beginning of the range, so together they cover over 100,000 rows.
    fill(&client, "b/", 5_000).await;
    let txn = client.begin();
    while let page @ [_, ..] = &txn.scan(Interval::prefix("b/"), false, 100).await.unwrap()[..] {
        page.iter().for_each(|(key, _)| txn.delete(key.clone()));
    }
    assert_eq!(txn.delete_range(Interval::all()).await, Ok(65));
    txn.commit().await.unwrap();
    assert_eq!(client.snapshot(None).scan(Interval::all(), false, 0).await, Ok(Vec::new()));

    fill(&client, "c/", 3).await;
    let feed = async |command: &str, input: &str| {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(input.as_bytes()).and_then(|()| file.rewind()).unwrap();
        let output = Cli::of(&cluster).command(command).stdin(file).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let script = "increment n\nincrement n -3\ndelete-range c/00001 c0\nsnapshot scan c -\n";
    assert_eq!(feed("txn run", script).await, "c/00000\trow\nn\t-2\n");
    let shown = feed("shell", "begin\nincrement n 5\ndel --prefix c/\nshow\ncommit\nscan\n").await;
    assert!(shown.contains("  delete c/00000\n") && shown.contains("  increment n 5\n"), "{shown}");
    assert!(shown.ends_with("\nn\t3\n"), "{shown}");

    feed("txn run", "increment script --ttl 1h\nincrement n --ttl 1h\n").await;
    let shown = feed("shell", "begin\nincrement shell 2 --ttl 1h\nshow\ncommit\n").await;
    assert!(shown.contains("  increment shell 2 --ttl 3600000ms\n"), "{shown}");
    for (key, expires) in [("script", true), ("shell", true), ("n", false)] {
        assert_eq!(client.get(key).await.unwrap().unwrap().expire_at.is_some(), expires, "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_transaction_that_outlasts_a_lease_commits_beside_a_writer_of_its_key() {
    let (_cluster, client) = start().await;
    let client = client.with_deadline(Duration::from_secs(60));
    let slow = client.transaction(|txn| async move {
        txn.get("a").await?;
        tokio::time::sleep(Duration::from_secs(4)).await;
        txn.put("z", "done");
        txn.put("a", "slow");
        Ok::<_, Error>(())
    });
    let writer = async {
        loop {
            client.put("a", "fast").await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        done = slow => done.unwrap(),
        never = writer => match never {},
    }
    assert_eq!(client.get("z").await.unwrap().unwrap().value, "done");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_slow_reader_of_a_counter_makes_none_of_its_writers_run_again() {
    let (_cluster, client) = start().await;
    let runs = &AtomicU32::new(0);
    let has_read = AtomicBool::new(false);
    let worker = async |worker: u32| {
        let mut commits = 0_u32;
        let mut commits_after = 0;
        while commits_after < 5 {
            let work = |txn: drover_client::Transaction| async move {
                runs.fetch_add(1, Ordering::Relaxed);
                txn.put(format!("a/{worker}"), "row");
                txn.increment("z-count", 1)
            };
            client.transaction(work).await.unwrap();
            commits += 1;
            commits_after += u32::from(has_read.load(Ordering::Relaxed));
        }
        commits
    };
    let reader_runs = &AtomicU32::new(0);
    let reader = async {
        let work = |txn: drover_client::Transaction| async move {
            reader_runs.fetch_add(1, Ordering::Relaxed);
            let count = txn.get("z-count").await?;
            tokio::time::sleep(Duration::from_millis(500)).await;
            txn.put("b-report", count.unwrap_or_default());
            Ok::<_, Error>(())
        };
        // Only the fourth run of a transaction has a reservation.
        while reader_runs.swap(0, Ordering::Relaxed) < 4 {
            client.transaction(work).await.unwrap();
        }
        has_read.store(true, Ordering::Relaxed);
    };
    let (commits, ()) = tokio::join!(join_all((0..8).map(&worker)), reader);
    let commits: u32 = commits.iter().sum();
    eprintln!("{} runs for {commits} commits", runs.load(Ordering::Relaxed));
    assert_eq!(runs.load(Ordering::Relaxed), commits);
    assert_eq!(client.get("z-count").await.unwrap().unwrap().value, commits.to_string());
}
