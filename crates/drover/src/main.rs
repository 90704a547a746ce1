//! The `drover` binary: server and command line in one. Nothing but the choice of the subcommand lives here.

mod cli;
mod dev;
mod server_cmd;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Of RocksDB, too. The C library's own leaves a node that is moving a gigabyte with half as much memory again.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc's options, which `MALLOC_CONF` overrides. What was freed goes back to the system after a second, not after ten: write buffers
/// and cached blocks take each other's place all the time, and a node would hold the memory of both.
// SAFETY: jemalloc declares this symbol weakly, as a pointer to a C string, for a program to define.
#[cfg(target_os = "linux")]
#[unsafe(export_name = "malloc_conf")]
static ALLOCATOR_OPTIONS: &u8 = &c"dirty_decay_ms:1000".to_bytes_with_nul()[0];

/// A strongly consistent, range-sharded key-value service.
#[derive(Debug, Parser)]
#[command(name = "drover", version, about, after_help = cli::EXIT_CODES)]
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
    /// Run a whole cluster on this machine, for trying things out.
    Dev(dev::DevArgs),
    #[command(flatten)]
    Client(cli::Command),
}

fn main() -> ExitCode {
    let drover = match Drover::try_parse() {
        Ok(drover) => drover,
        Err(error) => return cli::without_command(&error),
    };
    match drover.command {
        Command::Server(args) => server_cmd::run(args),
        Command::Dev(args) => dev::run(args),
        Command::Client(command) => cli::run(&drover.global, command),
    }
}
