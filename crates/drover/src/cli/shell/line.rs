//! Separates a line's command from the flags that all commands share.

use std::time::Duration;

use clap::{CommandFactory, Parser};

use super::words;
use crate::cli::exit::usage_error;
use crate::cli::notation::parse_duration;
use crate::cli::{Global, UsageError, notice};

/// The common flags, which apply to one line.
#[derive(Debug, Default, Parser)]
#[command(name = "COMMAND", no_binary_name = true, disable_help_flag = true)]
pub struct Flags {
    #[arg(long)]
    json: bool,
    #[arg(long)]
    hex: bool,
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub timeout: Option<Duration>,
}

impl Flags {
    /// The session's options with these flags added.
    pub fn over(self, global: &Global) -> Global {
        Global {
            json: self.json || global.json,
            hex: self.hex || global.hex,
            actor: self.actor.or_else(|| global.actor.clone()),
            timeout: self.timeout.unwrap_or(global.timeout),
            ..global.clone()
        }
    }
}

/// Returns the common flags and the other words. A comment has neither.
pub fn split(line: &str) -> Result<(Flags, Vec<String>), UsageError> {
    if line.trim_start().starts_with('#') {
        return Ok(Default::default());
    }
    let is_raw = |words: &Vec<String>| words.iter().take_while(|word| *word != "--").any(|word| word == "--raw");
    let words = match words::split(line) {
        Ok(words) if !is_raw(&words) => words,
        Ok(_) => words::split_literally(line)?,
        Err(error) => words::split_literally(line).ok().filter(is_raw).ok_or(error)?,
    };
    if let Some(warning) = words::warning(line) {
        notice(&format!("warning: {warning}"));
    }
    let common = Flags::command();
    let mut words = words.into_iter();
    let mut flags = Vec::new();
    let mut rest = Vec::new();
    while let Some(word) = words.next() {
        let name = word.strip_prefix("--").and_then(|flag| flag.split('=').next());
        if let Some(name @ ("endpoints" | "expect-cluster")) = name {
            return Err(UsageError(format!("a shell stays with one cluster; pass --{name} to `drover shell`")));
        }
        if let Some(name @ ("certs-dir" | "user" | "token-file")) = name {
            return Err(UsageError(format!("a shell keeps its credentials; pass --{name} to `drover shell`")));
        }
        match common.get_arguments().find(|flag| flag.get_long() == name) {
            Some(flag) => {
                let values = usize::from(flag.get_action().takes_values() && !word.contains('='));
                flags.extend([word].into_iter().chain(words.by_ref().take(values)));
            }
            None if word == "--" => rest.extend([word].into_iter().chain(words.by_ref())),
            None => rest.push(word),
        }
    }
    Ok((Flags::try_parse_from(flags).map_err(|error| usage_error(&error))?, rest))
}
