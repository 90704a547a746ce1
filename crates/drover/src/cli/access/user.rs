//! `drover user`.

use clap::Subcommand;
use drover_client::Client;
use futures::TryFutureExt;
use serde_json::json;

use super::token::describe_expiry;
use super::{Subject, apply, changed, format_grants, format_list, grants_json};
use crate::cli::{Exit, Global, Output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show the user, roles and grants of the credentials in use
    Whoami,
    /// List the users and their roles
    List,
    /// Create a user, who then needs a certificate or a token
    Create {
        /// The user's name, which is the common name of its certificate
        name: String,
        /// admin, operator, monitor or a custom role; may be repeated
        #[arg(long = "role", value_name = "ROLE", value_delimiter = ',')]
        roles: Vec<String>,
    },
    /// Give roles to a user
    Grant(Roles),
    /// Take roles from a user
    Revoke(Roles),
    /// Delete a user, revoke its tokens and break its feeds
    Delete {
        /// The user's name
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct Roles {
    /// The user's name
    name: String,
    /// admin, operator, monitor or custom roles
    #[arg(required = true, value_name = "ROLE", value_delimiter = ',')]
    roles: Vec<String>,
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    match &command {
        Command::Whoami => whoami(global, &client, output).await,
        Command::List => list(global, &client, output).await,
        Command::Create { name, roles } => {
            let roles = refs(roles);
            let call = client.create_user(name, &roles).map_ok(|()| "created");
            apply(global, output, Subject { noun: "user", name }, call).await
        }
        Command::Grant(Roles { name, roles }) => {
            let roles = refs(roles);
            let call = client.grant_roles(name, &roles).map_ok(changed);
            apply(global, output, Subject { noun: "user", name }, call).await
        }
        Command::Revoke(Roles { name, roles }) => {
            let roles = refs(roles);
            let call = client.revoke_roles(name, &roles).map_ok(|()| "changed");
            apply(global, output, Subject { noun: "user", name }, call).await
        }
        Command::Delete { name } => {
            let call = client.delete_user(name).map_ok(|()| "deleted");
            apply(global, output, Subject { noun: "user", name }, call).await
        }
    }
}

fn refs(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).collect()
}

async fn list(global: &Global, client: &Client, output: &mut Output) -> anyhow::Result<Exit> {
    let users = client.users().await?;
    if global.json {
        let users: Vec<_> = users.iter().map(|user| json!({ "user": user.name, "roles": user.roles })).collect();
        output.json(&json!({ "users": users }))?;
    } else {
        let root = vec!["root".to_owned(), "admin (built in)".to_owned()];
        let rows = users.into_iter().map(|user| vec![user.name, format_list(&user.roles)]);
        output.table(&["user", "roles"], std::iter::once(root).chain(rows).collect())?;
    }
    Ok(Exit::Done)
}

async fn whoami(global: &Global, client: &Client, output: &mut Output) -> anyhow::Result<Exit> {
    let me = client.who_am_i().await?;
    let object = json!({
        "user": me.user,
        "enforced": me.enforced,
        "roles": me.roles,
        "grants": grants_json(global.notation(), &me.grants),
        "token_id": me.token_id,
        "expires_unix_ms": me.expires_unix_ms,
    });
    let mut lines = vec![format!("user: {}", me.user.as_deref().unwrap_or("-"))];
    if me.enforced {
        lines.push(format!("roles: {}", format_list(&me.roles)));
        lines.extend(
            (!me.grants.is_empty()).then(|| format!("grants: {}", format_grants(global.notation(), &me.grants))),
        );
        let token = me.token_id.zip(me.expires_unix_ms);
        lines.extend(token.map(|(id, expires)| format!("token: {id}, {}", describe_expiry(expires))));
    } else {
        lines.push("this node does not enforce authentication: a caller without credentials may do everything".into());
    }
    global.print_lines(output, lines, object)?;
    Ok(Exit::Done)
}
