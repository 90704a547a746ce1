//! Decides what becomes of a variable that starts like a setting, but names none.

use super::kubernetes::is_service_link;
use super::read::{Sources, nearest, unknown};
use super::table::{self, SECTIONS, Setting};

/// The sections of release 0.4. Add none: users may already have their own variables with a new section's prefix.
const STRICT_SECTIONS: &str = "node cluster tls bootstrap raft storage limits txn watch migration statistics oracle \
                               disk server admin etcd redis aws dynamodb sqs log";

pub(super) struct UnknownVariable {
    pub is_error: bool,
    pub message: String,
    pub suggested: Option<&'static Setting>,
}

impl UnknownVariable {
    /// Returns `None` for a setting, and for a variable that does not look like one.
    pub fn of(variable: &str, value: &str) -> Option<Self> {
        let section =
            SECTIONS.iter().find(|one| variable.starts_with(&format!("DROVER_{}_", one.name.to_uppercase())))?;
        if setting_of(variable).is_some() || is_service_link(variable, value) {
            return None;
        }
        let names: Vec<String> = table::all().map(Setting::variable).collect();
        let near = nearest(variable, names.iter().map(String::as_str));
        Some(Self {
            is_error: STRICT_SECTIONS.split(' ').any(|name| name == section.name),
            message: unknown("variable", variable, near),
            suggested: near.and_then(setting_of),
        })
    }
}

pub(super) fn setting_of(variable: &str) -> Option<&'static Setting> {
    table::all().find(|setting| setting.variable() == variable)
}

impl Sources {
    /// A message for each variable that loading ignores, although it may be a misspelled setting. None has a value.
    pub fn warnings(&self) -> Vec<String> {
        let found = self.env.iter().filter_map(|(variable, value)| UnknownVariable::of(variable, value));
        found.filter(|one| !one.is_error).map(|one| format!("ignoring an unknown setting: {}", one.message)).collect()
    }
}
