//! The validation of definitions.

use serde_json::{Value, json};

use super::*;
use crate::dynamodb::table::Table;
use crate::{Echo, Params};

const DEFAULT: Echo = Echo { has_protections: false };

fn key(partition: &str, sort: &str) -> Value {
    json!([{"AttributeName": partition, "KeyType": "HASH"}, {"AttributeName": sort, "KeyType": "RANGE"}])
}

fn index(name: &str, key: Value) -> Value {
    json!({"IndexName": name, "KeySchema": key, "Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["x"]}})
}

fn types(type_name: &str) -> Value {
    ["a", "b", "c"].iter().map(|name| json!({"AttributeName": name, "AttributeType": type_name})).collect()
}

fn request() -> Value {
    json!({
        "AttributeDefinitions": types("S"),
        "KeySchema": key("a", "b"),
        "LocalSecondaryIndexes": [index("local", key("a", "c"))],
        "GlobalSecondaryIndexes": [index("global", key("c", "b"))],
        "ProvisionedThroughput": {"ReadCapacityUnits": 1, "WriteCapacityUnits": 2},
        "StreamSpecification": {"StreamEnabled": false},
        "Tags": [],
    })
}

fn define(request: &Value) -> Result<Table> {
    create::define(Params::of(request, "request")?, DEFAULT)
}

#[test]
fn a_description_defines_the_same_table() {
    let table = define(&request()).unwrap();
    assert_eq!(define(&describe::without_protections(&table, &[], "us-east-1")), Ok(table));
}

#[test]
fn an_invalid_definition_is_refused_with_its_reason() {
    let indexes = |count: usize| Value::from_iter((0..count).map(|n| index(&format!("index{n}"), key("a", "c"))));
    for (pointer, value, reason) in [
        ("/KeySchema", json!([]), "greater than or equal to 1"),
        ("/KeySchema", key("a", "a"), "the same name"),
        ("/KeySchema", key("a", "z"), "Keys: [a, z], AttributeDefinitions: [a, b, c]"),
        ("/KeySchema/0/KeyType", json!("RANGE"), "not a HASH"),
        ("/KeySchema/1/KeyType", json!("HASH"), "not a RANGE"),
        ("/AttributeDefinitions", types("BOOL"), "[B, N, S]"),
        ("/LocalSecondaryIndexes", indexes(6), "limit of 5"),
        ("/LocalSecondaryIndexes/0/KeySchema", key("b", "c"), "same leading hash key"),
        ("/LocalSecondaryIndexes/0/IndexName", json!("global"), "Duplicate index name"),
        ("/LocalSecondaryIndexes/0/IndexName", json!("a b"), "regular expression"),
        ("/LocalSecondaryIndexes/0/IndexName", json!("a".repeat(9999)), "less than or equal to 255"),
        ("/GlobalSecondaryIndexes", indexes(21), "limit of 20"),
        ("/GlobalSecondaryIndexes/0/Projection/ProjectionType", json!("ALL"), "NonKeyAttributes is specified"),
        ("/GlobalSecondaryIndexes/0/Projection/NonKeyAttributes", json!(vec!["x"; 100]), "limit of 100"),
        ("/ProvisionedThroughput", json!(null), "must both be specified"),
        ("/StreamSpecification/StreamEnabled", json!(true), "does not support streams"),
        ("/Tags", json!(vec![json!({"Key": "k", "Value": ""}); 51]), "at most 50 tags"),
    ] {
        let mut request = request();
        *request.pointer_mut(pointer).unwrap() = value;
        let error = define(&request).unwrap_err();
        assert!(error.message().contains(reason), "{pointer}: {error}");
    }
}

#[test]
fn a_replaced_index_gets_a_new_section_and_cannot_change_the_type_of_a_key() {
    let replace = |name: &str, type_name| {
        let updates = json!([{"Delete": {"IndexName": name}}, {"Create": index(name, key("b", "c"))}]);
        let update = json!({"AttributeDefinitions": types(type_name), "GlobalSecondaryIndexUpdates": updates});
        let mut table = define(&request())?;
        update::update(&mut table, Params::of(&update, "request")?, DEFAULT).map(|_| table.indexes.remove(1))
    };
    assert_eq!(replace("global", "S").map(|index| (index.section, index.is_backfilling)), Ok((3, true)));
    assert!(replace("global", "N").unwrap_err().message().contains("cannot be redefined"));
    assert!(replace("local", "S").unwrap_err().message().contains("not found"));
}

#[test]
fn reported_settings_change_member_by_member_and_are_never_refused() {
    let mut table = define(&request()).unwrap();
    let mut update = |request: Value| {
        update::update(&mut table, Params::of(&request, "request").unwrap(), DEFAULT).unwrap();
        describe::without_protections(&table, &[], "us-east-1")
    };
    update(json!({"BillingMode": "PAY_PER_REQUEST", "OnDemandThroughput": {"MaxReadRequestUnits": 1}}));
    let index = json!({"IndexName": "global", "WarmThroughput": {"ReadUnitsPerSecond": 3}});
    update(json!({"TableClass": "STANDARD", "GlobalSecondaryIndexUpdates": [{"Update": index}]}));
    let shown = update(json!({"OnDemandThroughput": {"MaxWriteRequestUnits": -1}}));
    assert_eq!(shown["OnDemandThroughput"], json!({"MaxReadRequestUnits": 1, "MaxWriteRequestUnits": -1}));
    assert_eq!(shown["TableClassSummary"]["TableClass"], "STANDARD");
    assert_eq!(shown["GlobalSecondaryIndexes"][0]["WarmThroughput"]["ReadUnitsPerSecond"], 3);
    assert_eq!(update(json!({"TableClass": "", "OnDemandThroughput": 1, "WarmThroughput": []})), shown);
    let billing = json!({"BillingMode": "PROVISIONED", "ProvisionedThroughput": request()["ProvisionedThroughput"]});
    assert!(update(billing)["OnDemandThroughput"].is_null());
}
