//! The results of the backup commands, as text and as JSON.

use std::collections::BTreeSet;
use std::io;

use bytesize::ByteSize;
use drover_backup::{
    Backup, Catalog, Created, Damage, Id, Pruned, Repaired, Restore, RestoreJob, Restored, State, Verified,
};
use drover_client::{Interval, Timestamp};
use serde_json::{Value, json};

use crate::cli::compat::time_of;
use crate::cli::{Global, Output, notice, tally};

pub fn moment(at: Timestamp) -> String {
    format!("{at} ({})", time_of(at))
}

fn kind(backup: &Backup) -> &'static str {
    if backup.job.parent.is_some() { "incremental" } else { "full" }
}

/// `None` is a range that only an identity shows.
fn range_text(global: &Global, range: Option<&Interval>) -> String {
    let Some(range) = range else { return "an encrypted range".to_owned() };
    if *range == Interval::all() {
        return "all keys".to_owned();
    }
    let end = range.end().as_key().map_or_else(|| "∞".to_owned(), |end| global.notation().format(end));
    format!("[{}, {end})", global.notation().format(range.start()))
}

fn shown(range: &Interval, is_hidden: bool) -> Option<&Interval> {
    (!is_hidden).then_some(range)
}

/// A range, and its keyspace if it names one.
fn keys_text(global: &Global, keyspace: Option<&str>, range: Option<&Interval>) -> String {
    range_text(global, range) + &keyspace.map(|name| format!(" of {name}")).unwrap_or_default()
}

fn state_text(catalog: &Catalog, backup: &Backup) -> &'static str {
    let is_damaged = backup.state == State::Complete && !catalog.damage(&backup.job.id).is_empty();
    if is_damaged { "damaged" } else { backup.state.name() }
}

fn backup_json(global: &Global, catalog: &Catalog, backup: &Backup) -> Value {
    let Backup { job, state, summary, .. } = backup;
    json!({
        "id": job.id,
        "kind": kind(backup),
        "state": state.name(),
        "parent": job.parent,
        "cluster": job.cluster,
        "source": job.source(),
        "keyspace": job.keyspace,
        "keyspaces": job.keyspace_names().collect::<Vec<_>>(),
        "range": shown(&job.range, job.hides_range()).map(|range| global.notation().range_json(range)),
        "at": job.at.to_string(),
        "time": time_of(job.at),
        "parts": summary.map(|summary| summary.parts),
        "rows": summary.map(|summary| summary.rows),
        "bytes": summary.map(|summary| summary.bytes),
        "bytes_so_far": catalog.stored_bytes(&job.id),
        "settings": summary.map(|summary| summary.settings),
        "tokens": job.tokens,
        "recipients": job.recipients,
        "damage": catalog.damage(&job.id),
    })
}

fn restore_json(global: &Global, job: &RestoreJob, state: State, rows: u64) -> Value {
    json!({
        "id": job.id,
        "state": state.name(),
        "backup": job.backup,
        "cluster": job.cluster,
        "range": shown(&job.range, job.hides_range()).map(|range| global.notation().range_json(range)),
        "keyspace": job.keyspace,
        "to_keyspace": job.to_keyspace,
        "target": shown(&job.target, job.hides_range()).map(|range| global.notation().range_json(range)),
        "at": job.at.to_string(),
        "time": time_of(job.at),
        "rows": rows,
        "settings": job.settings,
        "tokens": job.tokens,
        "existing": job.existing(),
    })
}

fn backup_table(global: &Global, catalog: &Catalog, backups: &[&Backup], output: &mut Output) -> io::Result<()> {
    let row = |backup: &&Backup| {
        let Backup { job, summary, .. } = backup;
        let so_far = catalog.stored_bytes(&job.id).map(|bytes| format!("{} so far", ByteSize(bytes)));
        vec![
            job.id.to_string(),
            kind(backup).to_owned() + if job.recipients.is_empty() { "" } else { ",encrypted" },
            state_text(catalog, backup).to_owned(),
            time_of(job.at),
            summary.map(|summary| summary.rows.to_string()).unwrap_or_default(),
            summary.map(|summary| ByteSize(summary.bytes).to_string()).or(so_far).unwrap_or_default(),
            job.cluster.chars().take(8).collect(),
            keys_text(global, job.keyspace.as_deref(), shown(&job.range, job.hides_range())),
        ]
    };
    let head = ["backup", "kind", "state", "as of", "rows", "size", "cluster", "range"];
    output.table(&head, backups.iter().map(row).collect())?;
    let damage = backups.iter().flat_map(|backup| catalog.damage(&backup.job.id)).map(Damage::to_string);
    output.lines(damage.collect::<BTreeSet<_>>())
}

/// A restore records its progress only at intervals, so the target may have more rows than `recorded`.
fn rows_so_far(recorded: u64) -> String {
    if recorded == 0 { "unknown".to_owned() } else { format!("at least {recorded}") }
}

