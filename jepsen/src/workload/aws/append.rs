//! List-append as DynamoDB transactions.
//!
//! No request both reads and writes. `TransactGetItems` therefore reads first, and `TransactWriteItems` requires that
//! those lists still have their lengths. An append to a list that was not read has no condition.

use std::collections::{BTreeMap, BTreeSet};

use drover_aws::client::Service::DynamoDb;
use drover_checkers::history::Completion;
use drover_client::Error;
use serde_json::{Value, json};

use super::index::{TABLE, key, numeral};
use super::{AwsClient, number, unexpected};

pub async fn append(client: &AwsClient, request: &Value) -> Result<Completion, Error> {
    let steps = request.as_array().expect("the request lists steps");
    let steps: Vec<_> = steps.iter().map(|step| (step[1].as_str().expect("a key"), step[2].as_u64())).collect();
    let names = steps.iter().filter(|(_, element)| element.is_none()).map(|(name, _)| *name).collect();
    let lists = read(client, names).await.map_err(Error::for_read)?;
    let mut completion = Completion::ok(request.clone());
    let mut appended = BTreeMap::<_, Vec<u64>>::new();
    for (place, (name, element)) in steps.iter().enumerate() {
        let own = appended.entry(*name).or_default();
        match element {
            Some(element) => own.push(*element),
            None => completion.value[place][2] = [&lists[name][..], &own[..]].concat().into(),
        }
    }
    if let Some(token) = steps.iter().find_map(|(_, element)| *element) {
        let actions = appended.iter().map(|(name, elements)| action(name, lists.get(name).map(Vec::len), elements));
        let input = json!({"TransactItems": Value::from_iter(actions), "ClientRequestToken": token.to_string()});
        client.call_idempotent(DynamoDb, "TransactWriteItems", &input, token).await?;
    }
    Ok(completion)
}

async fn read<'a>(client: &AwsClient, names: BTreeSet<&'a str>) -> Result<BTreeMap<&'a str, Vec<u64>>, Error> {
    let mut lists = BTreeMap::new();
    if !names.is_empty() {
        let gets = Value::from_iter(names.iter().map(|name| json!({"Get": {"TableName": TABLE, "Key": key(name)}})));
        let output = client.call(DynamoDb, "TransactGetItems", &json!({"TransactItems": gets})).await?;
        for (place, name) in names.into_iter().enumerate() {
            let response = output["Responses"].get(place).ok_or_else(|| unexpected(&output))?;
            let elements = response["Item"]["numbers"]["L"].as_array().into_iter().flatten();
            lists.insert(name, elements.map(|element| number(&element["N"])).collect::<Result<_, _>>()?);
        }
    }
    Ok(lists)
}

/// Each append also changes the item's key in both indexes.
fn action(name: &str, length: Option<usize>, elements: &[u64]) -> Value {
    let mut action = json!({"TableName": TABLE, "Key": key(name)});
    match length {
        None => {}
        Some(0) => action["ConditionExpression"] = "attribute_not_exists(numbers)".into(),
        Some(length) => {
            action["ConditionExpression"] = "size(numbers) = :length".into();
            action["ExpressionAttributeValues"][":length"] = numeral(length as u64);
        }
    }
    let Some(newest) = elements.last() else { return json!({"ConditionCheck": action}) };
    action["UpdateExpression"] =
        "SET numbers = list_append(if_not_exists(numbers, :empty), :new), newest = :newest".into();
    let values = &mut action["ExpressionAttributeValues"];
    values[":empty"] = json!({"L": []});
    values[":new"] = json!({"L": Value::from_iter(elements.iter().copied().map(numeral))});
    values[":newest"] = numeral(*newest);
    json!({"Update": action})
}
