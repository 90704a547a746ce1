//! Clients that write through every port of every node during an upgrade.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_testkit::Cluster;
use drover_testkit::cluster::Node;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::port::wait_all_serving;
use crate::{aws, etcd, redis, s3};

const QUEUE: &str = "http://localhost/123456789012/numbers";

fn aws_client(node: &Node) -> aws::Client {
    aws::Client::new(Default::default(), &node.aws_address())
}

fn s3_client(node: &Node) -> s3::Client {
    s3::Client::new(Default::default(), &node.s3_address())
}

pub async fn prepare(cluster: &Cluster) {
    wait_all_serving(cluster).await;
    s3_client(&cluster.nodes()[0]).put("/numbers", "").await;
    let client = aws_client(&cluster.nodes()[0]);
    aws::create_table(&client, aws::table("numbers", &[("n", "S")])).await;
    aws::sqs(&client, "CreateQueue", json!({"QueueName": "numbers", "Attributes": {"VisibilityTimeout": "3600"}}))
        .await;
}

/// Extends a set of long members, a large bitmap and a consumer group, which the other release wrote in the previous `round`.
pub async fn use_redis_formats(node: &Node, round: u64) {
    let client = &mut redis::dial(&Default::default(), &node.redis_address()).await;
    if round == 1 {
        assert_eq!(redis::text(client, "XGROUP CREATE events g 0 MKSTREAM").await, "OK");
    }
    let commands = format!("SADD set {round:05000}; SCARD set; SETBIT bits {round}00000000 1; BITCOUNT bits");
    assert_eq!(redis::pipeline(client, &commands).await, format!("1; {round}; 0; {round}"));
    let commands = format!("XADD events {round} k v; XREADGROUP GROUP g c STREAMS events >; XPENDING events g");
    let replies = redis::pipeline(client, &commands).await;
    assert!(replies.ends_with(&format!("; [{round}, 1-0, {round}-0, [[c, {round}]]]")), "{replies}");
}

/// Changes a list with gaps, a sorted set with an index, a paged string and a bucket's tags, which the other release wrote
/// in the previous `round`.
pub async fn use_formats_of_0_6(node: &Node, round: u64) {
    let client = &mut redis::dial(&Default::default(), &node.redis_address()).await;
    if round == 1 {
        let members = String::from_iter((0..2_000).map(|number| format!(" {number} m{number}")));
        let commands = format!("RPUSH gaps {members}; ZADD ranks {members}; SETRANGE paged 99999 x");
        assert_eq!(redis::pipeline(client, &commands).await, "4000; 2000; 100000");
    }
    let commands = format!("LREM gaps 1 m{}; LINSERT gaps AFTER m999 new; LINDEX gaps {}", 500 + round, 2_000 - round);
    assert_eq!(redis::pipeline(client, &commands).await, "1; 4000; new");
    let commands = format!("ZREM ranks m{round}; ZRANK ranks m1000; APPEND paged {round}; GETRANGE paged 99999 100000");
    assert_eq!(redis::pipeline(client, &commands).await, format!("1; {}; {}; x1", 1_000 - round, 100_000 + round));

    let client = s3_client(node);
    let url = "/numbers?tagging";
    if round > 1 {
        assert_eq!(client.get(url).await.all("Value"), [(round - 1).to_string()]);
    }
    let tag = format!("<Tag><Key>round</Key><Value>{round}</Value></Tag>");
    client.put(url, format!("<Tagging><TagSet>{tag}</TagSet></Tagging>")).await;
}

