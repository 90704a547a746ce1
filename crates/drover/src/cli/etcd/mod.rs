//! `drover etcd import` and `export`, which call [`drover_transfer::etcd`].

mod args;

use std::io::IsTerminal;

use anyhow::{Context, Result};
pub use args::Command;
use args::{ExportArgs, ImportArgs};
use drover_transfer::etcd::{Export, Import, ImportOptions, Imported, Member, Totals};
use drover_transfer::{Error, Monitor};
use serde_json::json;

use super::failure::{Syntax, report_error};
use super::transfer::{Bars, Confirmation, CutOver, EXPORT_NOT_STARTED, interruptible, node_port, port_address};
use super::{Exit, Global, Output, UsageError};

const DEFAULT_PORT: u16 = 2379;

pub async fn run(global: &Global, command: Command, output: &mut Output) -> Result<Exit> {
    match command {
        Command::Import(args) => Box::pin(import(global, &args, output)).await,
        Command::Export(args) => Box::pin(export(global, &args, output)).await,
    }
}

async fn import(global: &Global, args: &ImportArgs, output: &mut Output) -> Result<Exit> {
    let confirmation = args.confirmation();
    if confirmation == Confirmation::Terminal && !std::io::stdin().is_terminal() {
        let message = "there is no terminal to confirm the cut-over; nothing was sent; pass --cut-over if etcd's \
                       clients have stopped, or else --cut-over-when FILE";
        return Err(UsageError(message.to_owned()).into());
    }
    let source = Member::connect(&args.source.options(), global.timeout).await?;
    let cluster = global.connect_cluster().await?;
    let name = global.keyspace.as_deref().unwrap_or("etcd");
    let options = ImportOptions {
        keyspace: name.to_owned(),
        timestamp_step: args.timestamp_step,
        quiet_for: args.quiet_for,
        actor: global.actor(),
    };
    let bars = Bars::new();
    let mut import = Import::prepare(source, cluster, options, &bars).await?;
    let mut cut_over = CutOver { global, output, confirmation };
    let done = interruptible(Box::pin(import.run(&mut cut_over))).await;
    bars.end();
    let Imported { totals: Totals { keys, leases, revision }, base } = match done {
        Ok(imported) => imported,
        Err(error) => return fail(global, output, import.unfinished(error)),
    };
    let text = format!(
        "imported and verified {keys} keys and {leases} leases at revision {revision}; point etcd's clients at the \
         port of keyspace {name}"
    );
    let object = json!({
        "state": "imported", "keyspace": name, "keys": keys, "leases": leases, "revision": revision, "base": base,
    });
    global.print(output, &text, object)?;
    output.flush()?;
    Ok(Exit::Done)
}

async fn export(global: &Global, args: &ExportArgs, output: &mut Output) -> Result<Exit> {
    let address = port_address(global, "--from", args.from.as_deref(), DEFAULT_PORT)?;
    let target = Member::connect(&args.target.options(), global.timeout).await?;
    let source = Member::connect_drover(node_port(global, address)?, global.timeout).await?;
    let bars = Bars::new();
    let prepared = async {
        let cluster = global.connect_cluster().await?.cluster_id().await?;
        anyhow::Ok(Export::prepare(cluster, source, target, args.target.etcdctl_flags(), &bars).await?)
    };
    let export = prepared.await.context(EXPORT_NOT_STARTED)?;
    let done = interruptible(Box::pin(export.run(args.quiet_for))).await;
    bars.end();
    let Totals { keys, leases, revision } = match done {
        Ok(totals) => totals,
        Err(error) => {
            let error = export.unfinished(error).await;
            return fail(global, output, error);
        }
    };
    let text = format!("exported and verified {keys} keys and {leases} leases; point the clients at etcd");
    let object = json!({ "state": "exported", "keys": keys, "leases": leases, "revision": revision });
    global.print(output, &text, object)?;
    output.flush()?;
    Ok(Exit::Done)
}

/// Reports [`Error::Mismatch`] as a negative result, and returns any other error.
fn fail(global: &Global, output: &mut Output, error: Error) -> Result<Exit> {
    if !matches!(error.root(), Error::Mismatch(_)) {
        return Err(error.into());
    }
    // A closed pipe must not turn this into success.
    let _ = report_error(global, Syntax::Cli(&[], "", ""), output, &error.into(), Exit::No);
    Ok(Exit::No)
}
