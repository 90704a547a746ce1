//! DynamoDB's operations on items.

use std::collections::BTreeSet;

use drover_client::{Interval, ScanQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use drover_types::NodeId;
use futures::TryStreamExt;
use futures::future::join_all;
use serde_json::{Value, json};

use super::{Aws, Client, all_items, create_table, dynamodb, table};

async fn create_orders(client: &Client) {
    let mut input = table("orders", &[("pk", "S"), ("sk", "N"), ("color", "S")]);
    input["GlobalSecondaryIndexes"] = json!([{
        "IndexName": "colors",
        "KeySchema": [{"AttributeName": "color", "KeyType": "HASH"}],
        "Projection": {"ProjectionType": "ALL"},
    }]);
    create_table(client, input).await;
}

fn key(number: usize) -> Value {
    json!({"pk": {"S": "ann"}, "sk": {"N": number.to_string()}})
}

fn order(number: usize, note: Value) -> Value {
    json!({"pk": {"S": "ann"}, "sk": {"N": number.to_string()}, "color": {"S": "red"}, "note": note})
}

fn text(bytes: usize) -> Value {
    json!({"S": "x".repeat(bytes)})
}

fn target(number: usize) -> Value {
    json!({"TableName": "orders", "Key": key(number)})
}

fn increment(number: usize) -> Value {
    json!({
        "TableName": "orders",
        "Key": key(number),
        "UpdateExpression": "ADD n :one",
        "ExpressionAttributeValues": {":one": {"N": "1"}},
    })
}

fn query(index: Option<&str>, forward: bool, limit: usize) -> Value {
    let (condition, value) = if index.is_some() { ("color = :v", "red") } else { ("pk = :v", "ann") };
    json!({
        "TableName": "orders",
        "IndexName": index,
        "KeyConditionExpression": condition,
        "ExpressionAttributeValues": {":v": {"S": value}},
        "ScanIndexForward": forward,
        "Limit": limit,
    })
}

async fn fill(client: &Client, count: usize, bytes: usize) {
    let puts = Vec::from_iter((0..count).map(|number| json!({"PutRequest": {"Item": order(number, text(bytes))}})));
    for chunk in puts.chunks(25) {
        let output = dynamodb(client, "BatchWriteItem", json!({"RequestItems": {"orders": chunk}})).await;
        assert_eq!(output, json!({"UnprocessedItems": {}}));
    }
}

/// The keys of the definition, the items and the index rows, in that order.
async fn rows(aws: &Aws) -> Vec<Vec<u8>> {
    let entries = aws.native().await.scan(ScanQuery::new(Interval::prefix("orders"))).into_stream();
    entries.map_ok(|entry| entry.key.to_vec()).try_collect().await.unwrap()
}

/// Moves the rows from `row` on to the other data group.
async fn separate(aws: &Aws, row: &[u8]) {
    let churn = aws.churn().await;
    let source = churn.split(row).await.unwrap();
    churn.place(row, *churn.groups.iter().find(|group| **group != source).unwrap()).await.unwrap();
}

async fn assert_invalid(client: &Client, operation: &str, input: Value, message: &str) {
    let error = client.dynamodb(operation, input).await.unwrap_err();
    assert_eq!(error.kind(), Some("ValidationException"), "{error}");
    assert!(error.to_string().contains(message), "expected {message}: {error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_spans_groups_serves_every_item_operation() {
    let aws = Aws::single().await;
    let client = &aws.client(1);
    create_orders(client).await;
    fill(client, 10, 1).await;
    separate(&aws, &rows(&aws).await[5]).await;
    let orders = Vec::from_iter((0..10).map(|number| order(number, text(1))));
    assert_eq!(all_items(client, "Query", query(None, true, 3)).await, orders);

    create_table(client, table("plain", &[("pk", "S"), ("sk", "N")])).await;
    dynamodb(client, "PutItem", json!({"TableName": "plain", "Item": orders[0]})).await;
    let keys = json!({"orders": {"Keys": [key(99)]}, "plain": {"Keys": [key(0)], "ProjectionExpression": "note"}});
    let found = dynamodb(client, "BatchGetItem", json!({"RequestItems": keys})).await;
    assert_eq!(found, json!({"Responses": {"orders": [], "plain": [{"note": text(1)}]}, "UnprocessedKeys": {}}));

    join_all((0..20).map(|_| dynamodb(client, "UpdateItem", increment(0)))).await;
    let mut check = target(8);
    check["ConditionExpression"] = json!("attribute_not_exists(pk)");
    check["ReturnValuesOnConditionCheckFailure"] = json!("ALL_OLD");
    let actions = json!([{"Update": increment(0)}, {"ConditionCheck": check}, {"Delete": target(9)}]);
    let transaction = json!({"TransactItems": actions, "ClientRequestToken": "once"});
    let error = client.dynamodb("TransactWriteItems", transaction.clone()).await.unwrap_err();
    assert_eq!(error.kind(), Some("TransactionCanceledException"));
    assert_eq!(error.body()["CancellationReasons"][1]["Item"], orders[8]);
    dynamodb(client, "DeleteItem", target(8)).await;
    for _ in 0..2 {
        dynamodb(client, "TransactWriteItems", transaction.clone()).await;
    }
    let first = dynamodb(client, "GetItem", target(0)).await;
    assert_eq!(first["Item"]["n"]["N"], "21");
    let gets = json!({"TransactItems": [{"Get": target(9)}, {"Get": target(0)}]});
    assert_eq!(dynamodb(client, "TransactGetItems", gets).await["Responses"], json!([{}, first]));

    let mut indexed = all_items(client, "Query", query(Some("colors"), false, 3)).await;
    indexed.sort_by_key(|item| item["sk"].to_string());
    assert_eq!(indexed, all_items(client, "Scan", json!({"TableName": "orders"})).await);
    assert_eq!(indexed.len(), 8);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn pages_neither_skip_nor_repeat_items_while_ranges_split_and_move() {
    let aws = Aws::single().await;
    let client = &aws.client(1);
    create_orders(client).await;
    fill(client, 40, 1).await;
    let mut cases = Vec::new();
    for (index, forward) in [(None, true), (None, false), (Some("colors"), true), (Some("colors"), false)] {
        let items = all_items(client, "Query", query(index, forward, 100)).await;
        assert_eq!(BTreeSet::from_iter(items.iter().map(Value::to_string)).len(), 40);
        if forward {
            cases.push(("Scan", json!({"TableName": "orders", "IndexName": index, "Limit": 7}), items.clone()));
        }
        cases.push(("Query", query(index, forward, 4), items));
    }
    // Boundaries fall both between pages and inside them, among items and among equal index keys.
    let rows = rows(&aws).await;
    let churning = aws.churn().await.start(&[13, 22, 53, 62].map(|position| &rows[position]));
    let read = async {
        loop {
            for (operation, input, expected) in &cases {
                assert_eq!(&all_items(client, operation, input.clone()).await, expected, "{input}");
            }
        }
    };
    tokio::select! {
        () = read => {}
        () = churning.finish() => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_transaction_applies_once_whichever_nodes_receive_its_token() {
    const TOKENS: usize = 20;
    let aws = Aws::start(Cluster::builder().nodes(3).data_groups(2)).await;
    let clients = [1, 2, 3].map(|node| aws.client(node));
    create_orders(&clients[0]).await;
    fill(&clients[0], 2, 1).await;
    separate(&aws, &rows(&aws).await[2]).await;
    let send = async |client: &Client, token: usize| {
        let actions = json!([{"Update": increment(0)}, {"Update": increment(1)}]);
        let input = json!({"TransactItems": actions, "ClientRequestToken": token.to_string()});
        let attempt = async || client.dynamodb("TransactWriteItems", input.clone()).await;
        wait_until("the transaction to commit", 3 * TIMEOUT, attempt).await.unwrap();
    };
    for token in 0..TOKENS {
        join_all(clients.iter().map(|client| send(client, token))).await;
    }
    send(&clients[0], TOKENS).await;
    aws.cluster.node(NodeId(1)).kill().unwrap();
    for token in 0..=TOKENS {
        send(&clients[1], token).await;
    }
    for number in 0..2 {
        assert_eq!(dynamodb(&clients[2], "GetItem", target(number)).await["Item"]["n"]["N"], (TOKENS + 1).to_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn oversized_and_deeply_nested_requests_are_refused_without_effect() {
    let aws = Aws::single().await;
    let client = &aws.client(1);
    create_orders(client).await;
    let put = |number, note| json!({"TableName": "orders", "Item": order(number, note)});
    let nested = |levels| (0..levels).fold(text(1), |inner, _| json!({"L": [inner]}));
    let filter = |text: String| json!({"TableName": "orders", "FilterExpression": text});
    let puts = |count, bytes| json!({"TransactItems": Value::from_iter((0..count).map(|n| json!({"Put": put(n, text(bytes))})))});
    let deletes = Value::from_iter((0..26).map(|number| json!({"DeleteRequest": {"Key": key(number)}})));
    let mut copies = increment(0);
    copies["UpdateExpression"] =
        json!(format!("SET {}", Vec::from_iter((0..250).map(|n| format!("a{n}=:v"))).join(",")));
    copies["ExpressionAttributeValues"] = json!({":v": text(300_000)});
    for (operation, input, message) in [
        ("PutItem", put(0, text(400 << 10)), "Item size has exceeded"),
        ("PutItem", put(0, text(15 << 20)), "Item size has exceeded"),
        ("PutItem", put(0, nested(40)), "Nesting Levels"),
        ("PutItem", put(0, json!({"N": "1e999999999999"})), "overflow"),
        ("UpdateItem", copies, "Item size to update has exceeded"),
        ("Scan", filter("(".repeat(1 << 20)), "size"),
        ("Scan", filter("NOT(".repeat(800) + "a=b" + &")".repeat(800)), "Invalid FilterExpression"),
        ("TransactWriteItems", puts(101, 1), "less than or equal to 100"),
        ("TransactWriteItems", puts(11, 400_000), "4 MB"),
        ("BatchWriteItem", json!({"RequestItems": {"orders": deletes}}), "less than or equal to 25"),
    ] {
        assert_invalid(client, operation, input, message).await;
    }
    assert_eq!(rows(&aws).await.len(), 1);
    dynamodb(client, "PutItem", put(0, nested(31))).await;
    dynamodb(client, "TransactWriteItems", puts(100, 40_000)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn batches_of_the_largest_items_are_divided_and_transactions_refused() {
    let aws = Aws::single().await;
    let client = &aws.client(1);
    create_orders(client).await;
    fill(client, 45, 400_000).await;
    let keys = json!({"orders": {"Keys": Value::from_iter((0..45).map(key)), "ConsistentRead": true}});
    let first = dynamodb(client, "BatchGetItem", json!({"RequestItems": keys})).await;
    let second = dynamodb(client, "BatchGetItem", json!({"RequestItems": first["UnprocessedKeys"]})).await;
    assert_eq!([&first, &second].map(|output| output["Responses"]["orders"].as_array().unwrap().len()), [41, 4]);
    assert_eq!(first["UnprocessedKeys"]["orders"]["ConsistentRead"], true);
    assert_eq!(second["UnprocessedKeys"], json!({}));

    let gets = Value::from_iter((0..11).map(|number| json!({"Get": target(number)})));
    assert_invalid(client, "TransactGetItems", json!({"TransactItems": gets}), "4 MB").await;
    let updates = Value::from_iter((0..11).map(|number| json!({"Update": increment(number)})));
    assert_invalid(client, "TransactWriteItems", json!({"TransactItems": updates}), "4 MB").await;
    assert_eq!(dynamodb(client, "GetItem", target(0)).await["Item"].get("n"), None);
}
