//! DynamoDB's tables: schema changes against delayed writers, backfills, TTL and the sweeper.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use drover_client::ScanQuery;
use drover_guards::{CrashPoint, Moment, Place, TxnEntry};
use drover_testkit::Cluster;
use drover_types::{GroupId, Interval, NodeId};
use futures::TryStreamExt;

use super::*;

const UNSENT: CrashPoint = CrashPoint::Txn(TxnEntry::Commit, Moment::Unsent);

async fn create(client: &Client, name: &str) {
    create_table(client, table(name, &[("id", "N")])).await;
}

fn item(id: u64, color: &str) -> Value {
    json!({"id": {"N": id.to_string()}, "color": {"S": color}})
}

fn put(name: &str, item: Value) -> Value {
    json!({"TableName": name, "Item": item})
}

async fn load(client: &Client, name: &str, ids: Range<u64>, item: impl Fn(u64) -> Value) {
    for ids in Vec::from_iter(ids).chunks(100) {
        let puts = ids.iter().map(|&id| json!({"Put": put(name, item(id))}));
        dynamodb(client, "TransactWriteItems", json!({"TransactItems": Value::from_iter(puts)})).await;
    }
}

async fn add_index(client: &Client, name: &str) {
    let definition = table(name, &[("color", "S")]);
    let index =
        json!({"IndexName": "colors", "KeySchema": definition["KeySchema"], "Projection": {"ProjectionType": "ALL"}});
    let input = json!({
        "TableName": name,
        "AttributeDefinitions": definition["AttributeDefinitions"],
        "GlobalSecondaryIndexUpdates": [{"Create": index}],
    });
    dynamodb(client, "UpdateTable", input).await;
}

async fn scan(client: &Client, name: &str, index: Option<&str>) -> Vec<Value> {
    let mut items = all_items(client, "Scan", json!({"TableName": name, "IndexName": index})).await;
    items.sort_by_cached_key(Value::to_string);
    items
}

/// Sets TTL on the attribute `until`, and waits for the backfill.
async fn set_ttl(client: &Client, name: &str, status: &str) {
    let specification = json!({"AttributeName": "until", "Enabled": status == "ENABLED"});
    dynamodb(client, "UpdateTimeToLive", json!({"TableName": name, "TimeToLiveSpecification": specification})).await;
    let poll = async || {
        let reply = dynamodb(client, "DescribeTimeToLive", json!({"TableName": name})).await;
        if reply["TimeToLiveDescription"]["TimeToLiveStatus"] == status { Ok(()) } else { Err(reply) }
    };
    eventually("the TTL backfill", poll).await;
}

/// Runs a write on node 2, which holds its commit at `point` until `change` has run.
async fn delayed(aws: &Aws, point: CrashPoint, operation: &str, input: Value, change: impl Future<Output = ()>) {
    let node = aws.cluster.node(NodeId(2));
    let client = aws.client(2);
    node.arm(None, Some(point)).unwrap();
    tokio::join!(dynamodb(&client, operation, input), async {
        node.wait_held(point, 1, TIMEOUT).await.unwrap();
        change.await;
        node.arm(None, None).unwrap();
    });
}

/// The expiry of each row under a prefix, in seconds.
async fn stored(aws: &Aws, prefix: &'static str) -> Vec<Option<u64>> {
    let rows = aws.native().await.scan(ScanQuery::new(Interval::prefix(prefix))).into_stream();
    rows.map_ok(|row| row.version.expire_at.map(|at| at.physical().unix_ms() / 1000)).try_collect().await.unwrap()
}

async fn wait_rows(aws: &Aws, prefix: &'static str, count: usize) {
    let poll = async || Some(stored(aws, prefix).await.len()).filter(|rows| *rows != count).map_or(Ok(()), Err);
    eventually("the number of rows", poll).await;
}

