//! The AWS port, and what its tests share.

mod backlogs;
mod bad_http;
mod echo;
mod import;
mod items;
mod lifecycle;
mod many_values;
pub mod move_tasks;
mod opentofu;
pub mod programs;
mod queues;
mod tables;
mod undo;

use std::error::Error;

pub use drover_aws::client::Client;
use drover_testkit::cluster::{ClusterBuilder, Node, TIMEOUT};
use drover_testkit::moves::Churn;
use drover_testkit::wait::{eventually, wait_until};
use drover_tls::Dialer;
use serde_json::{Value, json};

use crate::port::{Protocol, Serving};

/// A cluster that serves the keyspaces `dynamodb` and `sqs`. `native` and `churn` use the first.
pub type Aws = Serving<AwsJson>;

pub struct AwsJson;

impl Protocol for AwsJson {
    const KEYSPACE: &str = "dynamodb";

    fn enable(builder: ClusterBuilder) -> ClusterBuilder {
        builder.aws()
    }

    fn address(node: &Node) -> Option<String> {
        node.serves_aws().then(|| node.aws_address())
    }

    async fn probe(dialer: &Dialer, address: &str) -> Result<(), Box<dyn Error + Send + Sync>> {
        let client = Client::new(dialer.clone(), address);
        client.dynamodb("ListTables", json!({})).await?;
        client.sqs("ListQueues", json!({})).await?;
        Ok(())
    }
}

impl Aws {
    /// A client of one node. It is `root` if the cluster has TLS.
    pub fn client(&self, node: u64) -> Client {
        Client::new(self.cluster.dialer(), &self.address(node)).with_timeout(3 * TIMEOUT)
    }

    /// A native client of the keyspace `sqs`.
    pub async fn native_sqs(&self) -> drover_client::Client {
        self.native().await.keyspace("sqs").await.unwrap()
    }

    /// Splits, moves and merges the ranges of the keyspace `sqs`.
    pub async fn churn_sqs(&self) -> Churn {
        Churn { client: self.native_sqs().await, groups: self.cluster.data_groups() }
    }
}

/// Calls a DynamoDB operation that must succeed.
pub async fn dynamodb(client: &Client, operation: &str, input: Value) -> Value {
    client.dynamodb(operation, input).await.unwrap_or_else(|error| panic!("{operation}: {error}"))
}

/// Calls an SQS operation that must succeed.
pub async fn sqs(client: &Client, operation: &str, input: Value) -> Value {
    client.sqs(operation, input).await.unwrap_or_else(|error| panic!("{operation}: {error}"))
}

/// The input of `CreateTable`. `keys` are the names and types of the partition key and perhaps the sort key.
pub fn table(name: &str, keys: &[(&str, &str)]) -> Value {
    let types = keys.iter().map(|(name, kind)| json!({"AttributeName": name, "AttributeType": kind}));
    let roles = keys.iter().zip(["HASH", "RANGE"]).map(|(key, role)| json!({"AttributeName": key.0, "KeyType": role}));
    json!({
        "TableName": name,
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": Value::from_iter(types),
        "KeySchema": Value::from_iter(roles),
    })
}

/// Creates a table, and waits until it is active.
pub async fn create_table(client: &Client, input: Value) {
    dynamodb(client, "CreateTable", input.clone()).await;
    wait_active(client, input["TableName"].as_str().unwrap()).await;
}

/// Waits until a table and all of its indexes are active.
pub async fn wait_active(client: &Client, name: &str) {
    let poll = async || {
        let table = &dynamodb(client, "DescribeTable", json!({"TableName": name})).await["Table"];
        let mut indexes = table["GlobalSecondaryIndexes"].as_array().into_iter().flatten();
        let is_active = table["TableStatus"] == "ACTIVE" && indexes.all(|index| index["IndexStatus"] == "ACTIVE");
        if is_active { Ok(()) } else { Err(table.to_string()) }
    };
    wait_until("the table to be active", 3 * TIMEOUT, poll).await.unwrap();
}

/// The items of all pages of a `Query` or `Scan`.
pub async fn all_items(client: &Client, operation: &str, mut input: Value) -> Vec<Value> {
    let mut items = Vec::new();
    loop {
        let mut page = dynamodb(client, operation, input.clone()).await;
        items.append(page["Items"].as_array_mut().unwrap());
        match page["LastEvaluatedKey"].take() {
            Value::Null => return items,
            key => input["ExclusiveStartKey"] = key,
        }
    }
}
