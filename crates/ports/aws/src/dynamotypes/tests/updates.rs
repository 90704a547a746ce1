use proptest::prelude::*;
use serde_json::json;

use super::{assert_refused, nested, number, seeded};
use crate::dynamotypes::fuzzing::{placeholders, sample};
use crate::dynamotypes::{Error, Item, MAX_ITEM_BYTES, Placeholders, Value, item_size};

fn apply(text: &str) -> Result<Item, Error> {
    placeholders().update(text).unwrap().apply(&sample())
}

fn apply_with(text: &str, value: &Value, old: &Item) -> Result<Item, Error> {
    Placeholders::new(None, Some(&json!({":v": value}))).unwrap().update(text).unwrap().apply(old)
}

fn list(numbers: &str) -> Value {
    Value::L(numbers.split(' ').map(|text| Value::N(number(text))).collect())
}

#[test]
fn an_update_never_reads_a_value_that_it_sets() {
    let old = sample();
    let new = apply("REMOVE b SET n = s, s = n, x = b, y = if_not_exists(x, f), z = (n - :1)").unwrap();
    assert_eq!(["n", "s", "x", "y"].map(|name| &new[name]), ["s", "n", "b", "f"].map(|name| &old[name]));
    assert_eq!(new["z"], Value::N(number("-13.5")));
    assert_refused(apply("SET x = :1, y = x"), "does not exist in the item");
    assert_refused(apply("SET l[3].t = :1, l[4] = :m"), "invalid for update");
}

#[test]
fn operands_and_parents_must_exist_with_the_right_type() {
    for text in ["SET x.y = :1", "SET s[0] = :1", "SET l.x = :1", "REMOVE x.y", "ADD m[0] :1"] {
        assert_refused(apply(text), "invalid for update");
    }
    for text in ["SET n = s + :1", "SET l = list_append(l, s)", "ADD ss :ns", "ADD s :1", "DELETE ns :ss"] {
        assert_refused(apply(text), "incorrect data type");
    }
}

#[test]
fn add_creates_an_attribute_and_delete_removes_an_empty_set() {
    let new = apply("ADD n :1, x :n DELETE ss :ss, y :ss").unwrap();
    assert_eq!(
        json!(["n", "x", "ss", "y"].map(|name| new.get(name))),
        json!([{"N": "-11.5"}, {"N": "-12.5"}, null, null])
    );
    let members = Value::Ns([number("2.0"), number("3")].into());
    assert_eq!(json!(apply_with("ADD ns :v", &members, &sample()).unwrap()["ns"]), json!({"NS": ["1", "2", "3"]}));
    assert_eq!(json!(apply_with("DELETE ns :v", &members, &sample()).unwrap()["ns"]), json!({"NS": ["1"]}));
}

#[test]
fn list_append_nests() {
    let text = "SET l = list_append(if_not_exists(x, list_append(:v, :v)), if_not_exists(l, :v))";
    assert_eq!(apply_with(text, &list("7"), &sample()).unwrap()["l"], list("7 7 0 1 200"));
}

#[test]
fn updated_values_are_reported_even_if_their_indexes_shift() {
    let update = placeholders().update("SET l[2] = :n, l[9] = :1 REMOVE l[0]").unwrap();
    assert_eq!(update.updated_old(&sample()), Item::from([("l".into(), list("0 200"))]));
    assert_eq!(update.updated_new(&sample()), Ok(Item::from([("l".into(), list("-12.5 1"))])));
}

#[test]
fn the_result_must_be_within_the_limits() {
    let largest = Value::B(vec![0; MAX_ITEM_BYTES - 1]);
    let full = apply_with("SET a = :v", &largest, &Item::new()).unwrap();
    assert_eq!(item_size(&apply_with("SET b = a REMOVE a", &Value::Null, &full).unwrap()), MAX_ITEM_BYTES);
    assert_refused(apply_with("SET b = :v", &Value::Null, &full), "Item size to update has exceeded");
    assert!(apply_with("SET m.a = :v", &nested(30), &sample()).is_ok());
    assert_refused(apply_with("SET m.a = :v", &nested(31), &sample()), "Nesting Levels");
}

#[test]
fn copying_stops_as_soon_as_the_result_is_too_large() {
    // The last operand is missing, so evaluating all of them would give another error.
    let copies: Vec<_> = (0..400).map(|n| format!("a{n}=:v")).collect();
    let appends = format!("SET a = {}x{}", "list_append(:v,".repeat(200), ")".repeat(200));
    let large = Value::L(vec![Value::B(vec![0; 300_000])]);
    for text in [format!("SET {}, z = x", copies.join(",")), appends] {
        assert_refused(apply_with(&text, &large, &Item::new()), "Item size to update has exceeded");
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn list_indexes_refer_to_the_old_list(actions in proptest::array::uniform6(0..5usize)) {
        let Value::L(old) = &sample()["l"] else { unreachable!() };
        let mut set = String::new();
        let mut remove = String::new();
        let mut expected = Vec::new();
        for (index, action) in actions.into_iter().enumerate() {
            match action {
                0..3 => {
                    set.insert_str(0, &format!(", l[{index}] = l[{action}]"));
                    expected.push(old[action].clone());
                }
                3 => remove += &format!(", l[{index}]"),
                _ => expected.extend(old.get(index).cloned()),
            }
        }
        let new = apply(&format!("REMOVE x{remove} SET y = n{set}"))?;
        prop_assert_eq!(&new["l"], &Value::L(expected));
    }
}
