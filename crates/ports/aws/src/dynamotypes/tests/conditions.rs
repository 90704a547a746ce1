use serde_json::json;

use crate::dynamotypes::Placeholders;
use crate::dynamotypes::fuzzing::{placeholders, sample};

#[track_caller]
fn assert_all(expected: bool, conditions: &[&str]) {
    for text in conditions {
        assert_eq!(placeholders().condition(text).unwrap().matches(&sample()), expected, "{text}");
    }
}

#[test]
fn comparisons_go_by_value() {
    assert_all(true, &["l[1] = :1", "#m = :m", "ns = :ns", "n < :1", "(n) <= (:n)", "l[2] > l[1]", ":1 >= :n"]);
    assert_all(true, &["n between :n and :1", ":1 BETWEEN n AND :1", "s IN (x, :1, :1, :s)", ":s IN (:1, s)"]);
    assert_all(false, &["n <> :n", "n < :n", "l[2] BETWEEN :n AND :1", ":n BETWEEN l[0] AND :1", "s IN (n)"]);
}

#[test]
fn missing_and_mistyped_operands_are_only_unequal() {
    assert_all(true, &["x <> :1", "s <> :1", "x <> y", "NOT x < :1"]);
    assert_all(false, &["x = y", "x = m.z", "x < :1", "s >= :1", "x IN (y)", "size(n) >= :n", "contains(n, :n)"]);
}

#[test]
fn functions_inspect_values() {
    assert_all(true, &["attribute_exists(m.z)", "attribute_not_exists(l[3])", "attribute_type(n, :type)"]);
    assert_all(true, &["contains(s, :s)", "contains(ss, s)", "contains(ns, :1)", "contains(l, :1)"]);
    assert_all(true, &["begins_with(b, :b)", "size(s) = size(:l)", "size(m) = size(b)", "size(bs) = :1"]);
    assert_all(false, &["attribute_exists(s[0])", "attribute_type(ns, :type)", "contains(bs, :b)"]);
    assert_all(false, &["begins_with(s, :type)", "contains(s, :type)", "contains(ss, :ss)"]);
}

#[test]
fn not_binds_before_and_and_and_before_or() {
    assert_all(true, &["n = :n OR n = :1 AND n = :1", "NOT n = :n OR n = :n", "((n = :n) AND (NOT (n = :1)))"]);
    assert_all(false, &["(n = :n OR n = :1) AND n = :1", "NOT n = :1 AND n = :1"]);
}

#[test]
fn a_condition_reports_its_attributes_and_its_cost() {
    let condition = placeholders().filter("size(#m.t) = n").unwrap();
    assert_eq!(["m", "n", "t"].map(|name| condition.attributes().any(|used| used == name)), [true, true, false]);
    let mut large = Placeholders::new(None, Some(&json!({":v": {"S": "v".repeat(1000)}}))).unwrap();
    assert_eq!(["contains(s, :v)", "contains(:v, s)"].map(|text| large.filter(text).unwrap().cost()), [2, 1002]);
}

#[test]
fn a_projection_keeps_the_order_of_lists_and_omits_what_is_missing() {
    let project = |text| json!(placeholders().projection(text).unwrap().apply(&sample()));
    let expected = json!({"l": {"L": [{"N": "0"}, {"N": "200"}]}, "m": {"M": {"t": {"BOOL": true}}}});
    assert_eq!(project("l[2], #m.t, l[9], l[0]"), expected);
    assert_eq!(project("m.x, l[3], s.x, x"), json!({}));
}
