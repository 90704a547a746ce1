//! Runs requests on a transaction without a node.

use std::collections::BTreeSet;
use std::time::Duration;

use drover_kit::adapter::{Command, Txn};
use drover_types::{End, Interval, PhysicalMs, Timestamp};
use futures::executor::block_on;
use serde_json::{Value as Json, json};
use tokio::time::Instant;

use super::capacity::Meter;
use super::change::{Change, Kind};
use super::cursor::Order;
use super::query::Search;
use super::single::{self, SingleWrite};
use super::transact::{Transaction, parse_actions};
use crate::dynamodb::lease::Lease;
use crate::dynamodb::table::tests::example;
use crate::dynamodb::table::{Index, KeySchema};
use crate::{Dialect, Params, Reply, Result};

/// A table with the keys `pk` and `sk`. The global index `idx` and the local index `local` use `color`, and project `shown`.
struct Fixture {
    table: Lease,
    txn: Txn,
    max_time: Duration,
}

impl Fixture {
    fn with(items: impl IntoIterator<Item = Json>) -> Self {
        let mut table = example();
        let key = KeySchema { partition: table.key.partition.clone(), sort: table.indexes[0].key.partition.clone() };
        table.indexes.push(Index {
            name: "local".into(),
            section: 2,
            is_global: false,
            key,
            ..table.indexes[0].clone()
        });
        let table = Lease::new(table, at_second(1), Instant::now());
        let mut fixture = Self { table, txn: Txn::empty(at_second(1)), max_time: Duration::from_secs(3600) };
        for item in items {
            fixture.write(Kind::Put, json!({"Item": item})).unwrap();
        }
        fixture
    }

    fn write(&mut self, kind: Kind, input: Json) -> Result<Json> {
        let params = Params::of(&input, "input")?;
        let change = Change::new(self.table.clone(), single::parse(kind, params)?)?;
        block_on(SingleWrite { change, meter: Meter::new(params)? }.run(&mut self.txn))?.map(parsed)
    }

    fn transact(&mut self, user: &str, actions: Json) -> Result<Json> {
        let input = json!({"TransactItems": actions, "ClientRequestToken": "token"});
        let params = Params::of(&input, "input")?;
        let changes = parse_actions(params)?.into_iter().map(|(_, action)| Change::new(self.table.clone(), action));
        let transaction = block_on(Transaction::new(params, user, changes.collect::<Result<_>>()?))?;
        block_on(transaction.run(&mut self.txn))?.map(parsed)
    }

    fn page(&mut self, input: &Json) -> Result<Json> {
        let params = Params::of(input, "input")?;
        let condition = params.get("KeyConditionExpression").or(params.get("KeyConditions"));
        let parse = if condition.is_some() { Search::query } else { Search::scan };
        let read = parse(params)?.plan(params, self.table.clone(), self.max_time)?;
        Ok(parsed(block_on(read.run(&mut self.txn))?))
    }

    fn items(&mut self, mut input: Json) -> Vec<Json> {
        let mut items = Vec::new();
        loop {
            let mut page = self.page(&input).unwrap();
            items.append(page["Items"].as_array_mut().unwrap());
            let Some(cursor) = page.get("LastEvaluatedKey") else { return items };
            input["ExclusiveStartKey"] = cursor.clone();
        }
    }
}

fn at_second(second: u64) -> Timestamp {
    Timestamp::new(PhysicalMs::new(second * 1000).unwrap(), 0)
}

fn parsed(reply: Reply) -> Json {
    serde_json::from_slice(&reply.0).unwrap()
}

fn merged(mut object: Json, mut more: Json) -> Json {
    object.as_object_mut().unwrap().append(more.as_object_mut().unwrap());
    object
}

fn key(partition: usize, sort: usize) -> Json {
    json!({"pk": {"S": partition.to_string()}, "sk": {"S": sort.to_string()}})
}

