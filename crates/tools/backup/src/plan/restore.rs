//! Which backup a restore reads, and which restore a resume continues.

use chrono::{DateTime, SecondsFormat};
use drover_client::{DEFAULT_KEYSPACE, Timestamp};

use super::lineage::choose;
use crate::error::refuse;
use crate::{Backup, Catalog, Id, Keyspaces, RestoreJob, RestoreOptions, Result, State};

/// Defines a new restore into `cluster`.
pub fn new_job(
    catalog: &Catalog,
    options: &RestoreOptions,
    cluster: &str,
    found: &Keyspaces,
    id: Id,
) -> Result<RestoreJob> {
    let mut backup = match &options.id {
        Some(id) => catalog.usable(Some(id))?,
        None => choose(catalog, options.source.as_deref())?,
    };
    if options.id.is_none() {
        let source = &backup.job;
        if let Some(own) = catalog.complete().find(|own| own.job.cluster == cluster && source.cluster != cluster)
            && options.source.is_none()
        {
            refuse!(
                "the newest backup, {}, is of another cluster, and this cluster's is {}; nothing was changed; add one \
                 of those ids after the repository",
                backup.job.id,
                own.job.id
            );
        }
        let fits = |other: &&Backup| other.job.same_lineage(source) && check(catalog, other, options).is_ok();
        backup = catalog.complete().find(fits).unwrap_or(backup);
    }
    check(catalog, backup, options)?;
    let range = options.range.clone().unwrap_or_else(|| backup.job.range.clone());
    let target = options.to_prefix.clone().unwrap_or_else(|| range.clone());
    let keyspace = wanted_keyspace(options).or(backup.job.keyspace.as_deref());
    let all_keyspaces = keyspace.is_none()
        && options.to_keyspace.is_none()
        && catalog.chain(&backup.job.id)?.iter().any(|link| !link.job.keyspaces.is_empty());
    let to_keyspace = options.to_keyspace.as_deref().or(keyspace).and_then(named);
    let overlaps = |job: &RestoreJob| {
        all_keyspaces || job.all_keyspaces || (job.to_keyspace == to_keyspace && job.target.overlaps(&target))
    };
    let mut open = catalog.open_restores().map(|restore| &restore.job);
    if let Some(RestoreJob { id, .. }) = open.find(|job| job.cluster == cluster && overlaps(job))
        && !options.resume
    {
        refuse!(
            "restore {id} into this range is unfinished; nothing was changed; continue it with --resume, or end it \
             with `drover backup prune REPO --abandon {id}`"
        );
    }
    let at = options.at.unwrap_or(backup.job.at);
    let settings = options.settings;
    Ok(RestoreJob {
        id,
        backup: backup.job.id.clone(),
        cluster: cluster.to_owned(),
        range,
        target,
        at,
        settings,
        tokens: false,
        keyspace: keyspace.and_then(named),
        creates_keyspace: to_keyspace.as_ref().is_some_and(|name| found.get(name).is_none()),
        to_keyspace,
        all_keyspaces,
        in_place: None,
        bounds: None,
    })
}

/// As in every command, a range without a keyspace is in `default`.
fn wanted_keyspace(options: &RestoreOptions) -> Option<&str> {
    options.keyspace.as_deref().or(options.range.as_ref().map(|_| DEFAULT_KEYSPACE))
}

fn named(keyspace: &str) -> Option<String> {
    (keyspace != DEFAULT_KEYSPACE).then(|| keyspace.to_owned())
}

