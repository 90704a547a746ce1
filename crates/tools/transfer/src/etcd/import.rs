//! The phases of an import: claim the keyspace, copy, follow, cut over, and attach.

use std::time::Duration;

use drover_client::Client;
use drover_types::Step;

use super::member::Member;
use super::mirror::{Mirror, Totals};
use super::target::Target;
use crate::error::{Error, Mismatch, Result, refusal};
use crate::{Following, Monitor, Operator};

/// How often etcd may compact unread changes before the import gives up.
const MAX_RESTARTS: u32 = 5;

/// Where and how to import.
pub struct ImportOptions {
    /// A keyspace that is new, empty, or left by an unfinished import of the same etcd.
    pub keyspace: String,
    /// The cluster's `etcd.timestamp_step`, if it has never had an etcd keyspace.
    pub timestamp_step: Step,
    /// How long the cut-over checks that etcd gets no writes.
    pub quiet_for: Duration,
    /// The name for the audit log.
    pub actor: String,
}

/// The result of a complete import.
pub struct Imported {
    pub totals: Totals,
    /// The keyspace's first revision, which is above etcd's last.
    pub base: i64,
}

/// An import of one etcd cluster into one keyspace.
pub struct Import<'a> {
    source: Member,
    cluster: Client,
    options: ImportOptions,
    monitor: &'a dyn Monitor,
    has_claimed: bool,
}

impl<'a> Import<'a> {
    /// Checks that `source` is not a port of `cluster`.
    pub async fn prepare(
        source: Member,
        cluster: Client,
        options: ImportOptions,
        monitor: &'a dyn Monitor,
    ) -> Result<Self> {
        if source.is_in(cluster.cluster_id().await?) {
            let message =
                "the URL is this cluster's own etcd port; nothing was changed; pass the URL of the etcd to copy";
            return Err(Error::Invalid(message.to_owned()));
        }
        Ok(Self { source, cluster, options, monitor, has_claimed: false })
    }

    /// Copies etcd, follows it until the cut-over, and opens the keyspace to clients.
    ///
    /// # Errors
    /// [`Error::Mismatch`] if the cut-over finds a writer or a difference. Pass any error to [`Import::unfinished`].
    pub async fn run(&mut self, operator: &mut dyn Operator) -> Result<Imported> {
        let ImportOptions { keyspace, timestamp_step, actor, .. } = &self.options;
        let target =
            Target::claim(&self.cluster, keyspace, self.source.cluster_id, *timestamp_step, actor.clone()).await?;
        self.has_claimed = true;
        let totals = self.mirror(&target, operator).await?;
        Ok(Imported { totals, base: target.attach(totals.revision).await? })
    }

    /// Adds how to continue to the error that stopped or cancelled [`Import::run`], if the keyspace may have changed.
    pub fn unfinished(&self, error: Error) -> Error {
        let is_unknown = matches!(error.root(), Error::Request(cause) if cause.is_unknown());
        if !self.has_claimed && !is_unknown {
            return error;
        }
        let name = &self.options.keyspace;
        error.context(format!(
            "the import into keyspace {name} is unfinished, and etcd is unchanged; repeat the command to continue"
        ))
    }

    /// Returns when the keyspace has been verified against an etcd without writers.
    async fn mirror(&self, target: &Target, operator: &mut dyn Operator) -> Result<Totals> {
        // A pending confirmation outlasts a restart, because the operator may be unable to cancel it.
        let mut confirmation = operator.confirmation();
        for _ in 0..=MAX_RESTARTS {
            let attempt = async {
                let mut mirror = Mirror::copy(&self.source, target, self.monitor).await?;
                loop {
                    // A progress display would erase what the operator types.
                    self.monitor.end();
                    operator.announce(Following::Etcd { revision: mirror.revision });
                    mirror.follow_until(&mut confirmation).await?;
                    confirmation = operator.confirmation();
                    match mirror.cut_over(self.options.quiet_for).await {
                        Err(error @ Error::Mismatch(Mismatch::Written(_))) if operator.can_confirm_again() => {
                            self.monitor.warn(&error.to_string());
                        }
                        result => return result,
                    }
                }
            };
            match attempt.await {
                Err(error @ Error::Compacted) => self.monitor.warn(&format!("{error}; comparing all keys again")),
                result => return result,
            }
        }
        let times = MAX_RESTARTS + 1;
        Err(refusal(format!("{}, {times} times; compact it less often, or reduce its writes", Error::Compacted)))
    }
}
