//! Starved transactions commit, and large ones stay within a node's memory bound.

use std::time::Duration;

use bytes::Bytes;
use drover_client::{Client, End, Error, Interval, NodeId, Reason, Transaction};
use drover_testkit::Cluster;
use drover_testkit::cluster::{TIMEOUT, drover_binary};
use drover_wire::proto::v1;
use drover_wire::proto::v1::reservations_client::ReservationsClient;
use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use crate::registered::all_live;

/// Writes `0hot` until `stop`: with puts, or with transactions that also write `other`.
async fn write_hot(client: &Client, other: Option<&'static str>, stop: &CancellationToken) {
    while !stop.is_cancelled() {
        let Some(other) = other else {
            client.put("0hot", "put").await.unwrap();
            continue;
        };
        let txn = client.begin();
        txn.put(other, "txn");
        txn.put("0hot", "txn");
        if let Err(error) = txn.commit().await {
            assert_eq!(error.reason, Reason::TxnConflict, "{error}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Runs `starved` through each node, each time against two writers of another kind. Keys that start with `0` are in
/// one group, and those that start with `z` in another.
async fn against_hot_writers(starved: impl AsyncFn(&Cluster, NodeId)) {
    let cluster = Cluster::builder().data_groups(3).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    all_live(&client, 3).await;
    for (node, other) in cluster.node_ids().into_iter().zip([None, Some("0other"), Some("zother")]) {
        let stop = CancellationToken::new();
        let starved = async {
            starved(&cluster, node).await;
            stop.cancel();
        };
        tokio::join!(write_hot(&client, other, &stop), write_hot(&client, other, &stop), starved);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_reads_a_hot_key_commits_through_any_node() {
    against_hot_writers(async |cluster, node| {
        let client = cluster.client_of(node).await.unwrap().with_deadline(TIMEOUT);
        for (scans, written) in [(false, "0hot"), (true, "zout")] {
            let work = async |txn: Transaction| {
                match scans {
                    true => drop(txn.scan(Interval::new("0h", End::Key("0i".into())).unwrap(), false, 0).await?),
                    false => drop(txn.get("0hot").await?),
                }
                // Stands for many reads, whose duration would depend on the machine.
                tokio::time::sleep(Duration::from_millis(200)).await;
                txn.put(written, "starved");
                Ok::<_, Error>(())
            };
            client.transaction(work).await.unwrap();
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_script_that_reads_a_hot_key_and_sixty_others_commits() {
    against_hot_writers(async |cluster, node| {
        let script = cluster.dir().join("script");
        let gets = (0..60).map(|n| format!("get 0k{n}\n"));
        std::fs::write(&script, format!("get 0hot\n{}put 0out done\n", gets.collect::<String>())).unwrap();
        let mut command = tokio::process::Command::new(drover_binary().unwrap());
        command.args(["txn", "run", "--timeout", "2m"]).arg(&script);
        let output = command.env("DROVER_ENDPOINTS", cluster.node(node).grpc_address()).output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reservation_is_checked_and_an_abandoned_one_expires() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    client.put("k", "1").await.unwrap();
    let mut service = ReservationsClient::connect(format!("http://{}", cluster.endpoints()[0])).await.unwrap();
    let mut reserve = async |id_bytes, ranges| {
        let reservation = Some(v1::Reservation { txn_id: vec![1; id_bytes].into(), ranges, lease_ms: u32::MAX });
        let response = service.reserve(v1::ReserveRequest { reservation, timeout_ms: 60_000, keyspace_id: 0 }).await;
        response
            .map(|response| response.get_ref().granted)
            .map_err(|status| drover_wire::status_to_error(&status).reason)
    };
    let all = v1::KeyRange::default;
    assert_eq!(reserve(3, vec![all()]).await, Err(Reason::InvalidArgument));
    assert_eq!(reserve(16, vec![all(); 513]).await, Err(Reason::BatchTooLarge));
    assert_eq!(
        reserve(16, vec![v1::KeyRange { start: vec![1; 5_000].into(), end: None }]).await,
        Err(Reason::KeyTooLarge)
    );
    let began = std::time::Instant::now();
    assert_eq!(reserve(16, vec![all()]).await, Ok(true));
    client.put("k", "2").await.unwrap();
    assert!(began.elapsed() >= Duration::from_secs(3));
}

fn assert_memory_bounded(cluster: &Cluster) {
    let peak_mib = cluster.nodes()[0].peak_resident_bytes().unwrap() >> 20;
    eprintln!("peak resident memory: {peak_mib} MiB");
    assert!(peak_mib < 768);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_commit_of_many_keys_with_a_long_primary_stays_within_the_memory_bound() {
    let cluster = Cluster::builder().nodes(1).data_groups(3).set("txn.max_deadline_ms", 300_000).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT * 5);
    let txn = client.begin();
    txn.put("0".repeat(4 << 10), "v");
    (0..99_000).for_each(|n| txn.put(format!("{}{n}", ["0", "z"][n % 2]), "v"));
    txn.commit().await.unwrap();
    cluster.wait_unlocked(TIMEOUT * 5).await.unwrap();
    assert_eq!(client.count(Interval::all(), None).await.unwrap(), 99_001);
    assert_memory_bounded(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn validating_ranges_of_large_values_stays_within_the_memory_bound() {
    let cluster = Cluster::builder().nodes(1).data_groups(3).start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    let value = Bytes::from(vec![7; 8 << 20]);
    let mut start_ts = 0;
    for n in 0..12 {
        start_ts = client.put(format!("0large{n}"), value.clone()).await.unwrap().raw();
    }
    let service = v1::txn_client::TxnClient::connect(format!("http://{}", cluster.endpoints()[0])).await.unwrap();
    let range = drover_wire::encode_key_range(&Interval::new("0l", End::Key("0m".into())).unwrap());
    let commit = async |n: u8| {
        let key = format!("{}out{n}", if n < 10 { "0" } else { "z" }).into();
        let request = v1::TxnCommitRequest {
            txn_id: vec![n; 16].into(),
            attempt: 1,
            start_ts,
            mutations: vec![v1::Mutation { key, update: Some(v1::mutation::Update::Delete(v1::DeleteUpdate {})) }],
            read_keys: Vec::new(),
            read_ranges: vec![range.clone()],
            timeout_ms: 60_000,
            ..Default::default()
        };
        service.clone().commit(request).await.unwrap();
    };
    join_all((0..120).map(commit)).await;
    assert_memory_bounded(&cluster);
}
