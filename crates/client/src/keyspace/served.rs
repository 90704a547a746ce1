//! Manages the keyspaces that another protocol's port serves.

use std::time::Duration;

use drover_types::Error;
use drover_wire::proto::v1;

use crate::request::millis;
use crate::{Client, Keyspace};

/// Options for [`Client::create_served_keyspace`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServedOptions {
    /// The protocol's name, such as `etcd`.
    pub protocol: String,
    /// For a protocol with revisions: the cluster's timestamp step, unless it has one already. It never changes.
    pub step: Option<u64>,
    /// See [`Client::set_keyspace_history`]. An existing keyspace keeps a longer one.
    pub history: Duration,
}

impl ServedOptions {
    /// A keyspace without revisions or history.
    pub fn new(protocol: impl Into<String>) -> Self {
        Self { protocol: protocol.into(), step: None, history: Duration::ZERO }
    }

    /// Gives the keyspace revisions.
    #[must_use]
    pub fn step(self, step: u64) -> Self {
        Self { step: Some(step), ..self }
    }

    /// Sets the history.
    #[must_use]
    pub fn history(self, history: Duration) -> Self {
        Self { history, ..self }
    }
}

/// Options for [`Client::attach_keyspace`]. The default refuses a keyspace whose import has not finished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AttachOptions {
    /// The last revision of the import's source.
    pub revisions_above: Option<i64>,
    /// Whether to end an import even without `revisions_above`.
    pub force: bool,
}

impl AttachOptions {
    /// Ends an import: compacts every revision up to `last` and all that the keyspace has issued, and continues above
    /// them. Every row must store its revisions, because earlier commit timestamps lose theirs.
    #[must_use]
    pub fn revisions_above(self, last: i64) -> Self {
        Self { revisions_above: Some(last), ..self }
    }

    /// Ends an import, and leaves the revisions as they are.
    #[must_use]
    pub fn force(self) -> Self {
        Self { force: true, ..self }
    }
}

impl Client {
    /// Begins an import or a restore: creates a detached served keyspace unless it exists, and marks it as `importing`.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, or `FAILED_PRECONDITION` if the keyspace is attached or not this protocol's. Unknown if a
    /// response was lost; retrying is safe.
    pub async fn create_served_keyspace(
        &self,
        name: &str,
        options: ServedOptions,
        actor: &str,
    ) -> Result<Keyspace, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| {
            let request = v1::CreateServedKeyspaceRequest {
                name: name.to_owned(),
                protocol: options.protocol.clone(),
                step: options.step,
                history_ms: millis(options.history),
                request_id,
                actor,
                timeout_ms,
            };
            async move { node.keyspaces().create_served(request).await }
        });
        call.await
    }

    /// Gives a served keyspace to its protocol's ports. Returns when no native write can commit any more.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if it is not served, its import has not finished, or it is attached already and `options`
    /// would change its revisions. Unknown if a response was lost or a group is unavailable.
    pub async fn attach_keyspace(&self, name: &str, options: AttachOptions, actor: &str) -> Result<Keyspace, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| {
            let request = v1::AttachKeyspaceRequest {
                name: name.to_owned(),
                revisions_above: options.revisions_above,
                force: options.force,
                request_id,
                actor,
                timeout_ms,
            };
            async move { node.keyspaces().attach(request).await }
        });
        call.await
    }

    /// Gives a served keyspace to native clients. Returns when no port can read or write it any more.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if it is not served. Unknown if a response was lost or a group is unavailable; retrying is
    /// safe.
    pub async fn detach_keyspace(&self, name: &str, actor: &str) -> Result<Keyspace, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = v1::DetachKeyspaceRequest { name: name.to_owned(), request_id, actor, timeout_ms };
            node.keyspaces().detach(request).await
        });
        call.await
    }

    /// Holds back garbage collection in the whole cluster until a served keyspace's protocol compacts, but for at most
    /// `history`. Zero turns this off.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` above 366 days, or as [`Client::detach_keyspace`].
    pub async fn set_keyspace_history(&self, name: &str, history: Duration, actor: &str) -> Result<Keyspace, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = v1::SetKeyspaceHistoryRequest {
                name: name.to_owned(),
                history_ms: millis(history),
                request_id,
                actor,
                timeout_ms,
            };
            node.keyspaces().set_history(request).await
        });
        call.await
    }
}