/// Shows a retired backup only while another job needs its files.
pub fn list(global: &Global, catalog: &Catalog, output: &mut Output) -> io::Result<()> {
    let needed = catalog.needed(&catalog.retired());
    let backups: Vec<_> = catalog.backups().filter(|backup| needed.contains_key(&backup.job.id)).collect();
    if global.json {
        let backups: Vec<_> = backups.iter().map(|backup| backup_json(global, catalog, backup)).collect();
        let restore = |Restore { job, state, rows, .. }: &Restore| restore_json(global, job, *state, *rows);
        let restores: Vec<_> = catalog.open_restores().map(restore).collect();
        return output.json(&json!({ "backups": backups, "restores": restores }));
    }
    backup_table(global, catalog, &backups, output)?;
    let mut sources: Vec<&Backup> = Vec::new();
    for newest in catalog.series() {
        if !sources.iter().any(|known| known.job.same_lineage(&newest.job)) {
            sources.push(newest);
        }
    }
    if sources.len() > 1 {
        let row = |Backup { job, .. }: &Backup| vec![job.source(), job.cluster.clone(), job.id.to_string()];
        output.line("")?;
        output.table(&["source", "cluster", "newest backup"], sources.into_iter().map(row).collect())?;
    }
    let row = |Restore { job, rows, .. }: &Restore| {
        let cluster = job.cluster.chars().take(8).collect();
        let target = keys_text(global, job.to_keyspace.as_deref(), shown(&job.target, job.hides_range()));
        vec![job.id.to_string(), job.backup.to_string(), time_of(job.at), rows_so_far(*rows), cluster, target]
    };
    let restores: Vec<_> = catalog.open_restores().map(row).collect();
    if !restores.is_empty() {
        output.line("")?;
        output.table(&["unfinished restore", "backup", "as of", "rows", "cluster", "target"], restores)?;
    }
    Ok(())
}

pub fn show(
    global: &Global,
    catalog: &Catalog,
    backup: &Backup,
    chain: &[&Backup],
    output: &mut Output,
) -> io::Result<()> {
    let job = &backup.job;
    let from = (backup.state == State::Complete).then(|| chain[0].job.at);
    if global.json {
        let mut object = backup_json(global, catalog, backup);
        object["restorable_from"] = from.map(|at| at.to_string()).into();
        object["chain"] = chain.iter().map(|link| backup_json(global, catalog, link)).collect();
        return output.json(&object);
    }
    let has_settings = backup.summary.is_some_and(|summary| summary.settings);
    let fields = [
        ("backup", format!("{} ({}, {})", job.id, kind(backup), state_text(catalog, backup))),
        ("cluster", job.cluster.clone()),
        ("source", job.source()),
        ("keyspaces", job.keyspace_names().collect::<Vec<_>>().join(", ")),
        ("range", range_text(global, shown(&job.range, job.hides_range()))),
        ("as of", moment(job.at)),
        ("restorable from", from.map_or_else(|| "not restorable".to_owned(), moment)),
        (
            "encrypted to",
            if job.recipients.is_empty() { "not encrypted".to_owned() } else { job.recipients.join(", ") },
        ),
        ("settings", if has_settings { "users, roles and balance policy" } else { "none" }.to_owned()),
        ("tokens", if job.tokens { "included" } else { "none" }.to_owned()),
    ];
    fields.iter().try_for_each(|(name, value)| output.line(&format!("{name:16} {value}")))?;
    output.line("")?;
    backup_table(global, catalog, chain, output)
}

pub fn created(
    global: &Global,
    Created { backup, hold_error, closing, .. }: &Created,
    output: &mut Output,
) -> io::Result<()> {
    if let Some(error) = hold_error {
        notice(&format!("warning: the backup is complete, but the next may have to be a full one: {error}"));
    }
    if global.json {
        return output.json(&backup_json(global, &Catalog::default(), backup));
    }
    let summary = backup.summary.expect("a complete backup has one");
    let id = &backup.job.id;
    let rows = summary.rows;
    let size = ByteSize(summary.bytes);
    output.line(&format!("{} backup {id}: {rows} rows, {size}, as of {}", kind(backup), moment(backup.job.at)))?;
    if !backup.job.recipients.is_empty() {
        output.line(&format!("encrypted to {}", backup.job.recipients.join(", ")))?;
    }
    if backup.job.keyspace.is_some() || !backup.job.keyspaces.is_empty() {
        output.line(&format!("keyspaces: {}", backup.job.keyspace_names().collect::<Vec<_>>().join(", ")))?;
    }
    closing.iter().try_for_each(|id| output.line(&format!("closed the previous chain with incremental backup {id}")))
}

