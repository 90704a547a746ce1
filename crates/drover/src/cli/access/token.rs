//! `drover token`.

use std::io::IsTerminal;
use std::time::Duration;

use clap::Subcommand;
use drover_catalog::access::NEVER_UNIX_MS;
use drover_client::TokenInfo;
use futures::TryFutureExt;
use serde_json::json;

use super::{Subject, apply};
use crate::cli::compat::format_time;
use crate::cli::notation::parse_duration;
use crate::cli::{Exit, Global, Output, Settle, change, notice};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Issue a token and print it; it cannot be shown again
    Create {
        /// The user that the bearer acts as
        user: String,
        /// How long the token lasts, from 1s to 366d, or `never` for no expiry
        #[arg(long, default_value = "30d", value_parser = parse_ttl, value_name = "DURATION")]
        ttl: Ttl,
    },
    /// Postpone a token's expiry; its clients need no change
    Extend {
        /// The 16 digits after drover_, as in `drover token list`
        id: String,
        /// How long it lasts from now, from 1s to 366d, or `never` for no expiry; a later expiry is kept
        #[arg(long, default_value = "30d", value_parser = parse_ttl, value_name = "DURATION")]
        ttl: Ttl,
    },
    /// List the tokens that have not expired
    List,
    /// Revoke a token
    Revoke {
        /// The 16 digits after drover_, as in `drover token list`
        id: String,
    },
}

/// `None` if the token never expires.
#[derive(Debug, Clone, Copy)]
pub struct Ttl(pub Option<Duration>);

pub(super) fn parse_ttl(text: &str) -> Result<Ttl, String> {
    (text != "never").then(|| parse_duration(text)).transpose().map(Ttl)
}

pub(super) fn describe_expiry(unix_ms: u64) -> String {
    if unix_ms == NEVER_UNIX_MS { "never expires".to_owned() } else { format!("expires at {}", format_time(unix_ms)) }
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    match &command {
        Command::Create { user, ttl } => {
            let new = match ttl.0 {
                Some(ttl) => change(Settle::Again, client.create_token(user, ttl)).await?,
                None => change(Settle::Again, client.create_permanent_token(user)).await?,
            };
            let id = new.id;
            let token = new.token;
            let expires = new.expires_unix_ms;
            if !global.json && std::io::stderr().is_terminal() {
                notice(&format!("token {id} {}, and cannot be shown again", describe_expiry(expires)));
            }
            let object = json!({ "id": id, "user": user, "token": token, "expires_unix_ms": expires });
            global.print(output, &token, object)?;
            Ok(Exit::Done)
        }
        Command::Extend { id, ttl } => {
            let call = client.extend_token(id, ttl.0).map_ok(extended);
            apply(global, output, Subject { noun: "token", name: id }, call).await
        }
        Command::List => list(global, "tokens", client.tokens().await?, output),
        Command::Revoke { id } => {
            let call = client.revoke_token(id).map_ok(|()| "revoked");
            apply(global, output, Subject { noun: "token", name: id }, call).await
        }
    }
}

pub(super) fn extended(changed: bool) -> &'static str {
    if changed { "extended" } else { "unchanged" }
}

/// Prints tokens or access keys, in JSON as `member`.
pub(super) fn list(global: &Global, member: &str, tokens: Vec<TokenInfo>, output: &mut Output) -> anyhow::Result<Exit> {
    let tokens = tokens.into_iter();
    if global.json {
        let tokens = tokens.map(|token| {
            let created = token.created_unix_ms;
            let expires = token.expires_unix_ms;
            json!({ "id": token.id, "user": token.user, "created_unix_ms": created, "expires_unix_ms": expires })
        });
        output.json(&json!({ member: tokens.collect::<Vec<_>>() }))?;
    } else {
        let rows = tokens.map(|token| {
            vec![token.id, token.user, format_time(token.created_unix_ms), format_time(token.expires_unix_ms)]
        });
        output.table(&["id", "user", "created", "expires"], rows.collect())?;
    }
    Ok(Exit::Done)
}