fn red(partition: usize, sort: usize, hidden: &str) -> Json {
    merged(key(partition, sort), json!({"color": {"S": "red"}, "hidden": {"S": hidden}}))
}

fn query(index: Option<&str>, condition: &str, value: &str) -> Json {
    json!({"IndexName": index, "KeyConditionExpression": condition, "ExpressionAttributeValues": {":v": {"S": value}}})
}

fn increment(sort: usize, attribute: &str) -> Json {
    json!({
        "TableName": "tab",
        "Key": key(0, sort),
        "UpdateExpression": format!("ADD {attribute} :one"),
        "ExpressionAttributeValues": {":one": {"N": "1"}},
    })
}

#[test]
fn pages_of_any_size_and_direction_return_equal_index_keys_once() {
    let mut fixture = Fixture::with((0..24).map(|n| red(n % 2, n, "")));
    let queries =
        [(None, "pk = :v", "0", 12), (Some("local"), "pk = :v", "0", 12), (Some("idx"), "color = :v", "red", 24)];
    for (index, condition, value, count) in queries {
        let mut expected = fixture.items(query(index, condition, value));
        assert_eq!(expected.len(), count);
        for forward in [true, false] {
            for limit in [1, 5, 12] {
                let options = json!({"Limit": limit, "ScanIndexForward": forward});
                assert_eq!(fixture.items(merged(query(index, condition, value), options)), expected);
            }
            expected.reverse();
        }
    }
}

#[test]
fn segments_divide_a_scan() {
    let mut fixture = Fixture::with((0..100).map(|n| key(n, 0)));
    for total in [1, 2, 7] {
        let segment = |segment| fixture.items(json!({"Segment": segment, "TotalSegments": total, "Limit": 9}));
        let segments: Vec<_> = (0..total).map(segment).collect();
        assert!(segments.iter().all(|items| !items.is_empty()));
        assert_eq!(segments.concat(), fixture.items(json!({})));
    }
}

#[test]
fn the_limit_and_the_megabyte_count_before_the_filter() {
    let mut fixture = Fixture::with((0..9).map(|n| red(0, n, &"x".repeat(300_000))));
    for (limit, scanned) in [(2, 2), (100, 4)] {
        let page = fixture.page(&json!({"Limit": limit, "FilterExpression": "attribute_exists(absent)"})).unwrap();
        assert_eq!(
            page,
            json!({"Count": 0, "ScannedCount": scanned, "Items": [], "LastEvaluatedKey": key(0, scanned - 1)})
        );
    }
}

#[test]
fn a_page_that_runs_out_of_time_still_makes_progress() {
    let mut fixture = Fixture { max_time: Duration::ZERO, ..Fixture::with((0..70).map(|n| red(0, n, ""))) };
    let input = json!({"IndexName": "local", "Select": "ALL_ATTRIBUTES"});
    assert_eq!(fixture.page(&input).unwrap()["Count"], 32);
    let items = fixture.items(input);
    assert_eq!((items.len(), BTreeSet::from_iter(items.iter().map(Json::to_string)).len()), (70, 70));
}

#[test]
fn a_cursor_without_an_item_resumes_at_the_unread_rows() {
    let table = example();
    let row = |byte| [table.prefix(None), vec![byte]].concat();
    let rows = |start, end| Interval::new(row(start), End::Key(row(end).into())).unwrap();
    for (reverse, unread) in [(false, rows(5, 9)), (true, rows(1, 5))] {
        let order = Order { table: &table, index: None, reverse };
        let cursor = order.cursor_before(&unread);
        assert_eq!(json!(cursor), json!({"drover:position": {"S": "05"}}));
        let mut namesake = example();
        namesake.key.partition[0].name = "drover:position".into();
        let other = Order { table: &namesake, ..order };
        assert!(other.resume(&rows(1, 9), &cursor, "outside").is_err());
        assert_eq!(other.resume(&rows(1, 9), &other.cursor_before(&unread), "outside"), Ok(Some(unread.clone())));
        assert_eq!(order.resume(&rows(1, 9), &cursor, "outside"), Ok(Some(unread)));
        assert_eq!(order.resume(&rows(6, 9), &cursor, "outside").unwrap_err().message(), "outside");
    }
}

