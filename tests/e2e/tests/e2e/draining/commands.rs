//! What each port admits, at each level of the reserve and whichever nodes are full.

use drover_etcdtypes::pb;
use drover_testkit::cluster::{TIMEOUT, http_get};
use drover_testkit::{Cluster, wait_for_match};
use drover_types::NodeId;
use futures::{TryStreamExt, stream};
use serde_json::{Value, json};

use super::{FULL_MEGABYTES, Small};
use crate::aws::{self, create_table, dynamodb, sqs, table};
use crate::etcd;
use crate::redis::{call, pipeline, show, text};

/// Checks how the reply to each command starts.
async fn expect(client: &mut drover_resp::Client, steps: &[(&str, &str)]) {
    for (command, expected) in steps {
        let reply = pipeline(client, command).await;
        assert!(reply.starts_with(expected), "{command:.100}: {reply}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn each_port_refuses_producers_and_admits_consumers_as_root() {
    let small = Small::start(Cluster::builder().nodes(1).data_groups(1)).await;
    let node = small.cluster.node(NodeId(1));
    let dialer = small.cluster.dialer();
    let aws = aws::Client::new(dialer.clone(), &node.aws_address()).with_timeout(3 * TIMEOUT);
    let etcd = etcd::dial(&dialer, &node.etcd_address());
    let mut producer = small.redis(1).await;
    let keys: String = (0..200).map(|n| format!(" key{n} v")).collect();
    let setup = format!("RPUSH q a b c d e f g h; HSET h f 1 g 2; ZADD schedule 1 due 2 later; MSET{keys}");
    expect(&mut producer, &[(&setup, "8; 2; 2; OK")]).await;
    sqs(&aws, "CreateQueue", json!({"QueueName": "q"})).await;
    let message = json!({"QueueUrl": "q", "MessageBody": "a"});
    for _ in 0..2 {
        sqs(&aws, "SendMessage", message.clone()).await;
    }
    create_table(&aws, table("items", &[("k", "S")])).await;
    let lease = etcd.call(pb::LeaseGrantRequest { id: 0, ttl: 3_600 }).await.unwrap().id;

    small.leave_free(1, FULL_MEGABYTES).await;
    // A refused command does not fail the others of its commit.
    expect(&mut producer, &[("SET k v", "OOM"), ("LPOP q; RPUSH q x; LLEN q", "a; OOM"), ("LLEN q", "7")]).await;
    expect(&mut producer, &[("MULTI; SADD queues q; LPUSH q x; EXEC", "OK; QUEUED; QUEUED; EXECABORT")]).await;
    let steps = [
        ("MULTI; HSET worker beat 1; EXPIRE worker 60; EXEC", "OK; QUEUED; QUEUED; [1, 1]"),
        ("EVAL return(redis.call('lpush','q','x')) 0", "OOM"),
        ("BRPOP q 0", "[q, h]"),
        ("LTRIM q 1 -1; HDEL h f; EXPIRE h 100", "OK; 1; 1"),
        ("EVAL return(redis.call('zrem','schedule','due')) 0", "1"),
        ("LPUSH q due", "6"),
    ];
    let mut worker = small.redis(1).await;
    assert_eq!(text(&mut worker, "SCRIPT LOAD return(2)").await.len(), 40);
    expect(&mut worker, &steps).await;
    let page = show(&call(&mut producer, "SCAN 0").await);
    let cursor = page[1..].split(',').next().unwrap();
    assert!(cursor.parse::<u64>().is_ok_and(|cursor| cursor > 0), "{page:.200}");
    expect(&mut producer, &[(&format!("SCAN {cursor}"), "[0, [")]).await;

    let is_refused = |result: Result<Value, drover_aws::client::Error>| {
        assert!(result.as_ref().is_err_and(|error| error.to_string().starts_with("DiskFull")), "{result:?}");
    };
    is_refused(aws.sqs("SendMessage", message).await);
    is_refused(aws.dynamodb("PutItem", json!({"TableName": "items", "Item": {"k": {"S": "a"}}})).await);
    let received = sqs(&aws, "ReceiveMessage", json!({"QueueUrl": "q"})).await;
    let receipt = json!({"QueueUrl": "q", "ReceiptHandle": received["Messages"][0]["ReceiptHandle"]});

    assert!(etcd.call(etcd::put("k", "v")).await.unwrap_err().message().ends_with("database space exceeded"));
    let alarms = etcd.call(pb::AlarmRequest::default()).await.unwrap();
    assert_eq!(alarms.alarms, [pb::AlarmMember { member_id: 1, alarm: pb::AlarmType::Nospace.into() }]);
    let action = pb::alarm_request::AlarmAction::Deactivate.into();
    let disarm = pb::AlarmRequest { action, member_id: 1, alarm: pb::AlarmType::Nospace.into() };
    assert_eq!(etcd.call(disarm).await.unwrap().alarms, []);
    etcd.call(pb::DefragmentRequest {}).await.unwrap();
    assert_eq!(etcd.call(pb::StatusRequest {}).await.unwrap().errors.last().unwrap(), "memberID:1 alarm:NOSPACE ");
    let probe = async |path| http_get(&node.etcd_address(), path).await.unwrap().body;
    assert_eq!(probe("/health").await, r#"{"health":"false","reason":"ALARM NOSPACE"}"#);
    assert_eq!(probe("/health?exclude=NOSPACE&serializable=true").await, r#"{"health":"true","reason":""}"#);

    // The consumers' part is used up. No job can be taken, but those in flight can finish.
    small.leave_free(1, 46).await;
    expect(&mut worker, &[("BRPOP q 0", "OOM"), ("ZREM schedule later", "1")]).await;
    expect(&mut small.redis(1).await, &[("BLPOP q 0.1", "LOADING")]).await;
    is_refused(aws.sqs("ReceiveMessage", json!({"QueueUrl": "q"})).await);
    small.leave_free(1, 41).await;
    expect(&mut small.redis(1).await, &[("DEL h", "OOM"), ("ZADD retry 1 h", "1")]).await;
    let change = json!({"QueueUrl": "q", "ReceiptHandle": receipt["ReceiptHandle"], "VisibilityTimeout": 600});
    sqs(&aws, "ChangeMessageVisibility", change).await;
    sqs(&aws, "DeleteMessage", receipt).await;
    sqs(&aws, "PurgeQueue", json!({"QueueUrl": "q"})).await;
    dynamodb(&aws, "DeleteTable", json!({"TableName": "items"})).await;
    let renewals = etcd.stream(stream::iter([pb::LeaseKeepAliveRequest { id: lease }])).await.unwrap();
    assert_eq!(renewals.try_collect::<Vec<_>>().await.unwrap()[0].ttl, 3_600);
    etcd.call(pb::CompactionRequest { revision: alarms.header.unwrap().revision, physical: false }).await.unwrap();

    small.leave_free(1, 34).await;
    expect(&mut small.redis(1).await, &[("ZADD retry 2 i", "OOM"), ("LLEN q", "6")]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_node_refuses_producers_once_a_majority_is_full_as_root() {
    let small = Small::start(Cluster::builder().data_groups(1)).await;
    small.cluster.lead_all(NodeId(1)).await.unwrap();
    let wait_alarms = async |node, expected: &[u64]| {
        let etcd = etcd::dial(&small.cluster.dialer(), &small.cluster.node(NodeId(node)).etcd_address());
        wait_for_match!("the alarms", TIMEOUT, etcd.call(pb::AlarmRequest::default()).await.unwrap().alarms,
            alarms if alarms.iter().map(|alarm| &alarm.member_id).eq(expected));
    };
    small.leave_free(2, FULL_MEGABYTES).await;
    wait_alarms(2, &[]).await;
    expect(&mut small.redis(2).await, &[("RPUSH q a a a a a a a", "7")]).await;
    // First only the followers are full, and then the leader too.
    for (next, full) in [(3, &[2, 3][..]), (1, &[1, 2, 3])] {
        small.leave_free(next, FULL_MEGABYTES).await;
        for node in 1..=3 {
            wait_alarms(node, full).await;
            expect(&mut small.redis(node).await, &[("RPUSH q b", "OOM"), ("SET k v", "OOM"), ("LPOP q", "a")]).await;
        }
    }
    for node in [2, 3] {
        small.leave_free(node, 42).await;
    }
    for node in 1..=3 {
        small.wait_reply(node, "LMOVE q q LEFT RIGHT", "OOM").await;
        expect(&mut small.redis(node).await, &[(&format!("ZADD retry 1 {node}"), "1")]).await;
    }
    small.cluster.assert_replicas_equal().await.unwrap();
}
