use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use serde_json::json;

use super::{any_number, assert_refused, nested, seeded};
use crate::dynamotypes::fuzzing::{assert_round_trips, sample};
use crate::dynamotypes::{
    Error, Item, MAX_ITEM_BYTES, Value, decode_item, encode_item, item_from_json, item_from_text,
};

const GOLDEN: &[u8] = b"\x01\x09\
    \x01b\x05\x02\0\xff\
    \x02bs\x0a\x01\x01\x01\
    \x01f\x01\
    \x01l\x06\x03\x04\0\0\x04\x02\0\x04\x04\x04\
    \x01m\x07\x02\x01t\x02\x01z\0\
    \x01n\x04\xfb\x01\x03\
    \x02ns\x09\x02\x02\0\x04\0\
    \x01s\x03\x03abc\
    \x02ss\x08\x02\x03abc\x01d";

#[test]
fn a_stored_item_has_these_bytes() {
    assert_eq!(encode_item(&sample()), GOLDEN);
    assert_eq!(decode_item(GOLDEN), Ok(sample()));
}

#[test]
fn truncated_extended_and_overcounted_items_are_corrupt() {
    for length in 0..GOLDEN.len() {
        assert_eq!(decode_item(&GOLDEN[..length]), Err(Error::Corrupt));
    }
    assert_eq!(decode_item(&[GOLDEN, &[0]].concat()), Err(Error::Corrupt));
    assert_eq!(decode_item(b"\x01\x01\x01l\x06\xff\xff\xff\xff\xff\xff\x7f\0"), Err(Error::Corrupt));
}

#[test]
fn sizes_follow_the_rules_of_dynamodb() {
    assert_eq!(sample().values().map(Value::size).collect::<Vec<_>>(), [2, 1, 1, 11, 9, 3, 4, 3, 4]);
}

#[test]
fn the_limits_on_size_and_nesting_are_exact() {
    let item = |value| Item::from([("a".into(), value)]);
    assert_round_trips(&item(Value::B(vec![0; MAX_ITEM_BYTES - 1])));
    assert_refused(item_from_json(&json!(item(Value::B(vec![0; MAX_ITEM_BYTES])))), "Item size has exceeded");
    assert_round_trips(&item(nested(31)));
    assert_refused(item_from_json(&json!(item(nested(32)))), "Nesting Levels");
    assert_eq!(decode_item(&encode_item(&item(nested(32)))), Err(Error::Corrupt));
}

#[test]
fn the_item_with_the_most_values_is_read_from_text() {
    let item = |count| format!(r#"{{"a":{{"L":[{}]}}}}"#, vec![r#"{"S":""}"#; count].join(","));
    assert_eq!(item_from_text(&item(MAX_ITEM_BYTES - 4)).map(|item| item["a"].size()), Ok(MAX_ITEM_BYTES - 1));
    assert_refused(item_from_text(&item(MAX_ITEM_BYTES - 3)), "Item size has exceeded");
}

#[test]
fn invalid_values_are_refused() {
    for (text, expected) in [
        (r#"{"X": "1", "S": null}"#, "is empty"),
        (r#"{"S": "1", "N": "1"}"#, "more than one datatypes"),
        (r#"{"N": 1}"#, "NUMBER_VALUE cannot be converted to String"),
        (r#"{"B": "?"}"#, "Invalid Base64"),
        (r#"{"NULL": false}"#, "must have the value of true"),
        (r#"{"L": [{"SS": []}]}"#, "An string set  may not be empty"),
        (r#"{"NS": ["1", "1.0"]}"#, "[1, 1.0] contains duplicates"),
    ] {
        assert_refused(Value::from_json(&text.parse().unwrap()), expected);
        assert_refused(item_from_text(&format!(r#"{{"a": {text}}}"#)), expected);
    }
    assert_refused(item_from_json(&json!({"": {"S": ""}})), "Empty attribute name");
}

fn any_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        any_name().prop_map(Value::S),
        any_number().prop_map(Value::N),
        vec(any::<u8>(), 0..200).prop_map(Value::B),
        btree_set(any_name(), 1..4).prop_map(Value::Ss),
        btree_set(any_number(), 1..4).prop_map(Value::Ns),
        btree_set(vec(any::<u8>(), 0..3), 1..4).prop_map(Value::Bs),
    ];
    leaf.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![vec(inner.clone(), 0..4).prop_map(Value::L), btree_map(any_name(), inner, 0..4).prop_map(Value::M)]
    })
}

fn any_name() -> impl Strategy<Value = String> {
    vec(any::<char>(), 1..4).prop_map(String::from_iter)
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn items_round_trip_through_json_and_storage(item in btree_map(any_name(), any_value(), 0..4)) {
        assert_round_trips(&item);
        assert_eq!(item_from_text(&json!(item).to_string()), Ok(item));
    }
}
