//! The load generator of `scripts/bench aws`. Each client has its own connection and one request in flight.

#![allow(clippy::print_stdout, reason = "a command-line tool")]

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum, value_parser};
use drover_aws::client::{Client, Service};
use drover_port_bench::{TIMEOUT, join, report};
use rand::distr::{Alphanumeric, SampleString};
use serde_json::{Value, json};

const PARTITION_ITEMS: u64 = 20;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Create the table, and write its items
    Fill,
    /// PutItem of random items
    Put,
    /// GetItem of random items
    Get,
    /// Query of random partitions, which have 20 items each
    Query,
    /// SendMessage, ReceiveMessage and DeleteMessage in turn on one queue; each counts as a request
    Queue,
}

/// Measures one workload through Drover's AWS port. It overwrites items, so use a scratch cluster.
#[derive(Parser)]
struct Options {
    workload: Workload,
    /// The nodes, as HOST:PORT; the clients are spread over them
    #[arg(long, required = true, value_delimiter = ',')]
    endpoints: Vec<String>,
    /// The table or queue
    #[arg(long, default_value = "bench")]
    name: String,
    /// The number of connections
    #[arg(long, default_value_t = 64, value_parser = value_parser!(u64).range(1..))]
    clients: u64,
    /// The number of items, rounded up to whole partitions
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// The size of an item's value or of a message
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// The duration of each workload but fill
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
}

struct Worker {
    options: Arc<Options>,
    client: Client,
    queue_url: Value,
    latencies: Vec<Duration>,
    /// The ids of messages.
    sent: Vec<Value>,
    received: Vec<Value>,
}

impl Worker {
    /// The input is text, because building a tree would take CPU time from the nodes.
    async fn timed(&mut self, operation: &'static str, input: String) -> Result<Value> {
        let service = if self.options.workload == Workload::Queue { Service::Sqs } else { Service::DynamoDb };
        let began = Instant::now();
        let output = self.client.call(service, operation, input.into()).await.context(operation)?;
        self.latencies.push(began.elapsed());
        Ok(output)
    }

    async fn step(&mut self, partition: u64) -> Result<()> {
        let Options { workload, ref name, value_bytes, .. } = *Arc::clone(&self.options);
        let value = || Alphanumeric.sample_string(&mut rand::rng(), value_bytes);
        let key = |sort: u64| format!(r#""pk":{{"S":"{partition}"}},"sk":{{"N":"{sort}"}}"#);
        let item = |sort| format!(r#""Item":{{{},"v":{{"S":"{}"}}}}"#, key(sort), value());
        let sort = rand::random_range(0..PARTITION_ITEMS);
        match workload {
            Workload::Fill => {
                let puts =
                    Vec::from_iter((0..PARTITION_ITEMS).map(|sort| format!(r#"{{"PutRequest":{{{}}}}}"#, item(sort))));
                let input = format!(r#"{{"RequestItems":{{"{name}":[{}]}}}}"#, puts.join(","));
                let output = self.timed("BatchWriteItem", input).await?;
                ensure!(output["UnprocessedItems"][name].is_null(), "items were left unprocessed");
            }
            Workload::Put => drop(self.timed("PutItem", format!(r#"{{"TableName":"{name}",{}}}"#, item(sort))).await?),
            Workload::Get => {
                let output =
                    self.timed("GetItem", format!(r#"{{"TableName":"{name}","Key":{{{}}}}}"#, key(sort))).await?;
                ensure!(output["Item"]["v"]["S"].is_string(), "an item is missing; run fill first");
            }
            Workload::Query => {
                let values = format!(r#""ExpressionAttributeValues":{{":p":{{"S":"{partition}"}}}}"#);
                let input = format!(r#"{{"TableName":"{name}","KeyConditionExpression":"pk = :p",{values}}}"#);
                let found = self.timed("Query", input).await?["Items"].as_array().map_or(0, Vec::len);
                ensure!(found as u64 == PARTITION_ITEMS, "a partition has {found} items; run fill first");
            }
            Workload::Queue => self.pass_message(&value()).await?,
        }
        Ok(())
    }

    /// Each client sends before it receives, so no receive may find the queue empty.
    async fn pass_message(&mut self, body: &str) -> Result<()> {
        let queue = format!(r#""QueueUrl":{}"#, self.queue_url);
        let sent = self.timed("SendMessage", format!(r#"{{{queue},"MessageBody":"{body}"}}"#)).await?;
        let received = self.timed("ReceiveMessage", format!(r#"{{{queue},"WaitTimeSeconds":10}}"#)).await?;
        let message = received["Messages"].get(0).context("a message is missing")?;
        self.timed("DeleteMessage", format!(r#"{{{queue},"ReceiptHandle":{}}}"#, message["ReceiptHandle"])).await?;
        self.sent.push(sent["MessageId"].clone());
        self.received.push(message["MessageId"].clone());
        Ok(())
    }

    async fn run(mut self, number: u64, deadline: Instant) -> Result<Self> {
        let partitions = self.options.keys.div_ceil(PARTITION_ITEMS);
        if self.options.workload == Workload::Fill {
            for partition in (number..partitions).step_by(self.options.clients as usize) {
                self.step(partition).await?;
            }
        } else {
            while Instant::now() < deadline {
                self.step(rand::random_range(0..partitions)).await?;
            }
        }
        Ok(self)
    }
}

/// Opens the connection, and creates what the workload needs. Returns the queue's URL, if it has one.
async fn prepare(client: &Client, Options { workload, name, .. }: &Options) -> Result<Value> {
    if *workload == Workload::Queue {
        return Ok(client.sqs("CreateQueue", json!({"QueueName": name})).await?["QueueUrl"].take());
    }
    let table = json!({
        "TableName": name,
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": [
            {"AttributeName": "pk", "AttributeType": "S"},
            {"AttributeName": "sk", "AttributeType": "N"},
        ],
        "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "sk", "KeyType": "RANGE"}],
    });
    match client.dynamodb("DescribeTable", json!({"TableName": name})).await {
        Err(error) if *workload == Workload::Fill && error.kind() == Some("ResourceNotFoundException") => {
            client.dynamodb("CreateTable", table).await?
        }
        described => described?,
    };
    Ok(Value::Null)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = Arc::new(Options::parse());
    let mut workers = Vec::new();
    let duration = Duration::try_from_secs_f64(options.seconds).context("invalid --seconds")?;
    for address in options.endpoints.iter().cycle().take(options.clients as usize) {
        let client = Client::new(Default::default(), address).with_timeout(TIMEOUT);
        let queue_url = prepare(&client, &options).await?;
        let options = Arc::clone(&options);
        workers.push(Worker {
            options,
            client,
            queue_url,
            latencies: Vec::new(),
            sent: Vec::new(),
            received: Vec::new(),
        });
    }
    let began = Instant::now();
    let tasks = workers.into_iter().zip(0..).map(|(worker, number)| worker.run(number, began + duration));
    let workers = join(tasks.collect()).await?;
    let elapsed = began.elapsed();
    let mut sent: HashSet<_> = workers.iter().flat_map(|worker| &worker.sent).collect();
    for id in workers.iter().flat_map(|worker| &worker.received) {
        ensure!(sent.remove(id), "message {id} was received twice, or not sent in this run");
    }
    println!("{}", report(workers.into_iter().flat_map(|worker| worker.latencies).collect(), elapsed)?);
    Ok(())
}
