//! The background work: deletes old generations, and finishes changes of the retention period.

use std::sync::Arc;

use bytes::Bytes;
use drover_kit::adapter::{Job, Layout, Purpose, Result, Store, Txn};
use futures::future::BoxFuture;

use crate::sqs::name::Name;
use crate::sqs::queue::Queue;
use crate::sqs::rows;

pub(crate) struct Sweep<'a>(pub &'a Arc<Store>);

impl Layout for Sweep<'_> {
    fn generation(&self, row: &Bytes) -> Option<(Bytes, Bytes)> {
        rows::generation_of(row)
    }

    fn is_live(&self, prefix: &[u8], meta: Bytes) -> bool {
        rows::is_live(prefix, meta)
    }

    fn maintain(&self, key: Bytes, _: Bytes) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let session = self.0.attachment().background();
            while let Some(name) = rows::name_of(&key) {
                let step =
                    Job::from_fn(vec![], vec![key.clone()], move |txn| Box::pin(retention_step(txn, name.clone())));
                if !self.0.run_one(&session, step).await?.output {
                    break;
                }
            }
            Ok(())
        })
    }
}

async fn retention_step(txn: &mut Txn, name: Name) -> Result<bool> {
    // Allow this on a full disk, like a receive. Otherwise messages could expire by their old retention period.
    txn.admit_as(Purpose::Takes);
    let step = async { Queue::open(txn, name).await?.continue_retention_change(txn).await };
    // The only other error is that the queue was deleted.
    step.await.or_else(|error| error.cause().cloned().map_or(Ok(false), Err))
}