/// Replaces the lifecycle rule that the other release wrote in the previous `round`.
pub async fn use_formats_of_0_7(node: &Node, round: u64) {
    let client = s3_client(node);
    let url = "/numbers?lifecycle";
    if round > 1 {
        assert_eq!(client.get(url).await.all("DaysAfterInitiation"), [(round - 1).to_string()]);
    }
    let days = format!("<DaysAfterInitiation>{round}</DaysAfterInitiation>");
    let abort = format!("<AbortIncompleteMultipartUpload>{days}</AbortIncompleteMultipartUpload>");
    let rule = format!("<Rule><Filter/><Status>Enabled</Status>{abort}</Rule>");
    client.put(url, format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>")).await;
}

/// Returns which of the five protocols acknowledged the number.
async fn write(node: &Node, number: &str) -> [bool; 5] {
    let dialer = Default::default();
    let client = aws_client(node);
    let push = async {
        redis::try_dial(&dialer, &node.redis_address()).await.ok()?.call(["RPUSH", "numbers", number]).await.ok()
    };
    [
        etcd::dial(&dialer, &node.etcd_address()).call(etcd::put(number.to_owned(), "")).await.is_ok(),
        matches!(push.await, Some(drover_resp::Reply::Integer(_))),
        client.dynamodb("PutItem", json!({"TableName": "numbers", "Item": {"n": {"S": number}}})).await.is_ok(),
        client.sqs("SendMessage", json!({"QueueUrl": QUEUE, "MessageBody": number})).await.is_ok(),
        s3_client(node)
            .try_send("PUT", &format!("/numbers/{number}"), &[], number)
            .await
            .is_ok_and(|it| it.status == 200),
    ]
}

async fn read_objects(client: &s3::Client) -> Vec<String> {
    let mut numbers: Vec<String> = Vec::new();
    loop {
        let page = client.get(&format!("/numbers?marker={}", numbers.last().map_or("", String::as_str))).await;
        for key in page.all("Key") {
            assert_eq!(client.get(&format!("/numbers/{key}")).await.text(), key);
            numbers.push(key.to_owned());
        }
        if page.all("IsTruncated") == ["false"] {
            return numbers;
        }
    }
}

async fn read(node: &Node) -> [Vec<String>; 5] {
    let dialer = Default::default();
    let client = aws_client(node);
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let keys = etcd::dial(&dialer, &node.etcd_address()).call(etcd::range_all()).await.unwrap().kvs;
    let list = redis::text(&mut redis::dial(&dialer, &node.redis_address()).await, "LRANGE numbers 0 -1").await;
    let items = aws::all_items(&client, "Scan", json!({"TableName": "numbers"})).await;
    let mut bodies = Vec::new();
    let receive = json!({"QueueUrl": QUEUE, "MaxNumberOfMessages": 10});
    while let Some(messages) = aws::sqs(&client, "ReceiveMessage", receive.clone()).await["Messages"].as_array()
        && !messages.is_empty()
    {
        bodies.extend(messages.iter().map(|message| text(&message["Body"])));
    }
    [
        keys.iter().map(|kv| String::from_utf8_lossy(&kv.key).into()).collect(),
        list.trim_matches(['[', ']']).split(", ").map(str::to_owned).collect(),
        items.iter().map(|item| text(&item["n"]["S"])).collect(),
        bodies,
        read_objects(&s3_client(node)).await,
    ]
}

/// Writes until `stop`, and asserts that each acknowledged write is there once.
pub async fn run(cluster: &Cluster, stop: &CancellationToken) {
    let mut acknowledged: [BTreeSet<String>; 5] = Default::default();
    for (number, node) in cluster.nodes().iter().cycle().enumerate().take_while(|_| !stop.is_cancelled()) {
        for (numbers, is_acknowledged) in acknowledged.iter_mut().zip(write(node, &number.to_string()).await) {
            numbers.extend(is_acknowledged.then(|| number.to_string()));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for (acknowledged, stored) in acknowledged.iter().zip(read(&cluster.nodes()[0]).await) {
        let distinct = BTreeSet::from_iter(stored.iter().cloned());
        assert!(acknowledged.len() > 20, "only {} writes", acknowledged.len());
        assert_eq!((acknowledged - &distinct, distinct.len()), (BTreeSet::new(), stored.len()));
    }
}