pub fn restored(
    global: &Global,
    Restored { job, rows, expired, keyspaces, tally, .. }: &Restored,
    dry_run: bool,
    output: &mut Output,
) -> io::Result<()> {
    if global.json {
        let mut object = restore_json(global, job, State::Complete, *rows);
        object["keyspaces"] = json!(keyspaces);
        object["expired"] = (*expired).into();
        object["dry_run"] = dry_run.into();
        tally::fields(tally).into_iter().for_each(|(name, count)| object[name] = count);
        return output.json(&object);
    }
    let restored = if dry_run { "would be restored" } else { "restored" };
    output.line(&format!("{rows} rows {restored} from backup {}, as of {}", job.backup, moment(job.at)))?;
    if job.existing().is_some() {
        output.lines(tally::lines(tally, global.notation()))?;
    }
    if job.all_keyspaces || job.to_keyspace.is_some() {
        output.line(&format!("keyspaces: {}", Vec::from_iter(keyspaces.clone()).join(", ")))?;
    }
    if *expired > 0 {
        output.line(&format!("{expired} more rows have expired since then"))?;
    }
    if job.tokens {
        output.line(&format!("users, roles, tokens and balance policy {restored}"))?;
    } else if job.settings {
        output.line(&format!("users, roles and balance policy {restored}; tokens need --with-tokens"))?;
    }
    Ok(())
}

/// The result of a worker that restored `rows`, but did not take the last step of a shared restore itself.
pub fn restored_elsewhere(global: &Global, id: &Id, rows: u64, output: &mut Output) -> io::Result<()> {
    if global.json {
        return output.json(&json!({ "id": id, "state": State::Complete.name(), "worker_rows": rows }));
    }
    output.line(&match rows {
        0 => format!("restore {id} is complete; other workers or an earlier run restored all rows"),
        _ => format!("restore {id} is complete; this worker restored {rows} rows, and another took the last step"),
    })
}

pub fn verified(global: &Global, verified: &Verified, output: &mut Output) -> io::Result<()> {
    let Verified { id, chain, parts, rows, bytes, damage, checksums_only, .. } = verified;
    if global.json {
        return output.json(&json!({
            "id": id,
            "intact": damage.is_empty(),
            "chain": chain,
            "parts": parts,
            "rows": rows,
            "bytes": bytes,
            "damage": damage,
            "checksums_only": checksums_only,
        }));
    }
    output.lines(damage.iter().map(Damage::to_string))?;
    if *checksums_only {
        output.line("checked the checksums of the encrypted files; pass --identity to decrypt them too")?;
    }
    output.line(&match damage.len() {
        0 => format!("backup {id} is intact: {rows} rows, {}, in a chain of {}", ByteSize(*bytes), chain.len()),
        files => format!("backup {id} has {files} damaged file(s); replace them from a copy, or take a full backup"),
    })
}

pub fn repaired(global: &Global, repaired: &Repaired, output: &mut Output) -> io::Result<()> {
    let Repaired { added, skipped, damage, .. } = repaired;
    if global.json {
        let skipped: Vec<_> = skipped.iter().map(|(id, reason)| json!({ "id": id, "reason": reason })).collect();
        return output.json(&json!({ "added": added, "skipped": skipped, "damage": damage }));
    }
    added.iter().try_for_each(|id| output.line(&format!("added {id}")))?;
    output.lines(damage.iter().map(Damage::to_string))?;
    skipped.iter().try_for_each(|(id, reason)| output.line(&format!("skipped {id}: {reason}")))?;
    if !skipped.is_empty() {
        output.line(
            "a skipped backup was unfinished or has lost files; replace them and repeat, or delete its data/ID",
        )?;
    }
    output.line(&format!("{} backup(s) added to the catalog", added.len()))
}

pub fn pruned(global: &Global, pruned: &Pruned, dry_run: bool, output: &mut Output) -> io::Result<()> {
    let Pruned { retired, deleted, kept, bytes, .. } = pruned;
    if global.json {
        let kept: Vec<_> = kept.iter().map(|(id, user)| json!({ "id": id, "needed_by": user })).collect();
        let object =
            json!({ "dry_run": dry_run, "retired": retired, "deleted": deleted, "kept": kept, "bytes": bytes });
        return output.json(&object);
    }
    let (retire, delete) = if dry_run { ("would retire", "would delete") } else { ("retired", "deleted") };
    retired.iter().try_for_each(|id| output.line(&format!("{retire} {id}")))?;
    if !kept.is_empty() {
        let users: BTreeSet<_> = kept.iter().map(|(_, user)| user.to_string()).collect();
        let users = Vec::from_iter(users).join(", ");
        output.line(&format!("the files of {} retired backup(s) stay, for {users}", kept.len()))?;
    }
    output.line(&format!("{delete} the files of {} backup(s), {}", deleted.len(), ByteSize(*bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rows_of_an_unfinished_restore_are_a_lower_bound_or_unknown() {
        assert_eq!([0, 7].map(rows_so_far), ["unknown", "at least 7"]);
    }
}
