//! The options that say who runs a command. Flags override variables, and a token replaces the client certificate.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use drover_client::ClientBuilder;
use drover_tls::Files;

use super::exit::UsageError;

const USER: &str = "DROVER_USER";
const TOKEN: &str = "DROVER_TOKEN";
const TOKEN_FILE: &str = "DROVER_TOKEN_FILE";
const MAX_TOKEN_FILE_BYTES: u64 = 4_096;

#[derive(Debug, Clone, Default, Args)]
pub struct Credentials {
    /// Use TLS, with the certificates in this directory
    #[arg(long, global = true, env = "DROVER_CERTS_DIR", value_name = "DIR")]
    pub certs_dir: Option<PathBuf>,
    /// Authenticate with this user's certificate [env: DROVER_USER] [default: root]
    #[arg(long = "user", global = true, value_name = "NAME")]
    certificate_user: Option<String>,
    /// Authenticate with the token in this file [env: DROVER_TOKEN_FILE, or the token in DROVER_TOKEN]
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    #[arg(skip)]
    token: Option<Token>,
}

#[derive(Clone)]
struct Token(String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

impl Credentials {
    /// Adds the variables, and reads the token.
    pub fn resolve(mut self) -> anyhow::Result<Self> {
        let usage = |message: &str| Err(UsageError(format!("{message}; nothing was sent")).into());
        match (&self.certificate_user, &self.token_file, &self.certs_dir) {
            (Some(_), Some(_), _) => return usage("--user and --token-file both say who you are; pass one"),
            (Some(_), None, None) => return usage("--user needs --certs-dir"),
            (Some(_), None, Some(_)) => return Ok(self),
            (None, ..) => {}
        }
        let variable = |name| std::env::var_os(name).map(|text| text.to_string_lossy().into_owned());
        self.token = match self.token_file.clone().or_else(|| std::env::var_os(TOKEN_FILE).map(PathBuf::from)) {
            Some(path) => Some(read_token(&path).context("cannot read the token file")?),
            None => variable(TOKEN).map(Token),
        };
        // Ignoring an empty token would run the command as root.
        if self.token.as_ref().is_some_and(|Token(token)| token.trim().is_empty()) {
            return usage("the token is empty: check the token file or DROVER_TOKEN");
        }
        self.certificate_user = variable(USER).filter(|_| self.token.is_none() && self.certs_dir.is_some());
        Ok(self)
    }

    /// The credentials of a node in the same directory.
    pub fn of_node(&self) -> Self {
        Self { certs_dir: self.certs_dir.clone(), certificate_user: Some("node".to_owned()), ..Self::default() }
    }

    pub fn apply(&self, builder: ClientBuilder) -> ClientBuilder {
        match (&self.certs_dir, &self.token) {
            (Some(dir), Some(Token(token))) => builder.ca_file(Files::in_dir(dir, None).ca).token(token),
            (Some(dir), None) => builder.certs_dir(dir, self.certificate_user.as_deref().unwrap_or("root")),
            (None, Some(Token(token))) => builder.token(token),
            (None, None) => builder,
        }
    }

    /// The user that the credentials name, if there are any. A token ends with it, after its id and secret.
    pub fn user(&self) -> Option<&str> {
        match &self.token {
            Some(Token(token)) => token.trim().splitn(4, '_').nth(3),
            None => self.certs_dir.as_ref().map(|_| self.certificate_user.as_deref().unwrap_or("root")),
        }
    }

    /// The flags for a suggested command, quoted for a shell, each after a space.
    pub fn flags(&self) -> String {
        let user = self.certificate_user.as_ref().map(PathBuf::from);
        let flags = [("certs-dir", &self.certs_dir), ("user", &user), ("token-file", &self.token_file)];
        let given = flags.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?.to_string_lossy())));
        given.map(|(name, value)| format!(" --{name}='{}'", value.replace('\'', r"'\''"))).collect()
    }

    /// Passes the credentials to another `drover`. The token file may have been a pipe, so it is not read again.
    pub fn pass_to(&self, command: &mut tokio::process::Command) {
        command.env_remove(TOKEN_FILE).env_remove(TOKEN).env_remove(USER);
        command.envs(self.certs_dir.iter().map(|dir| ("DROVER_CERTS_DIR", dir)));
        command.envs(self.certificate_user.iter().map(|user| (USER, user)));
        command.envs(self.token.iter().map(|Token(token)| (TOKEN, token)));
    }
}

/// Errors omit the path, which may be a token that was passed by mistake.
fn read_token(path: &Path) -> anyhow::Result<Token> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_TOKEN_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= MAX_TOKEN_FILE_BYTES, "it is too long for a token");
    // A token is ASCII, so this removes a byte-order mark and decodes UTF-16.
    Ok(Token(bytes.into_iter().filter(|byte| (1..128).contains(byte)).map(char::from).collect()))
}
