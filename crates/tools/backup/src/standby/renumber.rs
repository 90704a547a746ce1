//! Gives new ids to keyspaces that a standby created before cluster version 0.9.
//!
//! Every cluster then counted its ids from 1, so the id that a client of the source holds may belong to another keyspace
//! here. An id is part of each stored key. The rows are therefore staged, the keyspace is dropped and created again, and
//! the rows are copied back. None of that needs the repository.

use drover_catalog::features;
use drover_catalog::keyspace::MAX_KEYSPACES;
use drover_catalog::standby::MAX_POSITION_BYTES;
use drover_client::Interval;
use drover_wire::proto::v1::ListAccessResponse;
use prost::Message;

use super::claim::Claim;
use crate::cluster::retry;
use crate::error::refuse;
use crate::limits::set_limits;
use crate::plan::staging::{REUSED_IDS_WARNING, Staged, misnumbered};
use crate::plan::standby::Position;
use crate::{BackupJob, Cluster, Connection, Keyspace, Result, Settings};

/// What a promotion does if the standby cannot change keyspace ids that the source has used for other keyspaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReusedIds {
    Refuse,
    /// The operator restarts the clients that keep an id.
    Keep,
}

/// Why the standby keeps such ids.
#[derive(Debug, Clone, Copy)]
pub(super) enum Obstacle {
    ClusterVersion,
    TooManyGrants,
}

impl ReusedIds {
    /// Returns the warning of a promotion that goes ahead despite `obstacle`.
    pub(super) fn check(self, obstacle: Obstacle) -> Result<String> {
        if self == Self::Keep {
            return Ok(REUSED_IDS_WARNING.to_owned());
        }
        let (cause, remedy) = match obstacle {
            Obstacle::ClusterVersion => ("below cluster version 0.9", "finish the standby's upgrade"),
            Obstacle::TooManyGrants => ("with so many grants", "delete some of the standby's roles"),
        };
        refuse!(
            "a gRPC client that keeps a keyspace id of the source could use another keyspace here, and the ids cannot \
             change {cause}; the cluster stays a standby; {remedy}, or stop such clients and pass --keep-keyspace-ids"
        )
    }
}

impl Claim {
    /// Renumbers the keyspaces that need it, or returns what prevents that. The last round must have ended.
    pub(super) async fn renumber(&mut self) -> Result<Option<Obstacle>> {
        loop {
            let found = self.connection.keyspaces().await?.named;
            let mut keyspaces = misnumbered(&found, self.applied()?);
            if keyspaces.is_empty() {
                return Ok(None);
            }
            if self.connection.version().await? < Some(features::RANDOM_KEYSPACE_IDS) {
                return Ok(Some(Obstacle::ClusterVersion));
            }
            // Each needs a staging keyspace.
            keyspaces.truncate(MAX_KEYSPACES.saturating_sub(self.applied()?.keyspaces.len()).max(1));
            let applied = self.applied()?;
            let stage = |(number, one): (usize, &Keyspace)| {
                Staged::new(applied, number, Some(one.name.clone()), Interval::all())
            };
            let staged: Vec<Staged> = keyspaces.iter().enumerate().map(stage).collect();
            // Failing here would keep the standby from ever being promoted.
            if self.position_with(&staged).await?.encode().len() > MAX_POSITION_BYTES {
                return Ok(Some(Obstacle::TooManyGrants));
            }
            self.stage(&keyspaces, &staged).await?;
            self.finish().await?;
        }
    }

    /// Copies the rows of `keyspaces` into their `staged` ones, and commits to putting them back.
    async fn stage(&mut self, keyspaces: &[Keyspace], staged: &[Staged]) -> Result<()> {
        self.may_have_writes_in_flight = true;
        for (old, one) in keyspaces.iter().zip(staged) {
            self.connection.set_up_keyspace(&Keyspace { name: one.keyspace.clone(), ..Keyspace::default() }).await?;
            self.connection.copy_rows(&old.name, &one.keyspace, &one.keys).await?;
        }
        // Read the settings again, because an operator may have changed them during the copy.
        self.position = self.position_with(staged).await?;
        // The new keyspaces would look empty at the held snapshot.
        self.progress.consistent_at = None;
        self.record().await
    }

    /// The position from which any follower can put the `staged` rows and the present grants and quotas back.
    async fn position_with(&self, staged: &[Staged]) -> Result<Position> {
        let client = &self.connection.client;
        let exported = retry!(client.export_access())?;
        let exported = ListAccessResponse::decode(exported).expect("the client has encoded it");
        // A drop leaves users and tokens alone, and thousands of them would not fit the position.
        let roles = ListAccessResponse { roles: exported.roles, ..ListAccessResponse::default() };
        let mut settings = Settings { access: roles.encode_to_vec().into(), ..Settings::default() };
        self.connection.limits().await?.add_to(&mut settings);
        let mut position = self.position.clone();
        position.staged = Some(staged.to_vec());
        position.renumbering = Some(settings);
        // If a recovery of the standby voids this position, the next round must import the grants and quotas again.
        position.imported.checksum = 0;
        Ok(position)
    }
}

impl Connection {
    /// Replaces the destinations of `staged`, and gives them their grants and quotas from `settings` again. Repeat the
    /// call to finish after an interruption.
    pub(super) async fn finish_renumbering(
        &self,
        backup: &BackupJob,
        staged: &[Staged],
        settings: &Settings,
    ) -> Result<()> {
        let mut old = misnumbered(&self.keyspaces().await?.named, backup);
        old.retain(|old| staged.iter().any(|one| one.to_keyspace.as_ref() == Some(&old.name)));
        self.drop_keyspaces(&old).await?;
        self.change_keyspaces(backup, staged).await?;
        let filled = backup.keyspaces.iter().map(|one| (one.name.clone(), one.served.is_some())).collect();
        set_limits(self, settings, &filled).await?;
        retry!(self.client.import_access(&settings.access))?;
        Ok(())
    }
}
