//! Tab completion.

use super::known::Known;
use super::state::{Needs, State};
use super::words::{Typed, typed, word};
use super::{external, grammar};
use crate::cli::Notation;
use crate::cli::terminal::readable;

/// The session state that completion uses.
#[derive(Debug, Clone)]
pub struct Completion {
    /// Completion offers only the commands allowed in this state.
    pub state: State,
    /// Keys and transactions that the session has seen.
    pub known: Known,
    /// How keys are written.
    pub notation: Notation,
}

impl Completion {
    /// Returns the byte offset at which to replace the line, and the candidates.
    pub fn of(&self, line: &str) -> (usize, Vec<String>) {
        let Typed { done, start, last } = typed(line);
        let mut offered = self.offer(&done, &last);
        offered.retain(|candidate| candidate.starts_with(&last) || unquoted(candidate).starts_with(&last));
        (start, offered)
    }

    /// All candidates that may follow `done`. Offers flags if `last` starts with `-`.
    fn offer(&self, done: &[String], last: &str) -> Vec<String> {
        let done = external::without_prefix(done);
        let tree = if external::is_external(done) { crate::command() } else { grammar::tree() };
        let Some((first, rest)) = done.split_first() else { return self.commands() };
        if first == "help" {
            let within = rest.iter().try_fold(&tree, |command, name| command.find_subcommand(name));
            return within
                .map(|command| if rest.is_empty() { grammar::commands() } else { names(command) })
                .unwrap_or_default();
        }
        let Some(mut command) = tree.find_subcommand(first) else { return Vec::new() };
        let mut rest = rest;
        while let [name, further @ ..] = rest
            && let Some(sub) = command.find_subcommand(name)
        {
            command = sub;
            rest = further;
        }
        if command.has_subcommands() {
            return if rest.is_empty() { names(command) } else { Vec::new() };
        }
        if last.starts_with('-') {
            return flags(command, rest);
        }
        // Offer nothing after a flag: the next word may be its value, so argument positions are no longer known.
        if rest.iter().any(|word| word.starts_with('-')) {
            return Vec::new();
        }
        self.arguments(command, rest.len())
    }

    fn commands(&self) -> Vec<String> {
        let mut names = grammar::commands();
        names.retain(|name| self.state.permits(Needs::of(name)).is_ok());
        names.push("exit".to_owned());
        if self.state.permits(Needs::NoTransaction).is_ok() {
            names.extend(external::COMMANDS.into_iter().chain(["kv"]).map(String::from));
        }
        names
    }

    /// Candidates for the positional argument at this index.
    fn arguments(&self, command: &clap::Command, index: usize) -> Vec<String> {
        let Some(argument) = command.get_positionals().nth(index) else { return Vec::new() };
        match argument.get_id().as_str() {
            "key" | "from" | "to" | "primary" => {
                self.known.keys().map(|key| readable(&word(self.notation, key))).collect()
            }
            "id" => self.known.txns().map(|id| id.to_string()).collect(),
            _ => Vec::new(),
        }
    }
}

fn names(command: &clap::Command) -> Vec<String> {
    command.get_subcommands().map(|sub| sub.get_name().to_owned()).collect()
}

/// The flags not yet on the line.
fn flags(command: &clap::Command, present: &[String]) -> Vec<String> {
    let all = command.get_arguments().filter_map(|argument| argument.get_long());
    all.map(|name| format!("--{name}")).filter(|flag| !present.contains(flag)).collect()
}

/// Strips a candidate's opening quote, so that it matches unquoted input.
fn unquoted(candidate: &str) -> &str {
    candidate.strip_prefix('"').unwrap_or(candidate)
}

#[cfg(test)]
mod tests {
    use drover_client::TxnId;

    use super::*;

    #[test]
    fn completion_offers_exactly_the_valid_candidates() {
        let mut known = Known::default();
        for key in ["alice", "all of it", "bob", "-x"] {
            known.key(&key.into());
        }
        known.txn(TxnId([0x1a; 16]), "alice".into());
        let id = "1a".repeat(16);
        let outside = State::Outside;
        let writing = State::Writing;
        let reading = State::Reading;
        let table: Vec<(State, &str, usize, Vec<&str>)> = vec![
            (outside, "be", 0, vec!["begin", "bench"]),
            (writing, "be", 0, vec![]),
            (outside, "co", 0, vec!["count", "compat"]),
            (writing, "co", 0, vec!["count", "commit"]),
            (writing, "  p", 2, vec!["put"]),
            (reading, "p", 0, vec![]),
            (outside, "q", 0, vec!["quit"]),
            (outside, "ex", 0, vec!["exit"]),
            (outside, "zzz", 0, vec![]),
            (outside, "txn ", 4, vec!["list", "status", "resolve"]),
            (outside, "txn st", 4, vec!["status"]),
            (outside, "txn list x", 9, vec![]),
            (outside, "watch ", 6, vec!["status"]),
            (outside, "watch status --e", 13, vec!["--every"]),
            (outside, "watch nothing ", 14, vec![]),
            (outside, "help st", 5, vec!["status"]),
            (outside, "help com", 5, vec!["commit"]),
            (outside, "help txn r", 9, vec!["resolve"]),
            (outside, "kv get --a", 7, vec!["--at"]),
            (outside, "route l", 6, vec!["list"]),
            (outside, "scan --r", 5, vec!["--reverse"]),
            (outside, "scan a --reverse --r", 17, vec![]),
            (outside, "scan a --limit ", 15, vec![]),
            (outside, "begin --r", 6, vec!["--read-only"]),
            (outside, "get al", 4, vec!["alice", "\"all of it\""]),
            (outside, "get \"al", 4, vec!["alice", "\"all of it\""]),
            (outside, "get b", 4, vec!["bob"]),
            (outside, "get \\x2d", 4, vec!["\\x2dx"]),
            (outside, "scan alice b", 11, vec!["bob"]),
            (outside, "put alice ", 10, vec![]),
            (outside, "cas bob ", 8, vec![]),
            (outside, "txn status ", 11, vec![&id]),
            (outside, "txn resolve 1a", 12, vec![&id]),
            (outside, "nothing a", 8, vec![]),
        ];
        for (state, line, start, expect) in table {
            let completion = Completion { state, known: known.clone(), notation: Notation::Escaped };
            let (at, mut offered) = completion.of(line);
            offered.retain(|candidate| candidate != "--help");
            assert_eq!(offered, expect, "{state:?} {line:?}");
            assert_eq!(at, start, "{line:?}");
        }
        let hex = Completion { state: outside, known, notation: Notation::Hex };
        assert_eq!(hex.of("get 62").1, ["626f62"]);
    }

    #[test]
    fn an_empty_line_offers_all_allowed_commands() {
        for (state, missing) in [
            (State::Outside, &["show", "commit", "abort"][..]),
            (State::Writing, &["begin"]),
            (State::Reading, &["begin", "put", "delete", "cas"]),
        ] {
            let completion = Completion { state, known: Known::default(), notation: Notation::Escaped };
            let (_, offered) = completion.of("");
            for name in grammar::commands() {
                assert_eq!(offered.contains(&name), !missing.contains(&name.as_str()), "{name} in {state:?}");
            }
        }
    }
}
