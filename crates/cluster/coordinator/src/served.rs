//! Creates served keyspaces, and tells a protocol whether it may use one.

use std::time::Instant;

use drover_catalog::keyspace::{KeyspaceCommand, ServedCommand};
use drover_catalog::{CatalogCommandKind, RequestId};
use drover_types::{Error, KeyspaceId};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::coordinator::Coordinator;
use crate::keyspace::Sender;

impl Coordinator {
    /// Checks by the cached route map that `sender` may write `keyspace`.
    ///
    /// # Errors
    /// `ROUTE_FENCED` if it must wait for a newer map. All errors are definite.
    pub fn check_sender(&self, sender: Sender, keyspace: KeyspaceId) -> Result<(), Error> {
        sender.check(&self.routes().peek(), keyspace)
    }

    /// Fills in a command's timestamp. A keyspace with revisions also sets the oracle's step,
    /// which is permanent, unless the catalog would refuse the command.
    ///
    /// # Errors
    /// The catalog's refusal, or if it or the oracle is unavailable. The command has not been proposed.
    pub fn served_command(
        &self,
        id: RequestId,
        actor: String,
        mut command: ServedCommand,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<CatalogCommandKind, Error>> {
        let kind = |command| CatalogCommandKind::Keyspace(KeyspaceCommand::Served(command));
        async move {
            let unprepared = kind(command.clone());
            match &mut command {
                ServedCommand::Create { clock: Some(clock), .. } => {
                    // A standby refuses the command unless it comes from the follower, which a dry run cannot say.
                    if self.confirmed_routes(deadline).await?.keyspaces().standby().is_none() {
                        self.dry_run(id, actor, unprepared, deadline).await?;
                    }
                    *clock = self.require_step(clock.0, deadline).await?;
                }
                ServedCommand::Attach { restart: Some((_, origin)), .. } => {
                    *origin = self.fresh_multiple(deadline).await?
                }
                _ => {}
            }
            Ok(kind(command))
        }
        .boxed()
    }
}
