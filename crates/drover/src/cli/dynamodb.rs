//! `drover dynamodb import`, which calls [`drover_transfer::dynamodb`].

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use drover_transfer::dynamodb::{Comparison, Import, Imported, Table};
use serde_json::json;

use super::transfer::{Bars, interruptible, node_port};
use super::{Exit, Global, Output, UsageError};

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

pub async fn run(global: &Global, Command::Import(args): Command, output: &mut Output) -> Result<Exit> {
    if global.expect_cluster.is_some() {
        let why = "the AWS port does not name its cluster; omit --expect-cluster and DROVER_EXPECT_CLUSTER";
        return Err(UsageError(format!("{why}; nothing was sent")).into());
    }
    let table = Table::new(node_port(global, args.to)?, &args.table, global.timeout)?;
    let bars = Bars::new();
    let import = Import::prepare(table, &args.paths, args.overwrite, &bars).await.context(UNCHANGED)?;
    let imported = interruptible(Box::pin(import.run())).await.context(UNFINISHED)?;
    drop(bars);

    let Imported { items, table_items, files_without_manifest, comparison } = imported;
    let remark = match comparison {
        Comparison::Complete => "",
        Comparison::Expired => ", which expired TTLs can explain",
        Comparison::TooFew => {
            ", so keys repeat or a client deleted items; check that the table has the source's key schema"
        }
        Comparison::TooMany => ", so another client wrote to it",
    };
    let mut message = format!("imported {items} items; table {} has {table_items}{remark}", args.table);
    if files_without_manifest > 0 {
        message.push_str("; without a manifest, missing files or lines cannot be detected");
    }
    let (exit, state) = if comparison.agrees() { (Exit::Done, "imported") } else { (Exit::No, "different") };
    let report = json!({
        "state": state, "message": message, "items": items, "table_items": table_items,
        "files_without_manifest": files_without_manifest,
    });
    Ok(exit.after_printing(global.print(output, &message, report).and_then(|()| output.flush()))?)
}
