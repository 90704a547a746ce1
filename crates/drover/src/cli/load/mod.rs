//! `drover load`: imports rows from a file, checks the file, or verifies it against the cluster.
//!
//! All three modes read rows from `source`, which parses them with [`drover_records`]. A dry run contacts no node.
//!
//! To write them, `order` checks the input and sorts a large file, `queue` reads ahead in a thread, and `write` sends the rows.
//! Sorted rows travel as a `file`, which the cluster ingests if their range is empty.
//!
//! # Invariants
//!
//! - The last row of a key wins, although batches are written concurrently.
//! - A row keeps its expiry time. If that has passed, the row deletes its key.
//! - A load neither writes a lock nor replaces one. It can keep the second promise only for keys that it may read.
//! - A load is not atomic. If it stops, it reports how far it got.
//! - A malformed row is skipped and counted, and the exit code is then not zero.

mod args;
mod batch;
mod file;
mod order;
mod progress;
mod queue;
mod source;
mod verify;
mod write;

use std::ops::ControlFlow;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;
pub use args::Args;
use drover_client::{Client, Error, Reason};
use drover_records::Row;
use drover_types::Limits;
use serde_json::json;
use source::{Counts, Source};

use super::{Exit, Global, Output, notice};

/// Maximum number of malformed or differing rows to report individually. The rest are only counted.
const MAX_REPORTED: u64 = 20;
/// A dry run shows this many rows.
const PREVIEW_ROWS: usize = 10;

pub async fn run(global: &Global, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let source = Source::open(&args.file, args.layout(global.hex)?)?;
    if args.verify {
        return verify::run(global, &source, output).await;
    }
    if args.dry_run {
        return dry_run(global, &source, output);
    }
    let client = global.connect().await?;
    check_not_attached(&client).await?;
    let parallel = usize::from(args.parallel);
    let input = order::prepare(source, parallel).context("nothing was written")?;
    let write::Loaded { counts, method } = write::run(&client, input, parallel, global.notation()).await?;
    let Counts { rows, malformed, locks } = counts;
    let written = counts.written();
    let method = method.map(|method| format!("; {method}")).unwrap_or_default();
    let text = format!("{written} of {rows} rows written, {}{method}", counts.skipped());
    global.print(output, &text, json!({ "rows": rows, "written": written, "malformed": malformed, "locks": locks }))?;
    Ok(if malformed == 0 { Exit::Done } else { Exit::Local })
}

/// The nodes would refuse every row, but only after the whole file has been checked.
async fn check_not_attached(client: &Client) -> Result<(), Error> {
    if client.keyspace_id() == 0 {
        return Ok(());
    }
    let name = client.keyspace_name();
    let Some(served) = client.keyspace_status(name, false).await?.served.filter(|served| served.attached) else {
        return Ok(());
    };
    let message = format!(
        "keyspace {name:?} accepts writes only from {} clients; nothing was written; to load rows in their stored \
         format, run `drover keyspace detach {name}` first",
        served.protocol
    );
    Err(Error::definite(Reason::FailedPrecondition, message))
}

fn dry_run(global: &Global, source: &Source, output: &mut Output) -> anyhow::Result<Exit> {
    let limits = Limits::default();
    let mut lines = Vec::new();
    let mut oversized = None;
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
    let mut expired = 0_u64;
    let counts = source.read(&source.bar(), |Row { line, key, value, expire_at, .. }| {
        if key.len() > limits.key_bytes || value.len() > limits.value_bytes {
            oversized.get_or_insert(line);
        }
        let has_expired = expire_at.is_some_and(|at| u128::from(at.physical().unix_ms()) <= now_ms);
        expired += u64::from(has_expired);
        if lines.len() < PREVIEW_ROWS {
            let expiry = match expire_at {
                Some(at) if has_expired => format!("\texpired at {at}, and would delete the key"),
                Some(at) => format!("\texpires at {at}"),
                None => String::new(),
            };
            let [key, value] = [key, value].map(|bytes| global.notation().abbreviate(&bytes));
            lines.push(format!("line {line}: {key}\t{value}{expiry}"));
        }
        ControlFlow::Continue(())
    })?;
    if let Some(line) = oversized {
        notice(&format!("warning: line {line}: the row needs a raised limits.key_bytes or limits.value_bytes"));
    }
    if expired > 0 {
        notice(&format!("warning: {expired} row(s) have expired, and would delete their keys, even with newer values"));
    }
    let Counts { rows, malformed, locks } = counts;
    let valid = counts.written();
    lines.push(format!("{valid} of {rows} rows would be written, {}", counts.skipped()));
    let object =
        json!({ "dry_run": true, "rows": rows, "valid": valid, "written": 0, "malformed": malformed, "locks": locks });
    global.print_lines(output, lines, object)?;
    Ok(if malformed == 0 { Exit::Done } else { Exit::Local })
}
