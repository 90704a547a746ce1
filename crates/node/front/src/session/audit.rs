//! Audits a client's request that changes data which it does not name key by key, or a setting that protects data.

use std::time::Duration;

use drover_types::{Error, Interval, KeyspaceId};
use futures::future::BoxFuture;

use super::Session;
use crate::audit::LocalEvent;
use crate::auth::quote_range;

const DELETES: &str = "a client deletes data; see `drover revert --to`";

impl Session {
    /// Records that the caller is about to delete `subject`. Call it after checking the request and before deleting
    /// anything, so that neither a crash nor a client that disconnects can leave a deletion without its event.
    ///
    /// # Errors
    /// If the catalog is unavailable. Definite, and the deletion must not start.
    pub fn audit_deletion(&self, action: &'static str, subject: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.audit(action, subject, DELETES, None))
    }

    /// Like [`Session::audit_deletion`], for a request that deletes or overwrites the range `keys`. Frequent ones
    /// reach only the node's audit file.
    pub fn audit_range<'a>(
        &'a self,
        action: &'static str,
        keyspace: KeyspaceId,
        keys: &'a Interval,
        timeout: Option<Duration>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let name = match self.front()?.coordinator().routes().current().keyspaces().get(keyspace.0) {
                Some(found) => found.name.clone(),
                None if keyspace == KeyspaceId::DEFAULT => "default".to_owned(),
                None => keyspace.0.to_string(),
            };
            let ingress = self.memory.ingress();
            let actor = self.caller.name().unwrap_or("unnamed").to_owned();
            let subject = format!("keyspace {name}: keys {}", quote_range(keys));
            // Deletes of prefixes must not use up the events for those of a whole keyspace.
            let source = format!("{action} {actor} {name} {}", keys.end().as_key().is_some());
            if ingress.range_deletes.allows(source, tokio::time::Instant::now().into_std()) {
                return self.audit(action, subject, DELETES, timeout).await;
            }
            ingress.events().record(LocalEvent { address: None, action, actor, subject, details: String::new() });
            Ok(())
        })
    }

    /// Like [`Session::audit_deletion`], for a change of a setting. `subject` names the setting and its new value.
    pub fn audit_setting(&self, action: &'static str, subject: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.audit(action, subject, "a client changes a setting", None))
    }

    async fn audit(
        &self,
        action: &'static str,
        subject: String,
        message: &'static str,
        timeout: Option<Duration>,
    ) -> Result<(), Error> {
        let record = async {
            let deadline = self.front()?.deadline(0, timeout);
            let to = self.next_timestamp(timeout).await?;
            let actor = self.caller.name().unwrap_or("unnamed").to_owned();
            let details = format!("at {to}");
            tracing::info!(user = actor, action, subject, %to, "{message}");
            self.memory.ingress().audit(LocalEvent { address: None, action, actor, subject, details }, deadline).await
        };
        record.await.map_err(|error: Error| self.caller.redact(error.for_read()))
    }
}
