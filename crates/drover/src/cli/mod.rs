//! The client commands of the `drover` binary.
//!
//! # Model
//!
//! A command connects a [`drover_client::Client`], does its work and returns an [`exit::Exit`], which maps to an exit
//! code. Results go to standard output as text or tables, or as JSON with `--json`. Errors and progress go to standard
//! error. Progress appears only on a terminal.
//!
//! # Invariants
//!
//! - A closed standard output or standard error never causes a panic.
//! - A definite failure and an unknown outcome never share an exit code.
//! - If an error or a signal stops a command while a change is in flight, the command reports the unknown outcome and
//!   how to settle it ([`interrupt`], [`settle`]).
//! - With `--json`, failures are JSON objects too ([`failure`]).
//! - Commands parse the escapes that others print ([`notation`]), except those that take literal arguments ([`short`]).
//! - All text leaves through [`output`] or [`notice`], which keep control characters from a terminal.

mod about;
mod access;
mod activity;
mod backup;
mod balance;
mod bench;
pub mod can_stop;
pub mod cert;
mod compat;
mod credentials;
mod debug;
mod delete_range;
mod delivery;
mod dump;
mod dynamodb;
mod etcd;
mod exit;
mod failure;
mod feed;
mod group;
mod health;
pub mod help;
mod history;
mod hold;
mod init;
mod interrupt;
mod job;
mod join;
mod key_names;
mod keyspace;
mod kv;
mod load;
mod lock;
mod node;
mod notation;
mod objects;
mod output;
mod pace;
mod progress;
mod prompt;
mod records;
mod recover;
mod redis;
mod retry;
mod revert;
mod route;
pub mod scope;
mod settle;
mod shell;
mod short;
mod status;
mod suggest;
mod tally;
mod terminal;
mod transfer;
mod txn;
mod update;
mod warnings;
mod watch;
mod wildcard;

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use drover_client::{Client, ClientBuilder, ClusterId, DEFAULT_KEYSPACE, Error, Reason};
use drover_types::Detail;
pub use exit::UsageError;
use exit::{Exit, escape_arguments, exit_for, usage_error};
pub use failure::format_error;
use failure::{Syntax, print_failure, report_error};
pub use interrupt::Interrupts;
use interrupt::change;
pub use lock::{signals, watchdog};
use notation::Notation;
use output::Output;
use serde_json::Value;
use settle::Settle;

const ENDPOINTS_ADVICE: &str = "; name a running node in --endpoints or DROVER_ENDPOINTS";

/// Options common to all commands.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// Comma-separated seed nodes; one reachable node is enough
    #[arg(
        long,
        global = true,
        env = "DROVER_ENDPOINTS",
        value_delimiter = ',',
        default_value = "127.0.0.1:7400",
        value_name = "HOST:PORT,..."
    )]
    pub endpoints: Vec<String>,
    /// Refuse any cluster with another id
    #[arg(long, global = true, env = "DROVER_EXPECT_CLUSTER", value_name = "ID")]
    pub expect_cluster: Option<ClusterId>,
    #[command(flatten)]
    pub credentials: credentials::Credentials,
    /// The keyspace of commands that take keys [default: default]
    #[arg(long, global = true, env = "DROVER_KEYSPACE", value_name = "NAME")]
    pub keyspace: Option<String>,
    /// Print results and failures as JSON
    #[arg(long, global = true)]
    pub json: bool,
    /// Use hexadecimal for keys and values in arguments, output and data files
    #[arg(long, global = true)]
    pub hex: bool,
    /// Name to record in the audit log, unless you authenticate [default: $USER]
    #[arg(long, global = true, env = "DROVER_ACTOR", hide_env_values = true, value_name = "NAME")]
    pub actor: Option<String>,
    /// Timeout per request or transaction, including retries: 500ms, 10s, 2m
    #[arg(long, global = true, default_value = "10s", value_parser = notation::parse_duration, value_name = "DURATION")]
    pub timeout: Duration,
}

