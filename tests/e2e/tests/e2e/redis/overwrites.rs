//! `SET`s that read nothing, alone and in pipelines.

use std::collections::BTreeSet;

use drover_guards::{CrashPoint, Moment, Place, TxnEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::NodeId;
use futures::future::join_all;

use super::batches::{release, wait_expired};
use super::{Redis, head_key, pipeline, text};

const PREPARING: CrashPoint = CrashPoint::Txn(TxnEntry::PreparePrimary, Moment::Unsent);

/// The names from `m` on are in a second group.
async fn in_two_groups() -> Redis {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(2)).await;
    let churn = redis.churn().await;
    let owner = churn.split(&head_key("m")).await.unwrap();
    let other = redis.cluster.data_groups().into_iter().find(|group| *group != owner).unwrap();
    churn.place(&head_key("m"), other).await.unwrap();
    assert_eq!(text(&mut redis.client(1).await, "MGET a z").await, "[nil, nil]");
    redis
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_reads_nothing_even_with_an_expiry_or_in_a_pipeline() {
    let redis = in_two_groups().await;
    let client = &mut redis.client(1).await;
    // The first expiry and the first two-phase commit read the cluster version.
    assert_eq!(pipeline(client, "SETEX f 1 0; SET w 0").await, "OK; OK");
    redis.cluster.node(NodeId(1)).arm(None, Place::ReadProven.into()).unwrap();
    for command in ["SET a 1 ex 1000", "SET b 2 PX 1000000", "SETEX c 1000 3", "PSETEX d 1000000 4", "SET e 5 PX 1"] {
        assert_eq!(text(client, command).await, "OK");
    }
    assert_eq!(pipeline(client, "SET x 0 EX 5; SET g 6; SET x 7; SETEX y 1000 8").await, "OK; OK; OK; OK");
    release(&redis);

    wait_expired(client, "e").await;
    assert_eq!(text(client, "GET e").await, "nil");
    assert_eq!(pipeline(client, "MGET a b c d g x y; TTL x").await, "[1, 2, 3, 4, 6, 7, 8]; -1");
    for name in ["a", "b", "c", "d", "y"] {
        let left: u64 = text(client, &format!("PTTL {name}")).await.parse().unwrap();
        assert!((900_000..=1_000_000).contains(&left), "{name}: {left}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_set_fails_alone_in_its_pipeline() {
    let redis = Redis::start(Cluster::builder().nodes(1).data_groups(1).set("limits.value_bytes", 4096)).await;
    let client = &mut redis.client(1).await;
    for (n, refused) in ["v EX 0", "v PX x", "v EX 9223372036854775", &"v".repeat(5000)].into_iter().enumerate() {
        let replies = pipeline(client, &format!("SET a {n}; SET b {refused}; SET c {n}")).await;
        assert!(replies.starts_with("OK; ERR") && replies.ends_with("; OK"), "{replies}");
        assert_eq!(text(client, "MGET a b c").await, format!("[{n}, nil, {n}]"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_across_groups_overwrites_a_concurrent_set_in_one_commit_without_reading() {
    let redis = in_two_groups().await;
    let node = redis.cluster.node(NodeId(1));
    let native = redis.native().await;
    let client = &mut redis.client(1).await;
    let other = &mut redis.client(1).await;
    // The first expiry reads the cluster version.
    assert_eq!(text(client, "SETEX f 1 0").await, "OK");
    node.arm(None, Some(PREPARING)).unwrap();
    let interfere = async {
        node.wait_held(PREPARING, 1, TIMEOUT).await.unwrap();
        assert_eq!(text(other, "SET a 2").await, "OK");
        // After a conflict, the commands would run as jobs, which read their rows.
        node.arm(None, Place::ReadProven.into()).unwrap();
    };
    let (replies, ()) = tokio::join!(pipeline(client, "SET z 1; SET a 1; SET b 1 EX 1000; SET y 1"), interfere);
    assert_eq!(replies, "OK; OK; OK; OK");
    release(&redis);

    assert_eq!(text(other, "GET a").await, "1");
    let mut commits = BTreeSet::new();
    for name in ["z", "a", "b", "y"] {
        commits.insert(native.get(head_key(name)).await.unwrap().unwrap().commit_ts);
    }
    assert_eq!(commits.len(), 1, "{commits:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelines_of_the_same_keys_in_two_groups_all_succeed() {
    let redis = in_two_groups().await;
    let writers = (0..8).map(async |n| {
        let client = &mut redis.client(1).await;
        for round in 0..20 {
            assert_eq!(pipeline(client, &format!("SET a {n}; SET z {n}; SET z{n} {round}")).await, "OK; OK; OK");
        }
    });
    join_all(writers).await;
    let client = &mut redis.client(1).await;
    assert_eq!(text(client, "MGET z0 z7").await, "[19, 19]");
    assert_eq!(text(client, "GET a").await, text(client, "GET z").await);
}
