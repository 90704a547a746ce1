//! Names the command to use in place of one from another tool. clap itself only suggests similar spellings.

use clap::error::{ContextKind, ContextValue};
use clap::{Command, Error};

/// What people type, and the commands that may do it. The first that exists at that place is suggested.
const SYNONYMS: &[(&[&str], &[&str])] = &[
    (&["set", "write", "insert", "update"], &["put"]),
    (&["read", "cat", "exists", "get", "describe"], &["get", "show"]),
    (&["del", "delete", "rm", "remove", "drop", "unset"], &["delete", "del", "remove", "drop", "revoke", "release"]),
    (&["ls", "list", "keys", "range", "select"], &["list", "scan"]),
    (&["add", "new"], &["create", "join", "put"]),
    (&["incr", "incrby", "decr", "decrby"], &["increment"]),
    (&["getset"], &["swap"]),
    (&["expire", "persist"], &["touch"]),
    (&["undo", "undelete", "flashback"], &["revert"]),
    (&["versions"], &["history"]),
    (&["import"], &["load"]),
    (&["export"], &["dump"]),
    (&["snapshot"], &["backup"]),
    (&["member", "members", "nodes"], &["node"]),
    (&["info", "ping", "endpoint", "cluster"], &["status"]),
    (&["start", "serve"], &["server", "begin"]),
    (&["begin", "multi"], &["begin", "shell"]),
    (&["commit", "exec"], &["commit", "shell"]),
    (&["abort", "rollback", "discard"], &["abort", "shell"]),
    (&["count"], &["kv count"]),
    (&["cas"], &["kv cas"]),
    (&["delete-range"], &["kv delete-range"]),
];

/// Adds a tip if `error` is about an unknown command among `words`, which `root` has parsed.
pub fn add_to(mut error: Error, root: &Command, words: &[String]) -> Error {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    let before = words.iter().take_while(|word| *word != typed);
    let parent = before.fold(root, |command, word| command.find_subcommand(word).unwrap_or(command));
    let name = typed.to_ascii_lowercase();
    let synonyms = SYNONYMS.iter().filter(|(names, _)| names.contains(&name.as_str())).flat_map(|(_, paths)| *paths);
    let exists = |path: &str| path.split(' ').try_fold(parent, |command, word| command.find_subcommand(word)).is_some();
    let found = [name.as_str()].into_iter().chain(synonyms.copied()).find(|path| exists(path));
    if let Some(path) = found.filter(|path| path != typed) {
        let note = if path == "del" { "; with two keys, it deletes the range between them" } else { "" };
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![format!("use '{path}'{note}").into()]));
    }
    error
}