#[test]
fn only_a_local_index_fetches_what_it_does_not_project() {
    let mut fixture = Fixture::with([red(0, 0, "h")]);
    let names = json!({"#h": "hidden"});
    let filter = json!({"FilterExpression": "attribute_exists(#h)", "ExpressionAttributeNames": names});
    let projection = json!({"ProjectionExpression": "#h", "ExpressionAttributeNames": names});
    let mut read = |index, input: &Json| {
        fixture.page(&merged(json!({"IndexName": index}), input.clone())).map(|page| page["Items"].clone())
    };
    assert_eq!(read("local", &filter), Ok(json!([merged(key(0, 0), json!({"color": {"S": "red"}}))])));
    assert_eq!(read("local", &projection), Ok(json!([{"hidden": {"S": "h"}}])));
    assert_eq!(read("idx", &filter), Ok(json!([])));
    assert!(read("idx", &projection).unwrap_err().message().ends_with("does not project [hidden]"));
}

#[test]
fn invalid_queries_say_what_is_wrong() {
    for (options, message) in [
        (json!({"Limit": 0}), "greater than or equal to 1"),
        (json!({"ExclusiveStartKey": key(1, 0)}), "outside query boundaries"),
        (json!({"ExclusiveStartKey": red(0, 0, "")}), "starting key is invalid"),
        (json!({"ExclusiveStartKey": {}}), "starting key is invalid"),
        (json!({"ExclusiveStartKey": {"drover:position": {"S": "00".repeat(8000)}}}), "key is invalid"),
        (json!({"FilterExpression": "sk = :v"}), "Primary key attribute: sk"),
        (json!({"ExpressionAttributeValues": {":v": {"N": "0"}}}), "does not match schema type"),
        (json!({"IndexName": "absent"}), "does not have the specified index"),
        (json!({"QueryFilter": {}}), "Can not use both"),
        (json!({"KeyConditions": {}}), "Can not use both"),
        (json!({"ExclusiveStartKey": {"drover:position": {"S": "0é"}}}), "key is invalid"),
    ] {
        let error = Fixture::with([]).page(&merged(query(None, "pk = :v", "0"), options)).unwrap_err();
        assert!(error.message().contains(message), "{error}");
    }
}

#[test]
fn an_update_creates_its_item_and_returns_the_requested_values() {
    let mut fixture = Fixture::with([]);
    let counter = |n| json!({"n": {"N": n}});
    for (returns, expected) in [
        ("UPDATED_OLD", Json::Null),
        ("UPDATED_OLD", counter("1")),
        ("UPDATED_NEW", counter("3")),
        ("ALL_OLD", merged(key(0, 0), counter("3"))),
        ("ALL_NEW", merged(key(0, 0), counter("5"))),
        ("NONE", Json::Null),
    ] {
        let output = fixture.write(Kind::Update, merged(increment(0, "n"), json!({"ReturnValues": returns})));
        assert_eq!(output.unwrap()["Attributes"], expected, "{returns}");
    }
}

#[test]
fn a_write_consumes_units_for_the_larger_item_and_each_changed_index_row() {
    let input =
        json!({"Item": merged(key(0, 0), json!({"color": {"S": "blue"}})), "ReturnConsumedCapacity": "INDEXES"});
    let output = Fixture::with([red(0, 0, &"x".repeat(2500))]).write(Kind::Put, input).unwrap();
    let expected = json!({
        "TableName": "tab",
        "CapacityUnits": 7.0,
        "Table": {"CapacityUnits": 3.0},
        "GlobalSecondaryIndexes": {"idx": {"CapacityUnits": 2.0}},
        "LocalSecondaryIndexes": {"local": {"CapacityUnits": 2.0}},
    });
    assert_eq!(output["ConsumedCapacity"], expected);
}

