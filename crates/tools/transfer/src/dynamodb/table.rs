//! The requests to the target table. All are idempotent, so they are retried even after an unknown outcome.

use std::time::Duration;

use bytes::Bytes;
use drover_aws::client::{Client, Error as AwsError, Service};
use drover_client::{Error, Reason};
use serde_json::{Value, json};

use super::schema::Schema;
use crate::NodePort;
use crate::error::{input, invalid};
use crate::monitor::{Monitor, Silent};
use crate::retry::{is_temporary, retry};

/// A table behind the AWS port of a node.
pub struct Table {
    client: Client,
    pub(super) name: String,
}

impl Table {
    /// The port's address may also be the URL that the AWS CLI takes. `timeout` limits each request.
    pub fn new(port: NodePort, name: &str, timeout: Duration) -> crate::Result<Self> {
        let NodePort { address, dialer, token } = port;
        let scheme = if dialer.is_tls() { "https://" } else { "http://" };
        let address = address.strip_prefix(scheme).unwrap_or(&address).trim_end_matches('/');
        let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        if !has_port || address.contains(['@', '/']) {
            return Err(invalid("pass a node's --aws-listen address as --to HOST:PORT, and --certs-dir for TLS"));
        }
        let mut client = Client::new(dialer, address).with_timeout(timeout);
        if let Some(token) = token {
            client = client.with_token(token.as_str());
        }
        Ok(Self { client, name: name.to_owned() })
    }

    pub(super) async fn schema(&self) -> crate::Result<Schema> {
        const ADVICE: &str = "check that --to is a node's --aws-listen address, and --certs-dir if it uses TLS";
        let describe = async || self.client.dynamodb("DescribeTable", json!({"TableName": self.name})).await;
        // A wrong address fails at once.
        let described = retry(|error: &AwsError| error.kind().is_some() && error.is_retryable(), describe).await;
        let table = described.map_err(|error| match error {
            AwsError::Unreachable(why) | AwsError::Unknown(why) => {
                Error::definite(Reason::Unavailable, format!("{why}; {ADVICE}"))
            }
            error => self.explain(error),
        })?;
        let ttl = self.read("DescribeTimeToLive", json!({})).await?;
        Schema::new(&table["Table"], &ttl["TimeToLiveDescription"]).ok_or_else(|| input(ADVICE))
    }

    pub(super) async fn is_empty(&self) -> Result<bool, Error> {
        Ok(self.count_up_to(1, json!({"Select": "COUNT", "Limit": 1}), &Silent).await? == 0)
    }

    pub(super) async fn count(&self, monitor: &dyn Monitor) -> Result<u64, Error> {
        self.count_up_to(u64::MAX, json!({"Select": "COUNT"}), monitor).await
    }

    async fn count_up_to(&self, enough: u64, mut scan: Value, monitor: &dyn Monitor) -> Result<u64, Error> {
        let mut count = 0;
        loop {
            let page = self.read("Scan", scan.clone()).await?;
            count += page["Count"].as_u64().ok_or_else(|| Error::definite(Reason::Internal, "a scan has no count"))?;
            monitor.set_count(count);
            if count >= enough || page["LastEvaluatedKey"].is_null() {
                return Ok(count);
            }
            scan["ExclusiveStartKey"] = page["LastEvaluatedKey"].clone();
        }
    }

    /// Stores items, given as JSON, whose keys differ.
    pub(super) async fn put(&self, items: &[&str]) -> Result<(), Error> {
        let puts: Vec<_> = items.iter().map(|item| format!(r#"{{"PutRequest":{{"Item":{item}}}}}"#)).collect();
        let mut body = Bytes::from(format!(r#"{{"RequestItems":{{{}:[{}]}}}}"#, json!(self.name), puts.join(",")));
        let attempt = async || {
            let left = &self.call("BatchWriteItem", body.clone()).await?["UnprocessedItems"];
            if left[&self.name][0].is_null() {
                return Ok(());
            }
            body = json!({"RequestItems": left}).to_string().into();
            Err(Error::definite(Reason::Unavailable, "the node keeps leaving items unprocessed"))
        };
        retry(is_temporary, attempt).await
    }

    async fn read(&self, operation: &str, mut input: Value) -> Result<Value, Error> {
        input["TableName"] = self.name.as_str().into();
        retry(is_temporary, async || self.call(operation, input.to_string().into()).await)
            .await
            .map_err(Error::for_read)
    }

    async fn call(&self, operation: &str, body: Bytes) -> Result<Value, Error> {
        self.client.call(Service::DynamoDb, operation, body).await.map_err(|error| self.explain(error))
    }

    fn explain(&self, error: AwsError) -> Error {
        match error.kind() {
            _ if error.is_unknown() => Error::unknown(Reason::Unavailable, error.to_string()),
            _ if error.is_retryable() => Error::definite(Reason::Unavailable, error.to_string()),
            Some("ValidationException") => Error::definite(Reason::InvalidArgument, error.to_string()),
            Some("ResourceNotFoundException") => Error::definite(
                Reason::FailedPrecondition,
                format!("table {} does not exist; create it first, because an export has no key schema", self.name),
            ),
            _ => Error::definite(Reason::FailedPrecondition, error.to_string()),
        }
    }
}