/// Checks that a backup has all that the options ask for.
fn check(catalog: &Catalog, backup: &Backup, options: &RestoreOptions) -> Result<()> {
    let id = &backup.job.id;
    let has = &backup.job.range;
    let to = backup.job.at;
    if let Some(range) = options.range.as_ref().filter(|range| !has.covers(range)) {
        refuse!(
            "backup {id} has only the keys {has}, not all of {range}; nothing was changed; choose a narrower range"
        );
    }
    if options.settings && !backup.summary.is_some_and(|summary| summary.settings) {
        refuse!(
            "backup {id} has no settings, because it is not a backup of all keys; nothing was changed; omit \
             --with-settings and --with-tokens, or choose another backup"
        );
    }
    let from = catalog.chain(id)?[0].job.at;
    if let Some(at) = options.at.filter(|at| !(from..=to).contains(at)) {
        let advice = if at > to {
            "take an incremental backup first"
        } else {
            "choose an earlier backup, or if none covers it, run `drover backup create REPO --at TIME` now, while the \
             cluster still has that history"
        };
        let [from, to, at] = [from, to, at].map(dated);
        let times = if from == to { format!("only the moment {to}") } else { format!("the times from {from} to {to}") };
        refuse!("backup {id} covers {times}, and not {at}; nothing was changed; {advice}");
    }
    let link = &catalog.chain_to(id, options.at.unwrap_or(to))?.pop().expect("a chain is not empty").job;
    if let Some(name) = wanted_keyspace(options).filter(|name| link.keyspace_names().all(|has| has != *name)) {
        refuse!(
            "backup {} has no keyspace {name}; nothing was changed; choose a --keyspace that `drover backup show` \
             lists, or an earlier backup or time",
            link.id
        );
    }
    Ok(())
}

/// Checks that a restore can bring back tokens. They come from the last backup up to its time, as all settings do.
pub fn check_tokens(catalog: &Catalog, job: &RestoreJob) -> Result<()> {
    if !job.tokens {
        refuse!(
            "restore {} began without --with-tokens; nothing was changed; finish it without the flag, then restore an \
             unused --prefix with it",
            job.id
        );
    }
    let source = catalog.chain_to(&job.backup, job.at)?.into_iter().rfind(|link| link.job.at <= job.at);
    if let Some(Backup { job, .. }) = source.filter(|source| !source.job.tokens) {
        refuse!(
            "backup {} was taken without --with-tokens; nothing was changed; choose another, or use --with-settings \
             and create new tokens",
            job.id
        );
    }
    Ok(())
}

pub fn dated(at: Timestamp) -> String {
    let date = DateTime::from_timestamp_millis(at.physical().unix_ms().cast_signed()).expect("48 bits fit");
    format!("{at} ({})", date.to_rfc3339_opts(SecondsFormat::Millis, true))
}

/// Whether `job` agrees with every option that is set. A hidden range agrees with any.
pub fn agrees(job: &RestoreJob, options: &RestoreOptions) -> bool {
    options.id.as_ref().is_none_or(|id| *id == job.id || *id == job.backup)
        && options.range.as_ref().is_none_or(|range| *range == job.range || job.hides_range())
        && options.to_prefix.as_ref().is_none_or(|target| *target == job.target || job.hides_range())
        && options.keyspace.as_deref().is_none_or(|name| named(name) == job.keyspace && !job.all_keyspaces)
        && options.to_keyspace.as_deref().is_none_or(|name| named(name) == job.to_keyspace)
        && options.at.is_none_or(|at| at == job.at)
        && (job.settings || !options.settings)
}

/// Finds the one unfinished restore that agrees with every option that is set.
pub fn open_job<'a>(catalog: &'a Catalog, options: &RestoreOptions, cluster: &str) -> Result<&'a RestoreJob> {
    let matches = |job: &&RestoreJob| job.cluster == cluster && agrees(job, options);
    if let Some(id) = options.id.as_ref().filter(|id| catalog.backup(id).is_err() && !catalog.tombstones.contains(id))
        && let Some(state @ (State::Complete | State::Retired)) = catalog.state(id)
    {
        refuse!(
            "restore {id} is already {}; nothing was changed; omit the id and --resume to start again",
            state.name()
        );
    }
    match catalog.open_restores().map(|restore| &restore.job).filter(matches).collect::<Vec<_>>()[..] {
        [job] if job.hides_range() => refuse!(
            "the range of restore {0} is encrypted to the identity that it began with; nothing was changed; pass that to \
             --identity, or end it with `drover backup prune REPO --abandon {0}` and start a new one",
            job.id
        ),
        [job] => Ok(job),
        [] => refuse!(
            "no unfinished restore into this cluster has these arguments; nothing was changed; see `drover backup list`"
        ),
        _ => refuse!("several restores are unfinished; nothing was changed; give an id from `drover backup list`"),
    }
}
