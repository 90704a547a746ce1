//! The settings that a node was started with, saved as text for its next start.
//!
//! A start that gives a configuration file, a node address or ids is *complete*: omitted settings get their defaults,
//! so removing a line from a file or a Helm chart takes effect. Any other start, such as one with only `--data`,
//! *amends* the last one: it reads the remembered settings at the lowest precedence, and validates them with the rest.
//! Only explicit settings are remembered, so the others follow the defaults of a new release.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::PORTS;
use super::table::Setting;
use super::value::SettingValue;

/// The text of each given setting by its path, except those that have a field of their own in `start.toml`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "toml::Table")]
pub struct Remembered(BTreeMap<String, String>);

impl Remembered {
    /// Each path with its text.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(path, text)| (path.as_str(), text.as_str()))
    }

    /// Whether the setting is among them.
    pub fn contains(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    pub(super) fn insert(&mut self, setting: &Setting, text: String) {
        if is_remembered(setting) {
            self.0.insert(setting.path.to_owned(), absolute_path(setting, &text).unwrap_or(text));
        }
    }
}

/// Reads only the keys that contain a dot, so that the table can hold other fields too.
impl TryFrom<toml::Table> for Remembered {
    type Error = toml::de::Error;

    fn try_from(table: toml::Table) -> Result<Self, Self::Error> {
        let settings: toml::Table = table.into_iter().filter(|(path, _)| path.contains('.')).collect();
        settings.try_into().map(Self)
    }
}

/// Whether to save the setting for the next start. The data directory already stores the ids and the outcome of
/// `[bootstrap]`, and separate rules restore addresses and TLS settings.
fn is_remembered(setting: &Setting) -> bool {
    match setting.section_and_field() {
        // Remember `node.memory`, because the storage budgets are validated against it.
        ("node", field) => field == "memory",
        ("cluster", "id" | "join") | ("tls" | "bootstrap", _) => false,
        ("etcd", "timestamp_step") | ("s3", "domains") | (_, "keyspace") => false,
        (section, "listen" | "advertise") => !PORTS.iter().any(|port| port.name == section),
        _ => true,
    }
}

/// Makes a path setting absolute, because the next start may have another working directory. Skips `-`, which means
/// standard output.
fn absolute_path(setting: &Setting, text: &str) -> Option<String> {
    if setting.kind != PathBuf::KIND || text == "-" {
        return None;
    }
    std::path::absolute(PathBuf::from_text(text).ok()?).ok()?.into_os_string().into_string().ok()
}
