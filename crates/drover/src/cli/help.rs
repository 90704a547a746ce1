//! Groups the commands by task, and gives each its examples.

use clap::Command;

use super::exit::EXIT_CODES;

const TASKS: &[(&str, &[&str])] = &[
    (
        "Read and write",
        &["put", "get", "del", "scan", "increment", "append", "swap", "touch", "kv", "objects", "txn", "shell"],
    ),
    ("Coordinate", &["watch", "feed", "lock", "elect"]),
    ("Undo", &["history", "revert"]),
    ("Import and export", &["load", "dump", "backup", "restore", "standby", "hold", "etcd", "redis", "dynamodb"]),
    ("Start a cluster", &["server", "init", "cert", "dev"]),
    ("Check a cluster", &["status", "health", "slow", "clients", "audit", "bench", "debug"]),
    ("Change a cluster", &["node", "group", "route", "job", "balance", "keyspace", "compat", "recover"]),
    ("Control access", &["user", "role", "token", "access-key"]),
    ("About this program", &["version", "completion"]),
];

/// One command line per line. A command shows those that start with its name, including its subcommands'.
const EXAMPLES: &str = include_str!("examples.txt");

/// Adds the overview and the examples to the definition of `drover`.
pub fn describe(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in TASKS {
        template += &format!("\n{header}{task}:{header:#}\n");
        for name in *names {
            let about = root.find_subcommand(name).and_then(Command::get_about).expect("a test checks the names");
            template += &format!("  {literal}{name:10}{literal:#}  {about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    let first = ["server", "put", "get", "status"].map(|name| examples(&format!("drover {name}"))[0]);
    let more = "`drover help COMMAND` shows the options and examples of a command.";
    root.help_template(template)
        .after_help(format!("{}\n\n{more}\n\n{EXIT_CODES}", section(&first)))
        .mut_subcommands(|command| with_examples("drover", command))
}

fn with_examples(parent: &str, command: Command) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let notes = command.get_after_help().map(|notes| format!("\n\n{notes}")).unwrap_or_default();
    command.after_help(section(&examples(&path)) + &notes).mut_subcommands(|command| with_examples(&path, command))
}

fn examples(path: &str) -> Vec<&'static str> {
    let matches = |line: &&str| line.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    EXAMPLES.lines().filter(matches).collect()
}

fn section(examples: &[&str]) -> String {
    format!("Examples:\n  {}", examples.join("\n  "))
}

#[cfg(test)]
mod tests {
    use super::super::shell::words;
    use super::*;

    #[test]
    fn every_example_parses() {
        let mut root = crate::command();
        for line in EXAMPLES.lines() {
            let words = words::split(line).unwrap().into_iter().take_while(|word| word != "<" && word != ">");
            root.try_get_matches_from_mut(words).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn every_command_has_an_example_and_one_line_in_its_parents_help() {
        let mut pending = vec![("drover".to_owned(), crate::command())];
        let mut faults = Vec::new();
        while let Some((path, command)) = pending.pop() {
            let help = command.clone().term_width(80).render_help().to_string();
            assert!(help.contains(&format!("Examples:\n  {path}")), "{help}");
            for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
                let name = sub.get_name();
                let about = sub.get_about().unwrap().to_string();
                let lists = |line: &&str| line.starts_with(&format!("  {name} ")) && line.ends_with(&about);
                if help.lines().filter(lists).filter(|line| line.len() <= 80).count() != 1 {
                    faults.push(format!("{path} {name}"));
                }
                pending.push((format!("{path} {name}"), sub.clone()));
            }
        }
        assert!(faults.is_empty(), "missing, or longer than a line: {faults:?}");
    }
}
