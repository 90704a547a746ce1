//! Checks that every command suggested in a message parses, and has an entry in the e2e advice table.

use std::path::Path;

use clap::error::ErrorKind;

use super::literals;

const TABLE: &str = "tests/e2e/tests/e2e/advice/table.txt";
const OTHER_PROGRAMS: &str =
    "aws chmod chown etcd etcdctl etcdutl iconv kubectl openssl redis-cli sysctl systemctl timedatectl";
/// Read-only commands, in addition to the subcommands `list`, `show` and `status`. They must parse, but need no table
/// entry.
const READS: &str =
    "audit, balance plan, group digests, health, help, history, job watch, objects, scan, slow, status, user whoami";
/// Every refusal in these directories needs advice and a table entry, even if it names no command.
const BACKUPS: [&str; 2] = ["backup/", "drover/cli/backup/"];
/// Sample arguments. For each placeholder in a command, one of them must parse.
const VALUES: [&str; 7] = ["1", "token", "tsv", "1s", "1.0", "127.0.0.1:1", "20261228-073443-5f0c9a1e"];

/// A line of the advice table, which covers the messages of `file` that contain `fragment`.
struct Entry<'a> {
    /// `>`, `test`, `rare` or `name`.
    kind: &'a str,
    file: &'a str,
    fragment: &'a str,
}

impl<'a> Entry<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (head, fragment) = line.split_once(": ").unwrap_or((line, ""));
        let kind = head.split(' ').next()?;
        let file = head.rsplit(' ').next()?;
        [">", "test", "rare", "name"].contains(&kind).then_some(Self { kind, file, fragment })
    }

    fn is_of(&self, file: &str, message: &str) -> bool {
        self.file == file && message.contains(self.fragment)
    }

    /// A case covers only the commands that it runs.
    fn covers(&self, command: &str) -> bool {
        self.kind != ">" || self.fragment.contains(command)
    }
}

/// The commands in backquotes, and one that is the whole message or follows its last colon.
fn commands<'a>(root: &clap::Command, message: &'a str) -> Vec<&'a str> {
    let is_program =
        |(program, _): (&str, &str)| program == "drover" || OTHER_PROGRAMS.split(' ').any(|other| other == program);
    let quoted = message.split('`').skip(1).step_by(2).filter(|text| text.split_once(' ').is_some_and(is_program));
    let last = message.rsplit(": ").next().and_then(|text| text.lines().next()).filter(|text| {
        let word = text.strip_prefix("drover ").and_then(|rest| rest.split([' ', '{']).next());
        word.is_some_and(|word| word.is_empty() || root.find_subcommand(word).is_some())
    });
    quoted.chain(last).collect()
}

fn only_reads(words: &[&str]) -> bool {
    READS.split(", ").any(|read| words[1..].starts_with(&Vec::from_iter(read.split(' '))))
        || words.get(2).is_some_and(|word| ["list", "show", "status"].contains(word))
}

/// Tries the values for each placeholder, which is in braces or in capitals.
fn parse(root: &mut clap::Command, words: &[&str], may_lack_arguments: bool) -> Result<(), String> {
    let is_placeholder = |word: &&str| word.contains('{') || word.starts_with(char::is_uppercase);
    if let Some(at) = words.iter().position(is_placeholder) {
        let mut with = |value| parse(root, &[&words[..at], &[value], &words[at + 1..]].concat(), may_lack_arguments);
        return VALUES[1..].iter().fold(with(VALUES[0]), |first, value| first.or_else(|why| with(value).or(Err(why))));
    }
    let Err(error) = root.try_get_matches_from_mut(words) else { return Ok(()) };
    match error.kind() {
        ErrorKind::DisplayHelp => Ok(()),
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            if may_lack_arguments =>
        {
            Ok(())
        }
        // A flag without its value.
        ErrorKind::InvalidValue if may_lack_arguments && words[words.len() - 1].starts_with("--") => Ok(()),
        _ => Err(error.to_string().split("\n\n").next().unwrap().to_owned()),
    }
}

#[test]
fn every_command_in_a_message_parses_and_a_test_follows_it() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let table = std::fs::read_to_string(workspace.join(TABLE)).unwrap();
    let mut root = crate::command();
    let entries = Vec::from_iter(table.lines().filter_map(Entry::parse));
    let messages = literals::all(&workspace.join("crates"));
    let mut faults = Vec::new();
    for (file, message) in &messages {
        if BACKUPS.iter().any(|directory| file.starts_with(directory))
            && !file.ends_with("revert.rs")
            && let Some((why, advice)) = message.split_once("; nothing was changed")
        {
            // If the cause is only a placeholder, the advice may be in the substituted text.
            if advice.is_empty() && why.contains(' ') {
                faults.push(format!("{file}: {message:?} names no way out"));
            } else if !entries.iter().any(|entry| entry.is_of(file, message)) {
                faults.push(format!("{file}: nothing in {TABLE} follows {message:?}"));
            }
        }
        for command in commands(&root, message) {
            let words = Vec::from_iter(command.split(' '));
            let entry = entries.iter().find(|entry| entry.is_of(file, message) && entry.covers(command));
            let is_read = words[0] == "drover" && only_reads(&words);
            if entry.is_none() && !is_read {
                faults.push(format!("{file}: nothing in {TABLE} follows `{command}`"));
            }
            // A literal without other text is a template, which the code completes, or a line of usage.
            let is_template = command == message && entry.is_some();
            let is_name = is_read || entry.is_some_and(|entry| entry.kind == "name");
            if words[0] == "drover" && !is_template {
                faults.extend(parse(&mut root, &words, is_name).err().map(|why| format!("{file}: `{command}`: {why}")));
            }
        }
    }
    for entry in entries.iter().filter(|entry| !messages.iter().any(|(file, message)| entry.is_of(file, message))) {
        faults.push(format!("{TABLE}: {} has no message with {:?}", entry.file, entry.fragment));
    }
    for test in table.lines().filter_map(|line| line.strip_prefix("test ")?.split(' ').next()) {
        let (path, name) = test.split_once("::").unwrap();
        if !std::fs::read_to_string(workspace.join(path)).is_ok_and(|source| source.contains(&format!("fn {name}("))) {
            faults.push(format!("{TABLE}: there is no test {test}"));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}
