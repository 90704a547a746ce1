//! Released commands, flags, environment variables, settings and defaults still exist.

use std::path::Path;
use std::process::Command;

use drover_config::{Config, Sources};
use drover_testkit::cluster::drover_binary;

use super::{LAST_RELEASE, assert_kept, interface, interface_lines};

/// The ends of the facts that have changed on purpose. The changelog names each under "Before upgrading".
const CHANGED: [&str; 1] = [": --parallel VALUE defaults to 4"];

/// Describes a command and its subcommands, one fact per line, from `-h`. Flags in `inherited` are left out.
fn describe(binary: &Path, path: &[&str], inherited: &[String]) -> Vec<String> {
    let output = Command::new(binary).args(path).arg("-h").env_clear().env("COLUMNS", "9999").output().unwrap();
    assert!(output.status.success(), "{path:?}: {output:?}");
    let help = String::from_utf8(output.stdout).unwrap();
    let name = [&["drover"], path].concat().join(" ");
    let flags: Vec<String> = help.lines().flat_map(describe_flag).collect();
    let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap();
    let mut facts = vec![usage.to_owned()];
    facts.extend(flags.iter().filter(|flag| !inherited.contains(flag)).map(|flag| format!("{name}: {flag}")));
    // The top level lists its commands under several headings.
    let lists = help.split("\n\n").take_while(|section| !section.starts_with("Options:"));
    let lists = lists.filter(|section| path.is_empty() || section.starts_with("Commands:"));
    let commands = lists.flat_map(|section| section.lines().skip(1));
    for command in commands.filter_map(|line| line.split_whitespace().next()).filter(|command| *command != "help") {
        facts.extend(describe(binary, &[path, &[command]].concat(), if path.is_empty() { &flags } else { inherited }));
    }
    facts
}

/// Extracts a flag's names, variable, default and possible values from its line of help.
fn describe_flag(line: &str) -> Vec<String> {
    let Some((syntax, text)) = line.trim_start().split_once("  ").filter(|(syntax, _)| syntax.starts_with('-')) else {
        return Vec::new();
    };
    let flag = syntax.split_once(" <").map_or(syntax.to_owned(), |(names, _)| format!("{names} VALUE"));
    let note = |label: &str| Some(text.split_once(&format!("[{label}: "))?.1.split_once(']')?.0);
    let mut facts = vec![flag.clone()];
    facts.extend(note("env").or(note("variable")).map(|name| format!("{flag} from {}", name.trim_end_matches('='))));
    // A default with spaces is a description, which may be reworded.
    facts.extend(
        note("default").filter(|value| !value.contains(' ')).map(|value| format!("{flag} defaults to {value}")),
    );
    let values = note("possible values").into_iter().flat_map(|values| values.split(", "));
    facts.extend(values.map(|value| format!("{flag} accepts {value}")));
    facts
}

#[test]
fn released_commands_and_flags_still_exist() {
    let current = describe(&drover_binary().unwrap(), &[], &[]);
    let mut released = interface_lines("cli.txt");
    released.retain(|fact| !CHANGED.iter().any(|changed| fact.ends_with(changed)));
    assert_kept(LAST_RELEASE, &released, &current);
}

#[test]
fn the_released_configuration_file_loads() {
    Config::load(&Sources { file: Some(interface("drover.toml")), ..Sources::default() }).unwrap();
}
