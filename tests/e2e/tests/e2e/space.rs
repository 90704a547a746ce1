//! A node frees the space of overwritten and deleted values by itself.

use std::time::{Duration, Instant};

use drover_testkit::Cluster;
use drover_testkit::load::random_value;
use drover_types::NodeId;

/// Keeps the default flush interval. With a short one, the light writer's many files would trigger compactions.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn space_is_freed_beside_a_light_writer() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("storage.gc_retention_ms", 20_000);
    let cluster = builder.start().await.unwrap();
    let client = cluster.client().await.unwrap();
    let value = random_value(500_000);
    let deleted = || (0..320).map(|n| format!("deleted {n}"));
    for key in (0..320).map(|n| format!("overwritten {}", n % 8)).chain(deleted()) {
        client.put(key, value.clone()).await.unwrap();
    }
    for key in deleted() {
        client.delete(key).await.unwrap();
    }
    let store = cluster.node(NodeId(1)).data_dir().join("groups/2/store-1");
    // A compaction may delete a file after it is listed.
    let size = |file: std::fs::DirEntry| file.metadata().map_or(0, |metadata| metadata.len());
    let store_bytes = || std::fs::read_dir(&store).unwrap().map(|file| size(file.unwrap())).sum::<u64>();
    let started = Instant::now();
    while store_bytes() >= 40_000_000 {
        assert!(started.elapsed() < Duration::from_secs(180), "{} bytes remain", store_bytes());
        client.put("light", "writer").await.unwrap();
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    eprintln!("{} bytes remain after {:?}", store_bytes(), started.elapsed());
}
