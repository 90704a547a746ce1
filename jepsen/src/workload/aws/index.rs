//! The table that `append` and `index` share, and the `index` workload.
//!
//! A global and a local index both hold the whole items that have the attribute `newest`. DynamoDB's API cannot read
//! them at one snapshot, so `audit` scans the stored rows. The final `scan` uses the API, after all writes have ended.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_aws::client::Service::DynamoDb;
use drover_aws::dynamotypes::decode_item;
use drover_checkers::history::Completion;
use drover_client::{Error, Interval, Reason};
use drover_workloads::unexpected_value;
use serde_json::{Value, json};

use super::{AwsClient, unexpected};
use crate::workload::Request;

pub const TABLE: &str = "lists";
const INDEXES: [&str; 2] = ["global", "local"];
/// A row's section follows the table's terminated name and its generation. The other sections are indexes.
const SECTION_OFFSET: usize = TABLE.len() + 2 + 8;
const ITEMS: &[u8] = &[0; 4];
const TOKENS: &[u8] = &[0xff; 4];

pub fn key(name: &str) -> Value {
    json!({"pk": {"S": name}, "sk": {"N": "0"}})
}

pub fn numeral(number: u64) -> Value {
    json!({"N": number.to_string()})
}

/// Creates the table with a few items, whose rows show where to split it.
pub async fn create(client: &AwsClient) -> Result<(), Error> {
    let schema = |names: &[&str]| -> Value {
        names
            .iter()
            .zip(["HASH", "RANGE"])
            .map(|(name, role)| json!({"AttributeName": name, "KeyType": role}))
            .collect()
    };
    let index = |name, keys| json!([{"IndexName": name, "KeySchema": keys, "Projection": {"ProjectionType": "ALL"}}]);
    let types = [("pk", "S"), ("sk", "N"), ("newest", "N")];
    let input = json!({
        "TableName": TABLE,
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": types.map(|(name, kind)| json!({"AttributeName": name, "AttributeType": kind})),
        "KeySchema": schema(&["pk", "sk"]),
        "GlobalSecondaryIndexes": index(INDEXES[0], schema(&["newest"])),
        "LocalSecondaryIndexes": index(INDEXES[1], schema(&["pk", "newest"])),
    });
    match client.call(DynamoDb, "CreateTable", &input).await {
        Err(error) if error.reason != Reason::FailedPrecondition => return Err(error),
        _ => {}
    }
    for number in 0..8 {
        write(client, "write", &json!({"key": format!("seed/{number}"), "value": number})).await?;
    }
    Ok(())
}

pub async fn index(client: &AwsClient, Request { f, value }: &Request) -> Result<Completion, Error> {
    let (table, indexes) = match *f {
        "audit" => audit(client).await?,
        "scan" => {
            let [global, local] = INDEXES.map(|name| scan(client, Some(name)));
            (scan(client, None).await?, vec![global.await?, local.await?])
        }
        _ => return write(client, f, value).await.map(|_| Completion::ok(value.clone())),
    };
    Ok(Completion::ok(json!({"table": table, "indexes": indexes})))
}

async fn write(client: &AwsClient, f: &str, request: &Value) -> Result<Value, Error> {
    let mut item = key(request["key"].as_str().expect("keys are strings"));
    let value = request["value"].as_u64().expect("a write has a value");
    let (operation, mut input) = match f {
        "write" => {
            // Few values, so that items share index keys.
            item["newest"] = numeral(value % 8);
            ("PutItem", json!({"Item": item}))
        }
        "touch" => {
            let values = json!({":v": numeral(value)});
            ("UpdateItem", json!({"Key": item, "UpdateExpression": "SET v = :v", "ExpressionAttributeValues": values}))
        }
        "unindex" => ("UpdateItem", json!({"Key": item, "UpdateExpression": "REMOVE newest"})),
        _ => ("DeleteItem", json!({"Key": item})),
    };
    input["TableName"] = TABLE.into();
    client.call(DynamoDb, operation, &input).await
}

/// An item in the history: its key, its index key and its checksum.
fn summary(item: &Value) -> Value {
    json!([item["pk"]["S"], item["newest"]["N"], crc_fast::crc32_iscsi(item.to_string().as_bytes())])
}

async fn audit(client: &AwsClient) -> Result<(Vec<Value>, Vec<Vec<Value>>), Error> {
    let rows = client.rows.snapshot(None).scan(Interval::prefix(Bytes::from(TABLE)), false, 0).await?;
    let mut sections = BTreeMap::<&[u8], Vec<Value>>::new();
    for (key, value) in &rows {
        if let Some(section) = key.get(SECTION_OFFSET..SECTION_OFFSET + 4).filter(|section| *section != TOKENS) {
            let item = decode_item(value).map_err(|_| unexpected_value(key))?;
            sections.entry(section).or_default().push(summary(&json!(item)));
        }
    }
    // The first items are never deleted, so no section is empty.
    let table = sections.remove(ITEMS).filter(|_| sections.len() == INDEXES.len());
    Ok((table.ok_or_else(|| unexpected_value(b"the table or an index has no rows"))?, sections.into_values().collect()))
}

async fn scan(client: &AwsClient, index: Option<&str>) -> Result<Vec<Value>, Error> {
    let mut input = json!({"TableName": TABLE, "Limit": 7});
    let mut items = Vec::new();
    if let Some(index) = index {
        input["IndexName"] = index.into();
    }
    loop {
        let mut page = client.call(DynamoDb, "Scan", &input).await?;
        items.extend(page["Items"].as_array().ok_or_else(|| unexpected(&page))?.iter().map(summary));
        match page["LastEvaluatedKey"].take() {
            Value::Null => return Ok(items),
            key => input["ExclusiveStartKey"] = key,
        }
    }
}
