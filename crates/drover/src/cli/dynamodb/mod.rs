//! `drover dynamodb import`: loads the files of a DynamoDB export or scan into a table.
//!
//! The import is an ordinary client of the AWS port, so the node maintains indexes and TTLs. `export` finds the files,
//! `reader` parses and checks them, and `writer` sends their items to the `table`. This file orders three passes: check,
//! write and count.
//!
//! # Invariants
//!
//! - Nothing is written until every file has passed its checks.
//! - Memory does not grow with the number of items.
//! - Every write is a put of a whole item, so a request or the whole import can be repeated.

mod export;
mod reader;
mod scan;
mod schema;
mod table;
#[cfg(test)]
mod tests;
mod writer;

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use drover_client::{Error, Reason};
use export::DataFile;
use indicatif::ProgressBar;
use schema::Schema;
use serde_json::json;
use table::Table;

use super::importing::interruptible;
use super::{Exit, Global, Output};

const UNCHANGED: &str = "the import did not start, and nothing was changed";
const UNFINISHED: &str = "the import is unfinished; repeat it with --overwrite";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Check a DynamoDB JSON export or scan, and load it into a table
    Import(ImportArgs),
}

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The directory that has manifest-summary.json, or .json.gz and .json files
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// The table to fill
    #[arg(long, value_name = "NAME")]
    table: String,
    /// The AWS port of a Drover node
    #[arg(long, value_name = "HOST:PORT")]
    to: String,
    /// Allow a table that has items, and replace those with the same keys
    #[arg(long)]
    overwrite: bool,
}

#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    items: u64,
    /// The items with a TTL, which may be gone before they are counted.
    expiring: u64,
}

pub async fn run(global: &Global, Command::Import(args): Command, output: &mut Output) -> Result<Exit> {
    let table = Table::new(global, &args.to, &args.table)?;
    let files = export::find(&args.paths).context(UNCHANGED)?;
    let schema = table.schema().await.context(UNCHANGED)?;
    let was_empty = table.is_empty().await.context(UNCHANGED)?;
    if !was_empty && !args.overwrite {
        let why = format!("table {} is not empty; pass --overwrite to replace items with the same keys", args.table);
        return Err(Error::definite(Reason::FailedPrecondition, why)).context(UNCHANGED);
    }
    let counts = check(&files, &schema).context(UNCHANGED)?;
    let unchecked = files.iter().filter(|file| file.expected.is_none()).count();

    let work = Box::pin(async {
        let written = writer::write(&table, files, schema, &progress("writing", counts.items)).await?;
        anyhow::ensure!(written == counts.items, "the files changed during the import");
        Ok(table.count(&progress("counting", counts.items)).await?)
    });
    let stored = interruptible(work).await.context(UNFINISHED)?;

    let (exit, remark) = counts.compare(stored, was_empty);
    let mut message = format!("imported {} items; table {} has {stored}{remark}", counts.items, args.table);
    if unchecked > 0 {
        message.push_str("; without a manifest, missing files or lines cannot be detected");
    }
    let state = if exit == Exit::Done { "imported" } else { "different" };
    let report = json!({
        "state": state, "message": message, "items": counts.items, "table_items": stored,
        "files_without_manifest": unchecked,
    });
    Ok(exit.after_printing(global.print(output, &message, report).and_then(|()| output.flush()))?)
}

fn check(files: &[DataFile], schema: &Schema) -> Result<Counts> {
    let mut counts = Counts::default();
    let bar = progress("checking", files.iter().map(|file| file.bytes).sum());
    let mut unfinished = None;
    let mut has_end = false;
    for file in files {
        let ends_scan = reader::read(file, &bar, &mut |_, item, _| {
            counts.items += 1;
            counts.expiring += u64::from(schema.has_ttl(&item));
            schema.key(&item).map(drop)
        })?;
        match ends_scan {
            Some(true) => has_end = true,
            Some(false) => unfinished = Some(&file.path),
            None => {}
        }
    }
    if let Some(path) = unfinished.filter(|_| !has_end) {
        anyhow::bail!(
            "{path:?} is part of a scan whose last page is missing; scan without --max-items, --limit and \
             --no-paginate, or extract this part with `jq .Items`"
        );
    }
    Ok(counts)
}

impl Counts {
    /// Whether the import explains a table of `stored` items, and the cause of a difference.
    fn compare(self, stored: u64, was_empty: bool) -> (Exit, &'static str) {
        if stored < self.items - self.expiring {
            (Exit::No, ", so keys repeat or a client deleted items; check that the table has the source's key schema")
        } else if stored < self.items {
            (Exit::Done, ", which expired TTLs can explain")
        } else if stored > self.items && was_empty {
            (Exit::No, ", so another client wrote to it")
        } else {
            (Exit::Done, "")
        }
    }
}

fn progress(pass: &'static str, length: u64) -> ProgressBar {
    super::progress::bar(length, "{msg} {wide_bar} {percent}% eta {eta}").with_message(pass)
}
