//! What a service gives the port, and what it gets for each request.

use std::sync::Arc;

use drover_front::Session;
use drover_kit::adapter::Store;
use futures::future::BoxFuture;
use serde_json::{Map, Value};
use tokio_util::sync::CancellationToken;

use crate::{Echo, Params, Result};

/// The AWS service whose header values and error names a request uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// DynamoDB, version 2012-08-10.
    DynamoDb,
    /// SQS, version 2012-11-05.
    Sqs,
}

impl Dialect {
    /// The protocol's name in the catalog, in the settings and in metrics.
    pub const fn protocol(self) -> &'static str {
        match self {
            Self::DynamoDb => drover_types::protocols::DYNAMODB.name,
            Self::Sqs => drover_types::protocols::SQS.name,
        }
    }
}

/// Describes a service.
pub struct Api {
    /// Which AWS service it is.
    pub dialect: Dialect,
    /// The supported operations. The port refuses all others.
    pub operations: Vec<&'static str>,
    /// Creates the service for one attachment of its keyspace.
    pub open: fn(Arc<Store>) -> Arc<dyn Service>,
    /// The paths of the *bulky* members: those that may hold very many values, such as a DynamoDB item. `*` matches any
    /// name, and list indexes are omitted.
    ///
    /// If a request would take much memory when parsed, the port leaves these members unparsed. A string at such a path
    /// in [`Call::body`] is always JSON text, and the service must bound the memory with which it parses that.
    pub bulky: &'static [&'static [&'static str]],
}

/// Runs the operations of one API. The port creates a new one whenever the keyspace is attached again, so no cache
/// outlives a restore.
pub trait Service: Send + Sync + 'static {
    /// Runs a request. The future is dropped if the client disconnects.
    fn call(self: Arc<Self>, call: Call) -> BoxFuture<'static, Result<Reply>>;

    /// Runs the background tasks. The future is dropped when the attachment ends or the node stops.
    fn run(self: Arc<Self>) -> BoxFuture<'static, ()>;
}

/// An authenticated request. The service must authorize it.
pub struct Call {
    /// One of [`Api::operations`].
    pub operation: &'static str,
    /// The parameters. They stay charged to the memory budget until the call ends.
    pub body: Map<String, Value>,
    /// The caller's session, which is confined to the service's keyspace.
    pub session: Session,
    /// The scheme and the host that the client used, such as `http://127.0.0.1:8000`.
    pub endpoint: String,
    /// The region in the client's signature, or `us-east-1`. All regions have the same data.
    pub region: String,
    /// The header `X-Amzn-Trace-Id`.
    pub trace: Option<String>,
    /// Cancelled when the node starts to drain. A long poll must then return.
    pub stopping: CancellationToken,
    /// The setting `aws.echo_protections`.
    pub echo: Echo,
}

impl Call {
    /// Reads the parameters.
    pub fn params(&self) -> Params<'_> {
        Params::new(&self.body)
    }
}

/// The JSON text of a successful response.
#[derive(Debug, derive_more::From)]
pub struct Reply(pub Vec<u8>);

impl Reply {
    /// An object without members.
    pub fn empty() -> Self {
        Self(b"{}".into())
    }
}

impl From<Value> for Reply {
    fn from(value: Value) -> Self {
        Self(serde_json::to_vec(&value).expect("a value has only string keys"))
    }
}
