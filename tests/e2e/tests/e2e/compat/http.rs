//! Released HTTP routes keep their parameters, statuses and JSON fields, according to `/openapi.json`.

use drover_testkit::Cluster;
use drover_testkit::cluster::http_get;
use serde_json::Value;

use super::{LAST_RELEASE, assert_kept, interface_text};

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Describes a schema, one fact per line. The names of schemas are not facts, because no message contains them.
fn describe_schema(document: &Value, path: &str, schema: &Value) -> Vec<String> {
    let describe = |path: &str, schema| describe_schema(document, path, schema);
    if let Some(reference) = schema["$ref"].as_str() {
        return describe(path, document.pointer(&reference[1..]).unwrap());
    }
    let mut facts = vec![path.to_owned()];
    facts.extend(schema.get("type").map(|name| format!("{path} has type {name}")));
    facts.extend(items(&schema["enum"]).map(|value| format!("{path} can be {value}")));
    facts.extend(items(&schema["required"]).map(|name| format!("{path} requires {name}")));
    facts.extend(items(&schema["oneOf"]).chain(items(&schema["allOf"])).flat_map(|part| describe(path, part)));
    facts.extend(entries(&schema["properties"]).flat_map(|(name, field)| describe(&format!("{path}.{name}"), field)));
    let elements = [&schema["items"], &schema["additionalProperties"]].into_iter().filter(|it| it.is_object());
    facts.extend(elements.flat_map(|element| describe(&format!("{path}[]"), element)));
    facts
}

fn describe_route(document: &Value, route: &str, operation: &Value) -> Vec<String> {
    let body = |path: String, message: &Value| -> Vec<String> {
        let describe = |(media, it): (_, &Value)| describe_schema(document, &format!("{path} {media}"), &it["schema"]);
        entries(&message["content"]).flat_map(describe).chain([path.clone()]).collect()
    };
    let mut facts = body(format!("{route} body"), &operation["requestBody"]);
    for parameter in items(&operation["parameters"]) {
        let name = format!("{} {}", parameter["in"], parameter["name"]);
        facts.extend(describe_schema(document, &format!("{route} {name}"), &parameter["schema"]));
        facts.extend((parameter["required"] == true).then(|| format!("{route} requires {name}")));
    }
    // One fact lists all required inputs, because adding one breaks released callers.
    let mut required: Vec<_> = facts.iter().filter(|fact| fact.contains(" requires ")).cloned().collect();
    required.sort();
    facts.push(format!("{route} needs only {required:?}"));
    facts.extend(entries(&operation["responses"]).flat_map(|(status, it)| body(format!("{route} {status}"), it)));
    facts
}

fn describe(text: &str) -> Vec<String> {
    let document: Value = serde_json::from_str(text).unwrap();
    let mut facts = Vec::new();
    for (path, methods) in entries(&document["paths"]) {
        facts.extend(
            entries(methods).flat_map(|(method, it)| describe_route(&document, &format!("{method} {path}"), it)),
        );
    }
    facts
}

#[tokio::test(flavor = "multi_thread")]
async fn released_routes_and_their_fields_still_exist() {
    let cluster = Cluster::builder().start_alone(None).await.unwrap();
    let current = http_get(&cluster.nodes()[0].admin_address(), "/openapi.json").await.unwrap().body;
    assert_kept(LAST_RELEASE, &describe(&interface_text("openapi.json")), &describe(&current));
}
