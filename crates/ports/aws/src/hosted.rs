//! One API on one node: its keyspace, its current service and its metrics.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use drover_front::metrics::{MethodMetrics, Metrics, OpenCall};
use drover_front::{Attachment, PerAttachment, ServedKeyspace};
use drover_kit::adapter::Store;

use crate::tree::Paths;
use crate::{Api, Dialect, Error, Result, Service};

/// The metric label of all unsupported operations.
const UNKNOWN: &str = "unknown";

pub(crate) struct HostedApi {
    pub dialect: Dialect,
    pub bulky: Paths,
    pub service: PerAttachment<(Attachment, Arc<dyn Service>)>,
    /// The metrics of each supported operation. They are created on first use, since most operations are never used.
    operations: HashMap<&'static str, OnceLock<Arc<MethodMetrics>>>,
}

impl HostedApi {
    pub fn new(Api { dialect, operations, open, bulky }: Api, keyspace: ServedKeyspace) -> Self {
        let operations = operations.into_iter().map(|name| (name, OnceLock::new())).collect();
        let open = move |attachment: Attachment| (attachment.clone(), open(Store::new(attachment)));
        Self { dialect, bulky, service: PerAttachment::new(keyspace, open), operations }
    }

    /// Finds an operation, and starts to time a call of it.
    pub fn start(&self, operation: &str, metrics: &Metrics) -> (Result<&'static str>, OpenCall) {
        let series = |name| metrics.protocols.method(self.dialect.protocol(), name);
        match self.operations.get_key_value(operation) {
            Some((&name, kept)) => (Ok(name), kept.get_or_init(|| series(name)).start()),
            None => (Err(self.unsupported(operation)), series(UNKNOWN).start()),
        }
    }

    fn unsupported(&self, operation: &str) -> Error {
        let error = Error::unsupported(format_args!("the operation {operation}"));
        match self.dialect {
            Dialect::DynamoDb => Error::new("UnknownOperationException", error.message()),
            Dialect::Sqs => error,
        }
    }

    /// Runs the service's background tasks whenever its keyspace is attached to the port. Never returns.
    pub async fn run(&self) {
        self.service.maintain(|(_, service)| service.run()).await;
    }
}
