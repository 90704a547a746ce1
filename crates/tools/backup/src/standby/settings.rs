//! Gives a standby the settings of a backup. Unlike a restore, it also removes what the source has removed.

use drover_catalog::LEADER_ZONES;
use drover_client::Reason;
use drover_wire::proto::v1::ListAccessResponse;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::cluster::retry;
use crate::format::limits::Limits;
use crate::limits::{lift_quotas, set_limits};
use crate::plan::standby::Imported;
use crate::settings::write_settings;
use crate::{BackupJob, Connection, Error, Result, Settings};

/// Settings that differ from those that were last applied.
pub(super) struct Update {
    settings: Settings,
    wanted: Imported,
}

impl Update {
    pub fn new(settings: Option<Settings>, backup: &BackupJob, imported: &Imported) -> Result<Option<Self>> {
        let Some(mut settings) = settings else { return Ok(None) };
        // Do not import `leader_zones`: zone names are specific to the source's site.
        settings.balance.remove(LEADER_ZONES);
        let ListAccessResponse { users, roles, tokens } = Message::decode(&settings.access[..]).map_err(malformed)?;
        let tokens = tokens.into_iter().filter_map(|token| token.info).map(|info| (info.id, info.expires_unix_ms));
        // Include the keyspaces in the checksum. A recreated keyspace has lost its grants and quota, so the settings
        // must be applied again.
        let keyspaces: Vec<_> = backup.keyspaces.iter().map(|one| (&one.name, one.id, one.alias)).collect();
        let described =
            serde_json::to_vec(&(&settings, &backup.cluster, keyspaces)).expect("settings have a JSON form");
        let wanted = Imported {
            users: users.into_iter().map(|user| user.name).collect(),
            roles: roles.into_iter().map(|role| role.name).collect(),
            // Keep the current tokens if a manual backup omits them. Revoking them would lock the applications out.
            tokens: if backup.tokens { tokens.collect() } else { imported.tokens.clone() },
            checksum: xxh3_64(&described),
        };
        Ok((wanted.checksum != imported.checksum).then_some(Self { settings, wanted }))
    }

    /// Adds everything that [`Update::apply`] may import to `imported` in advance, so that a later follower can remove
    /// it even after a crash. Returns the settings.
    pub fn announce(self, imported: &mut Imported) -> Settings {
        imported.users.extend(self.wanted.users.iter().cloned());
        imported.roles.extend(self.wanted.roles.iter().cloned());
        for (id, expires) in &self.wanted.tokens {
            imported.tokens.entry(id.clone()).or_insert(*expires);
        }
        imported.checksum = 0;
        self.settings
    }

    /// Applies the settings. Returns warnings about those that it skipped.
    pub async fn apply(
        self,
        connection: &Connection,
        backup: &BackupJob,
        imported: &mut Imported,
    ) -> Result<Vec<String>> {
        let Self { settings, wanted } = self;
        let client = &connection.client;
        // An import skips a token that exists, so one that was extended is revoked first.
        for (id, _) in imported.tokens.iter().filter(|(id, expires)| wanted.tokens.get(*id) != Some(expires)) {
            unless_gone(retry!(client.revoke_token(id)))?;
        }
        for user in imported.users.difference(&wanted.users) {
            unless_gone(retry!(client.delete_user(user)))?;
        }
        let quotas = Limits::read(&settings.access).map_err(malformed)?.unwrap_or_default().quotas;
        lift_quotas(connection, |name| !quotas.contains_key(name)).await?;
        let filled = backup.keyspaces.iter().map(|one| (one.name.clone(), one.served.is_some())).collect();
        let mut warnings = set_limits(connection, &settings, &filled).await?;
        connection.inherit_feeds(&settings).await?;
        let written = write_settings(connection, backup.tokens, &settings).await;
        warnings.extend(written.map_err(|error| explain_limit(error, backup))?);
        // Delete roles last, because the catalog refuses while a user has the role. A role that one of the standby's
        // own users has therefore stays.
        for role in imported.roles.difference(&wanted.roles) {
            unless_gone(retry!(client.delete_role(role)))?;
        }
        *imported = wanted;
        Ok(warnings)
    }
}

/// Adds advice to an error about the limit on users, roles or tokens. The standby's own entries count towards the
/// limit, and only the operator may delete them. A promotion must not skip the settings, because clients would keep
/// grants that the source has revoked.
fn explain_limit(error: Error, backup: &BackupJob) -> Error {
    let Error::Cluster(refusal) = &error else { return error };
    let Some((count, _)) = refusal.message.split_once(", which is the limit") else { return error };
    Error::Refused(format!(
        "the standby has the rows of backup {}, but its settings exceed a limit ({count}); it stays a standby; delete \
         some of those on the standby that the source does not have, and try again",
        backup.id
    ))
}

/// Ignores the catalog's refusal of a delete, which usually means that an earlier attempt succeeded.
fn unless_gone(result: Result<(), drover_client::Error>) -> Result<()> {
    match result {
        Err(error) if error.reason != Reason::FailedPrecondition || error.is_denial() => Err(error.into()),
        _ => Ok(()),
    }
}

fn malformed(why: prost::DecodeError) -> Error {
    Error::Refused(format!("the backup's settings are malformed: {why}; take a new backup"))
}
