//! Increments, appends and swaps, through the client and the command line.

use drover_client::{Atomic, GroupId, Interval, JobPhase, Limits, Reason, WatchQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::{Pace, Shuttle};
use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use crate::cli::Cli;
use crate::upgrade::{OWN_VERSION, cluster_version};

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_applies_once_through_a_move_and_a_failover() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let stop = CancellationToken::new();
    cluster_version(&client, OWN_VERSION).await;
    let mut watch = client.watch(WatchQuery::new(Interval::point("c/count"))).await.unwrap();
    client.put("c/last", vec![0; 300_000]).await.unwrap();
    let id = client.with_deadline(10 * TIMEOUT).new_idempotency();
    let first_swap = || client.write_atomic("c/last", Atomic::Swap { value: "0".into(), ttl: None }, &id);
    let recorded = first_swap().await.unwrap();

    let number = |value: &[u8]| str::from_utf8(value).unwrap().parse::<i64>().unwrap();
    let swap = async |count: i64| number(&client.swap("c/last", count.to_string()).await.unwrap().unwrap().value);
    let writers = join_all((0..4).map(|_| async {
        let mut results = Vec::new();
        while !stop.is_cancelled() {
            let count = client.increment("c/count", 1).await.unwrap();
            results.push([count, client.append("c/log", "x").await.unwrap().cast_signed(), swap(count).await]);
        }
        results
    }));
    let faults = async {
        let shuttle =
            Shuttle { client: client.clone(), interval: Interval::prefix("c"), groups: [GroupId(2), GroupId(3)] };
        let job = shuttle.begin(Pace::RELAXED).await.unwrap();
        assert_eq!(shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Done);
        cluster.assert_replicas_equal().await.unwrap();
        cluster.node(cluster.leader(GroupId(3), TIMEOUT).await.unwrap()).kill().unwrap();
        assert!(first_swap().await.unwrap() == recorded, "the record moves with its key");
        stop.cancel();
    };
    let mut results = tokio::join!(writers, faults).0.concat();

    let all: Vec<i64> = (0..=results.len() as i64).collect();
    results.push([0, 0, swap(0).await]);
    for (column, name) in ["counts", "lengths", "replaced values"].into_iter().enumerate() {
        let mut seen: Vec<i64> = results.iter().map(|result| result[column]).collect();
        seen.sort_unstable();
        assert_eq!(seen, all, "{name}");
    }
    let mut events = vec![0];
    while events.len() < all.len() {
        let batch = tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap().unwrap();
        events.extend(batch.events.into_iter().map(|event| number(&event.version.unwrap().value)));
    }
    assert_eq!(events, all);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_print_their_results_and_bad_input_changes_nothing() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let cli = Cli::of(&cluster);
    cluster_version(&client, OWN_VERSION).await;
    for (line, code, out, err) in [
        ("swap k -1", 0, "", "had no value"),
        ("append k 2", 0, "3", ""),
        ("increment k 14", 0, "2", ""),
        ("increment k 9223372036854775807", 4, "", "overflows"),
        ("kv swap k", 2, "", "no value was given"),
        (r"kv swap k \x41 --ttl 1h", 0, "2", ""),
        ("increment k", 4, "", "not a decimal"),
    ] {
        let result = cli.run(&format!("{line} --timeout 1m")).await;
        assert_eq!((result.code, result.out.trim()), (code, out), "{line}: {}", result.err);
        assert!(result.err.contains(err), "{line}: {}", result.err);
    }
    assert_eq!(cli.json("append k B").await["length"], 2);
    let swapped = cli.json("swap k C").await;
    assert!(swapped["previous"]["value"] == "AB" && swapped["previous"]["expire_at"].is_string(), "{swapped}");

    let limit = Limits::default().value_bytes;
    assert_eq!(client.append("k", vec![0; limit - 2]).await, Ok(limit as u64 - 1));
    let forever = Atomic::Swap { value: "v".into(), ttl: Some(std::time::Duration::MAX) };
    for (error, reason) in [
        (client.append("k", "xy").await.unwrap_err(), Reason::ValueTooLarge),
        (client.increment("", 1).await.unwrap_err(), Reason::KeyEmpty),
        (client.atomic("new", forever).await.unwrap_err(), Reason::InvalidArgument),
    ] {
        assert_eq!((error.reason, error.is_unknown()), (reason, false));
    }
    assert_eq!(client.append("k", "x").await, Ok(limit as u64));
    assert_eq!(client.swap("k", "").await.unwrap().unwrap().value.len(), limit);

    cli.text("bench --mix increment --keys 1 --clients 2 --seconds 1 --warm-up 1ms").await;
    assert!(client.increment("bench/000000000000/count", 0).await.unwrap() > 0);
}
