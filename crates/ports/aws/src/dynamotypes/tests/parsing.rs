use serde_json::json;

use super::assert_refused;
use crate::dynamotypes::Placeholders;
use crate::dynamotypes::fuzzing::{placeholders, sample};

#[test]
fn invalid_conditions_are_refused() {
    for (text, expected) in [
        ("", "Invalid ConditionExpression: The expression can not be empty;"),
        ("a = é OR b", r#"Syntax error; token: "é", near: "= é OR""#),
        ("(a = b", r#"token: "<EOF>", near: "b""#),
        ("a = b c", r#"token: "c""#),
        ("a[-1] = b", r#"token: "-""#),
        ("a.Name = b", "reserved keyword: Name"),
        ("#x = b", "not defined; attribute name: #x"),
        ("a = :x", "not defined; attribute value: :x"),
        ("((a = b))", "redundant parentheses"),
        ("Contains(a, b)", "Invalid function name; function: Contains"),
        ("contains(a)", "number of operands: 1"),
        ("a = list_append(a, b)", "not allowed in a condition"),
        ("attribute_exists(:s)", "requires a document path"),
        ("attribute_type(a, :s)", "Invalid attribute type name"),
        ("begins_with(a, :1)", "begins_with, operand type: N"),
        ("a < :f", "<, operand type: BOOL"),
        ("a BETWEEN :1 AND :n", "lower bound; lower bound operand: AttributeValue: {N:1}"),
        ("a BETWEEN :1 AND :s", "same data type"),
        (&format!("a IN (b{})", ",b".repeat(100)), "number of operands: 101"),
        (&"a.".repeat(2049), "expression size: 4098"),
        (&format!("a = b{}", ".b".repeat(32)), "nesting levels: 33"),
    ] {
        assert_refused(placeholders().condition(text), expected);
    }
}

#[test]
fn invalid_updates_are_refused() {
    for (text, expected) in [
        (" ", "Syntax error"),
        ("SET a = b,", r#"Invalid UpdateExpression: Syntax error; token: "<EOF>", near: ",""#),
        ("SET a = b + c + d", r#"token: "+""#),
        ("ADD a b", r#"token: "b", near: "a b""#),
        ("SET a = b REMOVE c set d = b", r#"The "SET" section can only be used once"#),
        ("SET m.a[1] = b, c = b REMOVE #m", "path one: [m, a, [1]], path two: [m]"),
        ("REMOVE a.b, a.c, a.b", "paths overlap"),
        ("REMOVE a[0], a.b", "paths conflict"),
        ("SET a = size(b)", "not allowed in an update"),
        ("SET a = a + :s", "+, operand type: S"),
        ("ADD a :l", "ADD, operand type: LIST"),
        ("DELETE a :1", "DELETE, operand type: NUMBER"),
    ] {
        assert_refused(placeholders().update(text), expected);
    }
}

#[test]
fn nesting_is_limited_but_allows_the_chains_that_sdks_build() {
    for opener in ["(", "NOT ", "size("] {
        assert_refused(placeholders().condition(&opener.repeat(800)), "256 nesting levels");
    }
    for (start, opener) in [("", "("), ("b + ", "("), ("", "list_append(")] {
        assert_refused(placeholders().update(&format!("SET a = {start}{}", opener.repeat(300))), "256 nesting levels");
    }
    let chain = format!("{}n = :n{}", "(".repeat(256), " OR n = :1)".repeat(256));
    assert!(placeholders().condition(&chain).unwrap().matches(&sample()));
}

#[test]
fn each_placeholder_must_be_used_by_some_expression() {
    let mut placeholders = Placeholders::new(Some(&json!({"#a": "a"})), Some(&json!({":v": {"S": ""}}))).unwrap();
    assert_refused(placeholders.finish(), "Names can only be specified when using expressions");
    placeholders.projection("a").unwrap();
    assert_refused(placeholders.finish(), "Names unused in expressions: keys: {#a}");
    placeholders.update("REMOVE #a").unwrap();
    assert_refused(placeholders.finish(), "Values unused in expressions: keys: {:v}");
    placeholders.condition("a = :v").unwrap();
    assert_eq!(placeholders.finish(), Ok(()));
}

#[test]
fn invalid_placeholders_are_refused() {
    assert_refused(Placeholders::new(Some(&json!({})), None), "ExpressionAttributeNames must not be empty");
    assert_refused(Placeholders::new(Some(&json!({"#a": ""})), None), "Empty attribute name");
    assert_refused(Placeholders::new(None, Some(&json!({"v": {"S": ""}}))), r#"Syntax error; key: "v""#);
    assert_refused(Placeholders::new(None, Some(&json!({":v": {"S": "v".repeat(2 << 20)}}))), "exceeds max size");
}
