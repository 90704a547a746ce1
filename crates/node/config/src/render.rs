//! Generates the example file and the reference page from the table of settings.

use std::fmt::{Debug, Write};

use super::read::range_text;
use super::startup::IDS;
use super::table::{SECTIONS, Section, Setting};
use super::value::{Kind, SettingValue};

const EXAMPLE_HEAD: &str = "\
# Configuration of one node: drover server --config drover.toml
#
# This file founds a fixed layout, so its first start needs --found, and the cluster starts with repair and balancing
# OFF. Turn them on with: drover balance set mode full
# For a cluster that starts with them on, remove both ids and the bootstrap tables, and set the addresses and
# `cluster.join`; see docs/operating/operations.md.
#
# Commented settings show their defaults. See docs/reference/configuration.md for allowed values, variables and flags.
# Generated from crates/node/config/src/table.rs.
";

const PAGE_HEAD: &str = "\
# Configuration

<!-- Generated from crates/node/config/src/table.rs by DROVER_UPDATE_DOCS=1 scripts/cargo test -p drover-config -->

`drover server` takes each setting from the first source below that has it, or uses the default.
[drover.example.toml](drover.example.toml) is a complete file. Only `node.data_dir` is required; the common settings
also have [short flags](../operating/operations.md#flags). A restart with `--data` alone
[repeats the last start](../operating/operations.md#restart-a-node).

| source | example for `raft.heartbeat_ms` |
|---|---|
| flag | `--raft-heartbeat-ms 100ms` |
| environment variable | `DROVER_RAFT_HEARTBEAT_MS=100ms` |
| TOML file (`--config FILE` or `DROVER_CONFIG`) | `heartbeat_ms = \"100ms\"` in `[raft]` |

- A **duration** is whole milliseconds, or text with a unit: `\"250ms\"`, `\"1m 30s\"`, `\"2h\"`, `\"7d\"`.
- A **size** is whole bytes, or text with a unit: `\"64MiB\"` (powers of 1024), `\"1MB\"` (powers of 1000).
- A **path** may start with `~/` for the home directory, unless it exists as written below a directory named `~`.
- A **list of tables** is `[[section.field]]` in the file, and one TOML array in a variable or flag:
  `--bootstrap-groups '[{id = 1, replicas = [1, 2, 3]}]'`.

The file is UTF-8, or UTF-16 with a byte-order mark, with any line breaks and at most 64 MiB.

If the configuration is invalid, the node lists every problem with its file position, variable or flag, and exits.
Unknown names are errors, including variables with a section prefix such as `DROVER_RAFT_HEARTBEAT`. The variables
that Kubernetes injects for a Service, such as `DROVER_CLUSTER_SERVICE_HOST`, are ignored. An unknown variable
that starts with `DROVER_LUA_`, `DROVER_S3_` or `DROVER_SLOW_` is ignored with a warning.
";

/// The example file.
pub fn example() -> String {
    let mut out = String::from(EXAMPLE_HEAD);
    for section in SECTIONS {
        out.push('\n');
        comment(&mut out, section.doc);
        if section.settings.iter().any(|setting| setting.kind != Kind::List) {
            line(&mut out, &format!("[{}]", section.name));
        }
        for setting in section.settings {
            example_setting(&mut out, setting);
        }
    }
    out
}

fn example_setting(out: &mut String, setting: &Setting) {
    let field = setting.section_and_field().1;
    out.push('\n');
    comment(out, setting.doc);
    match (setting.kind, setting.example, setting.default) {
        (Kind::List, Some(tables), _) => out.push_str(tables),
        (_, Some(example), _) => line(out, &format!("{field} = {example}")),
        (_, None, Some(default)) => line(out, &format!("# {field} = {}", as_toml(setting, default))),
        (_, None, None) => line(out, &format!("# {field} = (none)")),
    }
}

/// The reference page.
pub fn reference() -> String {
    let mut out = String::from(PAGE_HEAD);
    for section in SECTIONS {
        reference_section(&mut out, section);
    }
    out
}

fn reference_section(out: &mut String, section: &Section) {
    let doc: Vec<&str> = section.doc.iter().map(|line| line.trim()).collect();
    let head = format!(
        "\n## `[{}]`\n\n{}\n\n| setting | type | default | allowed | meaning |\n|---|---|---|---|---|",
        section.name,
        doc.join(" ")
    );
    line(out, &head);
    for setting in section.settings {
        let default = match (setting.default, setting.required) {
            (Some(default), _) => format!("`{default}`"),
            (None, true) if IDS.contains(&setting.path) => "from the data directory".to_owned(),
            (None, true) => "required".to_owned(),
            (None, false) => "none".to_owned(),
        };
        let row = format!(
            "| `{}` | {} | {default} | {} | {} |",
            setting.path,
            setting.kind,
            range_text(setting),
            setting.description().replace('|', "\\|"),
        );
        line(out, &row);
    }
}

/// The value of every setting, one per line, for people to read. No setting holds a secret.
pub fn values(config: &crate::Config) -> String {
    let mut out = String::new();
    config.list(&mut out);
    out
}

pub(super) fn value<T: SettingValue + Debug>(out: &mut String, path: &str, value: &T) {
    let text = value.magnitude().map_or_else(|| format!("{value:?}"), |number| number.to_string());
    let mut text = text.as_str();
    // Omit the wrappers of `Some(Zone("a"))`.
    while let Some((_, inner)) = text.strip_suffix(')').and_then(|text| text.split_once('(')) {
        text = inner;
    }
    line(out, &format!("{path} = {text}"));
}

/// Formats a value as a TOML literal.
fn as_toml(setting: &Setting, text: &str) -> String {
    match setting.kind {
        Kind::Number | Kind::Choice(["true", "false"]) => text.to_owned(),
        _ => format!("\"{text}\""),
    }
}

fn comment(out: &mut String, doc: &[&str]) {
    for text in doc {
        line(out, &format!("# {}", text.trim()));
    }
}

fn line(out: &mut String, text: &str) {
    writeln!(out, "{text}").expect("writing to a string cannot fail");
}
