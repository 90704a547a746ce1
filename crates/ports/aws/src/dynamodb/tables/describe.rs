//! `DescribeTable`, and the description that the other operations return.

use serde_json::{Value, json};

use super::size::{Size, measure};
use super::visible;
use crate::dynamodb::database::Database;
use crate::dynamodb::names::arn;
use crate::dynamodb::table::{Capacity, Index, KeySchema, Table};
use crate::{Call, Reply, Result};

pub(crate) async fn describe_table(db: &Database, call: &Call) -> Result<Reply> {
    let table = visible(db, call, "TableName").await?;
    let sizes = measure(db, call, &table, Some(table.snapshot)).await;
    Ok(json!({"Table": description(&table, &sizes, call)}).into())
}

/// Builds a `TableDescription`. `sizes` come from [`measure`], and an empty slice reports zeros.
pub(super) fn description(table: &Table, sizes: &[Size], call: &Call) -> Value {
    let mut description = without_protections(table, sizes, &call.region);
    if call.echo.has_protections {
        table.protections.describe(&mut description);
    }
    description
}

pub(super) fn without_protections(table: &Table, sizes: &[Size], region: &str) -> Value {
    let size = |place: usize| sizes.get(place).copied().unwrap_or_default();
    let arn = arn(region, &table.name);
    let attributes = table.key_attributes();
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
        "ItemCount": size(0).items,
        "TableSizeBytes": size(0).bytes,
        "DeletionProtectionEnabled": table.is_protected,
    });
    table.pricing.describe(&mut description);
    for (member, is_global) in [("GlobalSecondaryIndexes", true), ("LocalSecondaryIndexes", false)] {
        let indexes = table.indexes.iter().zip(1..).filter(|(index, _)| index.is_global == is_global);
        let indexes: Vec<_> =
            indexes.map(|(index, place)| index_description(table, index, size(place), &arn)).collect();
        if !indexes.is_empty() {
            description[member] = indexes.into();
        }
    }
    description
}

fn index_description(table: &Table, index: &Index, size: Size, table_arn: &str) -> Value {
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
        "ItemCount": size.items,
        "IndexSizeBytes": size.bytes,
    });
    if index.is_global {
        description["IndexStatus"] = if index.is_backfilling { "CREATING" } else { "ACTIVE" }.into();
        description["ProvisionedThroughput"] = throughput(table.capacity.and(index.capacity));
        index.pricing.describe(&mut description);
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
