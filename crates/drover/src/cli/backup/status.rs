//! The cluster's record of the last backups: adding to it, `drover backup status` and `drover backup retire`.

use std::time::Duration;

use drover_backup::{Created, Runner};
use drover_client::LastBackup;
use serde_json::json;

use super::args::TakeArgs;
use crate::cli::compat::time_of;
use crate::cli::{Exit, Global, Output, Settle, change, notice};

/// A schedule is overdue after this many periods, which is when its hold ends.
const OVERDUE_PERIODS: u32 = 3;

/// Records a backup in the cluster. A failure does not fail the backup.
pub async fn announce(runner: &Runner, created: &Created, args: &TakeArgs, period: Option<Duration>) {
    if let Err(error) = runner.announce(&created.backup.job, args.label.as_deref(), period).await {
        notice(&format!("warning: the backup is complete, but the cluster's metrics may not show it: {error}"));
    }
}

fn is_overdue(last: &LastBackup) -> bool {
    last.period.is_some_and(|period| last.age / OVERDUE_PERIODS > period)
}

pub async fn show(global: &Global, output: &mut Output) -> anyhow::Result<Exit> {
    let all = global.connect_cluster().await?.last_backups().await?;
    let printed = if global.json {
        let object = |last: &LastBackup| {
            json!({
                "label": last.repository,
                "backup": last.id,
                "at": last.at.to_string(),
                "time": time_of(last.at),
                "age_seconds": last.age.as_secs(),
                "period_seconds": last.period.map(|period| period.as_secs()),
                "overdue": is_overdue(last),
                "partial": last.is_partial,
            })
        };
        output.json(&json!({ "repositories": all.iter().map(object).collect::<Vec<_>>() }))
    } else {
        let text = |time: Duration| humantime::format_duration(Duration::from_secs(time.as_secs())).to_string();
        let row = |last: &LastBackup| {
            let schedule = match last.period.map(text) {
                Some(period) if is_overdue(last) => format!("every {period}, overdue"),
                Some(period) => format!("every {period}"),
                None => "-".to_owned(),
            };
            let keys = last.is_partial.map_or("-", |is_partial| if is_partial { "partial" } else { "all" });
            vec![last.repository.clone(), last.id.clone(), time_of(last.at), text(last.age), schedule, keys.to_owned()]
        };
        output.table(&["repository", "last backup", "as of", "age", "schedule", "keys"], all.iter().map(row).collect())
    };
    let printed = printed.and_then(|()| output.flush());
    if all.iter().any(is_overdue) { Ok(Exit::No) } else { Ok(printed.map(|()| Exit::Done)?) }
}

pub async fn retire(global: &Global, label: &str, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect_cluster().await?;
    let retired = change(Settle::Again, client.retire_repository(label, &global.actor())).await?;
    match (global.json, retired) {
        (true, _) => output.json(&json!({ "label": label, "retired": retired }))?,
        (false, true) => output.line(&format!("repository {label}: retired until its next backup"))?,
        (false, false) => notice(&format!("no repository has the label {label}; see `drover backup status`")),
    }
    Ok(if retired { Exit::Done } else { Exit::No })
}
