//! `drover access-key`.

use std::io::IsTerminal;

use clap::Subcommand;
use futures::TryFutureExt;
use serde_json::json;

use super::token::{Ttl, describe_expiry, extended, list, parse_ttl};
use super::{Subject, apply};
use crate::cli::{Exit, Global, Output, Settle, change, notice};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Issue a key and print it; its secret cannot be shown again
    Create {
        /// The user that its holder acts as
        user: String,
        /// How long the key lasts, from 1s to 366d, or `never` for no expiry
        #[arg(long, default_value = "30d", value_parser = parse_ttl, value_name = "DURATION")]
        ttl: Ttl,
    },
    /// Postpone a key's expiry; its clients need no change
    Extend {
        /// The id, as in `drover access-key list`
        id: String,
        /// How long it lasts from now, from 1s to 366d, or `never` for no expiry; a later expiry is kept
        #[arg(long, default_value = "30d", value_parser = parse_ttl, value_name = "DURATION")]
        ttl: Ttl,
    },
    /// List the keys that have not expired
    List,
    /// Revoke a key, and with it the URLs that it has signed
    Revoke {
        /// The id, as in `drover access-key list`
        id: String,
    },
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    match &command {
        Command::Create { user, ttl } => {
            let new = change(Settle::Again, client.create_access_key(user, ttl.0)).await?;
            let id = new.id;
            let secret = new.secret;
            let expires = new.expires_unix_ms;
            if !global.json && std::io::stderr().is_terminal() {
                notice(&format!("access key {id} {}, and its secret cannot be shown again", describe_expiry(expires)));
            }
            let object = json!({ "id": id, "user": user, "secret": secret, "expires_unix_ms": expires });
            let lines = [format!("AWS_ACCESS_KEY_ID={id}"), format!("AWS_SECRET_ACCESS_KEY={secret}")];
            global.print_lines(output, lines, object)?;
            Ok(Exit::Done)
        }
        Command::Extend { id, ttl } => {
            let call = client.extend_token(id, ttl.0).map_ok(extended);
            apply(global, output, Subject { noun: "access-key", name: id }, call).await
        }
        Command::List => list(global, "access_keys", client.access_keys().await?, output),
        Command::Revoke { id } => {
            let call = client.revoke_token(id).map_ok(|()| "revoked");
            apply(global, output, Subject { noun: "access-key", name: id }, call).await
        }
    }
}
