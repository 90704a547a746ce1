//! One API on one node: its keyspace, its current service and its metrics.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_adapter::Store;
use drover_front::{Attachment, ServedKeyspace};
use drover_metrics::{MethodMetrics, Metrics, OpenCall};
use parking_lot::Mutex;

use crate::{Api, Dialect, Error, Result, Service};

/// The time between attempts to create the keyspace.
const CREATE_INTERVAL: Duration = Duration::from_millis(500);
/// The metric label of all unsupported operations.
const UNKNOWN: &str = "unknown";

pub(crate) struct Hosted {
    pub dialect: Dialect,
    open: fn(Arc<Store>) -> Arc<dyn Service>,
    keyspace: ServedKeyspace,
    current: Mutex<Option<Attached>>,
    /// An operation gets its series on first use, since most are never used.
    operations: HashMap<&'static str, OnceLock<Arc<MethodMetrics>>>,
}

#[derive(Clone)]
pub(crate) struct Attached {
    pub attachment: Attachment,
    pub service: Arc<dyn Service>,
}

impl Hosted {
    pub fn new(Api { dialect, operations, open }: Api, keyspace: ServedKeyspace) -> Self {
        let operations = operations.into_iter().map(|name| (name, OnceLock::new())).collect();
        Self { dialect, open, keyspace, current: Mutex::default(), operations }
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

    /// Returns the service, and creates its keyspace if the name is free.
    pub async fn attached(&self) -> Result<Attached> {
        let current = self.current.lock().clone();
        if let Some(current) = current.filter(|current| !current.attachment.has_ended()) {
            return Ok(current);
        }
        let attachment = self.keyspace.attachment(None).await?;
        let open = || Attached { service: (self.open)(Store::new(attachment.clone())), attachment };
        // Concurrent callers must share one service.
        let mut current = self.current.lock();
        current.take_if(|current| current.attachment.has_ended());
        Ok(current.get_or_insert_with(open).clone())
    }

    /// Runs the background tasks of each attachment. Never returns.
    pub async fn run(&self) {
        loop {
            match self.attached().await {
                Ok(Attached { attachment, service }) => tokio::select! {
                    () = attachment.ended() => {}
                    () = service.run() => attachment.ended().await,
                },
                Err(error) => tracing::debug!(%error, protocol = self.dialect.protocol(), "the keyspace is not served"),
            }
            tokio::time::sleep(CREATE_INTERVAL).await;
        }
    }
}
