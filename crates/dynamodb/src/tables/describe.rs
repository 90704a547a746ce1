//! `DescribeTable`, and the description that the other operations return.

use std::time::Duration;

use drover_aws::{Call, Reply, Result};
use drover_keys::Interval;
use drover_kv::ScanLimits;
use drover_wire::ScanPageRequest;
use serde_json::{Value, json};

use super::visible;
use crate::database::Database;
use crate::lease::Lease;
use crate::names::arn;
use crate::table::{Capacity, Index, KeySchema, Table};

/// No row holds a table's size, because every write would conflict on it. A larger table has no `ItemCount`.
const MAX_COUNTED_ITEMS: u64 = 50_000;
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn describe_table(db: &Database, call: &Call) -> Result<Reply> {
    let table = visible(db, call, "TableName").await?;
    let mut description = description(&table, &call.region);
    if let Some(count) = count(db, call, &table).await {
        set_count(&mut description, count);
    }
    Ok(json!({"Table": description}).into())
}

/// The exact number of items, if the caller may read them and one request can count them.
async fn count(db: &Database, call: &Call, table: &Lease) -> Option<u64> {
    let interval = Interval::prefix(table.prefix(None));
    if !call.session.caller().permissions().ok()?.keys.of(db.store.attachment().id()).read.covers(&interval) {
        return None;
    }
    let reader = call.session.reader(db.store.attachment().id(), Some(COUNT_TIMEOUT)).at(table.snapshot);
    let limits = ScanLimits { rows: MAX_COUNTED_ITEMS, bytes: 0 };
    let mut scan = ScanPageRequest { count_only: true, limits, ..reader.scan(interval) };
    let page = reader.page(&mut scan).await.ok()?;
    scan.cursor.is_none().then_some(page.count)
}

pub(super) fn set_count(description: &mut Value, count: u64) {
    description["ItemCount"] = count.into();
    if count == 0 {
        description["TableSizeBytes"] = 0.into();
    }
}

pub(super) fn description(table: &Table, region: &str) -> Value {
    let (arn, attributes) = (arn(region, &table.name), table.key_attributes());
    let types = attributes.iter().map(|key| json!({"AttributeName": key.name, "AttributeType": key.type_name}));
    let id = format!("{:016x}", table.generation);
    let mut description = json!({
        "TableName": table.name,
        "TableArn": arn,
        "TableId": format!("{}-0000-4000-8000-0000{}", &id[..8], &id[8..]),
        "TableStatus": "ACTIVE",
        "CreationDateTime": table.created_ms as f64 / 1000.0,
        "AttributeDefinitions": Value::from_iter(types),
        "KeySchema": key_schema(&table.key),
        "BillingModeSummary": {"BillingMode": if table.capacity.is_some() { "PROVISIONED" } else { "PAY_PER_REQUEST" }},
        "ProvisionedThroughput": throughput(table.capacity),
        "WarmThroughput": {"Status": "ACTIVE"},
        "DeletionProtectionEnabled": table.is_protected,
    });
    for (member, is_global) in [("GlobalSecondaryIndexes", true), ("LocalSecondaryIndexes", false)] {
        let indexes = table.indexes.iter().filter(|index| index.is_global == is_global);
        let indexes: Vec<_> = indexes.map(|index| index_description(table, index, &arn)).collect();
        if !indexes.is_empty() {
            description[member] = indexes.into();
        }
    }
    description
}

fn index_description(table: &Table, index: &Index, table_arn: &str) -> Value {
    let projection = match index.included.as_deref() {
        None => json!({"ProjectionType": "ALL"}),
        Some([]) => json!({"ProjectionType": "KEYS_ONLY"}),
        Some(names) => json!({"ProjectionType": "INCLUDE", "NonKeyAttributes": names}),
    };
    let mut description = json!({
        "IndexName": index.name,
        "IndexArn": format!("{table_arn}/index/{}", index.name),
        "KeySchema": key_schema(&index.key),
        "Projection": projection,
    });
    if index.is_global {
        description["IndexStatus"] = if index.is_backfilling { "CREATING" } else { "ACTIVE" }.into();
        description["ProvisionedThroughput"] = throughput(table.capacity.and(index.capacity));
        description["WarmThroughput"] = json!({"Status": "ACTIVE"});
    }
    if index.is_backfilling {
        description["Backfilling"] = true.into();
    }
    description
}

fn key_schema(key: &KeySchema) -> Value {
    let role = |place: usize| if place < key.partition.len() { "HASH" } else { "RANGE" };
    key.attributes()
        .enumerate()
        .map(|(place, key)| json!({"AttributeName": key.name, "KeyType": role(place)}))
        .collect()
}

fn throughput(capacity: Option<Capacity>) -> Value {
    let (read, write) = capacity.unwrap_or_default();
    json!({"NumberOfDecreasesToday": 0, "ReadCapacityUnits": read, "WriteCapacityUnits": write})
}
