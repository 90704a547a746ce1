//! Runs a long operation with a progress bar, and says how to resume it if it stops.

use bytesize::ByteSize;
use drover_backup::{Id, Progress, Status};
use drover_client::{Error, Reason};

use super::args::{RepositoryArgs, SpeedArgs};
use super::classify;
use crate::cli::Global;
use crate::cli::interrupt::until_signal;
use crate::cli::progress::{bar, redrawing};

/// What a bar counts. The size of a backup is unknown until its end.
#[derive(Clone, Copy)]
pub enum Unit {
    Spans,
    Bytes,
}

pub async fn with_bar<T>(progress: &Progress, unit: Unit, work: impl Future<Output = T>) -> T {
    let template = match unit {
        Unit::Spans => "{bar:30} {pos}/{len} ranges {msg} {elapsed}",
        Unit::Bytes => "{bar:30} {bytes}/{total_bytes} {msg} eta {eta}",
    };
    let bar = bar(0, template);
    let redraw = || {
        let Status { done, total: total @ 1.., rows, bytes, .. } = progress.status() else { return };
        bar.set_length(total);
        bar.set_position(done);
        bar.set_message(match unit {
            Unit::Spans => format!("{} {rows} rows", ByteSize(bytes)),
            Unit::Bytes => format!("{rows} rows"),
        });
    };
    redrawing(work, redraw).await
}

/// Runs `work` until it ends or a signal arrives. An error that leaves a job to resume starts with `advice`.
pub async fn run<T>(
    progress: &Progress,
    unit: Unit,
    work: impl Future<Output = drover_backup::Result<T>>,
    advice: impl FnOnce(&Id) -> String,
) -> anyhow::Result<T> {
    let done = until_signal(with_bar(progress, unit, work)).await?;
    let error = match done {
        Some(Ok(done)) => return Ok(done),
        Some(Err(error)) => classify(error),
        None => Error::unknown(Reason::TimeoutIndefinite, "interrupted; `drover backup list` shows the state").into(),
    };
    Err(match progress.status().job {
        Some(id) => error.context(advice(&id)),
        None => error,
    })
}

/// A command line for the same repository, cluster and speed.
pub fn command(global: &Global, name: &str, repository: &RepositoryArgs, speed: &SpeedArgs, rest: &str) -> String {
    let location = quoted(&repository.location);
    let mut words = vec![format!("drover {name} {location} {rest}")];
    words.extend(repository.instance_credentials.then(|| "--instance-credentials".to_owned()));
    words.extend(speed.parallel.map(|parallel| format!("--parallel {parallel}")));
    words.extend((speed.max_rate.0 > 0).then(|| format!("--max-rate {}", speed.max_rate.0)));
    format!("{} --endpoints {}{}", words.join(" "), global.endpoints.join(","), global.flags())
}

/// One word for a POSIX shell.
pub fn quoted(text: &str) -> String {
    match text.chars().all(|c| c.is_alphanumeric() || "/.:_-".contains(c)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