impl Global {
    fn notation(&self) -> Notation {
        if self.hex { Notation::Hex } else { Notation::Escaped }
    }

    /// Prints a result as one line of text, or with `--json` as `object`.
    fn print(&self, output: &mut Output, text: &str, object: Value) -> io::Result<()> {
        if self.json { output.json(&object) } else { output.line(text) }
    }

    /// Like [`Global::print`], for several lines.
    fn print_lines(
        &self,
        output: &mut Output,
        lines: impl IntoIterator<Item: AsRef<str>>,
        object: Value,
    ) -> io::Result<()> {
        if self.json { output.json(&object) } else { output.lines(lines) }
    }

    /// The name for the audit log: `--actor`, or else the local user.
    fn actor(&self) -> String {
        let user = || std::env::var("USER").ok().filter(|user| !user.is_empty());
        self.actor.clone().or_else(user).unwrap_or_else(|| "unnamed".to_owned())
    }

    /// The flags besides `--endpoints` that take a suggested command to the same cluster as the same user, each after a space.
    fn flags(&self) -> String {
        let cluster = self.expect_cluster.map(|cluster| format!(" --expect-cluster {cluster}"));
        cluster.unwrap_or_default() + &self.credentials.flags()
    }

    fn builder(&self) -> ClientBuilder {
        let builder = Client::builder().endpoints(&self.endpoints).deadline(self.timeout).connect_timeout(self.timeout);
        let builder = self.credentials.apply(builder);
        match self.expect_cluster {
            Some(cluster) => builder.expect_cluster(cluster),
            None => builder,
        }
    }

    /// Connects to the selected keyspace.
    async fn connect(&self) -> anyhow::Result<Client> {
        self.connect_with(self.builder()).await
    }

    async fn connect_with(&self, builder: ClientBuilder) -> anyhow::Result<Client> {
        // A command such as `load` must not leave half of its work on each of two clusters.
        let client = builder.connect().await.map_err(endpoint_error)?.pinned();
        Ok(client.keyspace(self.keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE)).await?)
    }

    /// Connects to `default`, whichever keyspace is selected.
    async fn connect_cluster(&self) -> anyhow::Result<Client> {
        Ok(self.builder().connect().await.map_err(endpoint_error)?.pinned())
    }
}

/// An invalid endpoint is a usage error, because nothing was sent.
fn endpoint_error(error: Error) -> anyhow::Error {
    match error.reason {
        Reason::InvalidArgument => UsageError(error.message).into(),
        Reason::Unavailable if error.is(Detail::NoEndpointResponded) => {
            error.reworded(|message| format!("{message}{ENDPOINTS_ADVICE}")).into()
        }
        _ => error.into(),
    }
}

