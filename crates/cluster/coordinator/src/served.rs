//! Creates served keyspaces, and tells a protocol whether it may use one.

use std::time::Instant;

use drover_catalog::keyspace::{KeyspaceCommand, QUOTAS_SINCE, SERVED_SINCE, ServedCommand};
use drover_catalog::{CatalogCommandKind, RequestId, Version};
use drover_types::{Error, KeyspaceId, Reason};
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

    /// Checks that the cluster version allows a command, and fills in its timestamp. A keyspace with revisions also sets
    /// the oracle's step, which is permanent, unless the catalog would refuse the command.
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
            // A leader of an earlier release could not decode the command, and so could not explain its refusal.
            let (features, since) = match command {
                ServedCommand::SetQuota { .. } => ("quotas", QUOTAS_SINCE),
                ServedCommand::Create { ref protocol, .. } => {
                    match drover_types::protocols::Protocol::named(protocol).since {
                        (major, minor) if Version::new(major, minor) > SERVED_SINCE => {
                            ("this protocol's keyspaces", Version::new(major, minor))
                        }
                        _ => ("served keyspaces", SERVED_SINCE),
                    }
                }
                _ => ("served keyspaces", SERVED_SINCE),
            };
            self.check_features(features, since, deadline).await?;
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

    /// Checks that the cluster version is at least `since`. The error names the `features` that need it.
    pub(crate) async fn check_features(&self, features: &str, since: Version, deadline: Instant) -> Result<(), Error> {
        match self.read_meta(deadline).await?.and_then(|meta| meta.cluster_version) {
            Some(version) if version >= since => Ok(()),
            Some(version) => {
                let message = format!(
                    "{features} need cluster version {since}, but it is {version}; nothing was changed; \
                     upgrade all nodes, and run `drover compat unfreeze` if the version is frozen"
                );
                Err(Error::definite(Reason::FailedPrecondition, message))
            }
            None => {
                let message = "the cluster version is not known yet; nothing was changed; retry";
                Err(Error::definite(Reason::Unavailable, message))
            }
        }
    }
}
