//! The `drover` binary: server and command-line client. This file only sets the allocator and dispatches subcommands.
//!
//! `server_cmd` runs one node, `dev` supervises a local cluster of child processes, and `cli` has every other command.
//! Scripts depend on the flags, JSON fields and exit codes, so those that the manual shows do not change.

mod cli;
mod dev;
mod http;
mod server_cmd;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use drover_allocator as _;

/// jemalloc's options, which `MALLOC_CONF` overrides.
///
/// - Freed memory returns to the system after one second instead of ten. Write buffers and cached blocks constantly
///   replace each other, so a node would otherwise hold memory for both.
/// - Until then, it also serves much smaller allocations. By default, jemalloc splits no free extent that is over 64
///   times the requested size, so each large script would get new pages beside the freed heap of the previous one.
/// - A thread trims its cache after each megabyte that it allocates, instead of after almost every request.
// SAFETY: jemalloc declares this symbol weakly, as a pointer to a C string, for a program to define.
#[cfg(target_os = "linux")]
#[unsafe(export_name = "malloc_conf")]
static ALLOCATOR_OPTIONS: &u8 =
    &c"dirty_decay_ms:1000,lg_extent_max_active_fit:16,tcache_gc_incr_bytes:1048576".to_bytes_with_nul()[0];

/// A strongly consistent, range-sharded key-value service.
#[derive(Debug, Parser)]
#[command(name = "drover", version, about)]
struct Drover {
    #[command(flatten)]
    global: cli::Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run one node.
    Server(server_cmd::ServerArgs),
    /// Run a local cluster for development.
    Dev(dev::DevArgs),
    #[command(flatten)]
    Client(cli::Command),
}

/// The definition of the whole command line.
fn command() -> clap::Command {
    cli::help::describe(Drover::command())
}

fn parse() -> Result<Drover, clap::Error> {
    let matches = command().try_get_matches()?;
    let mut drover = Drover::from_arg_matches(&matches)?;
    drover.global.keyspace = cli::scope::keyspace(&matches)?;
    Ok(drover)
}

fn main() -> ExitCode {
    if let Some(code) = cli::watchdog::run_if_requested() {
        return code;
    }
    let drover = match parse() {
        Ok(drover) => drover,
        Err(error) => return cli::report_parse_error(error),
    };
    let certs_dir = drover.global.credentials.certs_dir.as_deref();
    match drover.command {
        Command::Server(args) => server_cmd::run(args.with_certs_dir(certs_dir), drover.global.expect_cluster),
        Command::Dev(args) => dev::run(args, certs_dir),
        Command::Client(command) => cli::run(&drover.global, command),
    }
}
