//! `drover hold`: keeps old snapshots from garbage collection.

use std::time::Duration;

use clap::Subcommand;
use drover_client::{Hold, Timestamp};
use serde_json::{Value, json};

use super::compat::time_of;
use super::notation::{parse_duration, parse_time};
use super::scope::parse_name;
use super::{Exit, Global, Output, Settle, change};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create or replace a hold
    Set {
        /// Name of the hold
        name: String,
        /// How long the hold lasts: 90s, 10m, 48h
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        lease: Duration,
        /// The oldest snapshot to keep [default: the existing hold's, or now]
        #[arg(long, value_name = "TIMESTAMP", value_parser = parse_time)]
        at: Option<Timestamp>,
        /// Keep only these keyspaces [default: the existing hold's, or all]
        #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = parse_name)]
        keyspaces: Vec<String>,
    },
    /// List the holds
    List,
    /// End a hold; safe to repeat
    Release {
        /// Name of the hold
        name: String,
    },
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let actor = global.actor();
    let settle = Settle::Check("hold list".to_owned());
    match command {
        Command::Set { name, lease, at, keyspaces } => {
            let old = client.holds().await?.holds.into_iter().find(|hold| hold.name == name);
            let keyspaces = old.as_ref().filter(|_| keyspaces.is_empty()).map_or(&keyspaces, |old| &old.keyspaces);
            let keyspaces = Vec::from_iter(keyspaces.iter().map(String::as_str));
            let at = at.or(old.as_ref().map(|old| old.at));
            let hold = change(settle, client.set_hold_in(&keyspaces, &name, at, lease, &actor)).await?;
            let scope = if keyspaces.is_empty() { String::new() } else { format!(" in {}", covered(&hold)) };
            let text = format!("{name} holds {} until {}{scope}", hold.at, time_of(hold.expires_at));
            global.print(output, &text, to_json(&hold))?;
        }
        Command::List if global.json => {
            let listed = client.holds().await?;
            let holds: Vec<_> = listed.holds.iter().map(to_json).collect();
            output.json(&json!({ "holds": holds, "gc_floor": listed.gc_floor.to_string() }))?;
        }
        Command::List => {
            let listed = client.holds().await?;
            output.line(&format!("snapshots from {} on can be held", listed.gc_floor))?;
            let row = |hold @ Hold { name, at, expires_at, actor, .. }: &Hold| {
                vec![name.clone(), at.to_string(), time_of(*expires_at), actor.clone(), covered(hold)]
            };
            let head = ["name", "snapshot", "expires", "actor", "keyspaces"];
            output.table(&head, listed.holds.iter().map(row).collect())?;
        }
        Command::Release { name } => match change(settle, client.release_hold(&name, &actor)).await? {
            released if global.json => output.json(&json!({ "name": name, "released": released }))?,
            true => output.line(&format!("released {name}"))?,
            false => output.line(&format!("there is no hold {name}; nothing was changed"))?,
        },
    }
    Ok(Exit::Done)
}

fn covered(hold: &Hold) -> String {
    if hold.keyspaces.is_empty() { "all keyspaces".to_owned() } else { hold.keyspaces.join(",") }
}

fn to_json(hold: &Hold) -> Value {
    let at = hold.at.to_string();
    let expires_at = hold.expires_at.to_string();
    json!({ "name": hold.name, "at": at, "expires_at": expires_at, "actor": hold.actor, "keyspaces": hold.keyspaces })
}
