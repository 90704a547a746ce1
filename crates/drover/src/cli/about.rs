//! Commands that describe this program and need no cluster: `version`, `completion` and `man`.

use std::io::Write;
use std::path::PathBuf;

use anyhow::Context;
use clap::Subcommand;
use clap_complete::Shell;
use serde_json::json;

use super::{Exit, Global, Output};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print the version of this program
    Version,
    /// Print a completion script for a shell
    Completion {
        /// The shell that will load the script
        shell: Shell,
    },
    /// Write a section 1 manual page for every command
    #[command(hide = true)]
    Man {
        /// The directory, which is created if necessary
        dir: PathBuf,
    },
}

pub fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    match command {
        Command::Version if global.json => output.json(&json!({ "version": VERSION }))?,
        Command::Version => output.line(&format!("drover {VERSION}"))?,
        Command::Completion { shell } => {
            // The generator panics if a write fails, as it does on a closed pipe.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut crate::command(), "drover", &mut script);
            output.write_all(&script)?;
        }
        Command::Man { dir } => std::fs::create_dir_all(&dir)
            .and_then(|()| clap_mangen::generate_to(crate::command(), &dir))
            .with_context(|| format!("cannot write the manual pages to {}", dir.display()))?,
    }
    Ok(Exit::Done)
}
