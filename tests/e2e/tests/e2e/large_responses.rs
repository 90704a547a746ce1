//! Response sizes are bounded between nodes, on sessions and in scan pages. Data that does not fit is refused or sent
//! later, without affecting other requests.

use bytes::Bytes;
use drover_client::{Client, Interval, RetryPolicy, ScanQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_types::{Certainty, GroupId, Limits, NodeId, Reason};
use tokio_util::sync::CancellationToken;

/// Connects a client that uses one connection to one node and never retries.
async fn client_without_retries(cluster: &Cluster, node: NodeId) -> Client {
    cluster.builder_of(node).retry(RetryPolicy::never()).deadline(TIMEOUT).connect().await.unwrap()
}

/// Writes until `stop` is cancelled, and returns the number of writes.
async fn keep_writing(client: Client, stop: &CancellationToken) -> u64 {
    let mut writes = 0;
    while !stop.is_cancelled() {
        client.put("small", "value").await.unwrap();
        writes += 1;
    }
    writes
}

fn largest_value() -> Bytes {
    vec![7; Limits::default().value_bytes].into()
}

/// The response would exceed the message limit between nodes, which would close their shared connection.
#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_batch_get_is_refused_without_affecting_other_requests() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    cluster.client().await.unwrap().put("large", largest_value()).await.unwrap();
    let leader = cluster.leader(GroupId(2), TIMEOUT).await.unwrap();
    let other = cluster.node_ids().into_iter().find(|node| *node != leader).unwrap();
    let client = client_without_retries(&cluster, other).await;
    let writer = client_without_retries(&cluster, other).await;
    let stop = CancellationToken::new();
    let reading = async {
        let fits = client.batch_get(vec!["large".into(); 2], None).await.unwrap();
        assert_eq!(fits.versions.iter().flatten().count(), 2, "exactly at the limit");
        for keys in [3, 8, 64] {
            let error = client.batch_get(vec!["large".into(); keys], None).await.unwrap_err();
            assert_eq!((error.reason, error.certainty), (Reason::BatchTooLarge, Certainty::Definite), "{error}");
            assert!(error.message.contains("fewer keys"), "{error}");
        }
        stop.cancel();
    };
    let (writes, ()) = tokio::join!(keep_writing(writer, &stop), reading);
    assert!(writes > 0);
    cluster.assert_no_warnings(&[]);
}

/// Together, the responses exceed the client's message limit.
#[tokio::test(flavor = "multi_thread")]
async fn large_responses_on_one_session_are_split_across_messages() {
    let cluster = Cluster::builder().nodes(1).data_groups(1).start().await.unwrap();
    let client = client_without_retries(&cluster, NodeId(1)).await;
    let value = largest_value();
    client.put("large", value.clone()).await.unwrap();
    let stop = CancellationToken::new();
    let reads = 1 + drover_wire::MAX_MESSAGE_BYTES / value.len() * 3 / 2;
    let reading = async {
        let reads = (0..reads).map(|_| async { client.get("large").await.map(|got| got.unwrap().value.len()) });
        let lengths = futures::future::join_all(reads).await;
        stop.cancel();
        lengths
    };
    let (writes, lengths) = tokio::join!(keep_writing(client.clone(), &stop), reading);
    assert!(writes > 0);
    for length in lengths {
        assert_eq!(length, Ok(value.len()));
    }
}

/// Returns the keys of each page, and the size of the largest page in bytes.
async fn pages(client: &Client, query: ScanQuery) -> (Vec<String>, usize) {
    let mut scan = client.scan(query);
    let mut pages = Vec::new();
    let mut largest = 0;
    while let Some(page) = scan.next_page().await.unwrap() {
        let size = |entry: &drover_types::Entry| entry.key.len() + entry.version.value.len();
        largest = largest.max(page.entries.iter().map(size).sum());
        pages.push(page.entries.iter().map(|entry| String::from_utf8_lossy(&entry.key)).collect());
    }
    (pages, largest)
}

#[tokio::test]
async fn a_page_across_two_groups_ends_before_the_row_that_does_not_fit() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).start().await.unwrap();
    let client = cluster.client().await.unwrap();
    // The group boundary is between "b" and "x".
    for (key, bytes) in [("a", 400), ("b", 300), ("x", 900), ("y", 100)] {
        client.put(key, vec![7; bytes]).await.unwrap();
    }
    let table = [
        (1_000, false, vec!["ab", "x", "y"]),
        (1_000, true, vec!["y", "x", "ba"]),
        (1_603, false, vec!["abx", "y"]),
        (1_603, true, vec!["yxb", "a"]),
        (10, false, vec!["a", "b", "x", "y"]),
        (10, true, vec!["y", "x", "b", "a"]),
    ];
    for (bytes, reverse, expect) in table {
        let query = ScanQuery { reverse, ..ScanQuery::new(Interval::all()) }.page(0, bytes);
        let (pages, largest) = pages(&client, query).await;
        assert_eq!(pages, expect, "{bytes} {reverse}");
        assert!(bytes == 10 || largest as u64 <= bytes, "{largest} bytes on a page of {bytes}");
    }
}
