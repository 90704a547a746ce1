//! Reads `tests/e2e/programs/programs.toml`, which describes its fields. Tests find every foreign program here.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, OnceLock};

use serde::Deserialize;

use super::script;

/// The directories that `scripts/setup` installs into.
pub(super) const DIRECTORIES: [&str; 4] = ["AWS_CLIENTS", "ETCD_CLIENTS", "OPENTOFU", "REDIS_CLIENTS"];

pub(super) static TABLE: LazyLock<BTreeMap<String, Program>> =
    LazyLock::new(|| toml::from_str(&std::fs::read_to_string(script("programs.toml")).unwrap()).unwrap());

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Program {
    pub name: String,
    pub ports: Vec<String>,
    pin: (String, String),
    probe: String,
    run: Option<String>,
    #[serde(default)]
    pub with: Vec<String>,
    #[serde(default)]
    pub needs: String,
    pub test: String,
    /// The probe's output.
    #[serde(skip)]
    installed: OnceLock<String>,
}

impl Program {
    /// The pinned version.
    pub fn version(&self) -> String {
        let (file, prefix) = &self.pin;
        let text = std::fs::read_to_string(in_checkout(file)).unwrap();
        pinned(&text, prefix).unwrap_or_else(|| panic!("{file} must have one version after `{prefix}`")).to_owned()
    }

    fn probe(&self) -> String {
        let directories = DIRECTORIES.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        // With an empty IFS, a directory's name may contain spaces.
        let output = isolated("sh").arg("-c").arg(format!("IFS=; {}", self.probe)).envs(directories).output().unwrap();
        assert!(output.status.success(), "{} is not installed; use scripts/test --deep: {output:?}", self.name);
        String::from_utf8(output.stdout).unwrap()
    }
}

/// The command of a program, or of its interpreter. Panics unless the table has it, and its pinned version is installed.
pub fn program(id: &str) -> Command {
    let row = |id: &str| TABLE.get(id).unwrap_or_else(|| panic!("add {id} to tests/e2e/programs/programs.toml"));
    for used in row(id).with.iter().map(String::as_str).chain([id]).map(row) {
        let pinned = used.version();
        let installed = used.installed.get_or_init(|| used.probe());
        assert!(numbers(installed).any(|found| found == pinned), "{} must be {pinned}, not {installed}", used.name);
    }
    let words: Vec<_> = row(id).run.as_deref().unwrap_or(id).split(' ').collect();
    let variables: Vec<_> = words.iter().map_while(|word| word.split_once('=')).collect();
    let mut words = words[variables.len()..].iter().copied().map(expand);
    let mut command = isolated(words.next().unwrap());
    command.args(words).envs(variables.into_iter().map(|(name, value)| (name, expand(value))));
    command
}

/// The command of a script or a launcher, which finds the program on its `PATH`.
pub fn wrapper(executable: impl AsRef<OsStr>, id: &str) -> Command {
    let program = program(id);
    let path = std::env::var_os("PATH").unwrap();
    let directory = Path::new(program.get_program()).parent().filter(|directory| directory.is_absolute());
    let path = directory.map(Path::to_owned).into_iter().chain(std::env::split_paths(&path));
    let mut wrapper = isolated(executable);
    wrapper.env("PATH", std::env::join_paths(path).unwrap());
    wrapper
}

/// A command that inherits no endpoints, proxies or credentials from the environment.
fn isolated(executable: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(executable);
    command.env_clear().envs(std::env::vars_os().filter(|(name, _)| name == "PATH"));
    command
}

fn expand(word: &str) -> String {
    let Some(name) = DIRECTORIES.iter().find(|name| word.contains(*name)) else { return word.to_owned() };
    word.replace(&format!("${name}"), &std::env::var(name).expect("scripts/test sets the directories"))
}

pub(super) fn in_checkout(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

/// Splits a text at everything that cannot be part of a version.
fn numbers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_digit() && c != '.').map(|number| number.trim_matches('.'))
}

/// The version after `prefix`, if there is exactly one where `prefix` starts a word.
fn pinned<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let starts = text.match_indices(prefix).filter(|(at, _)| !text[..*at].ends_with(|c: char| !c.is_whitespace()));
    let versions = starts.filter_map(|(at, _)| numbers(&text[at + prefix.len()..]).next());
    let mut versions = versions.filter(|version| !version.is_empty());
    versions.next().filter(|_| versions.next().is_none())
}

#[test]
fn a_pin_names_exactly_one_version() {
    let text = "taskiq-redis==1.2\nredis==8.2.10 --hash=5\nrelease=1.0 release=2.0 tool=$release";
    let found = ["redis==", "taskiq-redis==", "release=", "tool=", "rq=="].map(|prefix| pinned(text, prefix));
    assert_eq!(found, [Some("8.2.10"), Some("1.2"), None, None, None]);
}
