use proptest::array::uniform3;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;

use super::{any_number, assert_refused, number, seeded};
use crate::dynamotypes::fuzzing::placeholders;
use crate::dynamotypes::{Item, Placeholders, Value};

fn key(value: &Value) -> Vec<u8> {
    let mut key = Vec::new();
    value.encode_key(&mut key).unwrap();
    key
}

fn number_key(text: &str) -> Vec<u8> {
    key(&Value::N(number(text)))
}

#[test]
fn keys_have_these_bytes() {
    let digits = 0x0785_ee10_d5da_46d9_00f4_36a0_0000_0000_u128;
    assert_eq!(number_key("1"), [&[3, 130][..], &digits.to_be_bytes()].concat());
    assert_eq!(number_key("-10"), [&[1, 124][..], &(!digits).to_be_bytes()].concat());
    assert_eq!(number_key("0"), [&[2][..], &[0; 17]].concat());
    assert_eq!(key(&Value::S("a".into())), b"\x04a\0\x01");
    assert_eq!(key(&Value::B(vec![0, 255])), b"\x05\0\xff\xff\0\x01");
}

#[test]
fn equal_numbers_make_one_key() {
    for (one, other) in [("1", "1.0"), ("1", "+0.01e2"), ("100", "1E2"), ("0", "-0.0e5"), ("-1.5", "-01.50")] {
        assert_eq!(number_key(one), number_key(other));
    }
}

#[test]
fn negative_numbers_sort_by_value() {
    let ascending = "-9.9e125 -10 -2 -1.01 -1 -0.99 -1e-130 0 1e-130 0.99 1 1.01 2 10 9.9e125";
    assert!(ascending.split(' ').map(number_key).is_sorted_by(|a, b| a < b));
}

#[test]
fn a_key_condition_must_select_one_interval() {
    for (text, expected) in [
        ("a = :s", "missed key schema element: p"),
        ("p = :s AND b = :s", "missed key schema element: a"),
        ("p > :s", "not supported"),
        ("p = :s AND a > :s AND b = :s", "not supported"),
        ("p = :s AND a = :s AND b = :s AND c = :s", "not supported"),
        ("p = :s AND a > :s AND a < :s", "one condition per key"),
        ("p = :s OR a = :s", "KeyConditionExpression: OR"),
        ("p <> :s", "KeyConditionExpression: <>"),
        ("p = a", "Multiple attribute names"),
        ("p.a = :s", "nested attributes"),
        ("size(p) = :1", "nested operations"),
        ("p = :s AND :s = :n", "No key attribute"),
        ("p = :s AND begins_with(:s, a)", "first operand"),
    ] {
        assert_refused(placeholders().key_condition(text).and_then(|key| key.resolve(&["p"], &["a", "b"])), expected);
    }
}

fn three_of_a_type() -> impl Strategy<Value = [Value; 3]> {
    prop_oneof![
        uniform3(any_number().prop_map(Value::N)),
        uniform3((-3..3).prop_map(|integer: i32| Value::N(number(&integer.to_string())))),
        uniform3(vec(select(&[0u8, 1, 255][..]), 0..3).prop_map(Value::B)),
        uniform3(vec(select(&["\0", "a", "é"][..]), 0..3).prop_map(|parts| Value::S(parts.concat()))),
    ]
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn bounds_hold_exactly_the_rows_that_the_same_filter_accepts([stored, x, y] in three_of_a_type()) {
        let mut tests = vec!["a = :x".to_owned()];
        for comparator in ["=", "<", "<=", ">", ">="] {
            tests.extend([format!("a = :x AND b {comparator} :y"), format!("(:y {comparator} b AND a = :x)")]);
        }
        if key(&x) <= key(&y) {
            tests.push("a = :x AND b BETWEEN :x AND :y".into());
        }
        if !matches!(y, Value::N(_)) {
            tests.push("a = :x AND begins_with(b, :y)".into());
        }
        let mut placeholders = Placeholders::new(None, Some(&json!({":x": x, ":y": y})))?;
        for test in tests {
            let query = placeholders.key_condition(&format!("p = :x AND {test}"))?.resolve(&["p"], &["a", "b"])?;
            let (start, end) = query.bounds(b"p\xff")?;
            let filter = placeholders.filter(&test)?;
            for (first, suffix) in [(&x, &b""[..]), (&x, b"\xff\xff"), (&y, b"\0")] {
                let row = [&b"p\xff"[..], &key(first), &key(&stored), suffix].concat();
                let item = Item::from([("a".into(), first.clone()), ("b".into(), stored.clone())]);
                prop_assert_eq!(start <= row && row < end, filter.matches(&item), "{}", test);
            }
        }
    }
}
