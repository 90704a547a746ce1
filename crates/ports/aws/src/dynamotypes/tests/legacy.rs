use serde_json::{Value as Json, json};

use super::assert_refused;
use crate::dynamotypes::fuzzing::{placeholders, sample};
use crate::dynamotypes::legacy::{self, Join};

fn compare(operator: &str, values: &[&str]) -> Json {
    let values = Vec::from_iter(values.iter().map(|name| sample()[*name].clone()));
    json!({"ComparisonOperator": operator, "AttributeValueList": values})
}

fn holds(condition: Json, join: Join) -> bool {
    legacy::condition(&condition.to_string(), join).unwrap().unwrap().matches(&sample())
}

#[test]
fn each_comparison_agrees_with_its_expression() {
    let others = [json!({"N": "-13"}), json!({"N": "0"}), json!({"S": "abcd"}), json!({"S": "xabc"})];
    let values =
        sample().into_values().chain(others.iter().map(|json| crate::dynamotypes::Value::from_json(json).unwrap()));
    let items =
        Vec::from_iter(values.map(|value| [("a".into(), value)].into()).chain([crate::dynamotypes::Item::new()]));
    for (test, expression) in [
        (compare("EQ", &["m"]), "a = :m"),
        (compare("NE", &["ss"]), "a <> :ss"),
        (compare("LT", &["n"]), "a < :n"),
        (compare("LE", &["n"]), "a <= :n"),
        (compare("GT", &["n"]), "a > :n"),
        (compare("GE", &["n"]), "a >= :n"),
        (compare("IN", &["b", "b"]), "a IN (:b)"),
        (compare("BETWEEN", &["n", "n"]), "a BETWEEN :n AND :n"),
        (compare("BEGINS_WITH", &["s"]), "begins_with(a, :s)"),
        (compare("CONTAINS", &["s"]), "contains(a, :s)"),
        (compare("NOT_CONTAINS", &["s"]), "attribute_exists(a) AND NOT contains(a, :s)"),
        (compare("NOT_NULL", &[]), "attribute_exists(a)"),
        (json!({"ComparisonOperator": "NULL", "Value": null}), "attribute_not_exists(a)"),
        (json!({"Exists": false}), "attribute_not_exists(a)"),
        (json!({"Exists": true, "Value": {"S": "abc"}}), "a = :s"),
        (json!({"ComparisonOperator": "GT", "Value": {"S": "abc"}}), "a > :s"),
    ] {
        let translated = legacy::condition(&json!({"a": test}).to_string(), Join::And).unwrap().unwrap();
        let parsed = placeholders().condition(expression).unwrap();
        assert!(items.iter().all(|item| translated.matches(item) == parsed.matches(item)), "{expression}");
    }
}

#[test]
fn a_name_is_never_a_path() {
    let both = json!({"m": compare("NOT_NULL", &[]), "m.t": compare("NOT_NULL", &[])});
    assert_eq!([Join::And, Join::Or].map(|join| holds(both.clone(), join)), [false, true]);
    assert_eq!(json!(legacy::projection(&["s", "m.t", "l[0]"]).unwrap().apply(&sample())), json!({"s": {"S": "abc"}}));
}

#[test]
fn each_action_agrees_with_its_expression() {
    let item = sample();
    let act = |action: &str, name: &str| json!({"Action": action, "Value": item.get(name)});
    let actions = json!({
        "x": {"Value": item["s"]}, "f": act("PUT", "b"), "l": act("ADD", "l"), "n": act("ADD", "n"),
        "y": act("ADD", "ns"), "ss": act("DELETE", "ss"), "m": act("DELETE", ""),
    });
    let expression = "SET x = :s, f = :b, l = list_append(l, :l) ADD n :n, y :ns DELETE ss :ss REMOVE m";
    let apply = |actions: Json| legacy::update(&actions.to_string())?.unwrap().apply(&item);
    assert_eq!(apply(actions).unwrap(), placeholders().update(expression).unwrap().apply(&item).unwrap());
    for (action, message) in [
        (act("ADD", "l"), "Type mismatch"),
        (act("ADD", "s"), "for the type S"),
        (act("DELETE", "n"), "for the type N"),
        (act("PUT", ""), "Only DELETE"),
        (act("put", "n"), "enum value set"),
    ] {
        assert_refused(apply(json!({"n": action})), message);
    }
}

#[test]
fn invalid_parameters_say_what_is_wrong() {
    for (test, message) in [
        (compare("eq", &["n"]), "enum value set"),
        (compare("IN", &[]), "Invalid number"),
        (compare("IN", &["n", "s"]), "same type"),
        (compare("CONTAINS", &["l"]), "not valid for L"),
        (compare("BEGINS_WITH", &["n"]), "not valid for N"),
        (json!({"ComparisonOperator": "BETWEEN", "AttributeValueList": [{"N": "2"}, {"N": "1"}]}), "lower bound"),
        (json!({"ComparisonOperator": "EQ", "AttributeValueList": {}}), "expected a list"),
        (json!({"ComparisonOperator": "NULL", "Exists": false}), "together"),
        (json!({"Exists": true}), "must be provided"),
        (json!({"Exists": false, "Value": {"N": "1"}}), "cannot be used"),
        (json!({"Value": {"S": "x".repeat(2 << 20)}}), "exceeds 2 MB"),
    ] {
        assert_refused(legacy::condition(&json!({"a": test}).to_string(), Join::And), message);
    }
    assert_refused(legacy::key_condition(&json!({"a": compare("NE", &["n"])}).to_string()), "not an indexable");
    assert_refused(legacy::projection(&["a", "b", "a"]), "Duplicate");
    assert_refused(legacy::projection(&[""]), "Empty attribute name");
}

#[test]
fn the_values_of_a_parameter_share_one_limit_of_maps() {
    let list = vec![r#"{"M":{}}"#; crate::dynamotypes::json::MAX_MAPS / 2 + 1].join(",");
    let member = format!(r#"{{"Value":{{"L":[{list}]}}}}"#);
    assert!(legacy::condition(&format!(r#"{{"a":{member}}}"#), Join::And).is_ok());
    let both = format!(r#"{{"a":{member},"b":{member}}}"#);
    assert_refused(legacy::condition(&both, Join::And), "more maps");
    assert_refused(legacy::update(&both), "more maps");
}
