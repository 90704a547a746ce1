//! Runs workloads through the AWS port.
//!
//! Every error type but `OutcomeUnknownException` counts as a definite failure, so the checkers notice one that follows a
//! commit. Only requests with a client token or a deduplication id are repeated. Responses have no timestamps.

pub(super) mod append;
pub(super) mod fifo;
pub(super) mod index;

use std::time::Duration;

use bytes::Bytes;
use drover_aws::client::{Error as AwsError, Service};
use drover_client::{Client, Error, Interval, Reason};
use drover_testkit::moves::Churn;
use drover_testkit::wait::wait_until;
use drover_workloads::{parse_number, unexpected_value};
use serde_json::{Value, json};

use super::Kind;
use super::rotation::Rotation;
use crate::cluster::{Cluster, READY_TIMEOUT};

/// Longer than the nodes' own deadline and the settling that follows it, so that the history has their errors.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The number of routes that a table or a queue starts with.
const ROUTES: usize = 5;

/// A client of the AWS port that uses its nodes in turn.
#[derive(Debug, Clone)]
pub struct AwsClient {
    own: Rotation<String>,
    all: Rotation<String>,
    /// A native client of the keyspace `dynamodb`.
    rows: Client,
}

impl AwsClient {
    /// Creates the table or queue that `kinds` need, and spreads its rows over the groups. Also returns route keys
    /// among those rows, which have random prefixes.
    ///
    /// # Errors
    /// If the cluster does not respond.
    pub async fn prepare(cluster: &Cluster, native: &Client, kinds: &[Kind]) -> anyhow::Result<(Self, Vec<Bytes>)> {
        let addresses: Vec<_> = cluster.nodes().into_iter().map(|node| cluster.net.addresses(node).protocol).collect();
        for address in &addresses {
            for (service, list) in [(Service::DynamoDb, "ListTables"), (Service::Sqs, "ListQueues")] {
                wait_until("the AWS port", READY_TIMEOUT, async || send(address, service, list, &json!({})).await)
                    .await?;
            }
        }
        let all = Rotation::new(addresses);
        let client = Self { own: all.clone(), all, rows: native.keyspace("dynamodb").await? };
        let native = native.with_deadline(READY_TIMEOUT);
        let mut keys = Vec::new();
        if kinds.iter().any(|kind| *kind != Kind::Fifo) {
            wait_until("the table", READY_TIMEOUT, async || index::create(&client).await).await?;
            keys.extend(spread(&native, "dynamodb", index::TABLE).await?);
        }
        if kinds.contains(&Kind::Fifo) {
            wait_until("the queue", READY_TIMEOUT, async || fifo::create(&client).await).await?;
            keys.extend(spread(&native, "sqs", fifo::QUEUE).await?);
        }
        Ok((client, keys))
    }

    /// Returns a client of the node `only`, or of all nodes.
    #[must_use]
    pub fn pinned(&self, only: Option<u64>) -> Self {
        Self { own: self.all.pinned(only), ..self.clone() }
    }

    async fn call(&self, service: Service, operation: &str, input: &Value) -> Result<Value, Error> {
        send(self.own.next(), service, operation, input).await
    }

    /// Repeats an idempotent request through any node after an unknown outcome, and sometimes after success.
    async fn call_idempotent(&self, service: Service, operation: &str, input: &Value, id: u64) -> Result<(), Error> {
        let first = self.call(service, operation, input).await.map(drop);
        if first.as_ref().map_or_else(Error::is_unknown, |()| id.is_multiple_of(5)) {
            // A failed repetition says nothing about the first attempt.
            return send(self.all.next(), service, operation, input).await.map(drop).or(first);
        }
        first
    }
}

/// Uses a new connection, so that a dead node is a definite failure.
async fn send(address: &str, service: Service, operation: &str, input: &Value) -> Result<Value, Error> {
    let client = drover_aws::client::Client::new(Default::default(), address).with_timeout(TIMEOUT);
    client.call(service, operation, input.to_string().into()).await.map_err(|error| outcome(&error))
}

fn outcome(error: &AwsError) -> Error {
    let reason = match error.kind() {
        _ if error.is_unknown() => return Error::unknown(Reason::TimeoutIndefinite, error.to_string()),
        _ if error.is_retryable() => Reason::Unavailable,
        Some("TransactionCanceledException") => Reason::TxnConflict,
        Some("ResourceInUseException" | "ReceiptHandleIsInvalid" | "InvalidParameterValue") => {
            Reason::FailedPrecondition
        }
        // No fault explains a missing table or an invalid request.
        _ => return unexpected_value(error.to_string().as_bytes()),
    };
    Error::definite(reason, error.to_string())
}

/// Divides the rows of a table or queue among the groups, and returns their route keys.
async fn spread(native: &Client, keyspace: &str, name: &'static str) -> anyhow::Result<Vec<Bytes>> {
    let churn = Churn { client: native.keyspace(keyspace).await?, groups: Cluster::groups().split_off(1) };
    let rows = churn.client.snapshot(None).scan(Interval::prefix(Bytes::from(name)), false, 0).await?;
    anyhow::ensure!(rows.len() >= ROUTES, "{name} has only {} rows", rows.len());
    for (route, group) in (1..ROUTES).zip(churn.groups.iter().cycle()) {
        churn.place(&rows[route * rows.len() / ROUTES].0, *group).await?;
    }
    let prefix = native.keyspace_status(keyspace, false).await?.route_prefix;
    Ok(rows.iter().map(|(key, _)| [&prefix[..], &key[..]].concat().into()).collect())
}

fn unexpected(value: &Value) -> Error {
    unexpected_value(value.to_string().as_bytes())
}

/// Both services send numbers as strings.
fn number(value: &Value) -> Result<u64, Error> {
    parse_number(value.as_str().ok_or_else(|| unexpected(value))?.as_bytes())
}
