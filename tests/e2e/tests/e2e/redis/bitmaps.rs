//! Bitmaps of real sizes.

use drover_testkit::Cluster;

use super::collections::wait_rows;
use super::{Redis, pipeline, text};

#[tokio::test(flavor = "multi_thread")]
async fn a_bitmap_stores_only_the_pages_that_were_written() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let client = &mut redis.client(1).await;
    let commands =
        "SET a x EX 900; SETBIT a 4294967295 1; STRLEN a; BITCOUNT a; BITPOS a 1 1; BITPOS a 0 5000; PERSIST a";
    assert_eq!(pipeline(client, commands).await, "OK; 0; 536870912; 5; 4294967295; 40000; 1");
    wait_rows(&redis, 3).await;
    assert!(text(client, "BITOP NOT b a").await.contains("nothing was changed"));
    assert!(text(client, "APPEND a x").await.contains("maximum allowed size"));
    let commands = "BITOP OR b a absent; RENAME b a; GETBIT a 4294967295; DEL a";
    assert_eq!(pipeline(client, commands).await, "536870912; OK; 1; 1");
    wait_rows(&redis, 0).await;

    let rest = "a".repeat((1 << 20) - 1);
    assert_eq!(pipeline(client, &format!("SET a a{rest}; SETBIT a 6 1")).await, "OK; 0");
    wait_rows(&redis, 257).await;
    assert!(text(client, "GET a").await == format!("c{rest}"));
    assert_eq!(pipeline(client, "BITOP NOT a a; BITCOUNT a").await, "1048576; 5242879");
    wait_rows(&redis, 257).await;
}