/// The commands that talk to a cluster.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Found a cluster from the nodes that wait for one; safe to repeat
    Init,
    /// Create and check the certificates for TLS
    #[command(subcommand)]
    Cert(cert::Command),
    #[command(flatten)]
    Short(short::Command),
    /// All key commands, with escapes such as \xNN in their arguments
    #[command(subcommand)]
    Kv(kv::Command),
    /// Browse Redis and etcd keys, tables, queues and buckets
    #[command(subcommand)]
    Objects(objects::Command),
    /// Manage isolated sets of keys, and move a live prefix into one
    #[command(subcommand)]
    Keyspace(keyspace::Command),
    #[command(flatten)]
    Lock(lock::Command),
    /// Import rows from a TSV, CSV or JSON file, or verify them
    Load(load::Args),
    /// Export a snapshot of a range to a file or standard output
    Dump(dump::Args),
    /// Take, check and prune backups in a directory or an S3 bucket
    #[command(subcommand)]
    Backup(backup::Command),
    /// Restore a backup, or a moment that it covers
    Restore(backup::RestoreArgs),
    /// Keep a second cluster at the newest backup, and promote it
    #[command(subcommand)]
    Standby(backup::standby::Command),
    /// Put a range back as it was, from the cluster's own history
    ///
    /// It shows what would change and asks. It never overwrites a write made after it began.
    Revert(revert::Args),
    /// Move the data of an etcd cluster into Drover, or back
    #[command(subcommand)]
    Etcd(etcd::Command),
    /// Move the data of a Redis server into Drover, or back
    #[command(subcommand)]
    Redis(redis::Command),
    /// Move the data of a DynamoDB table into Drover
    #[command(subcommand)]
    Dynamodb(dynamodb::Command),
    /// Show the cluster's health, problems, nodes and replicas
    Status,
    /// Exit with 0 if healthy, 1 if degraded, or 4 if unavailable
    Health,
    /// Show the slow commands of all ports, and where their time went
    Slow(activity::SlowArgs),
    /// Show connections and the last minute's load, by user and port
    Clients,
    /// Collect what a bug report needs
    #[command(subcommand)]
    Debug(debug::Command),
    /// Control automatic repair and balancing
    #[command(subcommand)]
    Balance(balance::Command),
    /// Manage groups, their replicas and their leaders
    #[command(subcommand)]
    Group(group::Command),
    /// Manage the nodes of the cluster
    #[command(subcommand)]
    Node(node::Command),
    /// Show or pin the cluster version
    #[command(subcommand)]
    Compat(compat::Command),
    /// Read changes from a position that the cluster keeps
    #[command(subcommand)]
    Feed(feed::Command),
    /// Keep old snapshots from garbage collection
    #[command(subcommand)]
    Hold(hold::Command),
    /// Manage users, or show who you are
    #[command(subcommand)]
    User(access::user::Command),
    /// Manage the roles that grant access to keys
    #[command(subcommand)]
    Role(access::role::Command),
    /// Issue, list and revoke bearer tokens
    #[command(subcommand)]
    Token(access::token::Command),
    /// Issue, list and revoke keys for S3, DynamoDB and SQS
    #[command(subcommand)]
    AccessKey(access::key::Command),
    /// Rebuild a cluster that has lost a majority, offline
    #[command(subcommand)]
    Recover(recover::Command),
    /// Show the audit log
    Audit(node::AuditArgs),
    /// Show and change which group serves which keys
    #[command(subcommand)]
    Route(route::Command),
    /// Inspect and control the jobs that move ranges between groups
    #[command(subcommand)]
    Job(job::Command),
    /// Run, inspect and resolve transactions
    #[command(subcommand)]
    Txn(txn::Command),
    /// Run commands and transactions from a prompt or a script
    Shell(shell::Args),
    /// Measure throughput and latency with closed-loop clients
    Bench(bench::Args),
    #[command(flatten)]
    About(about::Command),
}

/// Runs a command and returns its exit code.
pub fn run(global: &Global, command: Command) -> ExitCode {
    warnings::show();
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => return failed(global, &error.into()).into(),
    };
    let done = runtime.block_on(dispatch(global, command));
    // Leave the runtime's threads to the exit. Joining them could hang, because one may be reading standard input.
    // `shutdown_background` detaches them while they end, which can crash in glibc (its bug 19951).
    std::mem::forget(runtime);
    done.unwrap_or_else(|error| failed(global, &error)).into()
}