async fn three_nodes() -> Aws {
    Aws::start(Cluster::builder().nodes(3).data_groups(2)).await
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_new_index_has_the_writes_that_were_delayed_under_the_old_definition() {
    let aws = three_nodes().await;
    let client = aws.client(1);
    let churn = aws.churn().await;
    churn.place(b"a", GroupId(2)).await.unwrap();
    churn.place(b"z", GroupId(3)).await.unwrap();
    create(&client, "zone").await;
    let red = |name| put(name, item(1, "red"));
    let transaction = |names: &[&'static str]| json!({"TransactItems": Value::from_iter(names.iter().map(|&name| json!({"Put": red(name)})))});
    for (name, point, operation, input) in [
        ("blind", UNSENT, "PutItem", red("blind")),
        ("one-phase", UNSENT, "TransactWriteItems", transaction(&["one-phase"])),
        ("prepared", Place::TxnPrepared.into(), "TransactWriteItems", transaction(&["prepared", "zone"])),
        ("timestamped", Place::TxnRefreshed.into(), "TransactWriteItems", transaction(&["timestamped", "zone"])),
    ] {
        create(&client, name).await;
        delayed(&aws, point, operation, input, add_index(&client, name)).await;
        wait_active(&client, name).await;
        assert_eq!(scan(&aws.client(2), name, Some("colors")).await, [item(1, "red")], "{name}");
    }
}

#[tokio::test]
#[ignore = "deep tier"]
async fn a_recreated_table_has_no_old_item_and_every_later_write() {
    let aws = three_nodes().await;
    let client = aws.client(1);
    let other = aws.client(3);
    create(&client, "cars").await;
    load(&other, "cars", 0..10, |id| item(id, "old")).await;
    let get = async || other.dynamodb("GetItem", json!({"TableName": "cars", "Key": {"id": {"N": "0"}}})).await;
    let recreate = async {
        // Node 3 keeps its lease as fresh as it can.
        tokio::select! {
            _ = dynamodb(&client, "DeleteTable", json!({"TableName": "cars"})) => {}
            () = async { loop { drop(get().await) } } => {}
        }
        assert_eq!(get().await.unwrap_err().kind(), Some("ResourceNotFoundException"));
        create(&client, "cars").await;
        assert_eq!(get().await.unwrap(), json!({}));
        dynamodb(&other, "PutItem", put("cars", item(2, "new"))).await;
    };
    delayed(&aws, UNSENT, "PutItem", put("cars", item(1, "late")), recreate).await;
    wait_rows(&aws, "cars", 3).await;
    assert_eq!(scan(&client, "cars", None).await, [item(1, "late"), item(2, "new")]);
}

#[tokio::test]
#[ignore = "deep tier"]
async fn another_node_finishes_a_backfill_while_clients_write() {
    const ITEMS: u64 = 3000;
    let aws = three_nodes().await;
    let client = aws.client(2);
    create(&client, "cars").await;
    load(&client, "cars", 0..ITEMS, |id| item(id, "old")).await;
    add_index(&aws.client(1), "cars").await;
    aws.cluster.node(NodeId(1)).kill().unwrap();
    let early = client.dynamodb("Scan", json!({"TableName": "cars", "IndexName": "colors"})).await;
    assert_eq!(early.unwrap_err().kind(), Some("ValidationException"));
    let is_active = std::cell::Cell::new(false);
    let write = async |node, stride: u64| {
        let client = aws.client(node);
        for round in (0..).take_while(|_| !is_active.get()) {
            dynamodb(&client, "PutItem", put("cars", item(round * stride % (2 * ITEMS), &round.to_string()))).await;
            let key = json!({"id": {"N": (round % 1000).to_string()}});
            dynamodb(&client, "DeleteItem", json!({"TableName": "cars", "Key": key})).await;
        }
    };
    tokio::join!(write(2, 997), write(3, 613), write(3, 0), async {
        wait_active(&client, "cars").await;
        is_active.set(true);
    });
    let items = scan(&client, "cars", None).await;
    assert!(items.len() >= 2000 && items == scan(&client, "cars", Some("colors")).await);

    let drop_index = json!({"TableName": "cars", "GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "colors"}}]});
    dynamodb(&client, "UpdateTable", drop_index).await;
    wait_rows(&aws, "cars", 1 + items.len()).await;
    wait_rows(&aws, "\0\0t", 0).await;
}

#[tokio::test]
#[ignore = "deep tier"]
async fn changing_ttl_rewrites_the_expiry_of_items_and_index_rows() {
    let aws = Aws::single().await;
    let client = aws.client(1);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let expiring = |id| {
        let mut item = item(id, "red");
        item["until"]["N"] = [now - 60, now + 3600, now * 1000][id as usize % 3].to_string().into();
        item
    };
    create(&client, "cars").await;
    add_index(&client, "cars").await;
    load(&client, "cars", 0..900, expiring).await;
    for (status, expiring_rows) in [("ENABLED", 600), ("DISABLED", 0)] {
        set_ttl(&client, "cars", status).await;
        let rows = stored(&aws, "cars").await;
        assert_eq!(rows.len(), 1 + 2 * 600);
        assert_eq!(Vec::from_iter(rows.into_iter().flatten()), vec![now + 3600; expiring_rows]);
    }

    create(&client, "plain").await;
    set_ttl(&client, "plain", "ENABLED").await;
    for id in 0..3 {
        dynamodb(&client, "PutItem", put("plain", expiring(id))).await;
    }
    assert_eq!(scan(&client, "plain", None).await, [1, 2].map(expiring));
    assert_eq!(BTreeSet::from_iter(stored(&aws, "plain").await), [None, Some(now + 3600)].into());
}

#[tokio::test]
#[ignore = "deep tier"]
async fn tables_are_listed_in_pages_while_a_deleted_one_is_swept() {
    let aws = Aws::single().await;
    let client = aws.client(1);
    for name in ["car", "car-2", "cars", "gone", "vans"] {
        create(&client, name).await;
        load(&client, name, 0..300, |id| item(id, "red")).await;
    }
    dynamodb(&client, "DeleteTable", json!({"TableName": "gone"})).await;
    let list = async |after: Option<&str>| {
        dynamodb(&client, "ListTables", json!({"Limit": 2, "ExclusiveStartTableName": after})).await
    };
    assert_eq!(list(None).await, json!({"TableNames": ["car", "car-2"], "LastEvaluatedTableName": "car-2"}));
    assert_eq!(list(Some("car-2")).await, json!({"TableNames": ["cars", "vans"]}));
    wait_rows(&aws, "gone", 0).await;
    assert_eq!(dynamodb(&client, "DescribeTable", json!({"TableName": "car"})).await["Table"]["ItemCount"], 300);
}

/// The items and bytes of a table, and of its index.
async fn sizes(client: &Client, name: &str) -> [u64; 4] {
    let table = &dynamodb(client, "DescribeTable", json!({"TableName": name})).await["Table"];
    let index = &table["GlobalSecondaryIndexes"][0];
    [&table["ItemCount"], &table["TableSizeBytes"], &index["ItemCount"], &index["IndexSizeBytes"]]
        .map(|figure| figure.as_u64().unwrap())
}

#[tokio::test]
async fn a_table_and_its_sparse_index_have_counts_and_sizes() {
    let aws = Aws::single().await;
    let client = aws.client(1);
    create(&client, "cars").await;
    add_index(&client, "cars").await;
    assert_eq!(sizes(&client, "cars").await, [0; 4]);
    // Each item has 4,016 bytes. The second load exceeds the sample.
    let car = |id: u64| {
        let name = if id.is_multiple_of(4) { "color" } else { "other" };
        json!({"id": {"N": id.to_string()}, name: {"S": "red"}, "text": {"S": "x".repeat(4000)}})
    };
    for count in [8, 96] {
        load(&client, "cars", 1..count + 1, car).await;
        assert_eq!(sizes(&client, "cars").await, [count, count * 4016, count / 4, count / 4 * 4016]);
    }
}
