//! Concurrent requests share transactions, and each must still get its own ids. `redis/differential` covers Redis.

use std::collections::BTreeSet;

use drover_etcdtypes::pb;
use drover_testkit::Cluster;
use futures::future::join_all;
use serde_json::json;

use crate::aws::{Aws, sqs};
use crate::etcd::{Etcd, put};
use crate::port::{wait_all_serving, with_all_ports};
use crate::s3::S3;

const REQUESTS: usize = 60;

/// Sends concurrent requests, each of which returns `N` values, and checks that no value repeats in its place.
async fn assert_distinct<const N: usize>(request: impl AsyncFn(usize) -> [String; N]) {
    let replies = join_all((0..REQUESTS).map(|number| request(number))).await;
    for place in 0..N {
        assert_eq!(BTreeSet::from_iter(replies.iter().map(|reply| &reply[place])).len(), REQUESTS, "{replies:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_get_their_own_ids_on_every_port() {
    let aws = Aws::of(with_all_ports(Cluster::builder().nodes(1).data_groups(1)).start().await.unwrap());
    wait_all_serving(&aws.cluster).await;
    let client = aws.client(1);
    let queue = sqs(&client, "CreateQueue", json!({"QueueName": "q.fifo", "Attributes": {"FifoQueue": "true"}})).await;
    let url = &queue["QueueUrl"];
    assert_distinct(async |number| {
        let id = number.to_string();
        let input = json!({"QueueUrl": url, "MessageBody": "same", "MessageGroupId": id, "MessageDeduplicationId": id});
        let sent = sqs(&client, "SendMessage", input).await;
        ["MessageId", "SequenceNumber"].map(|name| sent[name].to_string())
    })
    .await;
    assert_distinct(async |_| {
        let received = sqs(&client, "ReceiveMessage", json!({"QueueUrl": url, "WaitTimeSeconds": 20})).await;
        ["MessageId", "ReceiptHandle"].map(|name| received["Messages"][0][name].to_string())
    })
    .await;

    let s3 = S3::of(aws.cluster);
    let client = s3.client(1);
    client.put("/bucket", "").await;
    assert_distinct(async |_| {
        let reply = client.ok("POST", "/bucket/key?uploads", &[], "").await;
        [reply.all("UploadId")[0], reply.header("x-amz-request-id")].map(str::to_owned)
    })
    .await;

    let etcd = Etcd::of(s3.cluster);
    let client = etcd.client(1);
    assert_distinct(async |_| {
        let lease = client.call(pb::LeaseGrantRequest { ttl: 60, id: 0 }).await.unwrap().id;
        [lease, client.call(put("key", "same")).await.unwrap().header.unwrap().revision].map(|id| id.to_string())
    })
    .await;
}
