//! Users and roles, for a protocol that has its own calls to manage them.

use std::time::Duration;

use drover_catalog::access::{Access, AccessCommand};
use drover_catalog::{CatalogCommandKind, RequestId};
use drover_types::Error;
use futures::future::BoxFuture;

use super::Session;
use crate::{Operation, Privilege, source};

const MANAGE: Operation = Operation::new("a method that manages users or roles", &[Privilege::Admin]);

impl Session {
    /// Reads the users and roles, without the tokens.
    ///
    /// # Errors
    /// A denial unless the caller has role `admin`, or an unavailable catalog. Definite.
    pub fn access(&self, timeout: Option<Duration>) -> BoxFuture<'_, Result<Access, Error>> {
        Box::pin(async move {
            self.caller.authorize_operation(MANAGE).await?;
            let front = self.front()?;
            let (mut access, _) =
                source::read_access(front.coordinator(), u32::MAX, front.deadline(0, timeout)).await?;
            access.tokens.clear();
            Ok(access)
        })
    }

    /// Changes a user or a role, under the caller's name in the audit log. `id` must be random.
    ///
    /// # Errors
    /// A denial unless the caller has role `admin`, the catalog's refusal, or any error of a write.
    pub fn change_access(
        &self,
        id: RequestId,
        command: AccessCommand,
        timeout: Option<Duration>,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.caller.authorize_operation(MANAGE).await?;
            let front = self.front()?;
            let actor = self.caller.name().unwrap_or("unnamed").to_owned();
            let kind = CatalogCommandKind::Access(command);
            front.run_catalog(id, actor, kind, front.deadline(0, timeout)).await
        })
    }
}
