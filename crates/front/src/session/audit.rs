//! Audits what a port's client does to a whole table, queue, bucket or database, or to a setting of the cluster.

use drover_catalog::RequestId;
use drover_catalog::node::{Audit, Operation};
use drover_kv::node::Error;
use futures::future::BoxFuture;

use super::Session;
use crate::audit::LocalEvent;

impl Session {
    /// Records that the caller is about to delete `subject`. Call it after checking the request and before deleting
    /// anything, so that neither a crash nor a client that disconnects can leave a deletion without its event.
    ///
    /// # Errors
    /// If the catalog is unavailable. Definite, and the deletion must not start.
    pub fn audit_deletion(&self, action: &'static str, subject: String) -> BoxFuture<'_, Result<(), Error>> {
        self.audit(action, subject, "a client deletes data; see `drover revert --to`")
    }

    /// Like [`Session::audit_deletion`], for a change of a setting. `subject` names the setting and its new value.
    pub fn audit_setting(&self, action: &'static str, subject: String) -> BoxFuture<'_, Result<(), Error>> {
        self.audit(action, subject, "a client changes a setting")
    }

    fn audit(&self, action: &'static str, subject: String, message: &'static str) -> BoxFuture<'_, Result<(), Error>> {
        let record = async move {
            let (front, to) = (self.front()?, self.next_timestamp(None).await?);
            let (actor, details) = (self.caller.name().unwrap_or("unnamed").to_owned(), format!("at {to}"));
            tracing::info!(user = actor, action, subject, %to, "{message}");
            if !front.has_version(Audit::SINCE).await? {
                self.memory.ingress().events().record(LocalEvent { address: None, action, actor, subject, details });
                return Ok(());
            }
            let audit = Operation::Audit(Audit { action: action.to_owned(), subject, details });
            front.run_catalog(RequestId::default(), actor, audit, front.deadline(0, None)).await.map(drop)
        };
        Box::pin(async move { record.await.map_err(|error: Error| self.caller.redact(error.for_read())) })
    }
}
