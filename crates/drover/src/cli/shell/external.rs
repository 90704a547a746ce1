//! Runs the commands that only the command line has.
//!
//! Each runs in a child process, because Ctrl-C ends such a command by ending its process, and the shell must survive.

use std::process::Stdio;

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};

use crate::cli::interrupt::Interrupts;
use crate::cli::{Exit, Global, UsageError};

/// The top-level commands, besides `kv delete-range` and `txn run`.
pub const COMMANDS: [&str; 32] = [
    "health",
    "slow",
    "clients",
    "audit",
    "node",
    "group",
    "route",
    "job",
    "balance",
    "compat",
    "user",
    "role",
    "token",
    "access-key",
    "load",
    "dump",
    "backup",
    "restore",
    "standby",
    "history",
    "revert",
    "objects",
    "hold",
    "init",
    "cert",
    "bench",
    "version",
    "keyspace",
    "increment",
    "append",
    "swap",
    "touch",
];

/// Removes a leading `drover`, and a `kv` before a command that the shell has itself.
pub fn without_prefix(words: &[String]) -> &[String] {
    let words = if words.len() > 1 && words[0] == "drover" { &words[1..] } else { words };
    let is_own = |name: &str| ["get", "put", "delete", "cas", "scan", "count", "settle"].contains(&name);
    match words {
        [kv, name, ..] if kv == "kv" && is_own(name) => &words[1..],
        _ => words,
    }
}

/// Whether the words name such a command.
pub fn is_external(words: &[String]) -> bool {
    match words {
        [txn, run, ..] if txn == "txn" => run == "run",
        [name, ..] => name == "kv" || COMMANDS.contains(&name.as_str()),
        [] => false,
    }
}

/// Replaces a command that takes its key literally with its `kv` form, which decodes the shell's escapes.
pub fn with_escapes(words: &[String]) -> Vec<String> {
    match words {
        [name, ..] if ["increment", "append", "swap", "touch", "history"].contains(&name.as_str()) => {
            [&["kv".to_owned()], words].concat()
        }
        _ => words.to_vec(),
    }
}

/// Refuses a command that would read standard input, which holds the shell's own lines.
pub fn check_input(matches: &clap::ArgMatches) -> Result<(), UsageError> {
    match matches.subcommand() {
        Some(("txn", txn)) => check_input(txn),
        Some(("load" | "run", args)) if args.get_raw("file").is_none_or(|mut files| files.any(|file| file == "-")) => {
            Err(UsageError("in the shell, this command cannot read standard input; name a file".to_owned()))
        }
        _ => Ok(()),
    }
}

/// Runs `drover WORDS`, which prints its own results and errors.
pub async fn run(global: &Global, words: &[String], interrupts: &mut Interrupts) -> anyhow::Result<Exit> {
    let mut command = tokio::process::Command::new(std::env::current_exe().context("cannot find this program")?);
    // SAFETY: the closure makes one async-signal-safe system call, and neither allocates nor takes locks.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::TERM))?)) };
    global.credentials.pass_to(&mut command);
    let mut child = command
        .arg(format!("--endpoints={}", global.endpoints.join(",")))
        .arg(format!("--timeout={}ms", global.timeout.as_millis()))
        .arg(format!("--actor={}", global.actor()))
        .args(global.expect_cluster.map(|cluster| format!("--expect-cluster={cluster}")))
        .args(global.json.then_some("--json"))
        .args(global.hex.then_some("--hex"))
        // Unlike the flag, the variable is accepted by every command.
        .envs(global.keyspace.iter().map(|name| ("DROVER_KEYSPACE", name)))
        .args(words)
        .stdin(Stdio::null())
        // The child gets each signal once, from the shell. A second one could end it before it reports its outcome.
        .process_group(0)
        .spawn()
        .context("cannot start the command; nothing was sent")?;
    let mut interrupted = false;
    let status = loop {
        if let Some(status) = interrupts.run_cancellable(child.wait()).await {
            break status?;
        }
        interrupted = true;
        if let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
            kill_process(pid, Signal::TERM)?;
        }
    };
    match Exit::ALL.into_iter().find(|exit| status.code() == Some(exit.code().into())) {
        Some(Exit::Done) | None if interrupted => {
            anyhow::bail!("interrupted; work that the cluster has accepted continues")
        }
        Some(exit) => Ok(exit),
        None => anyhow::bail!("the command ended unexpectedly ({status}); check whether it took effect"),
    }
}
