use serde_json::{Value, json};

use super::*;
use crate::op::Batch;
use crate::{Error, Int, IntMap, List, Map, Op, Scalar, Set, Snapshot};

// All six share one name.
const SCALAR: Scalar<Value> = Scalar::new("a");
const INT: Int = Int::new("a");
const SET: Set<Value> = Set::new("a");
const INTS: IntMap<String> = IntMap::new("a");
const MAP: Map<String, i64> = Map::new("a");
const LIST: List<i64> = List::new("a");

fn seeded(legacy: &str, ops: impl IntoIterator<Item = Op>) -> Snapshot {
    let mut state = State::from_legacy(legacy.as_bytes()).unwrap();
    state.apply(&Batch::new(ops).unwrap().ops);
    Snapshot { state: state.into(), ..Snapshot::default() }
}

fn after(ops: impl IntoIterator<Item = Op>) -> Snapshot {
    seeded("{}", ops)
}

#[test]
fn arithmetic_wraps_and_division_by_zero_does_nothing() {
    let cases = [
        (i64::MAX, INT.add(1), INTS.add("k", 1), i64::MIN),
        (i64::MAX, INT.mul(2), INTS.mul("k", 2), -2),
        (i64::MIN, INT.div(-1), INTS.div("k", -1), i64::MIN),
        (-7, INT.div(2), INTS.div("k", 2), -3),
        (7, INT.div(0), INTS.div("k", 0), 7),
    ];
    for (start, on_int, on_map, expected) in cases {
        assert_eq!(INT.get(&after([INT.set(start), on_int])), expected);
        assert_eq!(INTS.get(&after([INTS.set("k", start), on_map]), "k").unwrap(), expected);
    }
    assert_eq!(after([INT.div(0), INTS.div("k", 0)]).state, after([]).state);
}

#[test]
fn another_type_counts_as_absent() {
    let k = json!("k");
    let stores = [SCALAR.set(&k), SET.add(&k), INTS.add("k", 1), MAP.set("k", &1), INT.add(1), LIST.append(&1)];
    let removals = [SCALAR.delete(), SET.remove(&k), INTS.delete("k"), MAP.delete("k")];
    for (kind, first) in stores.iter().enumerate() {
        let only = after(first.clone());
        let present = [
            SCALAR.get(&only).unwrap().is_some(),
            SET.contains(&only, &k).unwrap(),
            INTS.get(&only, "k").unwrap() != 0,
            MAP.get(&only, "k").unwrap().is_some(),
            INT.get(&only) != 0,
            LIST.len(&only) != 0,
        ];
        assert_eq!(present, std::array::from_fn(|other| other == kind));
        for (_, second) in stores.iter().enumerate().filter(|(other, _)| *other != kind) {
            assert_eq!(after([first.clone(), second.clone()]).state, after(second.clone()).state);
        }
        for (other, removal) in removals.iter().enumerate() {
            let expected = if other == kind { after([]) } else { only.clone() };
            assert_eq!(after([first.clone(), removal.clone()]).state, expected.state);
        }
    }
}

#[test]
fn a_value_of_another_rust_type_is_an_error() {
    let error = List::<String>::new("a").entries(&after(LIST.append(&1))).unwrap_err();
    std::assert_matches!(error, Error::Type { collection, .. } if collection == "a");
}

#[test]
fn a_legacy_file_that_is_not_utf8_is_refused() {
    let error = State::from_legacy(b"{\"a\": \"\xe9\"}").unwrap_err();
    assert!(error.to_string().contains("not UTF-8"), "{error}");
}

#[test]
fn a_legacy_field_has_every_type_that_fits_until_an_op_decides() {
    let number = "\u{feff}{\r\n\"a\": 9007199254740993\r\n}\r\n";
    assert_eq!(SCALAR.get(&seeded(number, [])).unwrap(), Some(json!(9_007_199_254_740_993_i64)));
    assert_eq!(INT.get(&seeded(number, INT.add(2))), 9_007_199_254_740_995);
    assert_eq!(SCALAR.get(&seeded(number, INT.add(2))).unwrap(), None);
    assert_eq!(LIST.len(&seeded(number, [])), 0);
    assert_eq!(LIST.entries(&seeded(r#"{"a": [2, 2]}"#, LIST.append(&1))).unwrap(), [2, 2, 1]);

    let set = seeded(r#"{"a": [{"y": 1, "x": "\u0041"}, 5, 5]}"#, SET.remove(&json!({"x": "A", "y": 1})));
    assert_eq!(SET.members(&set).unwrap(), [json!(5)]);
    let object = r#"{"a": {"k": 1, "l": 2}}"#;
    assert_eq!(INTS.get(&seeded(object, INTS.add("k", 5)), "k").unwrap(), 6);
    assert_eq!(MAP.entries(&seeded(object, MAP.delete("k"))).unwrap(), [("l".to_owned(), 2)]);
}
