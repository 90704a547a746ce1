//! `drover keyspace drop`. Its effect depends on the keyspace's state, so the request names the state that the prompt has
//! shown or that `--expect-state` gives. The catalog refuses it if the keyspace has changed since.

use clap::ValueEnum;
use drover_client::{Client, Keyspace, KeyspaceState};

use super::{POLL_INTERVAL, report};
use crate::cli::prompt::{ask, can_ask};
use crate::cli::scope::parse_name;
use crate::cli::{Exit, Global, Output, Settle, UsageError, change};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// The keyspace
    #[arg(value_parser = parse_name)]
    name: String,
    /// Do not ask; required without a terminal
    #[arg(long)]
    yes: bool,
    /// Refuse unless the keyspace has this state; with `alias`, no key can be deleted
    #[arg(long, value_name = "STATE", requires = "yes")]
    expect_state: Option<State>,
}

/// The states in which a keyspace can be dropped.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum State {
    Alias,
    Complete,
}

pub async fn run(global: &Global, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let Args { name, yes, expect_state } = args;
    if !yes && !can_ask() {
        let message = format!(
            "dropping {name} deletes its keys for good, unless it is an alias; nothing was sent; confirm with --yes, and \
             add --expect-state alias to remove only a name"
        );
        return Err(UsageError(message).into());
    }
    let client = global.connect_cluster().await?;
    let actor = global.actor();
    let check = Settle::Check("keyspace status".to_owned());
    let dropping = if yes && expect_state.is_none() {
        change(check, client.drop_keyspace(&name, &actor)).await?
    } else {
        let mut seen = client.keyspace_status(&name, false).await?;
        match expect_state {
            Some(State::Alias) => seen.set_state(KeyspaceState::Alias),
            Some(State::Complete) => seen.set_state(KeyspaceState::Complete),
            None => {}
        }
        if !yes && let Some(declined) = ask(vec![effect(global, &seen)]).await? {
            return Ok(declined);
        }
        change(check, client.drop_keyspace_if_unchanged(&seen, &actor)).await?
    };

    let is_gone = tokio::time::timeout(global.timeout, gone(&client, dropping.id)).await.is_ok();
    report::dropped(global, output, &name, is_gone)?;
    if dropping.served.is_some() && !global.json {
        output.line(&format!("a node that serves {name} creates it again, empty and without grants"))?;
    }
    if !dropping.prefix.is_empty() && !global.json {
        let fate = if dropping.switch_ts == 0 { "keeps its keys" } else { "becomes empty and writable again" };
        output.line(&format!("the prefix {} of default {fate}", global.notation().format(&dropping.prefix)))?;
    }
    Ok(Exit::Done)
}

fn effect(global: &Global, keyspace: &Keyspace) -> String {
    let name = &keyspace.name;
    match keyspace.state() {
        KeyspaceState::Alias => {
            let prefix = global.notation().format(&keyspace.prefix);
            format!(
                "{name} is an alias: this deletes the name and its grants, and the keys under {prefix} stay in default"
            )
        }
        _ => {
            format!("this deletes all keys of {name}, their history and its grants; only a backup can bring them back")
        }
    }
}

/// Waits until a dropped keyspace's name is free.
async fn gone(client: &Client, id: u32) {
    while !client.keyspaces(false).await.is_ok_and(|status| status.keyspaces.iter().all(|other| other.id != id)) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