async fn dispatch(global: &Global, command: Command) -> anyhow::Result<Exit> {
    let global = &match command {
        Command::Cert(_) | Command::About(_) => global.clone(),
        _ => Global { credentials: global.credentials.clone().resolve()?, ..global.clone() },
    };
    let mut output = Output::stdout();
    let end = match command {
        Command::Init => init::run(global, &mut output).await,
        Command::Cert(command) => cert::run(global, command, &mut output),
        Command::Short(command) => kv::run(global, command.into_kv(short::Quoting::of(global))?, &mut output).await,
        // The buffer is flushed on drop, where a closed pipe cannot replace the exit code.
        Command::Lock(command) => return lock::run(global, command, &mut output).await,
        Command::Health => health::run(global, &mut output).await,
        Command::Kv(command) => kv::run(global, command, &mut output).await,
        Command::Objects(command) => objects::run(global, command, &mut output).await,
        Command::Keyspace(command) => keyspace::run(global, command, &mut output).await,
        Command::Load(args) => load::run(global, args, &mut output).await,
        Command::Dump(args) => dump::run(global, args, &mut output).await,
        Command::Backup(command) => return backup::run(global, command, &mut output).await,
        Command::Restore(args) => backup::restore(global, args, &mut output).await,
        Command::Standby(command) => Box::pin(backup::standby::run(global, command, &mut output)).await,
        Command::Revert(args) => revert::run(global, args, &mut output).await,
        Command::Redis(command) => return redis::run(global, command, &mut output).await,
        Command::Dynamodb(command) => return dynamodb::run(global, command, &mut output).await,
        Command::Etcd(command) => return etcd::run(global, command, &mut output).await,
        Command::Status => status::run(global, &mut output).await,
        Command::Debug(command) => debug::run(global, command, &mut output).await,
        Command::Slow(args) => activity::slow(global, args, &mut output).await,
        Command::Clients => activity::clients(global, &mut output).await,
        Command::Balance(command) => balance::run(global, command, &mut output).await,
        Command::Group(command) => group::run(global, command, &mut output).await,
        Command::Node(command) => node::run(global, command, &mut output).await,
        Command::Compat(command) => compat::run(global, command, &mut output).await,
        Command::Feed(command) => feed::run(global, command, &mut output).await,
        Command::Hold(command) => hold::run(global, command, &mut output).await,
        Command::User(command) => access::user::run(global, command, &mut output).await,
        Command::Role(command) => access::role::run(global, command, &mut output).await,
        Command::AccessKey(command) => access::key::run(global, command, &mut output).await,
        Command::Token(command) => access::token::run(global, command, &mut output).await,
        Command::Recover(command) => recover::run(global, command, &mut output).await,
        Command::Audit(args) => node::audit(global, args, &mut output).await,
        Command::Route(command) => route::run(global, command, &mut output).await,
        Command::Job(command) => job::run(global, command, &mut output).await,
        Command::Txn(command) => txn::run(global, command, &mut output).await,
        Command::Shell(args) => shell::run(global, args, &mut output).await,
        Command::Bench(args) => bench::run(global, args, &mut output).await,
        Command::About(command) => about::run(global, command, &mut output),
    }?;
    Ok(end.after_printing(output.flush())?)
}

/// Prints a parse error, or the help or version text, and returns the exit code.
pub fn report_parse_error(error: clap::Error) -> ExitCode {
    let words: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let error = escape_arguments(suggest::add_to(error, &crate::command(), &words));
    // Ignore write errors: the reader may have closed the stream.
    if error.use_stderr() && words.iter().any(|word| word == "--json") {
        let _ =
            print_failure(Syntax::Cli(&[], "", ""), &mut Output::stdout(), &usage_error(&error).into(), Exit::Usage);
    }
    match error.use_stderr() {
        true => notice(error.render().to_string().trim_end()),
        false => drop(error.print()),
    }
    u8::try_from(error.exit_code()).map_or(ExitCode::FAILURE, ExitCode::from)
}

fn failed(global: &Global, error: &anyhow::Error) -> Exit {
    let end = exit_for(error);
    if end != Exit::Done {
        // In another keyspace, `kv settle` would report that the write never happened.
        let keyspace = global.keyspace.as_ref().map_or(String::new(), |name| format!(" --keyspace {name}"));
        let syntax = Syntax::Cli(&global.endpoints, &global.flags(), &keyspace);
        // Ignore write errors: the reader may have closed standard output.
        let _ = report_error(global, syntax, &mut Output::stdout(), error, end);
    }
    end
}

/// Prints a message to standard error, and ignores a closed stream. Escapes control characters even without a terminal,
/// because standard error is then usually a log.
pub fn notice(message: &str) {
    let line = drover_types::escape_controls(message, &['\n']);
    let line = if io::stderr().is_terminal() { terminal::readable(&line).into() } else { line };
    let _ = writeln!(io::stderr(), "{line}");
}
