//! Backs up and restores the [`Limits`] of keyspaces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use drover_client::{Keyspace, KeyspaceState, Reason};
use drover_wire::proto::v1::FeedName;

use crate::cluster::retry;
use crate::format::limits::Limits;
use crate::plan::pieces::Piece;
use crate::{Cluster, Connection, Error, Result, Settings};

impl Connection {
    pub(crate) async fn limits(&self) -> Result<Limits> {
        let all = retry!(self.client.keyspaces(false))?.keyspaces;
        let mut limits = Limits::default();
        for Keyspace { name, quota, served, .. } in all.into_iter().filter(|one| one.state() != KeyspaceState::Dropping)
        {
            limits.quotas.extend(quota.map(|quota| (name.clone(), quota.bytes)));
            if served.is_some_and(|is| is.revisions.is_some() && is.history_ms == 0 && !is.has_own_history) {
                limits.without_history.push(name);
            }
        }
        Ok(limits)
    }

    /// The names of all feeds.
    pub(crate) async fn feed_names(&self) -> Result<Vec<FeedName>> {
        let feeds = retry!(self.client.feeds())?.feeds;
        Ok(feeds.into_iter().map(|feed| FeedName { owner: feed.owner, name: feed.name }).collect())
    }

    /// Lists the feeds of another cluster's backup as broken. Their consumers would otherwise create them again at the
    /// present, and miss what the backup has lost.
    pub(crate) async fn inherit_feeds(&self, settings: &Settings) -> Result<()> {
        let feeds = recorded(settings)?.unwrap_or_default().feeds;
        if feeds != self.feed_names().await? {
            retry!(self.client.inherit_feeds(&feeds))?;
        }
        Ok(())
    }
}

/// Removes the quotas of the keyspaces whose names `is_lifted` selects.
pub(crate) async fn lift_quotas(cluster: &dyn Cluster, is_lifted: impl Fn(&str) -> bool) -> Result<()> {
    for name in cluster.quotas().await?.keys().filter(|name| is_lifted(name)) {
        cluster.set_quota(name, None).await?;
    }
    Ok(())
}

/// Runs after the rows are written, because they may exceed their quota. Returns warnings about what was left out.
/// `filled` has the named keyspaces that got rows, and whether each is served.
pub(crate) async fn set_limits(
    cluster: &dyn Cluster,
    settings: &Settings,
    filled: &BTreeMap<String, bool>,
) -> Result<Vec<String>> {
    let Some(Limits { quotas, without_history, .. }) = recorded(settings)? else {
        let warning = "a backup from before release 0.6 has no quotas; set any again with `drover keyspace quota`";
        return Ok(Vec::from_iter((!filled.is_empty()).then(|| warning.to_owned())));
    };
    for name in &without_history {
        // This cannot be undone, so it spares a keyspace that the restore has not filled.
        if filled.get(name) == Some(&true) {
            cluster.set_history(name, Duration::ZERO).await?;
        }
    }
    let mut warnings = Vec::new();
    for (name, bytes) in quotas {
        let Err(error) = cluster.set_quota(&name, Some(bytes)).await else { continue };
        if error.reason != Reason::FailedPrecondition || error.is_denial() {
            return Err(error.into());
        }
        // The cluster lacks the keyspace.
        let why = error.message.split(';').next().unwrap_or_default();
        warnings.push(format!("the quota of keyspace {name}, {bytes} bytes, was not restored: {why}"));
    }
    Ok(warnings)
}

/// The keyspaces of `pieces` whose quotas [`set_limits`] will replace, so that they need not refuse rows.
pub(crate) fn replaced_quotas(settings: &Settings, pieces: &[Piece]) -> Result<BTreeSet<String>> {
    let wanted = recorded(settings)?.unwrap_or_default().quotas;
    Ok(pieces.iter().filter_map(|piece| piece.to_keyspace.clone()).filter(|name| wanted.contains_key(name)).collect())
}

fn recorded(settings: &Settings) -> Result<Option<Limits>> {
    Limits::read(&settings.access)
        .map_err(|why| Error::Refused(format!("the backup's settings are malformed: {why}; use another backup")))
}
