//! Bitmaps and other strings in pages, at real sizes.

use drover_testkit::Cluster;
use drover_types::Interval;

use super::collections::wait_rows;
use super::{Redis, head_key, pipeline, text};
use crate::watch_service::metric;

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

#[tokio::test(flavor = "multi_thread")]
async fn repeated_changes_to_a_large_string_log_less_than_one_copy_of_it() {
    let redis = Redis::single().await;
    let client = &mut redis.client(1).await;
    let native = redis.native().await;
    // Random, because the log compresses its entries.
    let value: String = (0..200_000).map(|_| rand::random_range('a'..='z')).collect();
    let logged_bytes = async || metric(&redis.cluster, "drover_raftlog_appended_bytes_total").await;
    for (change, expected, expiry) in [
        ("APPEND s #", format!("{value}012345"), "8000000000"),
        ("SETRANGE s 4095 ##", format!("{}55{}", &value[..4095], &value[4097..]), "8000000000"),
        ("EXPIREAT s 900000000#", value.clone(), "9000000005"),
        ("GETEX s EXAT 900000000#", value.clone(), "9000000005"),
    ] {
        // The first expiry leaves the string in one row.
        assert_eq!(pipeline(client, &format!("SET s {value}; EXPIREAT s 8000000000")).await, "OK; 1");
        wait_rows(&redis, 1).await;
        // A renewal moves the string to pages only by chance.
        for turn in 0..1000 {
            text(client, &change.replace('#', ["0", "9"][turn % 2])).await;
            if native.count(Interval::prefix(head_key("s")), None).await.unwrap() > 1 {
                break;
            }
        }
        wait_rows(&redis, 50).await;
        let before = logged_bytes().await;
        for digit in ["1", "2", "3", "4", "5"] {
            text(client, &change.replace('#', digit)).await;
        }
        let logged = logged_bytes().await - before;
        assert!((1.0..200_000.0).contains(&logged), "{change}: {logged} bytes");
        assert!(text(client, "GET s").await == expected, "{change}");
        assert_eq!(text(client, "EXPIRETIME s").await, expiry, "{change}");
        assert_eq!(text(client, "DEL s").await, "1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_string_stays_whole_if_its_pages_would_exceed_a_limit() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("txn.max_mutations", 100)).await;
    let commands = "SETRANGE s 999999 v; APPEND s w; EXPIRE s 800; EXPIRE s 900; GETRANGE s -2 -1";
    assert_eq!(pipeline(&mut redis.client(1).await, commands).await, "1000000; 1000001; 1; 1; vw");
    wait_rows(&redis, 1).await;
}
