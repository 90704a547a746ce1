//! The options that say who runs a command. Flags override variables, and a token replaces the client certificate.

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use drover_client::{ClientBuilder, read_token_file};
use drover_tls::{Certificates, Dialer, Files};

use super::UsageError;

const USER: &str = "DROVER_USER";
const TOKEN: &str = "DROVER_TOKEN";
const TOKEN_FILE: &str = "DROVER_TOKEN_FILE";
/// Paths that name another file in each process.
const DESCRIPTORS: [&str; 3] = ["/dev/stdin", "/dev/fd", "/proc/self"];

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
    /// The file that `token` came from.
    #[arg(skip)]
    source: Option<PathBuf>,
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
        self.source = self.token_file.clone().or_else(|| std::env::var_os(TOKEN_FILE).map(PathBuf::from));
        self.token = match &self.source {
            Some(path) => Some(Token(read_token_file(path).context("cannot read the token file")?)),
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
        let builder = match (&self.certs_dir, &self.token) {
            (Some(dir), Some(_)) => builder.ca_file(Files::in_dir(dir, None).ca),
            (Some(dir), None) => builder.certs_dir(dir, self.certificate_user.as_deref().unwrap_or("root")),
            (None, _) => builder,
        };
        match (self.renewable_file(), &self.token) {
            (Some(path), _) => builder.token_file(path),
            (None, Some(Token(token))) => builder.token(token),
            (None, None) => builder,
        }
    }

    /// A dialer for another port of a node, and the token to send. Only TLS proves that a node receives it.
    pub fn dialer(&self) -> anyhow::Result<(Dialer, Option<&str>)> {
        let Some(dir) = &self.certs_dir else { return Ok((Dialer::default(), None)) };
        let token = self.token.as_ref().map(|Token(token)| token.trim());
        let files = Files::in_dir(dir, self.user().filter(|_| token.is_none()));
        Ok((Dialer::new(Certificates::for_client(files)?), token))
    }

    /// The token file, if it can be read again and still belongs to the same user.
    fn renewable_file(&self) -> Option<&Path> {
        let path = self.source.as_deref()?;
        let is_regular = path.is_file() && !DESCRIPTORS.iter().any(|prefix| path.starts_with(prefix));
        (is_regular && read_token_file(path).is_ok_and(|token| user_of(&token) == self.user())).then_some(path)
    }

    /// The user that the credentials name, if there are any.
    pub fn user(&self) -> Option<&str> {
        match &self.token {
            Some(Token(token)) => user_of(token),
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

    /// Passes the credentials to another `drover`.
    pub fn pass_to(&self, command: &mut tokio::process::Command) {
        command.env_remove(TOKEN_FILE).env_remove(TOKEN).env_remove(USER);
        command.envs(self.certs_dir.iter().map(|dir| ("DROVER_CERTS_DIR", dir)));
        command.envs(self.certificate_user.iter().map(|user| (USER, user)));
        command.envs(self.renewable_file().map(|path| (TOKEN_FILE, path)));
        command.envs(self.token.iter().map(|Token(token)| (TOKEN, token)));
    }
}

/// A token ends with its user, after its id and secret.
fn user_of(token: &str) -> Option<&str> {
    token.trim().splitn(4, '_').nth(3)
}
