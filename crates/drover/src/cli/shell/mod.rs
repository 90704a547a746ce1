//! `drover shell`: commands from a prompt, or from standard input.
//!
//! # Model
//!
//! ```text
//! line ── words ── grammar (clap) ── Action ── State::after ── Session ── client
//!  ▲                                            (pure)          │
//!  └ Editor (a terminal) or Script (anything else)              └ at most one open transaction
//! ```
//!
//! [`words`] splits a line, [`grammar`] parses the words into a command, and [`action::Action`] decodes its keys and
//! values. [`state`] decides which actions are allowed while a transaction is open, and [`session`] executes them.
//! [`mod@line`] takes out the flags that all commands share, and [`external`] runs the other `drover` commands.
//!
//! # Invariants
//!
//! - An open transaction exists only in this process. On exit, the shell aborts it and reports that.
//! - Ctrl-C cancels the current line or command, but never exits an interactive shell. An interrupted write has an
//!   unknown outcome, and the message explains how to settle it. In a script, SIGTERM acts like Ctrl-C.
//! - A script stops at the first line with a non-zero exit code, and exits with that code.
//! - With `--json`, each of the shell's own commands except `quit` prints one object, even on failure. `watch` prints
//!   one per poll.

mod action;
mod complete;
mod editor;
mod external;
mod grammar;
mod history;
mod known;
mod line;
mod reads;
mod script;
mod session;
mod state;
mod transaction;
mod watch;
pub mod words;
mod writes;

use std::io::{BufReader, IsTerminal};
use std::path::PathBuf;

use action::Action;
use complete::Completion;
use editor::Editor;
use script::Script;
use session::Session;

use super::exit::exit_for;
use super::failure::{Syntax, format_error, report_error};
use super::interrupt::{Interrupted, Interrupts};
use super::{Exit, Global, Output, UsageError, kv, notice};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// History file [default: drover/history in $XDG_STATE_HOME or ~/.local/state]
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Do not use a history file
    #[arg(long, conflicts_with = "history")]
    no_history: bool,
}

/// The shell's next step after a line.
enum Flow {
    /// The line completed with this status.
    Continue(Exit),
    /// Exit the shell.
    Quit,
}

pub async fn run(global: &Global, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let interactive = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    // Open the editor first, so that an unusable --history file fails before anything is sent.
    let editor = interactive.then(|| open_editor(&args)).transpose()?;
    let client = global.connect().await?;
    // The idempotency keys of writes need the cluster's time.
    kv::learn_time(&client).await;
    let interrupts = if interactive { Interrupts::listen_for_ctrl_c() } else { Interrupts::listen() }?;
    let session = Session::new(client, global, interrupts, interactive);
    match editor {
        Some(editor) => run_interactive(global, editor, session, output).await,
        None => run_script(global, Script::read(BufReader::new(std::io::stdin())), session, output).await,
    }
}

/// Opens the editor. Falls back to in-memory history if the default file is unusable.
fn open_editor(args: &Args) -> anyhow::Result<Editor> {
    if args.no_history {
        return Editor::open(None);
    }
    if let Some(path) = &args.history {
        return Editor::open(Some(path));
    }
    let path = history::default_path(std::env::var_os("XDG_STATE_HOME"), std::env::var_os("HOME"));
    Editor::open(path.as_deref()).or_else(|error| {
        notice(&format_error(&error));
        Editor::open(None)
    })
}

/// Runs the interactive prompt.
async fn run_interactive(
    global: &Global,
    mut editor: Editor,
    mut session: Session,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    if !global.json {
        notice("Type help for the commands, Ctrl-D to leave.");
    }
    'lines: loop {
        let completion =
            Completion { state: session.state(), known: session.known.clone(), notation: global.notation() };
        let prompt = session.prompt();
        // A Ctrl-C that missed the previous command must not cancel the next one.
        session.interrupts.clear_pending();
        let Some(lines) = tokio::task::block_in_place(|| editor.next(&prompt, completion))? else { break };
        for line in lines.lines() {
            session.set_options(global.clone());
            match perform(global, &mut session, line, output).await {
                Ok(Flow::Continue(Exit::Done | Exit::No)) => output.flush()?,
                // An external command has reported its own failure.
                Ok(Flow::Continue(_)) => break,
                Ok(Flow::Quit) => break 'lines,
                Err(error) => {
                    report_error(&session.global, Syntax::Shell(global.notation()), output, &error, exit_for(&error))?;
                    // Skip the remaining pasted lines, which may depend on the failed one.
                    break;
                }
            }
        }
    }
    if let Some(text) = session.abandon() {
        output.flush()?;
        notice(&text);
    }
    Ok(Exit::Done)
}

/// Runs a script line by line.
async fn run_script(
    global: &Global,
    mut script: Script,
    mut session: Session,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let end = loop {
        session.set_options(global.clone());
        let done = match next_line(&mut script, &mut session).await {
            Ok(Some(line)) => perform(global, &mut session, &line, output).await,
            Ok(None) => Ok(Flow::Quit),
            Err(error) => Err(error),
        };
        match done {
            Ok(Flow::Continue(Exit::Done)) => output.flush()?,
            Ok(Flow::Continue(end)) => break end,
            Ok(Flow::Quit) => match session.abandon() {
                None => break Exit::Done,
                Some(text) => {
                    let error = UsageError(format!("the script ends within a transaction: {text}")).into();
                    report_error(&session.global, Syntax::Shell(global.notation()), output, &error, Exit::Usage)?;
                    break Exit::Usage;
                }
            },
            Err(error) => {
                let end = exit_for(&error);
                // `Done` here means a broken pipe, which is not reported.
                if end != Exit::Done {
                    let error = error.context(format!("line {}", script.number));
                    report_error(&session.global, Syntax::Shell(global.notation()), output, &error, end)?;
                }
                break end;
            }
        }
    };
    output.flush()?;
    if let Some(text) = session.abandon() {
        notice(&text);
    }
    Ok(end)
}

async fn next_line(script: &mut Script, session: &mut Session) -> anyhow::Result<Option<String>> {
    session.interrupts.run_cancellable(script.next()).await.unwrap_or_else(|| Err(Interrupted.into()))
}

async fn perform(global: &Global, session: &mut Session, line: &str, output: &mut Output) -> anyhow::Result<Flow> {
    let (flags, words) = line::split(line)?;
    let has_timeout = flags.timeout.is_some();
    session.set_options(flags.over(global));
    if has_timeout && session.open.is_some() {
        return Err(UsageError("a transaction has one timeout; pass --timeout to `begin`".to_owned()).into());
    }
    match Action::from_words(&words, session.global.notation())? {
        None => Ok(Flow::Continue(Exit::Done)),
        Some(Action::Quit) => Ok(Flow::Quit),
        Some(action) => Ok(Flow::Continue(session.perform(action, output).await?)),
    }
}
