//! Backs up and restores the [`Limits`] of keyspaces.

use std::time::Duration;

use drover_client::{Keyspace, KeyspaceState, Reason};

use crate::cluster::{is_temporary, retry};
use crate::format::limits::Limits;
use crate::plan::pieces::Piece;
use crate::{Connection, Error, Result, Settings};

impl Connection {
    pub(crate) async fn limits(&self) -> Result<Limits> {
        let (all, mut limits) = (retry!(self.client.keyspaces(false))?.keyspaces, Limits::default());
        for Keyspace { name, quota, served, .. } in all.into_iter().filter(|one| one.state() != KeyspaceState::Dropping)
        {
            limits.quotas.extend(quota.map(|quota| (name.clone(), quota.bytes)));
            if served.is_some_and(|is| is.revisions.is_some() && is.history_ms == 0 && !is.has_own_history) {
                limits.without_history.push(name);
            }
        }
        Ok(limits)
    }

    /// Removes the quotas that could refuse the rows of `pieces`, if [`Connection::set_limits`] will replace them.
    pub(crate) async fn lift_quotas(&self, settings: &Settings, pieces: &[Piece]) -> Result<()> {
        let (wanted, current) = (recorded(settings)?.unwrap_or_default().quotas, self.limits().await?.quotas);
        for Piece { to_keyspace, .. } in pieces {
            let Some(name) = to_keyspace else { continue };
            if wanted.contains_key(name) && current.contains_key(name) {
                retry!(self.client.set_keyspace_quota(name, None, &self.actor))?;
            }
        }
        Ok(())
    }

    /// Runs after the rows are written, because they may exceed their quota. Returns warnings about what was left out.
    pub(crate) async fn set_limits(&self, settings: &Settings, pieces: &[Piece]) -> Result<Vec<String>> {
        let Some(Limits { quotas, without_history }) = recorded(settings)? else {
            let warning = "a backup from before release 0.6 has no quotas; set any again with `drover keyspace quota`";
            return Ok(Vec::from_iter(pieces.iter().any(|one| one.to_keyspace.is_some()).then(|| warning.to_owned())));
        };
        for name in &without_history {
            // This cannot be undone, so it spares a keyspace that the restore has not filled.
            if pieces.iter().any(|one| one.served.is_some() && one.to_keyspace.as_ref() == Some(name)) {
                retry!(self.client.set_keyspace_history(name, Duration::ZERO, &self.actor))?;
            }
        }
        let mut warnings = Vec::new();
        for (name, bytes) in quotas {
            let Err(error) = retry!(self.client.set_keyspace_quota(&name, Some(bytes), &self.actor)) else { continue };
            if error.reason != Reason::FailedPrecondition || error.is_denial() {
                return Err(error.into());
            }
            // The cluster lacks the keyspace, or its version is too low.
            let why = error.message.split(';').next().unwrap_or_default();
            warnings.push(format!("the quota of keyspace {name}, {bytes} bytes, was not restored: {why}"));
        }
        Ok(warnings)
    }
}

fn recorded(settings: &Settings) -> Result<Option<Limits>> {
    Limits::read(&settings.access).map_err(|why| Error::Refused(format!("the backup's settings are malformed: {why}")))
}
