//! `drover dynamodb import`.

use serde_json::{Value, json};

use super::{Aws, all_items, create_table, table};
use crate::cli::Cli;

async fn assert_import(aws: &Aws, items: &[Value], flags: &str, code: i32, part: &str) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, String::from_iter(items.iter().map(|item| json!({"Item": item}).to_string() + "\n")))
        .unwrap();
    let path = file.path().display();
    let address = aws.address(1);
    let line = format!("dynamodb import {path} --table orders --to {address} --timeout 60s {flags}");
    let result = Cli::of(&aws.cluster).run(&line).await;
    let all = result.out + &result.err;
    assert!(result.code == code && all.contains(part), "{line}: {} {all}", result.code);
}

fn item(number: usize) -> Value {
    json!({
        "id": {"S": format!("{number:03}")},
        "text": {"S": "é\n".repeat(if number < 4 { 130_000 } else { 1 })},
        "map": {"M": {"n": {"N": "1234567890123456789012345678901234567.8"}, "b": {"B": "AP8="}}},
        "list": {"L": [{"NULL": true}, {"BOOL": false}, {"SS": ["a"]}, {"NS": ["-1"]}, {"BS": ["AA=="]}]},
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_checks_first_copies_every_type_and_can_be_repeated() {
    let aws = Aws::single().await;
    let client = aws.client(1);
    let mut items = Vec::from_iter((0..300).map(item));
    assert_import(&aws, &items, "", 4, "create it first").await;
    create_table(&client, table("orders", &[("id", "S")])).await;
    assert_import(&aws, &[&items[..], &[json!({})]].concat(), "", 5, "line 301: the item lacks").await;
    assert_import(&aws, &items, "", 0, "imported 300 items; table orders has 300").await;
    assert_import(&aws, &items, "", 4, "is not empty").await;
    assert_import(&aws, &items, "--overwrite", 0, "table orders has 300").await;
    assert_import(&aws, &[item(9), json!({"id": {"S": "k".repeat(3_000)}})], "--overwrite", 4, "line 2: ").await;

    items.push(json!({"id": {"S": "299"}}));
    assert_import(&aws, &items, "--overwrite", 1, "keys repeat").await;
    items.remove(299);
    let mut stored = all_items(&client, "Scan", json!({"TableName": "orders"})).await;
    stored.sort_by_key(|item| item["id"].to_string());
    assert!(stored == items, "the table differs from the file");
}
