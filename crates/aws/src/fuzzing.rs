//! The entry point of the fuzz target `aws_json`.

use serde_json::Value;

use crate::json::{MAX_DEPTH, Plan};

/// Returns whether the body is accepted. Panics if its tree exceeds what was measured.
pub fn body(text: &[u8]) -> bool {
    let Ok((measured, Ok(members))) = Plan::new(text, &[&["Item"]]).map(|plan| (plan.bytes, plan.parse())) else {
        return false;
    };
    assert!(heap_bytes(&Value::Object(members), 0) <= measured);
    true
}

fn heap_bytes(value: &Value, depth: usize) -> usize {
    assert!(depth <= MAX_DEPTH);
    let below = |child| heap_bytes(child, depth + 1);
    match value {
        Value::String(text) => text.capacity(),
        Value::Array(list) => list.capacity() * size_of::<Value>() + list.iter().map(below).sum::<usize>(),
        Value::Object(map) => {
            map.iter().map(|(key, child)| size_of::<(String, Value)>() + key.len() + below(child)).sum()
        }
        _ => 0,
    }
}

/// Valid bodies.
pub fn bodies() -> Vec<Vec<u8>> {
    vec![br#"{"TableName":"t\"\\","Limit":1,"Item":{"a":{"L":[{"NULL":true},{"SS":["\u00e9","["]}]}}}"#.into()]
}
