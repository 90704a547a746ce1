//! Reads and writes a cluster's settings, with or without the hashes of its tokens.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_client::Interval;

use crate::cluster::retry;
use crate::error::refuse;
use crate::format::limits::Limits;
use crate::{BackupJob, Cluster, Connection, CreateOptions, Result, Runner, Settings};

impl Runner {
    /// Checks that a backup can include the tokens, if it should.
    pub(crate) async fn check_token_backup(&self, options: &CreateOptions) -> Result<()> {
        if !self.with_tokens {
            return Ok(());
        }
        if self.recipients.is_empty() {
            refuse!("only an encrypted backup can include tokens; nothing was changed; pass --recipient");
        }
        if options.keyspace.is_some() || options.range != Interval::all() {
            refuse!("only a backup of all keys can include tokens; nothing was changed; omit --keyspace and the range");
        }
        self.export_tokens().await.map(drop)
    }

    /// Checks that the cluster version and the caller's role allow an import. Only `admin` may list tokens.
    pub(crate) async fn check_token_import(&self) -> Result<()> {
        let client = &token_connection(&*self.cluster)?.client;
        retry!(client.tokens())?;
        self.export_tokens().await.map(drop)
    }

    async fn export_tokens(&self) -> Result<Bytes> {
        let client = &token_connection(&*self.cluster)?.client;
        Ok(retry!(client.export_access_with_tokens())?)
    }

    pub(crate) async fn read_settings(&self, job: &BackupJob) -> Result<Settings> {
        let mut settings = self.cluster.settings().await?;
        if job.tokens {
            // A resumed job comes from the repository, which others may have changed.
            if self.recipients.is_empty() {
                refuse!("it would store tokens without encryption");
            }
            settings.access = self.export_tokens().await?;
        }
        if let Some(connection) = self.cluster.connection() {
            Limits { feeds: connection.feed_names().await?, ..connection.limits().await? }.add_to(&mut settings);
        }
        Ok(settings)
    }
}

/// Returns warnings about what was left out.
pub(crate) async fn write_settings(
    cluster: &dyn Cluster,
    with_tokens: bool,
    settings: &Settings,
) -> Result<Vec<String>> {
    let (missing, expired) = if with_tokens {
        let connection = token_connection(cluster)?;
        connection.set_policies(settings).await?;
        let imported = retry!(connection.client.import_access_with_tokens(&settings.access))?;
        (imported.missing_keyspaces, imported.expired_tokens.into_iter().map(|token| token.user).collect())
    } else {
        (cluster.set_settings(settings).await?, BTreeSet::new())
    };
    let grants = |name| format!("the cluster has no keyspace {name}, so the grants on it were not restored");
    let tokens = |user| format!("a token or key of user {user} has expired since the backup, so it was not restored");
    Ok(missing.iter().map(grants).chain(expired.iter().map(tokens)).collect())
}

fn token_connection(cluster: &dyn Cluster) -> Result<&Connection> {
    let Some(connection) = cluster.connection() else {
        refuse!("this cluster cannot export or import tokens; nothing was changed; omit --with-tokens");
    };
    Ok(connection)
}
