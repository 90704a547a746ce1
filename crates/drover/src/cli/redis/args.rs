//! The arguments of `drover redis`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use drover_transfer::redis::ServerOptions;

use crate::cli::notation::parse_duration;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Copy and verify a Redis or Valkey, stopped or running
    Import(ImportArgs),
    /// Copy the databases into an empty Redis or Valkey, and verify them
    #[command(after_help = "Stop the clients first. The target must be Redis 7.0 or later.")]
    Export(ExportArgs),
}

#[derive(Debug, Args)]
pub struct ExportArgs {
    #[command(flatten)]
    pub target: ServerArgs,
    /// The Redis port of a Drover node [default: port 6379 of the first endpoint]
    #[arg(long, value_name = "HOST:PORT")]
    pub from: Option<String>,
    /// The least time for which Drover must get no writes
    #[arg(long, default_value = "2s", value_parser = parse_duration, value_name = "DURATION")]
    pub quiet_for: Duration,
}

#[derive(Debug, Args)]
pub struct ImportArgs {
    #[command(flatten)]
    pub source: ServerArgs,
    /// The Redis port of a Drover node [default: port 6379 of the first endpoint]
    #[arg(long, value_name = "HOST:PORT")]
    pub to: Option<String>,
    /// First delete all keys in all of Drover's Redis databases
    #[arg(long, requires = "to")]
    pub replace: bool,
    /// Leave out and list what Drover cannot store, instead of failing; with --follow, never a key
    #[arg(long)]
    pub allow_partial: bool,
    /// Leave out this key, in every database; may be repeated
    #[arg(long, value_name = "KEY")]
    pub skip_key: Vec<String>,
    /// Copy while the clients run, and follow their writes until the cut-over
    #[arg(long)]
    pub follow: bool,
    /// Follow until this file exists, instead of asking at the terminal
    #[arg(long, requires = "follow", value_name = "FILE")]
    pub cut_over_when: Option<PathBuf>,
    /// The least time for which the cut-over checks that Redis gets no writes
    #[arg(long, requires = "follow", default_value = "2s", value_parser = parse_duration, value_name = "DURATION")]
    pub quiet_for: Duration,
}

#[derive(Debug, Args)]
pub struct ServerArgs {
    /// The Redis or Valkey, such as redis://10.0.0.1:6379 or, with TLS, rediss://USER@10.0.0.1
    pub url: String,
    /// A file whose first line is the password for Redis
    #[arg(long, value_name = "FILE")]
    pub redis_password_file: Option<PathBuf>,
    /// Verify a rediss URL with the CAs in this file
    #[arg(long, value_name = "FILE")]
    pub redis_cacert: Option<PathBuf>,
    /// The client certificate for Redis
    #[arg(long, requires_all = ["redis_key", "redis_cacert"], value_name = "FILE")]
    pub redis_cert: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, requires = "redis_cert", value_name = "FILE")]
    pub redis_key: Option<PathBuf>,
}

impl ServerArgs {
    pub fn options(&self) -> ServerOptions {
        ServerOptions {
            url: self.url.clone(),
            password_file: self.redis_password_file.clone(),
            ca_file: self.redis_cacert.clone(),
            cert_file: self.redis_cert.clone(),
            key_file: self.redis_key.clone(),
        }
    }
}