#[test]
fn a_cancelled_transaction_gives_every_reason_and_writes_nothing() {
    let mut fixture = Fixture::with([]);
    let check = json!({"TableName": "tab", "Key": key(0, 1), "ConditionExpression": "attribute_exists(pk)"});
    let actions = json!([{"Update": increment(0, "n")}, {"ConditionCheck": check}, {"Update": increment(2, "color")}]);
    let error = fixture.transact("ann", actions).unwrap_err();
    assert!(error.message().ends_with("[None, ConditionalCheckFailed, ValidationError]"), "{error}");
    assert!(!fixture.txn.has_writes());
}

#[test]
fn a_token_belongs_to_one_user_and_one_request_for_ten_minutes() {
    let mut fixture = Fixture::with([]);
    for (second, user, count) in [(1, "ann", "1"), (600, "ann", "1"), (600, "bob", "2"), (601, "ann", "3")] {
        fixture.txn.advance(at_second(second));
        fixture.transact(user, json!([{"Update": increment(0, "n")}])).unwrap();
        assert_eq!(fixture.items(json!({}))[0]["n"]["N"], count);
    }
    let error = fixture.transact("ann", json!([{"Update": increment(1, "n")}])).unwrap_err();
    assert_eq!(error.name(Dialect::DynamoDb), "IdempotentParameterMismatchException");
}

#[test]
fn an_update_that_only_removes_creates_no_item() {
    let mut table = Fixture::with([]);
    let key = json!({"pk": {"S": "a"}, "sk": {"S": "1"}});
    for expression in ["REMOVE a", "REMOVE a.b[0], c"] {
        let input = json!({"Key": key, "UpdateExpression": expression, "ReturnValues": "ALL_NEW"});
        assert_eq!(table.write(Kind::Update, input).unwrap(), json!({}));
    }
    assert!(table.items(json!({})).is_empty());
    table.write(Kind::Update, json!({"Key": key})).unwrap();
    assert_eq!(table.items(json!({})), [key]);
}

#[test]
fn the_parameters_that_predate_expressions_write_and_read() {
    let mut fixture = Fixture::with([red(0, 0, "a"), red(0, 1, "b"), red(1, 0, "b")]);
    let is = |value: &str| json!({"ComparisonOperator": "EQ", "AttributeValueList": [{"S": value}]});
    let update = json!({
        "Key": key(0, 0), "Item": key(0, 0), "Expected": {"hidden": is("a"), "color": is("blue")},
        "AttributeUpdates": {"hidden": {"Value": {"S": "c"}}},
    });
    for kind in [Kind::Put, Kind::Update, Kind::Delete] {
        assert_eq!(fixture.write(kind, update.clone()).unwrap_err().message(), "The conditional request failed");
    }
    fixture.write(Kind::Update, merged(update, json!({"ConditionalOperator": "OR"}))).unwrap();
    assert_eq!(fixture.items(json!({"ScanFilter": {"hidden": is("c")}})), [red(0, 0, "c")]);

    let query = |options| merged(json!({"KeyConditions": {"pk": is("0")}}), options);
    let filtered = query(json!({"QueryFilter": {"hidden": is("b")}, "AttributesToGet": ["sk", "pk"]}));
    assert_eq!(fixture.items(filtered), [key(0, 1)]);
    assert_eq!(fixture.items(query(json!({"ProjectionExpression": "sk, pk"}))), [key(0, 0), key(0, 1)]);

    fixture.write(Kind::Update, json!({"Key": key(2, 0), "AttributeUpdates": {}, "Expected": {}})).unwrap();
    assert_eq!(fixture.items(json!({"ScanFilter": {}})).len(), 4);
}
