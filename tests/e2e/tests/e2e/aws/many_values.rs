//! Items whose JSON is many times their size.

use drover_aws::client::Service;
use drover_types::NodeId;
use futures::future::join_all;
use serde_json::{Value, json};

use super::{Aws, Client, create_table, dynamodb, table};
use crate::cli::Cli;

const NUMBER: &str = r#"{"N":"7"}"#;

/// The tests build text, because their own trees would be too large.
fn list(element: &str, count: usize) -> String {
    format!(r#"{{"L":[{}]}}"#, vec![element; count].join(","))
}

fn item(id: usize, value: &str) -> String {
    format!(r#"{{"id":{{"N":"{id}"}},"v":{value}}}"#)
}

fn entries(count: usize, entry: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(entry)).join(",")
}

fn batch(value: &str) -> String {
    let puts = entries(25, |id| format!(r#"{{"PutRequest":{{"Item":{}}}}}"#, item(id, value)));
    format!(r#"{{"RequestItems":{{"Item":[{puts}]}}}}"#)
}

async fn call(client: &Client, operation: &str, body: String) -> Result<Value, String> {
    client.call(Service::DynamoDb, operation, body.into()).await.map_err(|error| error.to_string())
}

/// The number of items whose list has this many elements.
async fn count(client: &Client, elements: usize) -> u64 {
    let values = json!({":n": {"N": elements.to_string()}});
    let mut scan = json!({"TableName": "Item", "Select": "COUNT", "FilterExpression": "size(v) = :n", "ExpressionAttributeValues": values});
    let mut count = 0;
    loop {
        let mut page = dynamodb(client, "Scan", scan.clone()).await;
        count += page["Count"].as_u64().unwrap();
        match page["LastEvaluatedKey"].take() {
            Value::Null => return count,
            key => scan["ExclusiveStartKey"] = key,
        }
    }
}

/// The table has the name of a member that the port treats specially.
async fn start() -> (Aws, Client) {
    let aws = Aws::single().await;
    let client = aws.client(1);
    create_table(&client, table("Item", &[("id", "N")])).await;
    (aws, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn long_lists_are_written_compared_and_imported() {
    let (aws, client) = &start().await;
    assert_eq!(call(client, "BatchWriteItem", batch(&list(NUMBER, 3_072))).await, Ok(json!({"UnprocessedItems": {}})));
    assert_eq!(count(client, 3_072).await, 25);

    let long = list(NUMBER, 100_000);
    call(client, "PutItem", format!(r#"{{"TableName":"Item","Item":{}}}"#, item(0, &long))).await.unwrap();
    let values = format!(r#""TableName":"Item","ExpressionAttributeValues":{{":v":{long}}}"#);
    let scan = format!(r#"{{{values},"FilterExpression":"v = :v","ProjectionExpression":"id"}}"#);
    assert_eq!(call(client, "Scan", scan).await.unwrap()["Items"], json!([{"id": {"N": "0"}}]));
    let update = |id, verb| {
        let update = format!(r#"{{{values},"Key":{{"id":{{"N":"{id}"}}}},"UpdateExpression":"{verb} v = :v"}}"#);
        call(
            client,
            "TransactWriteItems",
            format!(r#"{{"ClientRequestToken":"t","TransactItems":[{{"Update":{update}}}]}}"#),
        )
    };
    assert!(update(1, "SIT").await.unwrap_err().contains("Invalid UpdateExpression"));
    assert_eq!([update(1, "SET").await, update(1, "SET").await], [Ok(json!({})), Ok(json!({}))]);
    assert!(update(2, "SET").await.unwrap_err().contains("IdempotentParameterMismatch"));
    let text = call(client, "PutItem", json!({"TableName": "Item", "Item": item(0, NUMBER)}).to_string()).await;
    assert!(text.unwrap_err().contains("STRING_VALUE cannot be converted to Map"));

    let legacy = |members: String| format!(r#"{{"TableName":"Item","Key":{{"id":{{"N":"2"}}}},{members}}}"#);
    let equal = format!(r#"{{"v":{{"ComparisonOperator":"EQ","AttributeValueList":[{long}]}}}}"#);
    call(client, "UpdateItem", legacy(format!(r#""AttributeUpdates":{{"v":{{"Value":{long}}}}}"#))).await.unwrap();
    call(client, "DeleteItem", legacy(format!(r#""Expected":{equal}"#))).await.unwrap();

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!(r#"{{"Item":{}}}"#, item(3, &long))).unwrap();
    let path = file.path().display();
    let address = aws.address(1);
    Cli::of(&aws.cluster)
        .text(&format!("dynamodb import {path} --table Item --to {address} --overwrite --timeout 60s"))
        .await;
    assert_eq!(count(client, 100_000).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_largest_requests_are_accepted_in_bounded_memory() {
    let (aws, client) = &start().await;
    let point = r#"{"M":{"x":{"N":"1"}}}"#;
    for (element, length) in [(NUMBER, 67_000), (point, 30_000)] {
        let request = batch(&list(element, length));
        assert!((16_400_000..16 << 20).contains(&request.len()), "{}", request.len());
        // Their bodies together would leave no memory for a transaction.
        for result in join_all((0..4).map(|_| call(client, "BatchWriteItem", request.clone()))).await {
            assert_eq!(result, Ok(json!({"UnprocessedItems": {}})));
        }
        assert_eq!(count(client, length).await, 25);
    }
    for (actions, length) in [(10, 136_000), (100, 13_000)] {
        let value = list(NUMBER, length);
        let puts = entries(actions, |id| format!(r#"{{"Put":{{"TableName":"Item","Item":{}}}}}"#, item(id, &value)));
        call(client, "TransactWriteItems", format!(r#"{{"ClientRequestToken":"{actions}","TransactItems":[{puts}]}}"#))
            .await
            .unwrap();
        assert_eq!(count(client, length).await, actions as u64);
    }
    let put = |value: &str| call(client, "PutItem", format!(r#"{{"TableName":"Item","Item":{}}}"#, item(0, value)));
    put(&list(r#"{"SS":[""]}"#, 409_000)).await.unwrap();
    assert!(put(&list(point, 700_000)).await.unwrap_err().contains("Item size has exceeded"));
    // The JSON of this item exceeds the limit of a batch.
    put(&list(r#"{"N":"1e125"}"#, 130_000)).await.unwrap();
    let read =
        dynamodb(client, "BatchGetItem", json!({"RequestItems": {"Item": {"Keys": [{"id": {"N": "0"}}]}}})).await;
    assert_eq!(read["UnprocessedKeys"], json!({}));
    let peak = aws.cluster.node(NodeId(1)).peak_resident_bytes().unwrap();
    assert!(peak < 768 << 20, "{} MiB", peak >> 20);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn millions_of_empty_values_are_refused_in_bounded_memory() {
    let (aws, client) = &start().await;
    let node = aws.cluster.node(NodeId(1));
    let before = node.peak_resident_bytes().unwrap();
    let many = |element: &str| format!("{element},").repeat(15_000_000 / (element.len() + 1)) + element;
    let keys = format!(r#"{{"RequestItems":{{"Item":{{"Keys":[{}]}}}}}}"#, many(r#"{"":0}"#));
    let names = format!(r#"{{"TableName":"Item","AttributesToGet":[{}]}}"#, many(r#""""#));
    let put = format!(r#"{{"TableName":"Item","Item":{}}}"#, item(0, &list(r#"{"L":[]}"#, 1_600_000)));
    let messages = format!(r#"{{"QueueUrl":"q","Entries":[{}]}}"#, many("{}"));
    for (service, operation, body, part) in [
        (Service::DynamoDb, "BatchGetItem", keys, "send fewer values"),
        (Service::DynamoDb, "Scan", names, "send fewer values"),
        (Service::DynamoDb, "PutItem", put, "Item size has exceeded"),
        (Service::Sqs, "SendMessageBatch", messages, "send fewer values"),
    ] {
        let error = client.call(service, operation, body.into()).await.unwrap_err().to_string();
        assert!(error.contains(part), "{operation}: {error}");
    }
    // The keys alone would parse into more than a gigabyte.
    let grown_mib = (node.peak_resident_bytes().unwrap() - before) >> 20;
    eprintln!("the node grew by {grown_mib} MiB");
    assert!(grown_mib < 200);
}
