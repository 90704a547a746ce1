//! `drover redis import` and `export`, which call [`drover_transfer::redis`].

mod args;
mod report;

use std::io::IsTerminal;

use anyhow::{Context, Result};
pub use args::Command;
use args::{ExportArgs, ImportArgs};
use drover_transfer::redis::{DEFAULT_PORT, Endpoint, Export, Import, ImportOptions, Side};
use report::{REPEAT_EXPORT, Verdict};

use super::transfer::{Bars, Confirmation, CutOver, EXPORT_NOT_STARTED, interruptible, node_port, port_address};
use super::{Exit, Global, Output, UsageError};

const IMPORT_UNFINISHED: &str =
    "the import is unfinished, and the source is unchanged; repeat it with --replace and --to";

pub async fn run(global: &Global, command: Command, output: &mut Output) -> Result<Exit> {
    match command {
        Command::Import(args) => Box::pin(import(global, &args, output)).await,
        Command::Export(args) => Box::pin(export(global, &args, output)).await,
    }
}

async fn import(global: &Global, args: &ImportArgs, output: &mut Output) -> Result<Exit> {
    let source = Endpoint::redis(Side::Source, &args.source.options())?;
    let address = port_address(global, "--to", args.to.as_deref(), DEFAULT_PORT)?;
    let target = Endpoint::drover(Side::Target, node_port(global, address)?);
    let options = ImportOptions {
        replace: args.replace,
        allow_partial: args.allow_partial,
        skip: args.skip_key.iter().map(|name| global.notation().parse(name)).collect::<Result<_, _>>()?,
        follow: args.follow,
        quiet_for: args.quiet_for,
        expect_cluster: global.expect_cluster,
        timeout: global.timeout,
    };
    let confirmation = args.cut_over_when.clone().map_or(Confirmation::Terminal, Confirmation::File);
    if args.follow && confirmation == Confirmation::Terminal && !std::io::stdin().is_terminal() {
        let message = "there is no terminal to confirm the cut-over; nothing was sent; pass --cut-over-when FILE";
        return Err(UsageError(message.to_owned()).into());
    }
    let bars = Bars::new();
    let import = Import::prepare(source, target, &options, &bars).await?;
    let mut cut_over = CutOver { global, output, confirmation };
    let report = interruptible(Box::pin(import.run(&mut cut_over))).await.context(IMPORT_UNFINISHED)?;
    drop(bars);
    Ok(Verdict::of_import(&report, &options).print(global, &report, output)?)
}

async fn export(global: &Global, args: &ExportArgs, output: &mut Output) -> Result<Exit> {
    let target = Endpoint::redis(Side::Target, &args.target.options())?;
    let address = port_address(global, "--from", args.from.as_deref(), DEFAULT_PORT)?;
    let source = Endpoint::drover(Side::Source, node_port(global, address)?);
    let cluster = global.connect_cluster().await.context(EXPORT_NOT_STARTED)?;
    let bars = Bars::new();
    let export = Export::prepare(cluster, source, target, global.timeout, &bars).await.context(EXPORT_NOT_STARTED)?;
    let unfinished = format!("the export is unfinished, and Drover is unchanged; {REPEAT_EXPORT}");
    let report = interruptible(Box::pin(export.run(args.quiet_for))).await.context(unfinished)?;
    drop(bars);
    Ok(Verdict::of_export(&report).print(global, &report, output)?)
}
