//! Entry points and seeds for the fuzz targets.

use serde_json::json;

use crate::dynamotypes::{Item, Placeholders, decode_item, encode_item, item_from_json, item_size, legacy};

const SAMPLE: &str = r#"{"b":{"B":"AP8="},"bs":{"BS":["AQ=="]},"f":{"BOOL":false},
"l":{"L":[{"N":"0"},{"N":"1"},{"N":"2e2"}]},"m":{"M":{"t":{"BOOL":true},"z":{"NULL":true}}},
"n":{"N":"-12.5"},"ns":{"NS":["2","1"]},"s":{"S":"abc"},"ss":{"SS":["abc","d"]}}"#;

/// Whether the bytes are an item, stored or in JSON. Checks that it round-trips.
pub fn item(bytes: &[u8]) -> bool {
    if let Ok(item) = decode_item(bytes) {
        assert_eq!(encode_item(&item), bytes);
        return true;
    }
    let Ok(json) = serde_json::from_slice(bytes) else { return false };
    item_from_json(&json).inspect(assert_round_trips).is_ok()
}

pub fn items() -> Vec<Vec<u8>> {
    vec![SAMPLE.into(), encode_item(&sample())]
}

/// Whether the bytes are an expression of any kind, or a parameter that predates them. Evaluates it, and
/// checks that any result is a valid item.
pub fn expression(bytes: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(bytes) else { return false };
    let item = sample();
    let mut placeholders = placeholders();
    let condition = placeholders.condition(text).inspect(|condition| {
        let matches = condition.matches(&item);
        if let Ok(negation) = placeholders.condition(&format!("NOT ({text})")) {
            assert_ne!(negation.matches(&item), matches);
        }
    });
    let translated = legacy::condition(text, legacy::Join::Or).map(|test| test.map(|test| test.matches(&item)));
    let key = placeholders.key_condition(text).or_else(|_| legacy::key_condition(text));
    if let Ok((start, end)) = key.and_then(|key| key.resolve(&["s"], &["n"])?.bounds(b"p")) {
        assert!(start <= end);
    }
    let projection = placeholders.projection(text).inspect(|projection| {
        let part = projection.apply(&item);
        assert_round_trips(&part);
        assert!(item_size(&part) <= item_size(&item));
    });
    let update = placeholders.update(text).ok().or_else(|| legacy::update(text).ok()?).inspect(|update| {
        let Ok(new) = update.apply(&item) else { return };
        assert!(item.keys().chain(new.keys()).all(|name| update.modifies(name) || item.get(name) == new.get(name)));
        assert_round_trips(&new);
        assert_round_trips(&update.updated_old(&item));
        assert_round_trips(&update.updated_new(&item).expect("the update applies"));
    });
    condition.is_ok() || projection.is_ok() || update.is_some() || translated.is_ok()
}

pub fn expressions() -> Vec<Vec<u8>> {
    let seeds = [
        "s = :s AND n BETWEEN :n AND :1",
        "NOT (size(l) <= :1 OR #m.t IN (:f, f)) AND contains(ss, :s)",
        "attribute_exists(l[1]) AND begins_with(b, :b) AND attribute_type(n, :type)",
        "SET n = if_not_exists(x, :1) - n, l[7] = list_append(l, :l) REMOVE l[0] ADD ns :ns DELETE ss :ss",
        "#m.t, l[2], l[0], s",
        r#"{"s":{"Value":{"S":"a"}},"n":{"ComparisonOperator":"BETWEEN","AttributeValueList":[{"N":"1"},{"N":"2"}]}}"#,
        r#"{"l":{"Action":"ADD","Value":{"L":[]}},"ss":{"Action":"DELETE","Value":{"SS":["d"]}}}"#,
    ];
    seeds.map(Vec::from).into()
}

/// An item with a value of each type.
pub(crate) fn sample() -> Item {
    item_from_json(&SAMPLE.parse().expect("the sample is JSON")).expect("the sample is an item")
}

/// Defines `#m`, `:1`, `:type`, and `:x` for each attribute `x` of the sample.
pub(crate) fn placeholders() -> Placeholders {
    let mut values = json!({":1": {"N": "1.0"}, ":type": {"S": "N"}});
    for (name, value) in sample() {
        values[format!(":{name}")] = json!(value);
    }
    Placeholders::new(Some(&json!({"#m": "m"})), Some(&values)).expect("the placeholders are valid")
}

pub(crate) fn assert_round_trips(item: &Item) {
    assert_eq!(decode_item(&encode_item(item)).as_ref(), Ok(item));
    assert_eq!(item_from_json(&json!(item)).as_ref(), Ok(item));
}
