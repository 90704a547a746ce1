//! The arguments of `drover redis`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Copy and verify a Redis or Valkey whose clients have stopped
    Import(ImportArgs),
}

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The Redis to copy, such as redis://10.0.0.1:6379 or, with TLS, rediss://USER@10.0.0.1
    pub url: String,
    /// The Redis port of a Drover node [default: port 6379 of the first endpoint]
    #[arg(long, value_name = "HOST:PORT")]
    pub to: Option<String>,
    /// First delete all keys in all of Drover's Redis databases
    #[arg(long, requires = "to")]
    pub replace: bool,
    /// Leave out and list what Drover cannot store, instead of failing
    #[arg(long)]
    pub allow_partial: bool,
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
