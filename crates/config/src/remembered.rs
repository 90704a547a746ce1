//! The settings of a start, kept as text for the next one.
//!
//! A start with a file, an address of the node or ids is *complete*: what it omits has its default, so removing a line
//! from a file or a chart takes effect. Any other start, such as one with `--data` alone, *amends* the last one: it reads
//! the remembered settings as its lowest source, and validates them with the rest. Only given settings are remembered,
//! so the others follow the defaults of a new release.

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

/// Takes the keys with a dot, so that the table may have other fields.
impl TryFrom<toml::Table> for Remembered {
    type Error = toml::de::Error;

    fn try_from(table: toml::Table) -> Result<Self, Self::Error> {
        let settings: toml::Table = table.into_iter().filter(|(path, _)| path.contains('.')).collect();
        settings.try_into().map(Self)
    }
}

/// The directory itself has the ids and the outcome of `[bootstrap]`. Addresses and TLS return by rules of their own.
fn is_remembered(setting: &Setting) -> bool {
    match setting.section_and_field() {
        // The constraints between the storage budgets depend on the memory.
        ("node", field) => field == "memory",
        ("cluster", "id" | "join") | ("tls" | "bootstrap", _) => false,
        ("etcd", "timestamp_step") | ("s3", "domains") | (_, "keyspace") => false,
        (section, "listen" | "advertise") => !PORTS.iter().any(|port| port.name == section),
        _ => true,
    }
}

/// The next start may have another working directory. `-` is standard output.
fn absolute_path(setting: &Setting, text: &str) -> Option<String> {
    if setting.kind != PathBuf::KIND || text == "-" {
        return None;
    }
    std::path::absolute(PathBuf::from_text(text).ok()?).ok()?.into_os_string().into_string().ok()
}
