//! `drover role`.

use clap::Subcommand;
use drover_client::{DEFAULT_KEYSPACE, Grant};
use futures::TryFutureExt;
use serde_json::json;

use super::{Subject, apply, changed, format_grants, grants_json};
use crate::cli::{Exit, Global, Output, UsageError, wildcard};

const BUILT_IN: [[&str; 2]; 3] = [
    ["admin", "everything (built in)"],
    ["operator", "observe and change the cluster, no values (built in)"],
    ["monitor", "observe the cluster, no values (built in)"],
];

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the roles and their grants
    List,
    /// Create a role
    Create(Grants),
    /// Add grants to a role
    Grant(Grants),
    /// Remove grants from a role; each prefix must match exactly
    Revoke(Grants),
    /// Delete a role that no user has
    Delete {
        /// The role's name
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct Grants {
    /// The role's name
    name: String,
    /// Read the keys with this prefix, or all keys with ''; may be repeated
    #[arg(long, value_name = "PREFIX")]
    read: Vec<String>,
    /// Put and delete the keys with this prefix; may be repeated
    #[arg(long, value_name = "PREFIX")]
    write: Vec<String>,
    /// Apply --read and --write to every present and future keyspace, instead of --keyspace
    #[arg(long)]
    all_keyspaces: bool,
    /// Use holds, and read the users, the roles, the keyspaces and the policies
    #[arg(long)]
    backup: bool,
}

impl Grants {
    fn parse(&self, global: &Global) -> Result<Vec<Grant>, UsageError> {
        let keyspace = match (global.keyspace.as_deref(), self.all_keyspaces) {
            (Some(_), true) => {
                return Err(UsageError("--all-keyspaces conflicts with --keyspace and DROVER_KEYSPACE".to_owned()));
            }
            (None, true) => Grant::ALL_KEYSPACES,
            (name, false) => name.unwrap_or(DEFAULT_KEYSPACE),
        };
        let parse = |prefix: &String| global.notation().parse(prefix);
        let read = self.read.iter().map(|prefix| Ok(Grant::ReadIn(keyspace.to_owned(), parse(prefix)?)));
        let write = self.write.iter().map(|prefix| Ok(Grant::WriteIn(keyspace.to_owned(), parse(prefix)?)));
        read.chain(write).chain(self.backup.then_some(Ok(Grant::Backup))).collect()
    }

    fn parse_some(&self, global: &Global) -> Result<Vec<Grant>, UsageError> {
        let grants = Some(self.parse(global)?).filter(|grants| !grants.is_empty());
        grants.ok_or_else(|| UsageError("specify --read PREFIX, --write PREFIX or --backup".to_owned()))
    }
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    if let Command::Create(grants) | Command::Grant(grants) = &command {
        grants.read.iter().chain(&grants.write).for_each(|prefix| wildcard::check_prefix(prefix));
    }
    match &command {
        Command::List => list(global, output).await,
        Command::Create(args @ Grants { name, .. }) => {
            let grants = args.parse(global)?;
            let client = global.connect_cluster().await?;
            let call = client.create_role(name, &grants).map_ok(|()| "created");
            apply(global, output, Subject { noun: "role", name }, call).await
        }
        Command::Grant(args @ Grants { name, .. }) => {
            let grants = args.parse_some(global)?;
            let client = global.connect_cluster().await?;
            let call = client.add_grants(name, &grants).map_ok(changed);
            apply(global, output, Subject { noun: "role", name }, call).await
        }
        Command::Revoke(args @ Grants { name, .. }) => {
            let grants = args.parse_some(global)?;
            let client = global.connect_cluster().await?;
            let call = client.remove_grants(name, &grants).map_ok(|()| "changed");
            apply(global, output, Subject { noun: "role", name }, call).await
        }
        Command::Delete { name } => {
            let client = global.connect_cluster().await?;
            let call = client.delete_role(name).map_ok(|()| "deleted");
            apply(global, output, Subject { noun: "role", name }, call).await
        }
    }
}

async fn list(global: &Global, output: &mut Output) -> anyhow::Result<Exit> {
    let roles = global.connect_cluster().await?.roles().await?;
    let notation = global.notation();
    if global.json {
        let roles =
            roles.iter().map(|role| json!({ "role": role.name, "grants": grants_json(notation, &role.grants) }));
        output.json(&json!({ "roles": roles.collect::<Vec<_>>() }))?;
    } else {
        let built_in = BUILT_IN.iter().map(|row| row.map(str::to_owned).to_vec());
        let custom = roles.into_iter().map(|role| vec![role.name, format_grants(notation, &role.grants)]);
        output.table(&["role", "grants"], built_in.chain(custom).collect())?;
    }
    Ok(Exit::Done)
}
