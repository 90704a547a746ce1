//! Crashes the keyspace driver at each of its steps, while old and new clients share a counter.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use drover_client::{AdoptOptions, Client, KeyspaceBootstrapState, KeyspaceOptions, KeyspaceState, KeyspacesStatus};
use drover_guards::{CrashPoint, Place};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Split, TIMEOUT};
use drover_testkit::wait::eventually;
use futures::future::select_all;

use crate::upgrade::{OWN_VERSION, cluster_version};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_adoption_survives_a_driver_crash_at_each_step() {
    let builder = Cluster::builder().data_groups(2).split(Split::At(vec![b"app/5".to_vec()]));
    let mut cluster = builder.start().await.unwrap();
    // This node has no replica of the catalog, so it learns of keyspaces through the route watch.
    let gateway = cluster.join().await.unwrap();
    let old = cluster.client_of(gateway).await.unwrap().with_deadline(2 * TIMEOUT);
    cluster_version(&old, OWN_VERSION).await;
    for n in 0..10 {
        old.put(format!("app/{n}"), "v").await.unwrap();
    }
    old.delete("app/3").await.unwrap();
    let mut expected = cluster.all_rows(gateway).await.unwrap();

    let mut points: Vec<_> = CrashPoint::all().filter(|point| point.to_string().starts_with("keyspace.")).collect();
    let bootstrap = CrashPoint::At(Place::KeyspaceBootstrap);
    points.retain(|point| *point != bootstrap);
    let is_over = AtomicBool::new(false);
    hold(&cluster, points.first());
    let crashes = async {
        for (n, point) in points.iter().enumerate() {
            crash(&cluster, *point, points.get(n + 1)).await;
        }
        is_over.store(true, Ordering::SeqCst);
    };
    let adoption = async {
        adopt(&old, "app").await;
        count(&old.keyspace("app").await.unwrap(), "n", &is_over).await
    };
    let ((), by_new, by_old) = tokio::join!(crashes, adoption, count(&old, "app/n", &is_over));

    // The bootstrap copy runs beside the purge, so it gets an adoption of its own.
    let app = wait_done(&old).await.keyspaces.remove(1);
    assert_eq!(app.state(), KeyspaceState::Complete);
    assert!(app.tries.unwrap().attempts >= points.len() as u64);
    hold(&cluster, Some(&bootstrap));
    adopt(&old, "empty").await;
    crash(&cluster, bootstrap, None).await;
    assert!(wait_done(&old).await.bootstrap.unwrap().tries.unwrap().attempts >= 2);

    expected.insert("app/n".into(), (by_new + by_old).to_string().into());
    assert_eq!(cluster.rows_through_every_node().await.unwrap(), expected);
    cluster.assert_replicas_equal().await.unwrap();
}

/// Increments a counter until `is_over`, and returns how often.
async fn count(client: &Client, key: &'static str, is_over: &AtomicBool) -> u64 {
    let mut increments = 0;
    while !is_over.load(Ordering::SeqCst) {
        client.increment(key, 1).await.unwrap();
        increments += 1;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    increments
}

async fn adopt(client: &Client, name: &str) {
    client.create_keyspace(name, KeyspaceOptions::from_prefix(format!("{name}/")), "test").await.unwrap();
    client.adopt_keyspace(name, AdoptOptions::default().max_pause(Duration::from_secs(60)), "test").await.unwrap();
}

fn hold(cluster: &Cluster, point: Option<&CrashPoint>) {
    cluster.nodes().iter().for_each(|node| node.arm(None, point.copied()).unwrap());
}

/// Kills and restarts the node that reaches `point`. Its successor runs until `next`.
async fn crash(cluster: &Cluster, point: CrashPoint, next: Option<&CrashPoint>) {
    let (held, at, _) =
        select_all(cluster.nodes().iter().map(|node| Box::pin(node.wait_held(point, 1, TIMEOUT)))).await;
    held.unwrap();
    let victim = &cluster.nodes()[at];
    victim.kill().unwrap();
    hold(cluster, next);
    victim.start_and_wait().await.unwrap();
}

async fn wait_done(client: &Client) -> KeyspacesStatus {
    eventually("the end of all adoptions", async || {
        let status = client.keyspaces(false).await.map_err(|error| error.to_string())?;
        let is_done = status.keyspaces.iter().all(|keyspace| !keyspace.holds_gc)
            && status.bootstrap.as_ref().is_some_and(|phase| phase.state() == KeyspaceBootstrapState::Complete);
        if is_done { Ok(status) } else { Err(format!("{status:?}")) }
    })
    .await
}
