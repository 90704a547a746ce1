//! The prompt: a line editor over the terminal.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::Validator;
use rustyline::{CompletionType, Config, Context, Editor as LineEditor, Helper};

use super::complete::Completion;
use super::history;
use crate::cli::notice;

/// Maximum number of history entries.
const HISTORY_LINES: usize = 1_000;

/// The line editor and its history.
pub struct Editor {
    editor: LineEditor<Completion, FileHistory>,
    history: Option<PathBuf>,
}

impl Editor {
    /// Opens an editor that keeps its history in a file, or in memory if `history` is `None`.
    ///
    /// # Errors
    /// If the history file or the terminal cannot be used.
    pub fn open(history: Option<&Path>) -> anyhow::Result<Self> {
        let config = Config::builder()
            .max_history_size(HISTORY_LINES)?
            .history_ignore_dups(true)?
            .history_ignore_space(true)
            .completion_type(CompletionType::List)
            .build();
        let mut editor = LineEditor::with_config(config)?;
        if let Some(path) = history {
            let what = || format!("cannot use history file {}; --no-history disables it", path.display());
            history::prepare(path).with_context(what)?;
            match editor.load_history(path) {
                Err(ReadlineError::Io(error)) if error.kind() == std::io::ErrorKind::NotFound => {}
                loaded => loaded.with_context(what)?,
            }
        }
        Ok(Self { editor, history: history.map(Path::to_owned) })
    }

    /// Prompts for one line, or several pasted lines. Returns `None` for Ctrl-D on an empty line. Blocks.
    ///
    /// # Errors
    /// If reading the terminal fails.
    pub fn next(&mut self, prompt: &str, completion: Completion) -> anyhow::Result<Option<String>> {
        self.editor.set_helper(Some(completion));
        match self.editor.readline(prompt) {
            Ok(lines) => {
                self.remember(&lines);
                Ok(Some(lines))
            }
            // Ctrl-C discards the line.
            Err(ReadlineError::Interrupted) => Ok(Some(String::new())),
            Err(ReadlineError::Eof) => Ok(None),
            Err(error) => Err(error).context("reading the terminal"),
        }
    }

    /// Appends a line to the history file immediately, so a killed shell loses nothing. Stops using the file after a
    /// write error.
    fn remember(&mut self, line: &str) {
        let added = self.editor.add_history_entry(line);
        let Some(path) = &self.history else { return };
        if let Err(error) = added.and_then(|_| self.editor.append_history(path)) {
            notice(&format!("no longer saving history to {}: {error}", path.display()));
            self.history = None;
        }
    }
}

impl Completer for Completion {
    type Candidate = Pair;

    fn complete(&self, line: &str, pos: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        let (start, words) = self.of(&line[..pos]);
        let pair = |word: String| Pair { replacement: format!("{word} "), display: word };
        Ok((start, words.into_iter().map(pair).collect()))
    }
}

impl Hinter for Completion {
    type Hint = String;
}

impl Highlighter for Completion {}

impl Validator for Completion {}

impl Helper for Completion {}
